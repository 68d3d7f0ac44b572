//! Queries about quarantined tasks.

use berth_proto::ecs::v1 as pb;
use berth_types::core::id::TaskId;
use berth_types::ecs::quarantine::{Status, Tables};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use crate::state::State;

// === impl State ===

impl State {
    pub fn quarantine(&self) -> &Tables {
        &self.quarantine
    }
}

/// Whether a task is quarantined, but its host has not reported that it has stopped.
pub fn is_stopping(view: &State, id: TaskId) -> bool {
    view.quarantine.is_quarantined(id) && view.task(id).is_some_and(|task| !task.is_stopped())
}

/// Whether the service planner is to start a replacement, and only then stop the task. The obstacles are checked again,
/// because the service may have been changed so that its tasks stop first.
pub fn is_replaced(view: &State, service: &Service, task: &Task) -> bool {
    view.quarantine.status(task.id) == Some(Status::Replacing)
        && overlap_obstacle(view, service, task).is_none()
}

/// Returns why a replacement may not run beside the task.
pub fn overlap_obstacle(view: &State, service: &Service, task: &Task) -> Option<&'static str> {
    let definition = view.task_definition(&task.definition);
    if service.settings.at_most_one || task.scheduling.is_fenced {
        Some("the service runs at most one task")
    } else if task.scheduling.is_exclusive()
        || definition.is_some_and(|it| writes_shared_storage(&it.definition))
    {
        Some("both would write to the same volume")
    } else if service.bounds.ceiling(service.desired_count) <= service.desired_count {
        Some("maximumPercent leaves no room")
    } else {
        None
    }
}

/// Includes storage whose writers Berth does not track, such as EFS.
fn writes_shared_storage(definition: &pb::TaskDefinition) -> bool {
    let is_shared = |volume: &&pb::Volume| {
        volume.host.as_ref().is_some_and(|host| !host.source_path().is_empty())
            || volume.docker_volume_configuration.as_ref().is_some_and(|it| it.scope() == pb::Scope::Shared)
            || volume.efs_volume_configuration.is_some()
    };
    definition.volumes.iter().filter(is_shared).any(|volume| {
        let mut mounts = definition.container_definitions.iter().flat_map(|it| &it.mount_points);
        mounts.any(|mount| mount.source_volume == volume.name && !mount.read_only())
    })
}
