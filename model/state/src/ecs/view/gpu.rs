//! Finds the free GPUs of a container instance.

use berth_types::core::id::InstanceId;
use berth_types::ecs::task::Task;

use crate::state::State;

/// Returns the ids of an instance's GPUs that no task holds.
pub fn free(view: &State, id: InstanceId) -> Vec<String> {
    let Some(instance) = view.instance(id) else { return Vec::new() };
    let holders: Vec<&Task> =
        view.tasks_on(id).map(|task| &**task).filter(|task| task.held.gpus > 0).collect();
    let is_free = |gpu: &&String| !holders.iter().any(|task| task.scheduling.gpu_ids.contains(gpu));
    instance.capacity.gpu_ids.iter().filter(is_free).cloned().collect()
}
