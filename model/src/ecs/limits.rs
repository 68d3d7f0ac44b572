//! The limits of ECS, and what happens when each is reached.

/// Task sets of one service; one more is refused. Source: ECS quotas.
pub const TASK_SETS: usize = 100;

/// Managed daemons of one cluster; one more is rejected. Every placement checks each of them on each host.
pub const DAEMONS_PER_CLUSTER: usize = 50;

/// Alarms in a daemon's deployment configuration; more are rejected.
pub const ALARMS_PER_DAEMON: usize = 100;

/// Hooks of one service; more are refused.
pub const HOOKS: usize = 20;

/// Lines that a container which failed wrote last, and bytes of each; what is more is cut.
pub const LAST_LOG_LINES: usize = 10;

/// See [`LAST_LOG_LINES`].
pub const LAST_LOG_LINE_BYTES: usize = 256;

/// Tasks that one service event lists by id; of more it gives the number.
pub const TASKS_PER_EVENT: usize = 20;

/// Commands of one plan; the planner goes on in its next round.
pub const COMMANDS_PER_PLAN: usize = 200;

/// Tasks on one instance; beyond it the placer takes another.
pub const TASKS_PER_INSTANCE: usize = 1_000;

/// Custom attributes of one instance. Source: ECS quotas.
pub const ATTRIBUTES_PER_INSTANCE: usize = 10;

/// Placement strategies of one service or task; those after them are not asked. Source: ECS API, `placementStrategy`.
pub const STRATEGIES: usize = 5;

/// Kinds of refusals that are kept of tasks that found no place; rarer ones are left out.
pub const REFUSAL_GROUPS: usize = 20;

/// Kinds of filters that a task remembers of its placement; rarer ones are left out.
pub const DECISION_FILTERS: usize = 5;

/// Tasks of one cluster that wait in the queue; a call that would make it longer is refused.
pub const QUEUED_TASKS: usize = 10_000;

/// Tasks of the queue that one plan places; the next goes on.
pub const PLACED_PER_PLAN: usize = 200;

/// Bytes of a registered task definition; a longer one is refused. Source: ECS quotas, "Task definition size".
pub const DEFINITION_BYTES: usize = 65_536;

/// Revisions that one DeleteTaskDefinitions names; a longer list is refused. Source: ECS API.
pub const DEFINITIONS_PER_DELETE: usize = 10;

/// Names that one DescribeServices has; a longer list is refused. Source: ECS API.
pub const SERVICES_PER_DESCRIBE: usize = 10;

/// Tasks that one RunTask starts, and instances that one StartTask names; more are refused. Source: ECS API.
pub const TASKS_PER_RUN: usize = 10;

/// Tasks that one UpdateTaskProtection names; a longer list is refused. Source: ECS API.
pub const TASKS_PER_PROTECTION: usize = 10;

/// Capacity providers of the account, and of one cluster; one more is refused. Source: ECS quotas.
pub const CAPACITY_PROVIDERS: usize = 20;

/// Instances that one UpdateContainerInstancesState names; a longer list is refused. Source: ECS API.
pub const INSTANCES_PER_UPDATE: usize = 10;

/// Attributes that one PutAttributes or DeleteAttributes names; a longer list is refused. Source: ECS API.
pub const ATTRIBUTES_PER_CALL: usize = 10;

/// Tasks that a service may want; more are refused. Source: ECS quotas, "Tasks per service".
pub const TASKS_PER_SERVICE: u32 = 5_000;

/// Services of one cluster; one more is refused. Source: ECS quotas.
pub const SERVICES_PER_CLUSTER: usize = 5_000;

/// Clusters; one more is refused. Source: ECS quotas.
pub const CLUSTERS: usize = 10_000;

/// Characters of the overrides of a task; longer ones are refused. Source: ECS API, `RunTask.overrides`.
pub const OVERRIDE_BYTES: usize = 8_192;

/// Bytes of a line about a task in the history; whoever writes it cuts it.
pub const TASK_NOTE_BYTES: usize = 1_024;

/// Gateways of a region; one more is refused.
pub const GATEWAYS: usize = 100;

/// Gateways of a cluster. Source: ECS API, `AssociateGatewayWithCluster`.
pub const GATEWAYS_PER_CLUSTER: usize = 5;
