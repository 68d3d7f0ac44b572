//! Decides when each certificate is ordered, retried and checked for early renewal.

use std::time::Duration;

use berth_process::backoff::exponential;
use berth_process::telemetry::chain;
use berth_proto::admin::v1::AcmeSettings;
use berth_state::command::Command;
use berth_state::state::{State, View};
use berth_types::acm::{self, Certificate};
use berth_types::core::id::Generation;
use berth_types::core::time::Timestamp;
use tokio::time::Instant;

use super::client::Client;
use super::{AcmeIssuer, At, Error, is_problem};
use crate::background::{Job, Outcome, Settings, Worker};
use crate::limits::{ACME_CONCURRENCY, ACME_ORDER_TIMEOUT};

const TICK: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How often renewal information is fetched, unless the server sends `Retry-After`.
const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// The number of consecutive failed orders after which a `badNonce` error no longer gets a prompt retry.
const PROMPT_RETRIES: u32 = 6;
/// How often a failed order is checked for a reason to retry it early.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// How many changes of DNS records get an early retry. Some names resolve differently each time.
const DNS_RETRIES: u32 = 4;

/// The leader's in-memory retry and renewal timers of one certificate.
#[derive(Clone, Default)]
pub(super) struct Timers {
    failed_orders: u32,
    check_at: Timestamp,
    /// The renewal time that the ACME server suggested.
    renew_at: Option<Timestamp>,
    failed: Option<FailedOrder>,
    dns_retries: u32,
}

/// The last failed order. It is retried after a backoff, or as soon as its cause may be gone.
#[derive(Clone)]
struct FailedOrder {
    reason: String,
    retry_at: Instant,
    /// The generations of the ACME settings and of the certificate at that time.
    settings: Generation,
    certificate: Generation,
    /// The values of the user's DNS records before the order.
    records: Option<Vec<String>>,
}

#[derive(Clone, Copy)]
enum Work {
    Order,
    Check,
    Delete,
}

// === impl AcmeIssuer ===

impl Worker for AcmeIssuer {
    type Key = At;

    fn new(job: &Job) -> Self {
        let (server, timers) = Default::default();
        Self { job: job.clone(), server, timers }
    }

    fn settings(&self) -> Settings {
        let (concurrency, timeout) = (ACME_CONCURRENCY, ACME_ORDER_TIMEOUT + MINUTE);
        Settings { concurrency, timeout, backoff: (MINUTE, HOUR), ..Settings::new("acme-certificate", TICK) }
    }

    /// Returns the certificates that are due for an order or a check, and drops the timers of deleted certificates.
    fn keys(&self, view: &View, now: Timestamp) -> Vec<At> {
        // The orders of a drill would change the original's DNS records, and use up its rate limits.
        if view.is_drill() {
            return Vec::new();
        }
        let (mut timers, mut due) = (self.timers.lock(), Vec::new());
        let known = std::mem::take(&mut *timers);
        let acme = self.acme(view);
        for region in view.every_region() {
            for certificate in region.certificates().filter(|it| it.request.is_some()) {
                let at = At { region: region.region().cloned(), key: certificate.id.clone() };
                let own = known.get(&at).cloned().unwrap_or_default();
                due.extend(own.work(certificate, region, &acme, now).map(|_| at.clone()));
                timers.insert(at, own);
            }
        }
        due
    }

    async fn round(&self, at: At, now: Timestamp) -> Outcome {
        let mut timers = self.timers.lock().get(&at).cloned().unwrap_or_default();
        let client = match self.server() {
            Ok(server) => Client::new(server, self.job.proposer.clone()),
            Err(error) => return Outcome::failed(chain(&error)),
        };
        let Some(certificate) = self.find(&at) else {
            return Outcome::quiescent("the certificate was deleted");
        };
        let region = self.job.feed.view().in_region(at.region.as_ref());
        let (timers, outcome) = match timers.work(&certificate, &region, &client.server.settings, now) {
            None => return Outcome::quiescent("the certificate is not due"),
            Some(Work::Delete) => return self.delete(&at).await,
            Some(Work::Check) => self.check(&at, &client, timers).await,
            Some(Work::Order) => {
                let request = certificate.request.clone().unwrap_or_default();
                let records = Box::pin(self.probe(&request, &client.server)).await;
                match timers.obstacle(&certificate, client.server.generation, records.as_deref(), now) {
                    Some(reason) => (timers, Outcome::failed(reason).wake_in(PROBE_INTERVAL)),
                    None => Box::pin(self.order(&at, &client, records, timers)).await,
                }
            }
        };
        self.timers.lock().insert(at, timers);
        outcome
    }
}

impl AcmeIssuer {
    async fn order(
        &self,
        at: &At,
        client: &Client,
        records: Option<Vec<String>>,
        timers: Timers,
    ) -> (Timers, Outcome) {
        let is_renewal = self.find(at).is_some_and(|it| it.is_issued() && !it.is_private());
        let result = self.attempt(at, client).await;
        let now = self.job.now();
        let Err(error) = result else {
            // After a renewal, wait an hour before the next check. Otherwise an ACME server that always suggests
            // immediate renewal would cause a loop of orders.
            let check_at = if is_renewal { now.plus(HOUR) } else { now };
            let issued = Outcome::done(1, "the certificate was issued").not_before(TICK);
            return (Timers { check_at, ..Timers::default() }, issued);
        };
        // The server expects a prompt retry after a bad nonce. Source: RFC 8555, section 6.5.
        let is_nonce = matches!(&error, Error::Server(error) if is_problem(error, "badNonce"));
        // A missing validation record is found without a request to the server.
        let is_free = matches!(error, Error::NoRecord(..));
        let backoff = match is_nonce && timers.failed_orders < PROMPT_RETRIES {
            true => TICK,
            false if is_free => exponential(MINUTE, HOUR, timers.failed_orders),
            false => exponential(MINUTE, longest_backoff(self.find(at).as_ref(), now), timers.failed_orders),
        };
        let wait = client.retry_after().map(|then| then.since(now)).unwrap_or_default();
        let failed = FailedOrder {
            reason: chain(&error).to_string(),
            retry_at: Instant::now() + backoff.max(wait),
            settings: client.server.generation,
            certificate: self.find(at).map_or(0, |certificate| certificate.generation),
            records,
        };
        let outcome = Outcome::failed(&failed.reason).wake_in(TICK);
        let (failed_orders, dns_retries) =
            (timers.failed_orders.saturating_add(1), if is_free { 0 } else { timers.dns_retries });
        (Timers { failed_orders, dns_retries, failed: Some(failed), ..timers }, outcome)
    }

    async fn delete(&self, at: &At) -> Outcome {
        let command = Command::Acm(acm::Command::Delete(at.key.clone())).in_region(at.region.as_ref());
        match self.job.proposer.propose(command).await {
            Ok(_) => Outcome::done(1, "deleted the certificate of a removed domain"),
            Err(error) => Outcome::failed(chain(&error)),
        }
    }

    async fn check(&self, at: &At, client: &Client, timers: Timers) -> (Timers, Outcome) {
        let renew_at = self.suggested_renewal(at, client).await.or(timers.renew_at);
        let now = self.job.now();
        let delay = client.retry_after().map_or(CHECK_INTERVAL, |then| then.since(now).clamp(MINUTE, DAY));
        (
            Timers { renew_at, check_at: now.plus(delay), ..timers },
            Outcome::quiescent("checked for early renewal"),
        )
    }
}

/// Let's Encrypt pauses a name that fails more than once a day for long. Source: its integration guide, "Retrying Failures".
/// A certificate that is about to expire is still ordered several times before that.
fn longest_backoff(certificate: Option<&Certificate>, now: Timestamp) -> Duration {
    let end =
        certificate.and_then(|certificate| certificate.spec.not_after.as_ref()).map(Timestamp::from_message);
    end.filter(|end| *end > now).map_or(DAY, |end| (end.since(now) / 4).clamp(HOUR, DAY))
}

// === impl Timers ===

impl Timers {
    fn work(
        &self,
        certificate: &Certificate,
        region: &State,
        acme: &AcmeSettings,
        now: Timestamp,
    ) -> Option<Work> {
        let must_move = acme.enabled && certificate.must_move_to(&acme.directory);
        let is_suggested = self.renew_at.is_some_and(|at| at <= now) && !certificate.is_held_back(now);
        let is_due = must_move || certificate.is_due(now) || is_suggested;
        if is_due && region.is_abandoned(certificate) {
            return Some(Work::Delete);
        }
        if !acme.enabled || (certificate.is_private() && !must_move) {
            return None;
        }
        if is_due {
            Some(Work::Order)
        } else {
            (certificate.is_issued() && self.check_at <= now).then_some(Work::Check)
        }
    }

    /// Returns the failure because of which a due order has to wait, if any.
    fn obstacle(
        &mut self,
        certificate: &Certificate,
        settings: Generation,
        records: Option<&[String]>,
        now: Timestamp,
    ) -> Option<String> {
        if self.failed.as_ref().is_some_and(|failed| failed.settings != settings) {
            return None;
        }
        // `Retry-After` is stored in the state, so that a new leader obeys it too.
        if let Some(stored) = certificate.failure().filter(|it| it.retry_after.is_some_and(|at| now < at)) {
            let (reason, certificate) = (stored.reason.clone(), certificate.generation);
            let failed =
                FailedOrder { reason, retry_at: Instant::now(), settings, certificate, records: None };
            return Some(self.failed.get_or_insert(failed).reason.clone());
        }
        let failed = self.failed.as_ref().filter(|failed| Instant::now() < failed.retry_at)?;
        // Adding a domain again removes the failure of its certificate.
        if certificate.failure().is_none() && certificate.generation > failed.certificate {
            return None;
        }
        if records.is_some() && records != failed.records.as_deref() && self.dns_retries < DNS_RETRIES {
            self.dns_retries += 1;
            return None;
        }
        Some(failed.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix_ms(1_000_000);

    fn failed(retry_after: Option<Timestamp>) -> (Timers, Certificate) {
        let (reason, retry_at) = ("no address".to_owned(), Instant::now() + MINUTE);
        let failure = Some(acm::Failure { reason: reason.clone(), retry_after });
        let request = Some(acm::Request { failure, is_for_domain: true, ..Default::default() });
        let failed =
            Some(FailedOrder { reason, retry_at, settings: 1, certificate: 0, records: Some(Vec::new()) });
        (Timers { failed, ..Timers::default() }, Certificate { request, ..Certificate::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_order_waits_until_its_backoff_ends_or_something_changes() {
        let ((mut timers, certificate), found) = (failed(None), ["192.0.2.1".to_owned()]);
        assert!(timers.obstacle(&certificate, 1, Some(&[]), NOW).is_some());
        assert!(timers.obstacle(&certificate, 1, None, NOW).is_some(), "a failed lookup is no change");
        assert!(timers.obstacle(&certificate, 2, None, NOW).is_none());
        assert!(
            timers.obstacle(&Certificate { generation: 1, ..Default::default() }, 1, None, NOW).is_none()
        );
        assert_eq!(
            (0..10).filter(|_| timers.obstacle(&certificate, 1, Some(&found), NOW).is_none()).count(),
            4
        );
        tokio::time::advance(MINUTE).await;
        assert!(timers.obstacle(&certificate, 1, None, NOW).is_none());
    }

    #[test]
    fn a_name_that_keeps_failing_is_ordered_daily_unless_its_certificate_is_about_to_expire() {
        let expiring = |end: Timestamp| {
            let spec = berth_proto::acm::v1::CertificateDetail {
                not_after: Some(end.to_message()),
                ..Default::default()
            };
            Certificate { spec: berth_types::core::wire::Wire::new(spec), ..Certificate::default() }
        };
        assert_eq!(longest_backoff(Some(&Certificate::default()), NOW), DAY);
        assert_eq!(longest_backoff(Some(&expiring(NOW.plus(30 * DAY))), NOW), DAY);
        assert_eq!(longest_backoff(Some(&expiring(NOW.plus(DAY))), NOW), 6 * HOUR);
        assert_eq!(longest_backoff(Some(&expiring(NOW)), NOW), DAY);
    }

    #[test]
    fn only_new_settings_end_a_retry_after_early() {
        let (mut timers, certificate) = (Timers::default(), failed(Some(NOW.plus(DAY))).1);
        assert!(timers.obstacle(&certificate, 1, Some(&["192.0.2.1".to_owned()]), NOW).is_some());
        assert!(timers.obstacle(&certificate, 2, None, NOW).is_none());
    }

    #[test]
    fn the_certificate_of_a_removed_domain_is_deleted_when_it_is_due() {
        let (timers, certificate) = failed(None);
        let work = timers.work(&certificate, &State::default(), &AcmeSettings::default(), NOW);
        assert!(matches!(work, Some(Work::Delete)));
    }
}
