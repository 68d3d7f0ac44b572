//! The planners of ECS that place no tasks. The others are in the crate `berth-scheduler`.

use berth_state::command::Command;
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

use crate::Plan;

pub mod diagnosis;
pub mod disruption;
pub mod image_check;
pub mod instance;
pub mod reaper;
pub mod verdict;

// === impl Plan ===

impl Plan {
    /// Adds commands that stop those of the tasks that belong to no service. Only its own planner stops a service's task.
    pub fn stop_standalone<'a>(
        &mut self,
        tasks: impl IntoIterator<Item = &'a Task>,
        code: StopCode,
        reason: &str,
    ) {
        let is_meant = |task: &&Task| {
            task.service().is_none() && task.desired == DesiredStatus::Running && !task.is_stopped()
        };
        let ids = Vec::from_iter(tasks.into_iter().filter(is_meant).map(|task| task.id));
        for tasks in ids.chunks(TASKS_PER_COMMAND) {
            let stop = StopTasks { service: None, tasks: tasks.to_vec(), code, reason: reason.to_owned() };
            self.commands.push(Command::StopTasks(stop));
        }
    }
}
