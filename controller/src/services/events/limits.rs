//! The limits of the router and the dispatcher. What exceeds one waits for the next round.

use std::time::Duration;

/// Events in one Route command.
pub(super) const ROUTE_EVENTS: usize = 1_000;
/// A Route command is closed once it has this many matches, which bounds the time that `apply` takes.
pub(super) const ROUTE_MATCHES: usize = 500;
/// A Route command is closed at this size. With one more event it still fits into a log entry.
pub(super) const ROUTE_BYTES: usize = 512 << 10;
/// A Route command is closed after this much matching, so that costly patterns do not hold up what is matched already.
pub(super) const ROUTE_TIME: Duration = Duration::from_millis(100);
/// Results in one Settle command. A queue starts no attempt while this many wait to be recorded.
pub(super) const SETTLE_RESULTS: usize = 250;
/// The pause between two rounds of either job. It lets events gather, so they cost few log entries.
pub(super) const GATHER: Duration = Duration::from_millis(5);
/// How often a queue whose attempts are slow looks for more deliveries to start.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// How often both jobs look for work although the state has not changed.
pub(super) const RESYNC: Duration = Duration::from_secs(1);
/// The pause after a failed proposal, and of a queue after an attempt that will be retried.
pub(super) const PAUSE: Duration = Duration::from_millis(250);

/// Concurrent attempts of one queue. It has one while its attempts fail.
pub(super) const ATTEMPTS_PER_QUEUE: usize = 8;
/// Concurrent attempts at one destination, however many rules name it.
pub(super) const ATTEMPTS_PER_DESTINATION: usize = 32;
/// All concurrent attempts. Only the first attempt of a healthy queue may use the second half.
pub(super) const ATTEMPTS: usize = 512;
/// One attempt, whatever its target.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(65);
/// How long after its event a task that finds no capacity is retried. Longer, and a backlog of runs would start at once.
pub(super) const CAPACITY_WAIT: Duration = Duration::from_secs(300);
/// How long an OAuth token is used at most.
pub(super) const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);
