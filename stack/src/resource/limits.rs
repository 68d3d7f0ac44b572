//! How long resource types wait, and how much they retain.

use std::time::Duration;

/// A deletion is retried this long while its resource is in use, and then fails. A container has two minutes to stop.
pub(super) const IN_USE: Duration = Duration::from_secs(180);

/// Any other wait fails after this time. Source: CloudFormation's timeout for an ECS service.
pub(super) const WAIT: Duration = Duration::from_secs(3 * 3_600);

/// Tasks may fail this long before their service does, so that what they depend on has time to start.
pub(super) const CRASH_GRACE: Duration = Duration::from_secs(30);

/// After [`CRASH_GRACE`], a service fails once this many attempts in a row have failed.
pub(super) const FAILED_ATTEMPTS: i64 = 2;

/// A service fails if no host has had room for its tasks for this long, and none is being added.
pub(super) const NO_ROOM: Duration = Duration::from_secs(300);

/// The log lines of a failed container in an event, and the characters of each.
pub(super) const LOG_LINES: u32 = 8;
pub(super) const LOG_LINE_CHARS: usize = 200;

/// Replaced revisions of a task definition that stay active. Older ones are deregistered.
pub(super) const RETAINED_REVISIONS: usize = 5;

/// The newest revisions of a family that are searched for those of a stack.
pub(super) const SEARCHED_REVISIONS: usize = 50;

/// Pages that one step reads from a list. Beyond them it fails.
pub(super) const PAGES: usize = 1_000;

/// A certificate fails if it is not issued in this time, which is that of three ACME orders.
pub(super) const ISSUANCE: Duration = Duration::from_secs(1_800);
