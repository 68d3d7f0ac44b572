//! The limits of CloudWatch, and what happens when each is reached.

/// Alarms of a region; one more is refused. Source: CloudWatch quotas, which can be raised.
pub const ALARMS: usize = 5_000;

/// Metrics and expressions that are evaluated together; more are rejected. Source: CloudWatch API, `GetMetricData`.
pub const METRIC_QUERIES: usize = 500;

/// Data points that one page of GetMetricData may compute, about 100 MiB. Beyond it the page covers a shorter time range.
pub const POINTS_PER_REQUEST: usize = 4_000_000;

/// Data points that one evaluation of an alarm or a scaling policy may compute; beyond it there is no result.
pub const POINTS_PER_EVALUATION: usize = 1_000_000;

/// Rules of a region that mute alarms; one more is refused.
pub const MUTE_RULES: usize = 500;

/// What became of the alarms of a region; older ones are forgotten.
pub const ALARM_HISTORY: usize = 5_000;

/// Dashboards of a region; one more is rejected.
pub const DASHBOARDS: usize = 500;

/// The body of one dashboard; a larger one is rejected. It has to fit into a log entry.
pub const DASHBOARD_BYTES: usize = 256 << 10;

/// The bodies of all dashboards of a region, which every controller holds in memory; a body beyond it is rejected.
pub const ALL_DASHBOARDS_BYTES: usize = 16 << 20;

/// How long the URL of an alarm action is retried. After that, the alarm's history shows the action as failed.
pub const NOTIFICATION_AGE_SECONDS: u32 = 600;
