//! Which clusters and hosts are monitored.

use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::guardduty::Tables;
use berth_types::guardduty::detector::CLUSTER_TAG;
use serde_json::Value;

use crate::state::State;

pub mod coverage;
pub mod finding;

/// Returns whether the tasks of a cluster are monitored: by its tag, or else by automated agent management.
pub fn is_monitored(view: &State, cluster: &ClusterName) -> bool {
    let Some(detector) = view.guardduty.monitoring() else { return false };
    let mut tags = view.cluster(cluster).into_iter().flat_map(|cluster| &cluster.spec.tags);
    let tag = tags.find(|tag| tag.key() == CLUSTER_TAG).and_then(|tag| tag.value().parse().ok());
    tag.unwrap_or_else(|| detector.manages_agents())
}

/// Returns whether a host's sensor should run. The host may run Fargate tasks of other clusters than its own.
pub fn needs_sensor(view: &State, instance: InstanceId) -> bool {
    view.guardduty.monitoring().is_some()
        && (view.instance(instance).is_some_and(|instance| is_monitored(view, &instance.cluster))
            || view.tasks_on(instance).any(|task| !task.is_stopped() && is_monitored(view, &task.cluster)))
}

/// Formats a time as GuardDuty does, always with milliseconds.
pub fn time_text(at: Timestamp) -> String {
    at.rfc3339(3)
}

pub fn seconds(at: Timestamp) -> i64 {
    at.unix_ms().div_euclid(1_000)
}

// === impl State ===

impl State {
    pub fn guardduty(&self) -> &Tables {
        &self.guardduty
    }
}

/// Removes the members that are null or empty text, at any depth.
fn without_blanks(mut value: Value) -> Value {
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null() && member.as_str() != Some(""));
        members.values_mut().for_each(|member| *member = without_blanks(member.take()));
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(|item| *item = without_blanks(item.take()));
    }
    value
}
