//! The planners of ECS that place no tasks. The others are in the crate `berth-scheduler`.

use std::collections::BTreeMap;

use crate::command::Command;
use crate::core::id::{ServiceKey, TaskId};
use crate::core::limits::TASKS_PER_COMMAND;
use crate::ecs::command::StopTasks;
use crate::ecs::task::{StopCode, Task};
use crate::plan::Plan;
use crate::state::State;

pub mod disruption;
pub mod instance;
pub mod reaper;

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
