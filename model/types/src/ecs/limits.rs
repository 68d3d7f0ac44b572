//! The limits of ECS, and what happens when each is reached.
//!
//! Manual section: ECS.

use std::time::Duration;

/// The maximum number of task sets of one service; more are rejected. Source: ECS quotas.
pub const TASK_SETS: usize = 100;

/// The maximum number of managed daemons in one cluster; more are rejected.
///
/// Every placement checks each daemon on each host.
pub const DAEMONS_PER_CLUSTER: usize = 50;

/// The maximum number of alarms in a daemon's deployment configuration; more are rejected.
pub const ALARMS_PER_DAEMON: usize = 100;

// Manual section: Lifecycle hooks.
/// The maximum number of lifecycle hooks of one service; more are rejected.
pub const HOOKS: usize = 20;

/// The number of listening addresses that are retained for the diagnosis of a container.
pub const DIAGNOSED_LISTENERS: usize = 8;

/// The number of final log lines that are retained from a failed container.
pub const LAST_LOG_LINES: usize = 10;

/// The maximum size of each retained log line of a failed container; longer lines are truncated.
pub const LAST_LOG_LINE_BYTES: usize = 256;

// Manual section: Checks of images in other registries.
/// The least time between two checks at one registry, for the whole installation. Further images wait for their turn.
pub const IMAGE_CHECK_SPACING: Duration = Duration::from_secs(5);

/// The least time between two checks of one image.
pub const IMAGE_CHECK_INTERVAL: Duration = Duration::from_secs(90);

/// The least time between two checks that Docker Hub counts as pulls. That is 18 of the 100 pulls that it allows one address
/// in six hours without a login.
pub const DOCKER_HUB_CHECK_SPACING: Duration = Duration::from_mins(20);

/// The least time between two checks of one image of Docker Hub.
pub const DOCKER_HUB_CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// How long a registry may be down before that is reported.
pub const REGISTRY_OUTAGE: Duration = Duration::from_mins(30);

// Not in the manual.
/// The maximum number of task ids that one service event lists; further tasks are only counted.
pub const TASKS_PER_EVENT: usize = 20;

// Not in the manual.
/// The maximum number of commands in one plan; the next plan continues.
pub const COMMANDS_PER_PLAN: usize = 200;

/// The maximum number of tasks on one instance; beyond it, the placer chooses another instance.
pub const TASKS_PER_INSTANCE: usize = 1_000;

/// The maximum number of custom attributes of one instance. Source: ECS quotas.
pub const ATTRIBUTES_PER_INSTANCE: usize = 10;

/// The maximum number of placement strategies of one service or task; the placer ignores any beyond it. Source: ECS
/// API, `placementStrategy`.
pub const STRATEGIES: usize = 5;

// Not in the manual.
/// The maximum number of distinct reasons stored for tasks that could not be placed; the least frequent are dropped.
pub const REJECTION_GROUPS: usize = 20;

// Not in the manual.
/// The maximum number of distinct reasons for excluded instances in a task's placement decision; the least frequent are
/// dropped.
pub const DECISION_FILTERS: usize = 5;

/// The maximum number of queued tasks in one cluster; a request that would exceed it is rejected.
pub const QUEUED_TASKS: usize = 10_000;

// Not in the manual.
/// The maximum number of queued tasks that one plan places; the next plan continues.
pub const PLACED_PER_PLAN: usize = 200;

/// The maximum size of a registered task definition; a larger one is rejected. Source: ECS quotas, "Task definition
/// size".
pub const DEFINITION_BYTES: usize = 65_536;

// Not in the manual.
/// The number of a family's newest revisions whose client tokens count; an older token registers another revision.
pub const REVISIONS_WITH_TOKENS: usize = 1_000;

/// The maximum number of revisions in one `DeleteTaskDefinitions` request; more are rejected. Source: ECS API.
pub const DEFINITIONS_PER_DELETE: usize = 10;

/// The maximum number of services in one `DescribeServices` request; more are rejected. Source: ECS API.
pub const SERVICES_PER_DESCRIBE: usize = 10;

/// The maximum number of tasks in one `RunTask` request, and of instances in one `StartTask` request; more are
/// rejected. Source: ECS API.
pub const TASKS_PER_RUN: usize = 10;

/// The maximum number of tasks in one `UpdateTaskProtection` request; more are rejected. Source: ECS API.
pub const TASKS_PER_PROTECTION: usize = 10;

/// The maximum number of capacity providers of the account, and of one cluster; more are rejected. Source: ECS quotas.
pub const CAPACITY_PROVIDERS: usize = 20;

/// The maximum number of instances in one `UpdateContainerInstancesState` request; more are rejected. Source: ECS API.
pub const INSTANCES_PER_UPDATE: usize = 10;

/// The maximum number of attributes in one `PutAttributes` or `DeleteAttributes` request; more are rejected. Source:
/// ECS API.
pub const ATTRIBUTES_PER_CALL: usize = 10;

/// The maximum desired count of a service; a higher one is rejected. Source: ECS quotas, "Tasks per service".
pub const TASKS_PER_SERVICE: u32 = 5_000;

/// The maximum number of services in one cluster; more are rejected. Source: ECS quotas.
pub const SERVICES_PER_CLUSTER: usize = 5_000;

/// The maximum number of clusters; more are rejected. Source: ECS quotas.
pub const CLUSTERS: usize = 10_000;

/// The maximum encoded size of a task's overrides; larger ones are rejected. Source: ECS API, `RunTask.overrides`.
pub const OVERRIDE_BYTES: usize = 8_192;

// Not in the manual.
/// The maximum size of a message in a task's event history. The proposer must truncate a longer one, or the command is
/// rejected.
pub const TASK_NOTE_BYTES: usize = 1_024;

// Not in the manual.
/// The maximum size of the message of a host's fault; a longer one is truncated.
pub const FAULT_MESSAGE_BYTES: usize = 512;

// Not in the manual.
/// The most services that the verdict on a host makes an exception for; further ones are treated like all others.
pub const VERDICT_EXCEPTIONS: usize = 500;

// Not in the manual.
/// The number of peers that a host probes on each side of it in the ring of hosts.
pub const PROBE_NEIGHBOURS: usize = 2;

/// The maximum number of ECS gateways (managed load balancers) in a region; more are rejected.
pub const GATEWAYS: usize = 100;

/// The maximum number of custom domains in a region; more are rejected.
pub const DOMAINS: usize = 500;

/// The maximum number of domains that one request adds or removes; more are rejected.
pub const DOMAINS_PER_REQUEST: usize = 20;

/// The maximum number of routed paths of a service's domains, and of their paths without a login; more are rejected.
pub const DOMAIN_PATHS: usize = 20;

/// The maximum size of a maintenance page; a larger one is rejected.
pub const MAINTENANCE_PAGE_BYTES: usize = 64 << 10;

/// The maximum size of all maintenance pages that are shown in a cluster; a further one is rejected, but Berth's own is not.
pub const MAINTENANCE_BYTES_PER_CLUSTER: usize = 1 << 20;

/// The maximum number of services behind one gateway; more are rejected. A further port of a service counts as one.
pub const SERVICES_PER_GATEWAY: usize = 250;

/// The maximum number of one cluster's services behind a gateway, so that one team cannot fill it; more are rejected.
pub const GATEWAY_SERVICES_PER_CLUSTER: usize = 100;

/// The maximum number of gateways associated with one cluster. Source: ECS API, `AssociateGatewayWithCluster`.
pub const GATEWAYS_PER_CLUSTER: usize = 5;

/// The most tasks of one service that are quarantined within an hour; for more, the quarantine is declined.
pub const QUARANTINES_PER_HOUR: usize = 3;

/// The most quarantine records of stopped tasks in one task group; the oldest are released.
pub const QUARANTINES_PER_GROUP: usize = 10;

/// The most quarantine records of stopped tasks in a region; the oldest are released.
pub const QUARANTINES: usize = 200;

/// The number of days after which a quarantined task is released.
pub const QUARANTINE_DAYS: u64 = 7;

/// The most hosts that try to start one queued task. After that many failures, the task stops.
pub const START_ATTEMPTS: usize = 4;

/// The longest `delaySeconds` and `monitorSeconds` of `rollingUpdate`. A longer time is rejected.
pub const ROLLING_UPDATE_SECONDS: u32 = 86_400;
