//! The priority of services and jobs, which decides whose tasks stop when room is short (docs/design/placement.md).
//!
//! The priority is stored only as a tag, so that tools which know nothing but AWS's API can read and set it.

use std::ops::RangeInclusive;

use crate::ecs::service::Service;
use crate::ecs::task::Task;

pub const TAG: &str = "berth:priority";

pub const RANGE: RangeInclusive<i32> = -1000..=1000;

/// The IAM action, on a cluster, that raises a priority above [`CEILING`], and its condition key with the new priority.
pub const RAISE_ACTION: &str = "berth:RaisePriority";
pub const CONDITION_KEY: &str = "berth:priority";

/// The highest priority that needs no permission. It is the default, so it stops only what has asked for a lower one.
pub const CEILING: i32 = 0;

/// The tag's value on a service that was created with an expiry and without a priority.
pub const PREVIEW: &str = "preview";

pub const PREVIEW_PRIORITY: i32 = -100;

/// Returns the priority that a value of [`TAG`] stands for, if the value is valid.
pub fn from_tag(value: &str) -> Option<i32> {
    if value == PREVIEW { Some(PREVIEW_PRIORITY) } else { value.parse().ok().filter(|it| RANGE.contains(it)) }
}

pub fn of_service(service: &Service) -> i32 {
    service.spec.tags.iter().find(|tag| tag.key() == TAG).and_then(|tag| from_tag(tag.value())).unwrap_or(0)
}

/// Returns whether a change of priority needs [`RAISE_ACTION`]. Keeping or lowering a priority never does.
pub fn needs_permission(before: i32, after: i32) -> bool {
    after > before.max(CEILING)
}

/// Returns a job's priority, or `None` without the tag. Such a job is never stopped for other work, because running it
/// twice may do harm.
pub fn of_job(job: &Task) -> Option<i32> {
    from_tag(&job.tags.iter().find(|tag| tag.key == TAG)?.value)
}
