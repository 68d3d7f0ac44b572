//! The limits of EventBridge and the outbox. They apply to each region.
//!
//! Manual section: EventBridge.

use std::time::Duration;

/// The maximum number of event buses in a region, not counting the default bus. Source: EventBridge quotas.
pub const BUSES: usize = 100;
/// The maximum number of rules across all buses of a region.
///
/// It is low enough that all rule names fit into one log entry together with the largest of Berth's own events.
pub const RULES: usize = 2_000;
/// The maximum number of targets of a rule. Source: EventBridge quotas.
pub const TARGETS: usize = 5;
/// The maximum number of connections in a region, and also of API destinations.
pub const CONNECTIONS: usize = 500;
/// The maximum encoded size of a connection's parameters, or of a target's settings.
pub const SETTINGS_BYTES: usize = 32 << 10;
/// The maximum number of entries in a PutEvents request. Source: EventBridge API.
pub const ENTRIES: usize = 10;
/// The maximum size of one event as JSON. A larger PutEvents entry fails.
pub const EVENT_BYTES: usize = 1 << 20;
/// The maximum total size of the events in a PutEvents request, and of the input that a transformer produces. Source:
/// EventBridge API.
pub const BATCH_BYTES: usize = 1 << 20;

/// The maximum length of an event pattern. Source: EventBridge API.
pub const PATTERN_CHARACTERS: usize = 4_096;
/// The maximum nesting depth of objects in an event pattern.
pub const PATTERN_DEPTH: usize = 32;
/// The maximum number of comparisons for matching one event against one rule. If matching needs more, the event is
/// dropped for that rule with `PatternTooComplex`, and the drop is counted and reported.
pub const MATCH_STEPS: usize = 100_000;
/// The maximum number of variables of an input transformer. Source: EventBridge API.
pub const INPUT_PATHS: usize = 100;

/// The maximum number of Berth's own events that wait to be matched in a region (the inbox). Further events are
/// dropped, and counted in `droppedEvents` of gRPC's `DescribeEventBus`.
pub const INBOX_EVENTS: usize = 50_000;
/// The maximum total size of the custom events that wait to be matched in a region. Beyond it, PutEvents is throttled.
pub const INBOX_BYTES: usize = 16 << 20;
/// The maximum total size of the pending deliveries of a region. A delivery that does not fit is dropped with
/// `OutboxFull`, and counted.
pub const OUTBOX_BYTES: usize = 64 << 20;
// Not in the manual.
/// A target's queue may grow only while the outbox's free space is at least the queue's size multiplied by this factor.
/// This ensures that stuck targets leave room for other targets.
pub const OUTBOX_RESERVE: usize = 4;
// Not in the manual.
/// The fixed overhead that is added to the text size of each stored event or delivery when the size limits are checked.
pub const OVERHEAD_BYTES: usize = 512;
// Not in the manual.
/// The maximum length of a stored delivery error message. A longer one is truncated.
pub const ERROR_CHARACTERS: usize = 512;

/// The maximum and default number of retries of a delivery. Source: EventBridge API, `RetryPolicy`.
pub const RETRIES: u32 = 185;
/// The allowed values for the maximum age of an event. Source: EventBridge API, `RetryPolicy`.
pub const AGE_SECONDS: std::ops::RangeInclusive<u32> = 60..=86_400;
/// The longest wait between two delivery attempts.
///
/// With this cap, the default number of retries takes about as long as the default maximum event age.
pub const MAX_BACKOFF: Duration = Duration::from_secs(480);

/// The maximum length of a chain of tasks in which each task is started by an event from the previous task. A delivery
/// that would exceed this length is dropped with `LoopDetected`.
pub const CHAIN_TASKS: u8 = 10;
/// The length at which a chain of tasks, each started by an event from the previous one, is treated as a possible loop.
pub const LONG_CHAIN: u8 = 3;
/// The maximum number of possibly looping deliveries to one task target within [`LOOP_WINDOW`]. Further ones are
/// dropped with `LoopDetected`. A delivery is possibly looping if it was caused by a task of the target's own rule, or
/// by a long chain of rule-started tasks.
pub const LOOP_DELIVERIES: u32 = 100;
// Not in the manual.
/// The period over which possibly looping event deliveries are counted against [`LOOP_DELIVERIES`].
pub const LOOP_WINDOW: Duration = Duration::from_secs(600);
// Not in the manual.
/// The minimum interval between two history entries about failures of the same target, so that a failing target cannot
/// displace other entries.
pub const HISTORY_INTERVAL: Duration = Duration::from_secs(300);
