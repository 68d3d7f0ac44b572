//! The limits of CloudWatch, and what happens when each is reached.
//!
//! Manual section: CloudWatch.

/// The maximum number of alarms in a region; further alarms are rejected. Source: CloudWatch quotas, where the limit is
/// adjustable.
pub const ALARMS: usize = 5_000;

/// The maximum number of metrics and expressions that are evaluated together; more are rejected. Source: CloudWatch
/// API, `GetMetricData`.
pub const METRIC_QUERIES: usize = 500;

/// The maximum number of data points that one page of GetMetricData may compute, about 100 MiB. If a page would need
/// more data points, its time range is shortened.
pub const POINTS_PER_REQUEST: usize = 4_000_000;

/// The maximum number of data points that one evaluation of an alarm or a scaling policy may compute. An evaluation
/// that exceeds this limit has no result.
pub const POINTS_PER_EVALUATION: usize = 1_000_000;

/// The maximum number of alarm mute rules in a region; further rules are rejected.
pub const MUTE_RULES: usize = 500;

/// The maximum number of alarm history entries in a region; the oldest are dropped.
pub const ALARM_HISTORY: usize = 5_000;

/// The maximum number of dashboards in a region; further dashboards are rejected.
pub const DASHBOARDS: usize = 500;

/// The maximum size of a dashboard body; a larger body is rejected.
///
/// It has to fit into a Raft log entry.
pub const DASHBOARD_BYTES: usize = 256 << 10;

/// The maximum total size of a region's dashboard bodies; a body that would exceed it is rejected.
///
/// Every controller holds them in memory.
pub const ALL_DASHBOARDS_BYTES: usize = 16 << 20;

/// How long delivery to the URL of an alarm action is retried. After that, the alarm's history shows the action as
/// failed.
pub const NOTIFICATION_AGE_SECONDS: u32 = 600;
