//! Session logic for when the state is older than the agent's knowledge, as after restoring a backup.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_model::core::id::{ClusterName, InstanceId, ServiceKey, ServiceName};
use berth_model::core::time::Timestamp;
use berth_model::ecs::task::Task;
use berth_model::ecs::validate::report::observed;
use berth_model::elbv2::view::handover;
use berth_model::state::State;
use berth_proto::agent::v1 as pb;

/// How long a task keeps running after its handover, so that proxies stop routing to it and its requests finish.
const DRAIN: Duration = Duration::from_secs(5);

/// The task stops that are deferred until a handover has finished ([`handover`]).
#[derive(Debug, Default)]
pub(super) struct DeferredStops {
    /// The stop candidates to consider again at the next heartbeat.
    pub(super) pending: Option<pb::StopCandidates>,
    /// When each task last had to keep serving, by task id.
    needed_at: BTreeMap<String, Timestamp>,
}

/// Returns the report versions of the tasks whose stored record differs from the agent's hello, but would not be
/// updated by it.
pub(super) fn stale_reports(state: &State, instance: InstanceId, hello: &pb::Hello) -> BTreeMap<String, u64> {
    let reports: BTreeMap<_, _> = hello.tasks.iter().map(|report| (&report.task_id, report)).collect();
    let is_stale = |task: &Task| {
        let known = &task.observed;
        reports.get(&task.id.to_string()).is_none_or(|report| {
            report.version < known.report_version
                || report.version == known.report_version
                    && observed(report).is_ok_and(|seen| seen.observed.containers != known.containers)
        })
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
    /// Removes from `confirmed` the tasks that must keep serving for now.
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
