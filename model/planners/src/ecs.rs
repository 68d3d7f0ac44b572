//! The planners of ECS that place no tasks. The others are in the crate `berth-scheduler`.

use std::collections::BTreeMap;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::{ServiceKey, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::task::{StopCode, Task};

use crate::Plan;

pub mod diagnosis;
pub mod disruption;
pub mod instance;
pub mod reaper;
pub mod verdict;

// === impl Plan ===

impl Plan {
    /// Adds commands that stop these tasks, whether they are standalone or belong to services. The commands are grouped
    /// by service.
    pub fn stop(&mut self, view: &State, tasks: &[&Task], code: StopCode, reason: &str) {
        let mut by_service: BTreeMap<Option<ServiceKey>, Vec<TaskId>> = BTreeMap::new();
        for task in tasks {
            by_service.entry(task.service()).or_default().push(task.id);
        }
        for (key, tasks) in by_service {
            let service = key.and_then(|key| view.service(&key));
            let service = service.map(|service| (service.key.clone(), service.generation));
            for tasks in tasks.chunks(TASKS_PER_COMMAND) {
                self.commands.push(Command::StopTasks(StopTasks {
                    service: service.clone(),
                    tasks: tasks.to_vec(),
                    code,
                    reason: reason.to_owned(),
                }));
            }
        }
    }
}
