//! Handles sessions of agents that have newer information than the controllers, as happens after a backup is restored.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::agent::v1 as pb;
use berth_state::elbv2::view::handover;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, ServiceName};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_validation::ecs::report::observed;

/// After a restore from a backup, how long an old task keeps running once its service has healthy tasks again. This
/// lets proxies stop routing to the task, and lets its requests finish.
const DRAIN: Duration = Duration::from_secs(5);

/// The task stops that are deferred after a restore, until the tasks' services have healthy tasks again (see
/// [`handover`]).
#[derive(Debug, Default)]
pub(super) struct DeferredStops {
    /// The tasks that the agent asked to stop because they are not in its manifest. They are considered again at the
    /// next heartbeat.
    pub(super) pending: Option<pb::StopCandidates>,
    /// The last time at which each task was still needed to serve traffic, by task id.
    needed_at: BTreeMap<String, Timestamp>,
}

/// Finds the tasks whose stored state differs from the agent's `Hello` message, and returns the version of each one's
/// stored report. Omits tasks for which the message has a newer report.
pub(super) fn stale_reports(state: &State, instance: InstanceId, hello: &pb::Hello) -> BTreeMap<String, u64> {
    let reports: BTreeMap<_, _> = hello.tasks.iter().map(|report| (&report.task_id, report)).collect();
    let is_stale = |task: &Task| {
        let known = &task.observed;
        let Some(report) = reports.get(&task.id.to_string()) else { return true };
        if report.version != known.report_version {
            return report.version < known.report_version;
        }

        let Ok(seen) = observed(report) else { return false };
        let has_other_address = seen.observed.address.is_some() && seen.observed.address != known.address;
        seen.observed.containers != known.containers || has_other_address
    };

    let reported =
        state.tasks_on(instance).filter(|task| !task.is_stopped() && task.observed.report_version > 0);
    reported
        .filter(|task| is_stale(task))
        .map(|task| (task.id.to_string(), task.observed.report_version))
        .collect()
}

// === impl DeferredStops ===

impl DeferredStops {
    /// Removes from `confirmed`, the list of tasks to stop, those that must keep serving traffic for now.
    pub(super) fn defer(
        &mut self,
        state: &State,
        candidates: &pb::StopCandidates,
        confirmed: &mut Vec<String>,
        now: Timestamp,
    ) {
        self.needed_at.retain(|id, at| candidates.services.contains_key(id) && now.since(*at) < DRAIN);
        for (id, service) in &candidates.services {
            let Some((cluster, name)) = service.split_once('/') else { continue };
            let key = ServiceKey { cluster: ClusterName::new(cluster), name: ServiceName::new(name) };
            if state.service(&key).is_some_and(|service| handover::is_in_progress(state, service, now)) {
                self.needed_at.insert(id.clone(), now);
            }
        }

        let task_ids: Vec<_> = confirmed.extract_if(.., |id| self.needed_at.contains_key(id)).collect();
        self.pending = (!task_ids.is_empty()).then(|| pb::StopCandidates { task_ids, ..candidates.clone() });
    }
}

#[cfg(test)]
mod tests {
    use berth_state::fixture::{self, Machine};

    use super::*;

    #[test]
    fn a_task_is_reported_again_if_its_host_knows_another_address() {
        let mut machine = Machine::new();
        let definition = fixture::definition("db", 1, 1, 1);
        let task = fixture::task(1, 1, &definition, "group");
        machine.register(fixture::instance(1, "a", 10, 10));
        machine.define(&definition);
        machine.start(vec![task.clone()]);
        machine.observe(task.id, |observed| {
            observed.address = Some([10, 80, 0, 6].into());
            observed.containers = Vec::new();
        });
        for (address, count) in [("10.80.0.6", 0), ("10.80.0.8", 1)] {
            let task_id = task.id.to_string();
            let last_status = "RUNNING".into();
            let address = address.into();
            let report = pb::TaskReport { task_id, version: 1, last_status, address, ..Default::default() };
            let hello = pb::Hello { tasks: vec![report], ..Default::default() };
            assert_eq!(stale_reports(&machine.state, task.instance, &hello).len(), count);
        }
    }
}
