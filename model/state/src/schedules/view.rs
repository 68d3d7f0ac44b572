//! Presents schedules and scheduled EventBridge rules uniformly, as jobs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::events::outbox::Origin;
use berth_types::events::target::{Destination, Target};
use berth_types::events::{DEFAULT_BUS, Rule, RuleKey};
use berth_types::schedules::timing::Timing;
use berth_types::schedules::{DEFAULT_GROUP, JobKey, Schedule, Tables, group_arn};
use serde_json::Value;

use crate::state::State;

/// A view of an existing schedule or scheduled rule.
#[derive(Clone, Debug)]
pub struct Job<'a> {
    /// The schedule or rule that defines the job.
    pub source: Source<'a>,
    /// The ARN of the schedule or rule.
    pub arn: String,
    pub description: &'a str,
    pub is_enabled: bool,
    /// When the job fires.
    pub timing: Timing,
    /// The flexible time window: a run starts within this time after its fire time.
    pub window: Duration,
    /// The targets that each run invokes.
    pub targets: Vec<(Origin, &'a Arc<Target>)>,
}

/// The schedule or rule that defines a job.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A schedule of EventBridge Scheduler.
    Schedule(&'a Schedule),
    /// An EventBridge rule.
    Rule(&'a Rule),
}

/// Returns the job with this key, if its schedule or rule exists.
pub fn job<'a>(key: &JobKey, view: &'a State) -> Option<Job<'a>> {
    let arn = key.arn(view.scope());
    match key {
        JobKey::Schedule(group, name) => {
            let schedule = view.schedules.schedule(group, name)?;
            let window = schedule.spec.flexible_time_window.as_ref().filter(|it| it.mode() == "FLEXIBLE");
            let minutes = window.map_or(0, |it| it.maximum_window_in_minutes().unsigned_abs());
            Some(Job {
                source: Source::Schedule(schedule),
                arn,
                description: schedule.spec.description(),
                is_enabled: schedule.is_enabled(),
                timing: schedule.timing.clone(),
                window: Duration::from_secs(u64::from(minutes) * 60),
                targets: vec![(schedule.origin(), &schedule.target)],
            })
        }
        JobKey::Rule(name) => {
            let rule = view.events.rules.get(&RuleKey::new(DEFAULT_BUS, name))?;
            let (expression, since) = (rule.spec.schedule.clone()?, rule.scheduled_since);
            Some(Job {
                source: Source::Rule(rule),
                arn,
                description: rule.spec.description.as_deref().unwrap_or_default(),
                is_enabled: rule.spec.is_enabled,
                timing: Timing {
                    expression,
                    zone: String::new(),
                    start: None,
                    end: None,
                    origin: since,
                    since,
                },
                window: Duration::ZERO,
                targets: rule.origins().collect(),
            })
        }
    }
}

/// Returns the job identifiers of all EventBridge rules that have a schedule.
pub fn rules(view: &State) -> impl Iterator<Item = JobKey> {
    let scheduled = view.events.rules_of(DEFAULT_BUS).filter(|rule| rule.spec.schedule.is_some());
    scheduled.map(|rule| JobKey::Rule(rule.key.name.clone()))
}

/// Returns the keys of all jobs, including deleted jobs that still have a history.
pub fn keys(view: &State) -> BTreeSet<JobKey> {
    rules(view).chain(view.schedules.histories.keys().cloned()).collect()
}

/// Parses an ARN, `NAME`, `GROUP/NAME` or `rule:NAME` into a job key. The job need not exist.
pub fn key_of(reference: &str, view: &State) -> JobKey {
    let rule_prefix = JobKey::Rule(String::new()).arn(view.scope());
    if let Some(name) = reference.strip_prefix("rule:").or_else(|| reference.strip_prefix(&rule_prefix)) {
        return JobKey::Rule(name.to_owned());
    }
    let (group, name) = schedule_name(reference, view);
    let (schedule, rule) =
        (JobKey::Schedule(group.to_owned(), name.to_owned()), JobKey::Rule(reference.to_owned()));
    if job(&schedule, view).is_none() && job(&rule, view).is_some() { rule } else { schedule }
}

/// Parses a schedule ARN, `NAME` or `GROUP/NAME` into the group and the schedule name.
pub fn schedule_name<'a>(reference: &'a str, view: &State) -> (&'a str, &'a str) {
    let prefix = group_arn(view.scope(), "").replace(":schedule-group/", ":schedule/");
    let path = reference.strip_prefix(&prefix).unwrap_or(reference);
    path.split_once('/').unwrap_or((DEFAULT_GROUP, path))
}

/// Returns the cluster in which a target runs its task, or `None` for other kinds of target.
pub fn cluster_of(target: &Target) -> Option<ClusterName> {
    let Destination::Task { cluster, .. } = &target.destination else { return None };
    cluster.rsplit('/').next().map(ClusterName::new)
}

/// Returns the task definition that a target runs, as `FAMILY` or `FAMILY:REVISION`, or `None` for other kinds of
/// target.
pub fn definition_of(target: &Target) -> Option<String> {
    let Destination::Task { parameters, .. } = &target.destination else { return None };
    let parameters: Value = serde_json::from_str(parameters).ok()?;
    parameters["taskDefinition"].as_str()?.rsplit('/').next().map(str::to_owned)
}

// === impl State ===

impl State {
    /// Returns the tables of schedules and job runs.
    pub fn schedules(&self) -> &Tables {
        &self.schedules
    }
}

// === impl Job ===

impl Job<'_> {
    /// Returns the first fire time that has no run yet, or `None` if the job is disabled or will not fire again.
    pub fn next_time(&self, fired_through: Option<Timestamp>) -> Option<Timestamp> {
        self.timing.times(fired_through).ok()?.next().filter(|_| self.is_enabled)
    }
}
