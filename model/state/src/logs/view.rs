//! Read-only queries on the state of CloudWatch Logs.

use std::sync::Arc;

use berth_proto::convention::ONE_OFF_SUFFIX;
use berth_types::ecs::task::Task;
use berth_types::logs::LogGroup;
use berth_types::project;

use crate::state::State;
use crate::volume::view::writers::PROJECT_TAG;

// === impl State ===

impl State {
    pub fn log_group(&self, name: &str) -> Option<&Arc<LogGroup>> {
        self.log_groups.get(name)
    }

    /// Returns all log groups, sorted by name.
    pub fn log_groups(&self) -> impl Iterator<Item = &Arc<LogGroup>> {
        self.log_groups.values()
    }

    /// Returns whether the controllers keep the output of the task's containers that have no log driver. They do for the
    /// tasks of projects. A tag suffices as a sign of that, because it grants nothing that `awslogs` would not.
    pub fn keeps_logs_of(&self, task: &Task) -> bool {
        let Some(key) = task.service().or_else(|| task.awaited_by()) else {
            // The output of `compose run` belongs to its caller. It may be a terminal session or a database dump.
            let definition = self.task_definition(&task.definition);
            return !task.definition.family.as_str().ends_with(ONE_OFF_SUFFIX)
                && definition.is_some_and(|it| it.tags.iter().any(|tag| tag.key == PROJECT_TAG));
        };
        let of_up = || project::Key { cluster: key.cluster.clone(), name: format!("service/{}", key.name) };
        self.service(&key).is_some_and(|it| it.spec.tags.iter().any(|tag| tag.key() == PROJECT_TAG))
            || self.projects.contains_key(&of_up())
    }
}
