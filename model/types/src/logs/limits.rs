//! The limits of CloudWatch Logs, and what happens when each is reached.
//!
//! Manual section: CloudWatch Logs.

use std::time::Duration;

/// The maximum number of log groups; creating another is rejected.
///
/// Every controller holds all groups in memory, but not their events.
pub const LOG_GROUPS: usize = 10_000;

/// The maximum number of events in one `PutLogEvents` request; a larger request is rejected. Source: CloudWatch Logs
/// API.
pub const LOG_EVENTS_PER_PUT: usize = 10_000;

/// The maximum size of one `PutLogEvents` request, including [`LOG_EVENT_OVERHEAD`] for each event; a larger request is
/// rejected. Source: CloudWatch Logs API.
pub const LOG_BYTES_PER_PUT: usize = 1 << 20;

// Not in the manual.
/// The bytes that each event adds to the size of a request, besides its message. Source: CloudWatch Logs API.
pub const LOG_EVENT_OVERHEAD: usize = 26;

/// The maximum number of events in one `GetLogEvents` or `FilterLogEvents` response; the rest come in later pages.
/// Source: CloudWatch Logs API.
pub const LOG_EVENTS_PER_RESPONSE: usize = 10_000;

/// The maximum length of a filter pattern, in characters; a longer pattern is rejected. Source: CloudWatch Logs API.
pub const FILTER_PATTERN_LENGTH: usize = 1_024;

/// The maximum nesting depth of parentheses in a filter pattern; a deeper pattern is rejected.
pub const FILTER_PATTERN_DEPTH: usize = 32;

/// The maximum number of metric filters per log group; creating another is rejected. Source: CloudWatch Logs quotas.
pub const METRIC_FILTERS_PER_GROUP: usize = 100;

/// The maximum number of resource policies in a region that belong to no log group; creating another is rejected. AWS
/// allows 10, which CDK stacks soon use up.
pub const RESOURCE_POLICIES: usize = 1_000;

/// How long the controllers retain the logs of a project's containers that have no log driver; older lines are deleted.
pub const PROJECT_LOG_RETENTION: Duration = Duration::from_hours(14 * 24);
