//! Builds a container's launch configuration ([`ContainerSpec`]) and prepares what the container needs, with one hook module
//! per concern.
//!
//! Each hook adds its part to the configuration, or does work before or after the launch. Hooks share nothing but the
//! configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::resource::Requirements;

use super::Task;
use crate::endpoint::Endpoint;
use crate::runtime::{ContainerSpec, image_name, label};
use crate::task_files::TaskFiles;

mod endpoint;
pub mod firelens;
pub mod image;
mod log;
mod network;
pub mod resources;
pub mod secrets;
pub mod volumes;

/// The host-level settings and services that are needed to launch a container.
#[derive(Clone, Copy)]
pub struct HostContext<'a> {
    pub instance_id: &'a str,
    /// The default time between SIGTERM and SIGKILL, if the task definition sets none.
    pub stop_timeout: Duration,
    /// How many bytes of log the container runtime retains for a container that logs in blocking mode.
    pub log_spool_bytes: u64,
    /// The task metadata and credentials endpoint, if this host provides one.
    pub endpoint: Option<&'a Endpoint>,
    /// The host ports that are in use or reserved elsewhere.
    pub taken_ports: &'a Arc<Requirements>,
    /// The store for files that are mounted into containers, if this host provides one.
    pub files: Option<&'a TaskFiles>,
}

/// The task and the container definition for which a container launch is being prepared.
pub(super) struct Context<'a> {
    task: &'a Task,
    container: &'a ecs::ContainerDefinition,
}

/// Builds the parameters for creating the task's container at index `at`. Returns `None` if the index is out of range.
#[must_use]
pub fn launch(task: &Task, at: usize, host_context: HostContext<'_>) -> Option<ContainerSpec> {
    let container = task.desired().definition.containers.get(at)?;
    let message = &task.desired().definition.message;
    let context = Context { task, container };

    let mut launch = ContainerSpec {
        name: context.unique_name(container.name()),
        labels: context.labels(host_context.instance_id),
        definition: container.clone(),
        network_mode: task.desired().definition.network_mode(),
        pid_mode: message.pid_mode(),
        ipc_mode: message.ipc_mode(),
        taken_ports: host_context.taken_ports.clone(),
        stop_timeout: stop_timeout(container, host_context.stop_timeout),
        ..ContainerSpec::default()
    };

    if task.desired().builtin_images.contains(container.image()) {
        launch.definition.image = Some(image_name::local(container.image()));
    }
    if task.desired().is_fenced {
        launch.labels.insert(label::FENCED.to_owned(), "true".to_owned());
    }

    network::add(&context, &mut launch);
    resources::add(&context, &mut launch);
    volumes::add(&context, &mut launch);
    endpoint::add(&context, &host_context, at, &mut launch);
    log::add(&context, host_context.log_spool_bytes, &mut launch);
    firelens::add(&context, &host_context, &mut launch);
    Some(launch)
}

/// Returns the labels of the task's container at index `at`, or `None` if the index is out of range.
#[must_use]
pub fn labels(task: &Task, at: usize, instance_id: &str) -> Option<BTreeMap<String, String>> {
    let container = task.desired().definition.containers.get(at)?;
    Some(Context { task, container }.labels(instance_id))
}

/// Returns the time between SIGTERM and SIGKILL. As in the ECS agent, 0 selects the default rather than an immediate
/// kill.
#[must_use]
pub fn stop_timeout(container: &ecs::ContainerDefinition, default: Duration) -> Duration {
    container
        .stop_timeout
        .and_then(|seconds| u64::try_from(seconds).ok())
        .filter(|seconds| *seconds > 0)
        .map_or(default, Duration::from_secs)
}

fn pair(name: &str, value: String) -> ecs::KeyValuePair {
    ecs::KeyValuePair { name: Some(name.to_owned()), value: Some(value) }
}

// === impl Context ===

impl Context<'_> {
    /// Returns a readable container name that is unique on the host: `berth-FAMILY-REVISION-NAME-TASK`.
    fn unique_name(&self, name: &str) -> String {
        let message = &self.task.desired().definition.message;
        let id = &self.task.desired().id;
        let short = id.get(..12).unwrap_or(id);
        let name = format!("berth-{}-{}-{name}-{short}", message.family(), message.revision());
        let allowed = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '.' | '-');
        name.chars().map(|char| if allowed(char) { char } else { '-' }).collect()
    }

    fn labels(&self, instance_id: &str) -> BTreeMap<String, String> {
        let desired = self.task.desired();
        let message = &desired.definition.message;
        let ours = [
            (label::CLUSTER, desired.cluster.clone()),
            (label::CONTAINER_NAME, self.container.name().to_owned()),
            (label::TASK_ARN, desired.arn.clone()),
            (label::FAMILY, message.family().to_owned()),
            (label::REVISION, message.revision().to_string()),
            (label::CONTAINER_INSTANCE, instance_id.to_owned()),
            (label::TASK, desired.id.clone()),
            (label::GROUP, desired.group.clone()),
        ];

        let mut labels = self.container.docker_labels.clone();
        labels.extend(ours.into_iter().chain(log::label(self)).map(|(key, value)| (key.to_owned(), value)));
        labels
    }
}
