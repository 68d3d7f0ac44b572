//! Compares the responses of a version on trial with those of its predecessor (docs/design/deployments.md).
//!
//! The counts are the leader's own, and a new leader starts from zero. Only the predecessor's share of errors is stored,
//! because its tasks may be gone by then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use berth_state::command::Command;
use berth_state::elbv2::view::members::Members;
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::diagnosis::Cause;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::trial::TrialStep;

/// Fewer errors than this prove nothing.
const FEWEST_ERRORS: u64 = 10;
/// This many keep the predecessor's tasks running for longer.
const DOUBTFUL_ERRORS: u64 = 2;
/// A version must go on failing for this long, so that a blip does not fail it.
const SHORTEST_FAILURE: Duration = Duration::from_secs(5);
/// How many percentage points worse than its predecessor a version must be.
const MARGIN_PERCENT: u32 = 25;
/// The recent counts are scaled down to about this many responses.
const RECENT_RESPONSES: u64 = 40;

/// The responses of the projects' services in one region.
#[derive(Debug, Default)]
pub struct Responses {
    services: BTreeMap<ServiceKey, BTreeMap<DeploymentId, Record>>,
    /// The services with responses that no plan has seen.
    changed: BTreeSet<ServiceKey>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    all: Tally,
    recent: Tally,
    failing_since: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    responses: u64,
    errors: u64,
}

// === impl Responses ===

impl Responses {
    /// Adds the responses that proxies have counted for the targets of one group.
    pub fn add(&mut self, members: &Members, group: &wire::TargetGroupReport) {
        if group.targets.is_empty() {
            return;
        }
        let tasks: BTreeMap<_, _> = members.tasks(&group.arn).collect();
        for counted in &group.targets {
            let task =
                counted.address.parse().ok().and_then(|address| members.view.task(*tasks.get(&address)?));
            let Some((key, deployment)) = task.and_then(|task| task.service().zip(task.deployment())) else {
                continue;
            };
            let tally = Tally { responses: counted.responses, errors: counted.errors.min(counted.responses) };
            self.services.entry(key.clone()).or_default().entry(deployment).or_default().add(tally);
            self.changed.insert(key);
        }
    }

    /// Returns the commands that record what the new responses show.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Vec<Command> {
        let mut commands = Vec::new();
        for key in std::mem::take(&mut self.changed) {
            let Some((service, records)) = view.service(&key).zip(self.services.get_mut(&key)) else {
                continue;
            };
            let predecessor = service.open_trial().and_then(|trial| trial.predecessor);
            records.retain(|id, _| service.deployment(*id).is_some() || Some(*id) == predecessor);
            let Some((trial, step)) = service.open_trial().zip(compare(service, records, now)) else {
                continue;
            };
            commands.push(Command::AdvanceService(AdvanceService {
                steps: vec![RolloutStep::Trial(trial.deployment, Box::new(step))],
                steady: service.steady,
                ..AdvanceService::of(service)
            }));
        }
        commands
    }

    /// Forgets the services that no longer exist.
    pub fn sweep(&mut self, view: &State) {
        self.services.retain(|key, _| view.service(key).is_some());
    }
}

fn compare(
    service: &Service,
    records: &mut BTreeMap<DeploymentId, Record>,
    now: Timestamp,
) -> Option<TrialStep> {
    let trial = service.open_trial().filter(|trial| trial.server_errors.is_none())?;
    let seen = trial.predecessor.and_then(|id| records.get(&id)).map(|record| record.recent.error_percent());
    let baseline = seen.unwrap_or(trial.predecessor_error_percent);
    if baseline.abs_diff(trial.predecessor_error_percent) >= MARGIN_PERCENT / 2 {
        return Some(TrialStep::NotePredecessorErrors(baseline));
    }
    let record = records.get_mut(&trial.deployment)?;
    let is_worse =
        |tally: Tally| tally.error_percent() > 50 && tally.error_percent() >= baseline + MARGIN_PERCENT;
    if !is_worse(record.all) || !is_worse(record.recent) {
        record.failing_since = None;
        return None;
    }
    let since = *record.failing_since.get_or_insert(now);
    let Tally { responses, errors } = record.all;
    if errors >= DOUBTFUL_ERRORS && !trial.has_failed_requests {
        return Some(TrialStep::NoteFailedRequests);
    }
    (errors >= FEWEST_ERRORS && now.since(since) >= SHORTEST_FAILURE)
        .then_some(TrialStep::NoteServerErrors(Cause::ServerErrors { errors, responses }))
}

// === impl Record ===

impl Record {
    fn add(&mut self, more: Tally) {
        self.all.add(more);
        self.recent.add(more);
        while self.recent.responses > 2 * RECENT_RESPONSES {
            self.recent = Tally { responses: self.recent.responses / 2, errors: self.recent.errors / 2 };
        }
    }
}

// === impl Tally ===

impl Tally {
    fn add(&mut self, more: Self) {
        self.responses = self.responses.saturating_add(more.responses);
        self.errors = self.errors.saturating_add(more.errors);
    }

    fn error_percent(self) -> u32 {
        let percent = u128::from(self.errors) * 100 / u128::from(self.responses.max(1));
        u32::try_from(percent).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use berth_types::ecs::service::trial::BakePolicy;
    use berth_types::fixture;

    use super::*;

    /// Each second, both versions answer ten requests with this many errors. Returns the second of the verdict.
    fn verdict_at(old_errors: u64, new_errors: impl Fn(u64) -> u64) -> Option<u64> {
        let definition = fixture::definition("web", 1, 1, 1).key;
        let mut service = fixture::service("web", 1, &definition);
        service.deployments = vec![fixture::deployment(2, &definition), fixture::deployment(1, &definition)];
        service.records.bake_policy = Some(BakePolicy::default());
        service.begin_trial(Timestamp::default());
        let trial = service.records.trial.as_mut().unwrap();
        trial.has_failed_requests = true;
        trial.predecessor_error_percent = u32::try_from(old_errors * 10).unwrap();
        let mut records = BTreeMap::<DeploymentId, Record>::new();
        (0..60).find(|&second| {
            for (deployment, errors) in service.deployments.iter().zip([new_errors(second), old_errors]) {
                records.entry(deployment.id).or_default().add(Tally { responses: 10, errors });
            }
            let now = Timestamp::default().plus(Duration::from_secs(second));
            matches!(compare(&service, &mut records, now), Some(TrialStep::NoteServerErrors(_)))
        })
    }

    #[test]
    fn only_lasting_errors_that_the_predecessor_lacks_fail_a_version() {
        assert_eq!(verdict_at(0, |_| 10), Some(5));
        assert_eq!(verdict_at(3, |_| 8), Some(5));
        assert_eq!(verdict_at(10, |_| 10), None, "the predecessor fails as often");
        assert_eq!(verdict_at(0, |_| 4), None, "most requests succeed");
        assert_eq!(verdict_at(0, |second| if second < 2 { 10 } else { 0 }), None, "a blip");
    }
}
