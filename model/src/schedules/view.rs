//! Schedules and scheduled rules as one kind of thing: jobs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::timing::Timing;
use super::{DEFAULT_GROUP, JobKey, Schedule, Tables, group_arn};
use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::events::outbox::Origin;
use crate::events::target::{Destination, Target};
use crate::events::{DEFAULT_BUS, Rule, RuleKey};
use crate::state::State;

/// A job that exists.
#[derive(Clone, Debug)]
pub struct Job<'a> {
    /// What defines it.
    pub source: Source<'a>,
    /// The ARN of that.
    pub arn: String,
    /// For people.
    pub description: &'a str,
    /// Whether it fires.
    pub is_enabled: bool,
    /// When.
    pub timing: Timing,
    /// A run starts within this time after its fire time.
    pub window: Duration,
    /// What a run invokes.
    pub targets: Vec<(Origin, &'a Arc<Target>)>,
}

/// What defines a job.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A schedule of EventBridge Scheduler.
    Schedule(&'a Schedule),
    /// An EventBridge rule.
    Rule(&'a Rule),
}

/// The job with this key.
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

/// The keys of the scheduled rules.
pub fn rules(view: &State) -> impl Iterator<Item = JobKey> {
    let scheduled = view.events.rules_of(DEFAULT_BUS).filter(|rule| rule.spec.schedule.is_some());
    scheduled.map(|rule| JobKey::Rule(rule.key.name.clone()))
}

/// The keys of all jobs, also of deleted ones that still have a history.
pub fn keys(view: &State) -> BTreeSet<JobKey> {
    rules(view).chain(view.schedules.histories.keys().cloned()).collect()
}

/// The key that an ARN, `NAME`, `GROUP/NAME` or `rule:NAME` means. The job need not exist.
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

/// The group and the name in the ARN of a schedule, `NAME` or `GROUP/NAME`.
pub fn schedule_name<'a>(reference: &'a str, view: &State) -> (&'a str, &'a str) {
    let prefix = group_arn(view.scope(), "").replace(":schedule-group/", ":schedule/");
    let path = reference.strip_prefix(&prefix).unwrap_or(reference);
    path.split_once('/').unwrap_or((DEFAULT_GROUP, path))
}

/// The cluster of a target that runs a task.
pub fn cluster_of(target: &Target) -> Option<ClusterName> {
    let Destination::Task { cluster, .. } = &target.destination else { return None };
    cluster.rsplit('/').next().map(ClusterName::new)
}

/// `FAMILY` or `FAMILY:REVISION` of a target that runs a task.
pub fn definition_of(target: &Target) -> Option<String> {
    let Destination::Task { parameters, .. } = &target.destination else { return None };
    let parameters: Value = serde_json::from_str(parameters).ok()?;
    parameters["taskDefinition"].as_str()?.rsplit('/').next().map(str::to_owned)
}

// === impl State ===

impl State {
    /// Schedules, and the runs of all jobs.
    pub fn schedules(&self) -> &Tables {
        &self.schedules
    }
}

// === impl Job ===

impl Job<'_> {
    /// The first fire time that has no run yet, if it is enabled.
    pub fn next_time(&self, fired_through: Option<Timestamp>) -> Option<Timestamp> {
        self.timing.times(fired_through).ok()?.next().filter(|_| self.is_enabled)
    }
}
