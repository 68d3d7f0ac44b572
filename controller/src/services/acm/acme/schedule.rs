//! Decides when each certificate is ordered, retried and checked for early renewal.

use std::time::Duration;

use berth_model::acm::Certificate;
use berth_model::core::time::Timestamp;
use berth_model::state::View;
use berth_process::telemetry::chain;

use super::{AcmeIssuer, At, Error, is_problem};
use crate::job::{Job, Outcome, Settings, Worker};
use crate::limits::{ACME_CONCURRENCY, ACME_ORDER_TIMEOUT};

const TICK: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How often renewal information is fetched, unless the server sends `Retry-After`.
const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// The number of consecutive failed orders after which a `badNonce` error no longer gets a prompt retry.
const PROMPT_RETRIES: u32 = 6;

/// The leader's in-memory retry and renewal timers of one certificate.
#[derive(Clone, Copy, Default)]
pub(super) struct Timers {
    failed_orders: u32,
    check_at: Timestamp,
    /// The renewal time that the ACME server suggested.
    renew_at: Option<Timestamp>,
}

#[derive(Clone, Copy)]
enum Work {
    Order,
    Check,
}

// === impl AcmeIssuer ===

impl Worker for AcmeIssuer {
    type Key = At;

    fn new(job: &Job) -> Self {
        let (accounts, timers) = Default::default();
        Self { job: job.clone(), server: job.acme.clone().unwrap_or_default(), accounts, timers }
    }

    fn settings(&self) -> Settings {
        let (concurrency, timeout) = (ACME_CONCURRENCY, ACME_ORDER_TIMEOUT + MINUTE);
        Settings { concurrency, timeout, backoff: (MINUTE, HOUR), ..Settings::new("acme-certificate", TICK) }
    }

    /// Returns the certificates that are due for an order or a check, and drops the timers of deleted certificates.
    fn keys(&self, view: &View, now: Timestamp) -> Vec<At> {
        let (mut timers, mut due) = (self.timers.lock(), Vec::new());
        let known = std::mem::take(&mut *timers);
        for region in view.every_region().filter(|_| self.job.acme.is_some()) {
            for certificate in region.certificates().filter(|it| it.request.is_some() && !it.is_private()) {
                let at = At { region: region.region().cloned(), key: certificate.id.clone() };
                let own = known.get(&at).copied().unwrap_or_default();
                due.extend(own.work(certificate, now).map(|_| at.clone()));
                timers.insert(at, own);
            }
        }
        due
    }

    async fn round(&self, at: At, now: Timestamp) -> Outcome {
        let timers = self.timers.lock().get(&at).copied().unwrap_or_default();
        let (timers, outcome) = match self.find(&at).and_then(|certificate| timers.work(&certificate, now)) {
            None => return Outcome::quiescent("the certificate is not due"),
            Some(Work::Order) => self.order(&at, timers).await,
            Some(Work::Check) => self.check(&at, timers).await,
        };
        self.timers.lock().insert(at, timers);
        outcome
    }
}

impl AcmeIssuer {
    async fn order(&self, at: &At, timers: Timers) -> (Timers, Outcome) {
        let client = self.client();
        let is_renewal = self.find(at).is_some_and(|certificate| certificate.is_issued());
        let result = self.attempt(at, &client).await;
        let now = self.job.now();
        let Err(error) = result else {
            // After a renewal, wait an hour before the next check. Otherwise an ACME server that always suggests
            // immediate renewal would cause a loop of orders.
            let check_at = if is_renewal { now.plus(HOUR) } else { now };
            let issued = Outcome::done(1, "the certificate was issued").not_before(TICK);
            return (Timers { check_at, ..Timers::default() }, issued);
        };
        let wait = client.retry_after().map(|then| then.since(now)).unwrap_or_default();
        let mut failed = Outcome::failed(chain(&error)).not_before(wait);
        // The server expects a prompt retry after a bad nonce. Source: RFC 8555, section 6.5.
        let is_nonce = matches!(&error, Error::Server(error) if is_problem(error, "badNonce"));
        if is_nonce && timers.failed_orders < PROMPT_RETRIES {
            failed = failed.wake_in(TICK);
        }
        (Timers { failed_orders: timers.failed_orders.saturating_add(1), ..timers }, failed)
    }

    async fn check(&self, at: &At, timers: Timers) -> (Timers, Outcome) {
        let client = self.client();
        let renew_at = self.suggested_renewal(at, &client).await.or(timers.renew_at);
        let now = self.job.now();
        let delay = client.retry_after().map_or(CHECK_INTERVAL, |then| then.since(now).clamp(MINUTE, DAY));
        (
            Timers { renew_at, check_at: now.plus(delay), ..timers },
            Outcome::quiescent("checked for early renewal"),
        )
    }
}

// === impl Timers ===

impl Timers {
    fn work(self, certificate: &Certificate, now: Timestamp) -> Option<Work> {
        if certificate.is_due(now) || self.renew_at.is_some_and(|at| at <= now) {
            // `Retry-After` is stored in the state, so that a new leader obeys it too.
            let retry_after = certificate.failure().and_then(|failure| failure.retry_after);
            return retry_after.is_none_or(|at| at <= now).then_some(Work::Order);
        }
        (certificate.is_issued() && self.check_at <= now).then_some(Work::Check)
    }
}
