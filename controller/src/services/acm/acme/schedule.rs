//! When each certificate is ordered, retried and checked for early renewal. They run concurrently, so that a slow order
//! does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_model::acm::Certificate;
use berth_model::core::time::Timestamp;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;

use super::{At, Error, Issuing, is_problem};
use crate::limits::ACME_CONCURRENCY;

const TICK: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How often renewal information is fetched, unless the server sends `Retry-After`.
const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// What the leader remembers of one certificate.
#[derive(Clone, Copy, Default)]
struct Timers {
    /// Doubles with each failed order, from a minute to an hour.
    backoff: Duration,
    retry_at: Timestamp,
    check_at: Timestamp,
    /// When the server wants it renewed.
    renew_at: Option<Timestamp>,
}

/// In order of priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Order,
    Check,
}

/// Runs until it is cancelled.
pub(super) async fn run(issuing: &Issuing) {
    let (mut timers, mut busy) = (BTreeMap::new(), BTreeSet::new());
    let mut running = FuturesUnordered::new();
    loop {
        for (work, at, own) in due(issuing, &mut timers) {
            if busy.len() < ACME_CONCURRENCY && busy.insert(at.clone()) {
                running.push(async move {
                    let next = match work {
                        Work::Order => order(issuing, &at, own).await,
                        Work::Check => check(issuing, &at, own).await,
                    };
                    (at, next)
                });
            }
        }
        tokio::select! {
            // Cancel-safe: unfinished work stays in `running`.
            Some((at, next)) = running.next() => {
                busy.remove(&at);
                timers.insert(at, next);
            }
            // Cancel-safe: it only waits.
            () = sleep(TICK) => {}
        }
    }
}

/// What is due, first attempts before retries. Forgets the timers of deleted certificates.
fn due(issuing: &Issuing, timers: &mut BTreeMap<At, Timers>) -> Vec<(Work, At, Timers)> {
    let (view, now) = (issuing.feed.view(), issuing.proposer.now());
    let (known, mut due) = (std::mem::take(timers), Vec::new());
    for region in view.every_region() {
        for certificate in region.certificates().filter(|it| it.request.is_some() && !it.is_private()) {
            let at = (region.region().cloned(), certificate.id.clone());
            let own = known.get(&at).copied().unwrap_or_default();
            due.extend(own.work(certificate, now).map(|work| (work, at.clone(), own)));
            timers.insert(at, own);
        }
    }
    due.sort_by_key(|(work, _, own)| (*work, own.retry_at));
    due
}

async fn order(issuing: &Issuing, at: &At, timers: Timers) -> Timers {
    let client = issuing.client();
    let is_renewal = issuing.find(at).is_some_and(|certificate| certificate.is_issued());
    let result = issuing.attempt(at, &client).await;
    let now = issuing.proposer.now();
    let Err(error) = result else {
        // A server that always suggests renewing now must not cause a loop of orders.
        let check_at = if is_renewal { now.plus(HOUR) } else { now };
        return Timers { check_at, retry_at: now.plus(TICK), ..Timers::default() };
    };
    let backoff = (timers.backoff * 2).clamp(MINUTE, HOUR);
    // The server expects a prompt retry after a bad nonce. Source: RFC 8555, section 6.5.
    let is_nonce = matches!(&error, Error::Server(error) if is_problem(error, "badNonce"));
    let delay = if is_nonce && backoff < HOUR { TICK } else { backoff };
    Timers { backoff, retry_at: now.plus(delay).max(client.retry_after().unwrap_or(now)), ..timers }
}

async fn check(issuing: &Issuing, at: &At, timers: Timers) -> Timers {
    let client = issuing.client();
    let renew_at = issuing.suggested_renewal(at, &client).await.or(timers.renew_at);
    let now = issuing.proposer.now();
    let delay = client.retry_after().map_or(CHECK_INTERVAL, |then| then.since(now).clamp(MINUTE, DAY));
    Timers { renew_at, check_at: now.plus(delay), ..timers }
}

// === impl Timers ===

impl Timers {
    fn work(self, certificate: &Certificate, now: Timestamp) -> Option<Work> {
        if certificate.is_due(now) || self.renew_at.is_some_and(|at| at <= now) {
            let stored = certificate.failure().and_then(|failure| failure.retry_after);
            return (self.retry_at.max(stored.unwrap_or(now)) <= now).then_some(Work::Order);
        }
        (certificate.is_issued() && self.check_at <= now).then_some(Work::Check)
    }
}
