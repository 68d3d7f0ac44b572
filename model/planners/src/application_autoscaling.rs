//! Plans changes to the desired count of a service, from its target tracking policies and scheduled actions.
//!
//! Load samples come from outside the Raft log. Until samples have been reported, policies change nothing.

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::application_autoscaling::sample::Sample;
use berth_types::application_autoscaling::target_tracking::{Outcome, PolicyInputs, Vote, combine_votes};
use berth_types::application_autoscaling::{
    Activity, Bounds, Cause, Command as Change, Firing, Metric, NotScaledReason, Rule, Scaling,
    ScheduledAction, Target, TargetTracking, custom,
};
use berth_types::cloudwatch::metric::Source;
use berth_types::core::arn::uuid;
use berth_types::core::id::{Ids, ServiceKey};
use berth_types::core::schedule::Schedule;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Rollout, Service, ServiceStatus};

use crate::Plan;

pub mod sleep;

/// Plans the scaling of one service. `samples` holds its load over the last few minutes, oldest first, and `source`
/// provides custom metrics.
pub fn plan(
    view: &State,
    key: &ServiceKey,
    (samples, source): (&[Sample], &dyn Source),
    now: Timestamp,
    ids: &mut Ids,
) -> Plan {
    let mut plan = Plan::default();
    let target = view.autoscaling().target(key);
    let service = view.service(key).filter(|service| service.status == ServiceStatus::Active);
    let Some((target, service)) = target.zip(service) else { return plan };
    let scaler = Scaler { view, target, service, now };
    let due = target.schedules.iter().filter_map(|(name, action)| Some((next(action)?, name, action)));
    let change = match due.filter(|(at, ..)| *at <= now).min_by_key(|(at, ..)| *at) {
        Some((_, name, action)) => Some(Change::Fire(scaler.fire(name, action, ids))),
        None => scaler.track_targets((samples, source), ids).map(Change::Scale),
    };
    if let Some(change) = change {
        plan.notes.push(format!("{key} has a new scaling activity"));
        plan.commands.push(Command::Autoscaling(Box::new(change)));
    }
    plan
}

/// Returns when a scheduled action is next due. Runs that were missed during an outage are merged into one.
fn next(action: &ScheduledAction) -> Option<Timestamp> {
    let schedule = Schedule::parse(&action.schedule, &action.timezone).ok()?;
    let origin = action.start.unwrap_or(action.created_at);
    let next = match (action.fired_at, action.start) {
        // The first run is at the action's start time.
        (None, Some(start)) if start > action.created_at => Some(start),
        (last, _) => schedule.next(last.unwrap_or(action.created_at), origin),
    };
    next.filter(|next| action.end.is_none_or(|end| *next <= end))
}

struct Scaler<'a> {
    pub view: &'a State,
    target: &'a Target,
    service: &'a Service,
    pub now: Timestamp,
}

// === impl Scaler ===

impl Scaler<'_> {
    /// Evaluates the service's target tracking policies, and returns the resulting scaling decision, if any.
    fn track_targets(&self, (samples, source): (&[Sample], &dyn Source), ids: &mut Ids) -> Option<Scaling> {
        let tracked = self.target.policies.iter().filter_map(|(name, policy)| match &policy.rule {
            Rule::Track(tracking) => Some((name, policy, tracking)),
            Rule::Step(_) | Rule::Predictive => None,
        });
        let tracked: Vec<_> = tracked.collect();
        let desired = self.service.desired_count;
        let last = |is_out: bool| {
            let of_policies = self.view.autoscaling().activities(&self.target.service);
            let mut of_policies = of_policies.filter(|one| matches!(one.cause, Cause::Policy { .. }));
            of_policies.find(|one| one.from != one.to && (one.to > one.from) == is_out)
        };
        let (last_out, last_in) = (last(true), last(false));
        let situation = PolicyInputs { samples, desired, last_out, last_in, now: self.now };
        let judge = |tracking: &TargetTracking| match &tracking.metric {
            Metric::Custom { queries } => custom::evaluate_policy(tracking, queries, source, &situation),
            Metric::Cpu | Metric::Memory | Metric::Requests { .. } => tracking.evaluate(&situation),
        };
        let judged: Vec<_> = tracked.iter().map(|(_, _, tracking)| judge(tracking)).collect();
        let votes = judged
            .iter()
            .zip(&tracked)
            .map(|((vote, _), (_, _, tracking))| (self.allowed(*vote), tracking.only_out));
        let bounds = self.view.autoscaling().policy_bounds(self.target, desired);
        let (to, at, obstacle) = match combine_votes(&votes.collect::<Vec<_>>(), desired, bounds) {
            Outcome::To(count, at) => (count, at, None),
            Outcome::AtMaximum(at) => (desired, at, Some(NotScaledReason::AlreadyAtMaxCapacity)),
            Outcome::Stay => return None,
        };
        let (name, policy, tracking) = tracked[at];
        let ready = samples.last().map_or(0, |sample| sample.ready);
        let alarm = self.target.alarm(policy, to > desired || obstacle.is_some());
        let activity = Activity {
            obstacle,
            inputs: describe_inputs(tracking, judged[at], ready),
            ..self.activity(to, Cause::Policy { name: name.clone(), alarm }, self.target.bounds, ids)
        };
        let newest = self.view.autoscaling().activities(&self.target.service).next();
        let is_known = |newest: &Activity| {
            newest.obstacle.is_some()
                && (newest.obstacle, newest.to, newest.bounds)
                    == (activity.obstacle, activity.to, activity.bounds)
        };
        (!newest.is_some_and(is_known)).then(|| self.scaling(activity))
    }

    /// Returns a policy's scaling decision, or `Vote::Stay` if scaling in that direction is suspended. A deployment in
    /// progress also blocks scale-in.
    fn allowed(&self, vote: Vote) -> Vote {
        let is_deploying = self.service.deployments.len() > 1
            || self.service.primary().is_some_and(|primary| primary.rollout == Rollout::InProgress);
        match vote {
            Vote::Out(_) if self.target.suspended.scaling_out => Vote::Stay,
            Vote::In(_) if self.target.suspended.scaling_in || is_deploying => Vote::Stay,
            Vote::Out(_) | Vote::In(_) | Vote::Stay | Vote::Unknown => vote,
        }
    }

    fn fire(&self, name: &str, action: &ScheduledAction, ids: &mut Ids) -> Firing {
        let known = self.target.bounds;
        let bounds = Bounds { min: action.min.unwrap_or(known.min), max: action.max.unwrap_or(known.max) };
        let bounds = (!self.target.suspended.schedules).then_some(bounds);
        let count = bounds.map(|bounds| bounds.clamp(self.service.desired_count));
        let scaling = bounds.zip(count).filter(|(_, count)| *count != self.service.desired_count);
        let scaling = scaling.map(|(bounds, count)| {
            let cause = Cause::Schedule { name: name.to_owned() };
            let inputs = format!("the desired count was {}", self.service.desired_count);
            self.scaling(Activity { inputs, ..self.activity(count, cause, bounds, ids) })
        });
        let (service, generation) = (self.target.service.clone(), self.target.generation);
        Firing { service, generation, action: name.to_owned(), at: self.now, bounds, scaling }
    }

    fn activity(&self, to: u32, cause: Cause, bounds: Bounds, ids: &mut Ids) -> Activity {
        let (id, from) = (uuid(ids.number()), self.service.desired_count);
        Activity { id, at: self.now, from, to, bounds, cause, inputs: String::new(), obstacle: None }
    }

    fn scaling(&self, activity: Activity) -> Scaling {
        Scaling { service: self.target.service.clone(), generation: self.service.generation, activity }
    }
}

/// Describes the inputs of a target tracking decision, for the scaling activity.
fn describe_inputs(target_tracking: &TargetTracking, (vote, value): (Vote, f64), ready: u32) -> String {
    let (metric, target) = (&target_tracking.metric, target_tracking.target);
    let wanted = match vote {
        Vote::Out(count) | Vote::In(count) => format!(", which requires {count}"),
        Vote::Stay | Vote::Unknown => String::new(),
    };
    format!("{metric} was at {value:.1} with a target of {target} and {ready} tasks running{wanted}")
}

#[cfg(test)]
mod tests;
