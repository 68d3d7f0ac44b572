//! Keeps a CPU limit in the form that version 0.6.0 gave it, as the reserved `cpu` of the task. A definition with the same limit
//! in today's form would count as changed, and restart its service.

use berth_proto::ecs::v1 as ecs;

use super::compose::Target;
use super::deployed;
use super::manifest::Manifest;
use super::notes::Note;
use crate::context::Session;
use crate::failure::Failure;

/// Source: ECS API, `RegisterTaskDefinition`.
const MIN_TASK_CPU_UNITS: i32 = 128;

/// Gives the earlier form to the services that run it and have not changed, and to all if no host knows today's.
pub(super) async fn keep(session: &Session, desired: &mut Manifest, target: &Target) -> Result<(), Failure> {
    for service in &desired.services {
        let family = service.request.task_definition();
        let Some(wanted) = desired.definitions.iter_mut().find(|definition| definition.family() == family)
        else {
            continue;
        };
        let Some(reserved) = as_reservation(wanted) else { continue };

        if !target.is_upgraded {
            let remark = "its CPU limit is also reserved, until `berth upgrade` has run";
            desired.notes.push(Note::of_service(family, remark));
            *wanted = reserved;
            continue;
        }

        // A service that has no task may be waiting for the very CPU that it reserves.
        let is_settled = |known: &ecs::Service| known.running_count() > 0 || known.desired_count() == 0;
        let Some(known) = target.deployed.get(family) else { continue };
        if service.is_forced || !is_settled(known) {
            continue;
        }

        let running = deployed::definition(session, known.task_definition()).await?;
        if deployed::is_revision_of(&reserved, &running) {
            *wanted = reserved;
        }
    }
    Ok(())
}

/// Returns the definition with its CPU limit in the earlier form, or `None` if it has no limit.
pub(super) fn as_reservation(
    definition: &ecs::RegisterTaskDefinitionRequest,
) -> Option<ecs::RegisterTaskDefinitionRequest> {
    let mut earlier = definition.clone();
    let container = earlier.container_definitions.last_mut()?;
    let limit = container.docker_options.as_mut()?.cpu_limit.take()?;
    container.docker_options.take_if(|options| *options == ecs::DockerOptions::default());
    earlier.cpu = Some(limit.max(MIN_TASK_CPU_UNITS).to_string());
    Some(earlier)
}
