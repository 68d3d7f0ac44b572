//! Keeps queued tasks away from the hosts that have failed to start their task definition. A host that fails fast always
//! has room, so it would otherwise get the whole queue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::ecs::view::placement::untried_hosts;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;

/// After this long, a task that has not failed yet tries the host again.
const PASSED_OVER_FOR: Duration = Duration::from_secs(60);

/// For each task definition, the hosts that sent tasks back into the queue, and whether that was recent.
pub(super) struct BadHosts<'a>(BTreeMap<&'a TaskDefinitionKey, BTreeMap<InstanceId, bool>>);

impl<'a> BadHosts<'a> {
    pub(super) fn new(view: &'a State, cluster: &'a ClusterName, now: Timestamp) -> Self {
        let mut by_definition: BTreeMap<_, BTreeMap<InstanceId, bool>> = BTreeMap::new();
        for task in view.queued_in(cluster) {
            for failure in &task.scheduling.failed_starts {
                let is_recent = now.since(failure.at) < PASSED_OVER_FOR;
                let hosts = by_definition.entry(&task.definition).or_default();
                *hosts.entry(failure.host).or_default() |= is_recent;
            }
        }
        Self(by_definition)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the hosts that a task passes over. If all hosts fail, the definition is at fault, and the task uses up its
    /// attempts instead of waiting.
    pub(super) fn of(&self, view: &State, task: &Task) -> BTreeSet<InstanceId> {
        let own: BTreeSet<InstanceId> =
            task.scheduling.failed_starts.iter().map(|failure| failure.host).collect();
        let Some(hosts) = self.0.get(&task.definition) else { return own };

        let bad = hosts.iter().filter(|(_, is_recent)| **is_recent || !own.is_empty());
        let bad: BTreeSet<InstanceId> = bad.map(|(host, _)| *host).collect();
        if untried_hosts(view, task).iter().all(|host| bad.contains(&host.id)) { own } else { bad }
    }
}
