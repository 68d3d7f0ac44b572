//! The limits of the event router and the dispatcher. Work that exceeds a limit waits for the job's next run.

use std::time::Duration;

/// The maximum number of events whose rule matches are recorded by one `Route` command.
pub(super) const ROUTE_EVENTS: usize = 1_000;
/// The number of rule matches at which no more events are added to a `Route` command. It bounds the time that applying
/// the command takes.
pub(super) const ROUTE_MATCHES: usize = 500;
/// The router stops adding events to a `Route` command at this size. Even with one more event, the command still fits
/// into a Raft log entry.
pub(super) const ROUTE_BYTES: usize = 512 << 10;
/// The maximum matching time for one `Route` command, so that costly patterns do not delay events that have already
/// matched.
pub(super) const ROUTE_TIME: Duration = Duration::from_millis(100);
/// The maximum number of delivery results in one `Settle` command. A queue starts no new attempt while this many
/// results are waiting to be recorded.
pub(super) const SETTLE_RESULTS: usize = 250;
/// The pause between two runs of the job that matches events to rules, or of the job that delivers them. It batches
/// events, so that they need few Raft log entries.
pub(super) const BATCH_DELAY: Duration = Duration::from_millis(5);
/// How often a queue with slow attempts in flight checks for more deliveries to start.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// How often the event router and the event dispatcher check for work when the state has not changed.
pub(super) const RESYNC: Duration = Duration::from_secs(1);
/// The pause after a failed proposal, or after a delivery attempt that will be retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The maximum number of concurrent delivery attempts per queue. The limit drops to one while the queue's attempts
/// fail.
pub(super) const ATTEMPTS_PER_QUEUE: usize = 8;
// Manual section: EventBridge.
/// The maximum number of concurrent delivery attempts per destination, however many rules target it.
pub(super) const ATTEMPTS_PER_DESTINATION: usize = 32;
/// The maximum total number of concurrent delivery attempts. Half are reserved for first attempts from delivery queues
/// that are not failing.
pub(super) const ATTEMPTS: usize = 512;
// Manual section: EventBridge.
/// The timeout of one delivery attempt, for every type of target.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(65);
/// How long after an event its target task is still retried if there is no capacity. With a longer limit, a backlog of
/// tasks could all start at once.
pub(super) const CAPACITY_WAIT: Duration = Duration::from_secs(300);
/// The maximum time for which an OAuth token is cached.
pub(super) const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);
