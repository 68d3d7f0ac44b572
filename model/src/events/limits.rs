//! The limits of EventBridge and the outbox. They apply to each region.

use std::time::Duration;

/// Buses besides the default one. More are rejected. Source: EventBridge quotas.
pub const BUSES: usize = 100;
/// Rules on all buses. More are rejected. The names of all of them fit into one log entry with the largest event.
pub const RULES: usize = 2_000;
/// Targets of a rule. More are rejected. Source: EventBridge quotas.
pub const TARGETS: usize = 5;
/// Connections, and API destinations. More are rejected.
pub const CONNECTIONS: usize = 500;
/// The encoded parameters of a connection, or the encoded settings of a target. More is rejected.
pub const SETTINGS_BYTES: usize = 32 << 10;
/// Entries of PutEvents. More are rejected. Source: EventBridge API.
pub const ENTRIES: usize = 10;
/// One event as JSON. A larger entry fails.
pub const EVENT_BYTES: usize = 256 << 10;
/// All events of one PutEvents, and the input that a transformer produces. More is an error. Source: EventBridge API.
pub const BATCH_BYTES: usize = 1 << 20;

/// An event pattern. A longer one is rejected. Source: EventBridge API.
pub const PATTERN_CHARACTERS: usize = 4_096;
/// Levels of objects in a pattern. A deeper one is rejected.
pub const PATTERN_DEPTH: usize = 32;
/// Comparisons for one rule and one event. Beyond them the event is dropped for that rule, which counts and reports it.
pub const MATCH_STEPS: usize = 100_000;
/// Variables of an input transformer. More are rejected. Source: EventBridge API.
pub const INPUT_PATHS: usize = 100;

/// Berth's own events that wait to be matched. Newer ones are dropped and counted.
pub const INBOX_EVENTS: usize = 50_000;
/// Events of PutEvents that wait to be matched. Beyond it the call is throttled.
pub const INBOX_BYTES: usize = 16 << 20;
/// All pending deliveries. A delivery that does not fit is dropped and counted.
pub const OUTBOX_BYTES: usize = 64 << 20;
/// One target's queue grows only while the free space is this many times its size, so stuck targets leave room for others.
pub const OUTBOX_RESERVE: usize = 4;
/// What a stored event or delivery is counted as, besides its texts.
pub const OVERHEAD_BYTES: usize = 512;
/// The stored message of a failure. A longer one is cut.
pub const ERROR_CHARACTERS: usize = 512;

/// Retries of a delivery. Source: EventBridge API, `RetryPolicy`.
pub const RETRIES: u32 = 185;
/// The range of the maximum age of an event. Source: EventBridge API, `RetryPolicy`.
pub const AGE_SECONDS: std::ops::RangeInclusive<u32> = 60..=86_400;
/// The longest wait between two attempts. With it, the default retries last about as long as the default age.
pub const LONGEST_BACKOFF: Duration = Duration::from_secs(480);

/// Tasks in a chain in which each is started by an event of the one before. The next delivery is dropped.
pub const CHAIN_TASKS: u8 = 10;
/// A chain of this many tasks is treated as a possible loop.
pub const LONG_CHAIN: u8 = 3;
/// Deliveries to one task target in [`LOOP_WINDOW`] that its own rule's tasks or a long chain caused. More are dropped.
pub const LOOP_DELIVERIES: u32 = 100;
/// See [`LOOP_DELIVERIES`].
pub const LOOP_WINDOW: Duration = Duration::from_secs(600);
/// A target adds a failure to the history at most this often, so that it cannot displace other entries.
pub const HISTORY_INTERVAL: Duration = Duration::from_secs(300);
