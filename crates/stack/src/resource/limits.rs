//! The timeouts and retention limits of resource types.

use std::time::Duration;

/// How long a deletion is retried while its resource is in use. It allows for the two minutes that a container has to
/// stop.
pub(super) const IN_USE_TIMEOUT: Duration = Duration::from_secs(180);

/// The timeout of all waits that have no specific limit. Source: CloudFormation's timeout for an ECS service.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(3 * 3_600);

/// How long a service's tasks may keep failing before the stack step fails. This gives the tasks' dependencies time to
/// start.
pub(super) const CRASH_GRACE: Duration = Duration::from_secs(30);

/// A stack's step for a service fails after this many consecutive failed attempts to start tasks, once [`CRASH_GRACE`]
/// has passed.
pub(super) const FAILED_ATTEMPTS: i64 = 2;

/// How long a service's stack step waits for capacity. The step fails if no host has had room for the tasks for this
/// long, and no host is being added.
pub(super) const CAPACITY_TIMEOUT: Duration = Duration::from_secs(300);

/// The number of log lines of a failed container that a stack event shows.
pub(super) const LOG_LINES: u32 = 8;
pub(super) const LOG_LINE_CHARS: usize = 200;

/// The number of replaced revisions of a task definition that stay active. Older ones are deregistered.
pub(super) const RETAINED_REVISIONS: usize = 5;

/// How many of a task definition family's newest revisions are searched for those that a stack created.
pub(super) const SEARCHED_REVISIONS: usize = 50;

/// The maximum number of pages that one step reads from a list operation. The step fails if there are more.
pub(super) const PAGES: usize = 1_000;

/// How long to wait for a certificate to be issued. It allows for three ACME orders.
pub(super) const ISSUANCE_TIMEOUT: Duration = Duration::from_secs(1_800);
