//! Turns a service of a project into the task of `berth compose run`. It passes through the apply like the service would,
//! so its image is built, its dependencies are deployed and its volumes are checked.

use berth_proto::ecs::v1 as ecs;

use super::compose::service_name;
use super::manifest::{DesiredService, Manifest, checksum};
use crate::context::Session;

/// Ends the family of a service's one-off tasks.
pub const FAMILY_SUFFIX: &str = berth_proto::convention::ONE_OFF_SUFFIX;
/// Makes the agent close a container's standard input when the attached client's ends.
const STDIN_ONCE_LABEL: &str = "berth-compose.stdin-once";

/// How a one-off task differs from its service.
#[derive(Clone, Debug)]
pub struct OneOff {
    pub key: String,
    pub entry_point: Option<Vec<String>>,
    pub user: Option<String>,
    pub workdir: Option<String>,
    pub tty: bool,
    pub has_input: bool,
}

/// Returns the `startedBy` of a project's one-off tasks. A project's name could be too long for it.
pub fn started_by(prefix: &str) -> String {
    format!("compose-run-{}", &checksum(prefix)[..16])
}

/// Returns the request that starts the task. It has an empty override for the container.
pub fn request(
    session: &Session,
    desired: &Manifest,
    wanted: &DesiredService,
    mut definition: ecs::TaskDefinition,
) -> ecs::RunTaskRequest {
    let name = definition.container_definitions.pop().and_then(|container| container.name);
    let container_overrides = vec![ecs::ContainerOverride { name, ..Default::default() }];
    ecs::RunTaskRequest {
        cluster: session.cluster(),
        task_definition: definition.task_definition_arn,
        overrides: Some(ecs::TaskOverride { container_overrides, ..Default::default() }),
        started_by: Some(started_by(&desired.name)),
        network_configuration: wanted.request.network_configuration.clone(),
        placement_constraints: wanted.request.placement_constraints.clone(),
        ..Default::default()
    }
}

// === impl OneOff ===

impl OneOff {
    pub fn convert(&self, desired: &mut Manifest) {
        let name = service_name(&desired.name, &self.key);
        let family = format!("{name}{FAMILY_SUFFIX}");

        desired.unkept.retain(|unkept| unkept.service != name);
        for service in desired.services.iter_mut().filter(|service| service.request.service_name() == name) {
            service.is_one_off = true;
            service.exposed.clear();
            service.request.task_definition = Some(family.clone());
        }
        for definition in desired.definitions.iter_mut().filter(|definition| definition.family() == name) {
            definition.family = Some(family.clone());
            if let Some(container) = definition.container_definitions.last_mut() {
                self.adjust(container);
            }
        }
    }

    fn adjust(&self, container: &mut ecs::ContainerDefinition) {
        container.port_mappings.clear();
        container.health_check = None;
        container.docker_labels.remove(berth_proto::convention::IMAGE_HEALTH_LABEL);
        // The output is read from the container's log, which the service may have turned off.
        container.log_configuration = None;

        if let Some(user) = &self.user {
            container.user = Some(user.clone());
        }
        if let Some(workdir) = &self.workdir {
            container.working_directory = Some(workdir.clone());
        }
        container.pseudo_terminal = Some(self.tty);
        container.interactive = Some(self.has_input);
        container.docker_labels.insert(STDIN_ONCE_LABEL.to_owned(), "true".to_owned());

        if let Some(options) = &mut container.docker_options {
            options.health_check = None;
            if self.entry_point.is_some() {
                options.clear_entry_point = None;
            }
        }
        if let Some(words) = &self.entry_point {
            // Docker reads [""] as "no entry point".
            container.entry_point = if words.is_empty() { vec![String::new()] } else { words.clone() };
            container.command.clear();
        }
    }
}
