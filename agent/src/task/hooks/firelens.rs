//! Configures a task's FireLens log router and the containers that send their logs to it.

use berth_proto::ecs::v1 as ecs;

use super::{Context, HostContext, pair};
use crate::firelens::{self, Reachability, TaskMetadata};
use crate::runtime::ContainerSpec;
use crate::task::Task;

/// The inputs that must be prepared before a FireLens log router's container is created.
pub struct Router {
    /// The contents of the router's generated configuration file.
    pub configuration: String,
    /// The path of the generated configuration file in the router's container.
    pub path: &'static str,
    /// The path of the configuration file from S3 inside the log router's container, if there is such a file.
    pub external_path: Option<&'static str>,
    /// The index and name of each container whose log configuration has secret options.
    pub secrets_of: Vec<(usize, String)>,
}

/// The directory of the log router's socket, within the task's files.
pub const SOCKET_DIR: &str = "firelens";

/// Returns the log router's inputs if the container at index `at` is the task's router.
#[must_use]
pub fn of_router(task: &Task, at: usize) -> Option<Router> {
    let desired = task.desired();
    let definition = &desired.definition;
    let (position, router) = firelens::router(&definition.containers)?;
    if position != at {
        return None;
    }

    let about = TaskMetadata {
        cluster: desired.cluster.clone(),
        task_arn: desired.arn.clone(),
        definition: format!("{}:{}", definition.message.family(), definition.message.revision()),
    };
    let has_secrets = |container: &ecs::ContainerDefinition| {
        firelens::log_configuration(container).is_some_and(|log| !log.secret_options.is_empty())
    };
    let containers = definition.containers.iter().enumerate();
    let secrets_of = containers.filter(|(_, container)| has_secrets(container));
    Some(Router {
        configuration: firelens::configuration(
            &definition.containers,
            &about,
            reachability(definition.network_mode()),
        )?,
        path: firelens::path(router),
        external_path: firelens::external_path(router),
        secrets_of: secrets_of.map(|(at, container)| (at, container.name().to_owned())).collect(),
    })
}

fn reachability(mode: ecs::NetworkMode) -> Reachability {
    match mode {
        ecs::NetworkMode::Awsvpc => Reachability::SameNamespace,
        ecs::NetworkMode::Bridge | ecs::NetworkMode::Unspecified => Reachability::Linked,
        ecs::NetworkMode::Host | ecs::NetworkMode::None => Reachability::Unreachable,
    }
}

pub(super) fn add(context: &Context<'_>, host_context: &HostContext<'_>, container_spec: &mut ContainerSpec) {
    let desired = context.task.desired();
    let definition = &desired.definition;
    let Some((on, router)) = firelens::router(&definition.containers) else { return };
    if router.name() == context.container.name() {
        return;
    }

    // Docker can only link to a container that exists. The log router is only certain to exist already if this
    // container depends on it.
    let order = definition.position(context.container.name()).and_then(|at| definition.order.get(at));
    let waits = order.is_some_and(|container| container.depends_on.iter().any(|edge| edge.on == on));

    let host = match reachability(container_spec.network_mode) {
        Reachability::SameNamespace => Some("127.0.0.1".to_owned()),
        Reachability::Linked if !waits => None,
        Reachability::Linked => {
            container_spec.links.push(format!("{}:{}", context.unique_name(router.name()), router.name()));
            Some(router.name().to_owned())
        }
        Reachability::Unreachable => None,
    };

    if let Some(host) = host {
        let port = firelens::PORT.to_string();
        container_spec.definition.environment.extend([pair("FLUENT_HOST", host), pair("FLUENT_PORT", port)]);
    }
    if let (Some(log), Some(files)) = (firelens::log_configuration(context.container), host_context.files) {
        let socket = files.path(&desired.id, SOCKET_DIR).join(firelens::SOCKET);
        let socket = socket.display().to_string();
        container_spec.definition.log_configuration = Some(ecs::LogConfiguration {
            log_driver: Some(ecs::LogDriver::Fluentd.into()),
            options: firelens::driver_options(context.container.name(), &desired.id, log, &socket),
            secret_options: Vec::new(),
        });
    }
}
