//! Configures a task's FireLens log router and the containers that send their logs to it.

use berth_proto::ecs::v1 as ecs;

use super::{Context, Surroundings, pair};
use crate::firelens::{self, About, Reach};
use crate::runtime::Launch;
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
pub const SOCKET_FOLDER: &str = "firelens";

/// Returns the log router's inputs if the container at index `at` is the task's router.
#[must_use]
pub fn of_router(task: &Task, at: usize) -> Option<Router> {
    let desired = task.desired();
    let definition = &desired.definition;
    let (position, router) = firelens::router(&definition.containers)?;
    if position != at {
        return None;
    }
    let about = About {
        cluster: desired.cluster.clone(),
        task_arn: desired.arn.clone(),
        definition: format!("{}:{}", definition.message.family(), definition.message.revision()),
    };
    let has_secrets = |container: &ecs::ContainerDefinition| {
        firelens::routed(container).is_some_and(|log| !log.secret_options.is_empty())
    };
    let containers = definition.containers.iter().enumerate();
    let secrets_of = containers.filter(|(_, container)| has_secrets(container));
    Some(Router {
        configuration: firelens::configuration(
            &definition.containers,
            &about,
            reach(definition.network_mode()),
        )?,
        path: firelens::path(router),
        external_path: firelens::external_path(router),
        secrets_of: secrets_of.map(|(at, container)| (at, container.name().to_owned())).collect(),
    })
}

fn reach(mode: ecs::NetworkMode) -> Reach {
    match mode {
        ecs::NetworkMode::Awsvpc => Reach::Inside,
        ecs::NetworkMode::Bridge | ecs::NetworkMode::Unspecified => Reach::Linked,
        ecs::NetworkMode::Host | ecs::NetworkMode::None => Reach::Nobody,
    }
}

pub(super) fn add(context: &Context<'_>, surroundings: &Surroundings<'_>, launch: &mut Launch) {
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
    let host = match reach(launch.network_mode) {
        Reach::Inside => Some("127.0.0.1".to_owned()),
        Reach::Linked if !waits => None,
        Reach::Linked => {
            launch.links.push(format!("{}:{}", context.unique_name(router.name()), router.name()));
            Some(router.name().to_owned())
        }
        Reach::Nobody => None,
    };
    if let Some(host) = host {
        let port = firelens::PORT.to_string();
        launch.definition.environment.extend([pair("FLUENT_HOST", host), pair("FLUENT_PORT", port)]);
    }
    if let (Some(log), Some(files)) = (firelens::routed(context.container), surroundings.files) {
        let socket = files.path(&desired.id, SOCKET_FOLDER).join(firelens::SOCKET);
        let socket = socket.display().to_string();
        launch.definition.log_configuration = Some(ecs::LogConfiguration {
            log_driver: Some(ecs::LogDriver::Fluentd.into()),
            options: firelens::driver_options(context.container.name(), &desired.id, log, &socket),
            secret_options: Vec::new(),
        });
    }
}
