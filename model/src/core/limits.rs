//! Limits that are not specific to one service, and what happens when each is reached.

/// Events kept per service; the oldest goes first. Source: ECS API, `Service.events` "up to 100".
pub const EVENTS_PER_SERVICE: usize = 100;

/// Service deployments that a service remembers; the oldest goes first, and with it the revisions that only it refers to.
pub const SERVICE_DEPLOYMENTS: usize = 100;

/// STOPPED tasks that stay describable; beyond it the oldest go before their time.
pub const STOPPED_TASKS: usize = 20_000;

/// Entries of the history that `berth events` shows; the oldest goes first.
pub const HISTORY_ENTRIES: usize = 5_000;

/// Tasks that one command starts; a planner splits what is more.
pub const TASKS_PER_COMMAND: usize = 500;

/// Names that one DescribeClusters, DescribeTasks or DescribeContainerInstances has; a longer list is refused.
/// Source: ECS API.
pub const NAMES_PER_DESCRIBE: usize = 100;

/// Security groups of a region; one more is refused. Source: VPC quotas, "VPC security groups per Region".
pub const SECURITY_GROUPS: usize = 2_500;

/// Bytes of the events of one answer; more come with the next. Source: CloudWatch Logs API.
pub const LOG_BYTES_PER_ANSWER: usize = 1 << 20;

/// Regions beside the deployment's own that something is in; one more is refused. AWS has fewer than half as many.
pub const REGIONS: usize = 100;

/// Rules of a load balancer, those by default not counted. See [`crate::elbv2::limits::BALANCERS`].
pub const RULES_PER_BALANCER: usize = 100;

/// Nested groups and repetitions of any regular expression; a deeper one is rejected. The compiler recurses, and with the
/// library's default of 250 it overflows the stack of an unoptimised build.
pub const REGEX_DEPTH: u32 = 64;
