//! Container labels, by which operators find containers and a restarted agent recognises them.

/// Name of the cluster.
pub const CLUSTER: &str = "com.amazonaws.ecs.cluster";
/// Name of the container in its task definition.
pub const CONTAINER_NAME: &str = "com.amazonaws.ecs.container-name";
/// ARN of the task.
pub const TASK_ARN: &str = "com.amazonaws.ecs.task-arn";
/// Family of the task definition.
pub const FAMILY: &str = "com.amazonaws.ecs.task-definition-family";
/// Revision of the task definition.
pub const REVISION: &str = "com.amazonaws.ecs.task-definition-version";
/// Id of the instance whose agent created the container.
pub const CONTAINER_INSTANCE: &str = "berth.container-instance";
/// Id of the task.
pub const TASK: &str = "berth.task";
/// Group of the task, such as `service:web`.
pub const GROUP: &str = "berth.group";
/// Marks a pause container, and gives the id of the task whose namespaces it holds. A pause container is not one of
/// the task's own containers.
pub const PAUSE: &str = "berth.pause";
/// Marks the first container of a gVisor sandbox, and gives the id of the sandbox's task. That container is not one
/// of the task's own containers.
pub const SANDBOX: &str = "berth.sandbox";
/// The names of the task's persistent volumes, separated by commas.
pub const VOLUMES: &str = "berth.volumes";
/// Marks a container that may run only while the host holds a lease.
pub const FENCED: &str = "berth.fenced";
/// Marks a container that copies a volume, and names the volume's source. Such a container belongs to no task.
pub const TOOLBOX: &str = "berth.toolbox";
/// The task's IP address, if it has its own.
pub const ADDRESS: &str = "berth.address";
/// The host ports that were chosen for the container's port ranges.
pub const PORT_RANGES: &str = "berth.port-ranges";
/// The options of the `awslogs` log driver as JSON, if the container uses that driver.
pub const LOG: &str = "berth.log";
/// Marks a container without a log driver whose output the controllers keep.
pub const KEPT_LOG: &str = "berth.kept-log";
/// The names of the container's secret variables, log options and files, as JSON.
pub const SECRETS: &str = "berth.secrets";
