//! The limits of CloudWatch Logs, and what happens when each is reached.

/// Log groups; one more is refused. All of them are in every controller's memory, and what is in them is not.
pub const LOG_GROUPS: usize = 10_000;

/// Events of one PutLogEvents; more are refused. Source: CloudWatch Logs API.
pub const LOG_EVENTS_PER_PUT: usize = 10_000;

/// Bytes of one PutLogEvents, [`LOG_EVENT_OVERHEAD`] of each event included; more are refused. Source: CloudWatch Logs API.
pub const LOG_BYTES_PER_PUT: usize = 1 << 20;

/// What an event counts beyond its message. Source: CloudWatch Logs API.
pub const LOG_EVENT_OVERHEAD: usize = 26;

/// Events of one answer of GetLogEvents or FilterLogEvents; more come with the next. Source: CloudWatch Logs API.
pub const LOG_EVENTS_PER_ANSWER: usize = 10_000;

/// Characters of a filter pattern; a longer one is refused. Source: CloudWatch Logs API.
pub const FILTER_PATTERN_LENGTH: usize = 1_024;

/// Parentheses of a filter pattern within each other; deeper ones are refused.
pub const FILTER_PATTERN_DEPTH: usize = 32;

/// Metric filters of a log group; one more is rejected. Source: CloudWatch Logs quotas.
pub const METRIC_FILTERS_PER_GROUP: usize = 100;

/// Resource policies of a region that belong to no log group; one more is rejected. AWS allows 10, which CDK stacks soon use up.
pub const RESOURCE_POLICIES: usize = 1_000;
