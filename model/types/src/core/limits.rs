//! Limits that are not specific to one service, and what happens when each is reached.

// Manual section: ECS.
/// The number of events that a service retains; the oldest is dropped first. Source: ECS API, `Service.events` "up to
/// 100".
pub const EVENTS_PER_SERVICE: usize = 100;

// Manual section: ECS.
/// The number of service deployments that a service retains. The oldest is dropped first, together with any service
/// revisions that no other deployment refers to.
pub const SERVICE_DEPLOYMENTS: usize = 100;

// Manual section: ECS.
/// The maximum number of STOPPED tasks that can still be described. Beyond it, the oldest are removed before their
/// retention period ends.
pub const STOPPED_TASKS: usize = 20_000;

// Manual section: ECS.
/// The number of entries in the history that `berth events` shows; the oldest is dropped first.
pub const HISTORY_ENTRIES: usize = 5_000;

/// The maximum number of tasks that one command starts. Planners split larger batches.
pub const TASKS_PER_COMMAND: usize = 500;

// Manual section: ECS.
/// The maximum number of names in one DescribeClusters, DescribeTasks or DescribeContainerInstances request; a longer
/// list is rejected. Source: ECS API.
pub const NAMES_PER_DESCRIBE: usize = 100;

// Manual section: VPC.
/// The maximum number of security groups in a region; further groups are rejected. Source: VPC quotas, "VPC security
/// groups per Region".
pub const SECURITY_GROUPS: usize = 2_500;

// Manual section: CloudWatch Logs.
/// The maximum size of the log events in one response; the rest follow on the next page. Source: CloudWatch Logs API.
pub const LOG_BYTES_PER_RESPONSE: usize = 1 << 20;

// Manual section: Installation.
/// The maximum number of non-empty regions besides the installation's home region; further regions are rejected.
///
/// AWS has fewer than half this number of regions.
pub const REGIONS: usize = 100;

// Manual section: Load balancers.
/// The maximum number of rules of a load balancer, excluding default rules. For the source, see
/// [`crate::elbv2::limits::BALANCERS`].
pub const RULES_PER_BALANCER: usize = 100;

/// The maximum number of KMS keys, their aliases and DB subnet groups in a region; more are rejected.
pub const PLACEHOLDERS: usize = 1_000;

// Manual section: API requests.
/// The maximum nesting depth of groups and repetitions in a regular expression; a deeper expression is rejected.
///
/// The regex compiler is recursive, and the library's default limit of 250 lets it overflow the stack of an unoptimised
/// build.
pub const REGEX_DEPTH: u32 = 64;
