//! Every bound of the model in one place, with what happens at it.

/// Events kept per service; the oldest goes first. Source: ECS API, `Service.events` "up to 100".
pub const EVENTS_PER_SERVICE: usize = 100;

/// Service deployments that a service remembers; the oldest goes first, and with it the revisions that only it refers to.
pub const SERVICE_DEPLOYMENTS: usize = 100;

/// Task sets of one service; one more is refused. Source: ECS quotas.
pub const TASK_SETS: usize = 100;

/// Hooks of one service; more are refused.
pub const HOOKS: usize = 20;

/// STOPPED tasks that stay describable; beyond it the oldest go before their time.
pub const STOPPED_TASKS: usize = 20_000;

/// Lines that a container which failed wrote last, and bytes of each; what is more is cut.
pub const LAST_LOG_LINES: usize = 10;
/// See [`LAST_LOG_LINES`].
pub const LAST_LOG_LINE_BYTES: usize = 256;

/// Tasks that one service event lists by id; of more it gives the number.
pub const TASKS_PER_EVENT: usize = 20;

/// Entries of the history that `berth events` shows; the oldest goes first.
pub const HISTORY_ENTRIES: usize = 5_000;

/// Tasks that one command starts; a planner splits what is more.
pub const TASKS_PER_COMMAND: usize = 500;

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

/// Names that one DescribeClusters, DescribeTasks or DescribeContainerInstances has; a longer list is refused.
/// Source: ECS API.
pub const NAMES_PER_DESCRIBE: usize = 100;

/// Names that one DescribeServices has; a longer list is refused. Source: ECS API.
pub const SERVICES_PER_DESCRIBE: usize = 10;

/// Tasks that one RunTask starts, and instances that one StartTask names; more are refused. Source: ECS API.
pub const TASKS_PER_RUN: usize = 10;

/// Tasks that one UpdateTaskProtection names; a longer list is refused. Source: ECS API.
pub const TASKS_PER_PROTECTION: usize = 10;

/// Capacity providers of the account, and of one cluster; one more is refused. Source: ECS quotas.
pub const CAPACITY_PROVIDERS: usize = 20;

/// Access keys; one more is refused. A deployment has one for each of its people, tools and pipelines.
pub const ACCESS_KEYS: usize = 1_000;

/// Parameters; one more is refused. Source: SSM quotas.
pub const PARAMETERS: usize = 10_000;

/// Values that a parameter remembers; the oldest goes first. One that has a label stays, and the next value is refused.
/// Source: SSM quotas.
pub const PARAMETER_VERSIONS: usize = 100;

/// Labels of one version of a parameter; one more is refused. Source: SSM quotas.
pub const LABELS_PER_PARAMETER_VERSION: usize = 10;

/// Bytes of the value of a parameter of the standard tier; a longer one is refused. Source: SSM quotas.
pub const STANDARD_PARAMETER_BYTES: usize = 4_096;

/// Bytes of the value of a parameter of the advanced tier; a longer one is refused. Source: SSM quotas.
pub const ADVANCED_PARAMETER_BYTES: usize = 8_192;

/// Secrets; one more is refused. All of them are in every controller's memory.
pub const SECRETS: usize = 10_000;

/// Values that a secret remembers; the oldest without a stage goes first.
pub const SECRET_VERSIONS: usize = 20;

/// Bytes of the value of a secret; a longer one is refused. Source: Secrets Manager quotas.
pub const SECRET_BYTES: usize = 65_536;

/// Security groups of a region; one more is refused. Source: VPC quotas, "VPC security groups per Region".
pub const SECURITY_GROUPS: usize = 2_500;

/// Rules of a security group in either direction; more are refused. Source: VPC quotas.
pub const RULES_PER_GROUP: usize = 60;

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

/// Bytes of the events of one answer; more come with the next. Source: CloudWatch Logs API.
pub const LOG_BYTES_PER_ANSWER: usize = 1 << 20;

/// Characters of a filter pattern; a longer one is refused. Source: CloudWatch Logs API.
pub const FILTER_PATTERN_LENGTH: usize = 1_024;

/// Parentheses of a filter pattern within each other; deeper ones are refused.
pub const FILTER_PATTERN_DEPTH: usize = 32;

/// Instances that one UpdateContainerInstancesState names; a longer list is refused. Source: ECS API.
pub const INSTANCES_PER_UPDATE: usize = 10;

/// Attributes that one PutAttributes or DeleteAttributes names; a longer list is refused. Source: ECS API.
pub const ATTRIBUTES_PER_CALL: usize = 10;

/// Tasks that a service may want; more are refused. Source: ECS quotas, "Tasks per service".
pub const TASKS_PER_SERVICE: u32 = 5_000;

/// Services of one cluster; one more is refused. Source: ECS quotas.
pub const SERVICES_PER_CLUSTER: usize = 5_000;

/// Regions beside the deployment's own that something is in; one more is refused. AWS has fewer than half as many.
pub const REGIONS: usize = 100;

/// Clusters; one more is refused. Source: ECS quotas.
pub const CLUSTERS: usize = 10_000;

/// Characters of the overrides of a task; longer ones are refused. Source: ECS API, `RunTask.overrides`.
pub const OVERRIDE_BYTES: usize = 8_192;

/// Bytes of a line about a task in the history; whoever writes it cuts it.
pub const TASK_NOTE_BYTES: usize = 1_024;

/// Roles of IAM; one more is refused. Source: IAM quotas, "Roles per account".
pub const ROLES: usize = 1_000;

/// Policies that are attached to a role; one more is refused. Source: IAM quotas, "Managed policies per role", the highest.
pub const ATTACHED_POLICIES: usize = 25;

/// Identity providers; one more is refused. Source: IAM quotas.
pub const IDENTITY_PROVIDERS: usize = 100;

/// Load balancers of a region, listeners of one, and target groups. Source: ELB user guide, "Quotas for your Application Load Balancers".
pub const BALANCERS: usize = 50;
/// See [`BALANCERS`].
pub const LISTENERS_PER_BALANCER: usize = 50;
/// See [`BALANCERS`].
pub const TARGET_GROUPS: usize = 3_000;
/// Target groups between which one action divides requests.
pub const GROUPS_PER_ACTION: usize = 5;
/// Target groups that the rules and listeners of a load balancer forward to. See [`BALANCERS`].
pub const GROUPS_PER_BALANCER: usize = 100;
/// Rules of a load balancer, those by default not counted. See [`BALANCERS`].
pub const RULES_PER_BALANCER: usize = 100;
/// Gateways of a region; one more is refused.
pub const GATEWAYS: usize = 100;
/// Gateways of a cluster. Source: ECS API, `AssociateGatewayWithCluster`.
pub const GATEWAYS_PER_CLUSTER: usize = 5;
/// Values in the conditions of one rule, and signs for any text in them. See [`BALANCERS`].
pub const VALUES_PER_RULE: usize = 5;
/// See [`VALUES_PER_RULE`].
pub const WILDCARDS_PER_RULE: usize = 6;
/// Targets of a target group that were registered by hand. See [`BALANCERS`].
pub const TARGETS_PER_GROUP: usize = 1_000;

/// What a regular expression of a rule may take once it is compiled; a larger one is refused. Proxies have the same bound.
pub const EXPRESSION_BYTES: usize = 1 << 20;
/// Nested groups and repetitions of any regular expression; a deeper one is rejected. The compiler recurses, and with the
/// library's default of 250 it overflows the stack of an unoptimised build.
pub const REGEX_DEPTH: u32 = 64;

/// Certificates of a region; one more is refused. Source: ACM quotas.
pub const CERTIFICATES: usize = 2_500;

/// Certificates of a listener beside its default one. See [`BALANCERS`].
pub const CERTIFICATES_PER_LISTENER: usize = 25;

/// Namespaces of a region, names in one, and instances that are registered by hand under one; one more is refused. Source: Cloud Map quotas, of
/// which the first can be raised.
pub const NAMESPACES: usize = 500;
/// See [`NAMESPACES`].
pub const NAMES_PER_NAMESPACE: usize = 10_000;
/// See [`NAMESPACES`].
pub const INSTANCES_PER_NAME: usize = 1_000;
/// Attributes of an instance, and of a name. See [`NAMESPACES`].
pub const INSTANCE_ATTRIBUTES: usize = 30;
/// See [`INSTANCE_ATTRIBUTES`].
pub const NAME_ATTRIBUTES: usize = 30;
/// Changes of names that clients can ask about; older ones are forgotten.
pub const OPERATIONS: usize = 2_000;

/// What became of a service that scales by itself; older ones are forgotten.
pub const ACTIVITIES_PER_SERVICE: usize = 200;
/// Services that scale by themselves, policies of one, scheduled actions of one, and steps of a policy; one more is refused. Source: Application
/// Auto Scaling user guide, "Quotas".
pub const SCALABLE_TARGETS: usize = 3_000;
/// See [`SCALABLE_TARGETS`].
pub const POLICIES_PER_TARGET: usize = 50;
/// See [`SCALABLE_TARGETS`].
pub const SCHEDULED_ACTIONS_PER_TARGET: usize = 200;
/// See [`SCALABLE_TARGETS`].
pub const STEPS_PER_POLICY: usize = 20;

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
/// Applications of CodeDeploy in a region; one more is refused.
pub const CODE_APPLICATIONS: usize = 1_000;
/// Deployments of CodeDeploy in a region; older ones are forgotten.
pub const CODE_DEPLOYMENTS: usize = 2_000;
/// What became of the alarms of a region; older ones are forgotten.
pub const ALARM_HISTORY: usize = 5_000;

/// How often the copy of a volume may begin. After that the move fails, so that its services start again.
pub const VOLUME_COPY_ATTEMPTS: u32 = 5;
