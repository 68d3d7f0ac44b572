//! Sets a group's desired capacity from its scheduled actions, alarms and target tracking policies.
//!
//! Machines that are starting or warming up count as capacity that was already added, so the same load does not cause a
//! second scale-out.

use std::time::Duration;

use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_types::application_autoscaling::sample::{Load, Sample};
use berth_types::application_autoscaling::step::StepScaling;
use berth_types::application_autoscaling::target_tracking::{Outcome, PolicyInputs, Vote, combine_votes};
use berth_types::application_autoscaling::{Activity, Bounds, Cause, Metric, TargetTracking, custom};
use berth_types::autoscaling::machine::Phase;
use berth_types::autoscaling::scaling::{Action, Command, Policy, Rule, Scaling};
use berth_types::autoscaling::{self, Group, Machine, SetDesired};
use berth_types::cloudwatch::Alarm;
use berth_types::cloudwatch::metric::Source;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;

use crate::Plan;

/// How often an alarm that stays in the same state triggers its policies again. Source: CloudWatch user guide, "Alarm
/// actions".
pub const ALARM_PERIOD: Duration = Duration::from_secs(60);

/// Evaluates a group's scaling policies and scheduled actions at one point in time.
pub struct Scaler<'a> {
    pub view: &'a State,
    pub group: &'a Group,
    pub scaling: &'a Scaling,
    pub now: Timestamp,
}

/// Plans the desired capacity of a group. `samples` holds its load over the last few minutes, oldest first.
pub fn plan(view: &State, name: &str, (samples, source): (&[Sample], &dyn Source), now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let group = view.asg().group(name).filter(|group| !group.is_deleting);
    let Some((group, scaling)) = group.zip(view.asg().scaling.of(name)) else { return plan };
    let scaler = Scaler { view, group, scaling, now };
    // Ignore scaling policies if the group uses managed scaling, because managed scaling would remove the empty
    // machines that a policy adds.
    let follows_policies = !group.is_suspended("AlarmNotification") && !view::is_managed(view, group);
    let by_policy = || scaler.by_alarm().or_else(|| scaler.by_tracking(samples, source));
    if let Some(command) = scaler.by_schedule().or_else(|| follows_policies.then(by_policy).flatten()) {
        plan.notes.push(format!("a policy or a scheduled action of {name} is due"));
        plan.commands.push(autoscaling::Command::Scaling(command).into());
    }
    scaling.actions.values().filter(|action| action.next > now).for_each(|action| plan.wake_at(action.next));
    plan
}

/// Samples the load of a group's warmed-up machines. `used` returns the CPU and memory percentages that a host has
/// reported.
pub fn sample(
    view: &State,
    group: &Group,
    used: impl Fn(InstanceId) -> Option<(f64, f64)>,
    now: Timestamp,
) -> Option<Sample> {
    let warmup = view.asg().scaling.of(&group.name)?.tracking_warmup(group)?;
    let add = |load: &mut Load, percent: Option<f64>| match percent {
        Some(percent) => (load.reserved, load.used) = (load.reserved + 100.0, load.used + percent),
        None => load.unreported += 100.0,
    };
    let mut sample = Sample { at: now, ..Sample::default() };
    for machine in view.asg().machines_of(&group.name).filter(|machine| is_warm(machine, warmup, now)) {
        let used = machine.instance.and_then(&used);
        sample.ready += 1;
        add(&mut sample.cpu, used.map(|(cpu, _)| cpu));
        add(&mut sample.memory, used.map(|(_, memory)| memory));
    }
    Some(sample)
}

pub fn is_warm(machine: &Machine, warmup: Duration, now: Timestamp) -> bool {
    let has_waited = machine.joined_at.is_some_and(|at| now.since(at) >= warmup);
    machine.is_active() && machine.phase == Phase::Joined && has_waited
}

// === impl Scaler ===

impl Scaler<'_> {
    /// Returns the capacity that a step policy requests when its metric is `distance` from the alarm threshold.
    pub fn stepped(&self, policy: &Policy, step_scaling: &StepScaling, distance: f64) -> u32 {
        let (desired, warmup) = (self.group.desired, policy.pause(self.group));
        let wanted = step_scaling.apply(desired, distance);
        if wanted > desired {
            let warm = self.machines().filter(|machine| is_warm(machine, warmup, self.now)).count();
            step_scaling.apply(desired.min(super::count(warm)), distance).max(desired)
        } else if self.is_settled(warmup) {
            wanted
        } else {
            desired
        }
    }

    /// Returns whether a simple scaling policy must wait, either for machines that have yet to join or for its cooldown
    /// after the last change.
    pub fn is_cooling_down(&self, policy: &Policy, wanted: u32) -> bool {
        let joined = self.machines().filter(|machine| is_warm(machine, Duration::ZERO, self.now)).count();
        if wanted > self.group.desired && super::count(joined) < self.group.desired {
            return true;
        }
        let Some(changed) = self.scaling.last_change() else { return false };
        let launched = self.machines().filter(|machine| machine.created_at >= changed);
        let ended = launched.map(|machine| machine.joined_at.unwrap_or(self.now)).max().unwrap_or(changed);
        self.now.since(ended) < policy.pause(self.group)
    }

    /// Returns the command for a policy's decision, or `None` if the desired capacity would not change.
    pub fn scale(&self, policy: &str, wanted: u32, trigger: &str) -> Option<Command> {
        let (group, bounds) = (self.group, self.bounds());
        let (from, to) = (group.desired, bounds.clamp(wanted));
        let cause = format!(
            "{trigger} triggered policy {policy}, changing the desired capacity from {from} to {to}."
        );
        let activity = Activity {
            id: String::new(),
            at: self.now,
            from,
            to,
            bounds,
            cause: Cause::Policy { name: policy.to_owned(), alarm: String::new() },
            inputs: String::new(),
            obstacle: None,
        };
        let set = SetDesired {
            group: group.name.clone(),
            generation: group.generation,
            bounds: None,
            desired: to,
            cause,
        };
        (from != to).then(|| Command::Scale { set, activity: Box::new(activity) })
    }

    /// Returns the command for the next scheduled action that is due. Actions missed during an outage run once each,
    /// ordered by when they were last due.
    fn by_schedule(&self) -> Option<Command> {
        let due = self.scaling.actions.iter().filter(|(_, action)| action.next <= self.now);
        let (name, action) = due.min_by_key(|(_, action)| self.last_due(action))?;
        let next =
            action.schedule().ok().flatten().and_then(|schedule| action.next_after(&schedule, self.now));
        let set = (!self.group.is_suspended("ScheduledActions")).then(|| self.scheduled_sizes(name, action));
        let (group, seen) = (self.group.name.clone(), Box::new(action.clone()));
        Some(Command::Run { group, name: name.clone(), seen, next, set })
    }

    /// Returns the last time at which an action was due. Searches backwards from now, so that it is cheap even after a
    /// long outage.
    fn last_due(&self, action: &Action) -> Timestamp {
        let Ok(Some(schedule)) = action.schedule() else { return action.next };
        let after = |time: &Timestamp| action.next_after(&schedule, *time).filter(|next| *next <= self.now);
        let end = action.spec.end_time.as_ref().map_or(self.now, Timestamp::from_message).min(self.now);
        let starts = (0..32).map(|doublings| end.minus(Duration::from_secs(60 << doublings)));
        let first = starts.take_while(|start| *start > action.next).find_map(|start| after(&start));
        std::iter::successors(first.or(Some(action.next)), after).last().unwrap_or(action.next)
    }

    /// Returns the group sizes that a scheduled action sets. If the action sets only the minimum or only the maximum,
    /// the other bound is adjusted so that the minimum does not exceed the maximum.
    fn scheduled_sizes(&self, name: &str, action: &Action) -> SetDesired {
        let (group, size) = (self.group, |given: Option<i32>| given.map(i32::unsigned_abs));
        let (min, max) = (size(action.spec.min_size), size(action.spec.max_size));
        let min = min.unwrap_or_else(|| group.min.min(max.unwrap_or(u32::MAX)));
        let max = max.unwrap_or_else(|| group.max.max(min));
        let desired = Bounds { min, max }.clamp(size(action.spec.desired_capacity).unwrap_or(group.desired));
        let cause = format!(
            "The scheduled action {name} set min: {min}, max: {max}, changing the desired capacity from {} to {desired}.",
            group.desired
        );
        SetDesired {
            group: group.name.clone(),
            generation: group.generation,
            bounds: Some((min, max)),
            desired,
            cause,
        }
    }

    /// Returns the command for the policies that alarms trigger. If several alarms fire, the largest capacity wins, as
    /// on AWS.
    fn by_alarm(&self) -> Option<Command> {
        let (tables, scope) = (self.view.cloudwatch(), self.view.scope());
        let mut wishes = Vec::new();
        for alarm in tables.alarms().filter(|alarm| alarm.is_enabled && self.is_due(alarm)) {
            let actions = alarm.actions(alarm.standing.state).iter();
            let policies = actions.filter_map(|arn| self.view.asg().scaling.policy_by_arn(arn, scope));
            let own =
                policies.filter(|(group, _, policy)| *group == self.group.name && policy.spec.enabled());
            wishes.extend(own.filter_map(|(_, name, policy)| {
                Some((self.requested_capacity(policy, alarm)?, name, alarm))
            }));
        }
        if wishes.is_empty() {
            return None;
        }
        let muted = tables.muted(self.now);
        wishes.retain(|(.., alarm)| {
            !muted.contains_key(alarm.name.as_str()) && tables.suppressed_by(alarm, scope, self.now).is_none()
        });
        let (wanted, policy, alarm) = wishes.into_iter().max_by_key(|(wanted, ..)| *wanted)?;
        self.scale(
            policy,
            wanted,
            &format!("Alarm {} in state {}", alarm.name, alarm.standing.state.as_str()),
        )
    }

    fn is_due(&self, alarm: &Alarm) -> bool {
        let Some(since) = alarm.standing.since else { return false };
        self.scaling
            .last_change()
            .is_none_or(|changed| since > changed || self.now.since(changed) >= ALARM_PERIOD)
    }

    /// Returns the capacity that a policy requests for an alarm. A simple scaling policy that is cooling down requests
    /// the current capacity. This prevents another policy from scaling in meanwhile.
    fn requested_capacity(&self, policy: &Policy, alarm: &Alarm) -> Option<u32> {
        let desired = self.group.desired;
        match &policy.rule {
            Rule::Step(steps) => Some(self.stepped(policy, steps, steps.distance(alarm)?)),
            Rule::Simple(steps) => {
                let wanted = steps.apply(desired, 0.0);
                Some(if self.is_cooling_down(policy, wanted) { desired } else { wanted })
            }
            Rule::Track(_) | Rule::Predictive => None,
        }
    }

    fn by_tracking(&self, samples: &[Sample], source: &dyn Source) -> Option<Command> {
        let may_shrink = self.is_settled(self.scaling.tracking_warmup(self.group)?);
        let (last_out, last_in) = (self.scaling.last_out.as_ref(), self.scaling.last_in.as_ref());
        let situation =
            PolicyInputs { samples, desired: self.group.desired, last_out, last_in, now: self.now };
        let judge = |tracking: &TargetTracking| match &tracking.metric {
            Metric::Custom { queries } => custom::evaluate_policy(tracking, queries, source, &situation),
            Metric::Cpu | Metric::Memory | Metric::Requests { .. } => tracking.evaluate(&situation),
        };
        let (mut votes, mut inputs) = (Vec::new(), Vec::new());
        for (name, policy) in self.scaling.policies.iter().filter(|(_, policy)| policy.spec.enabled()) {
            let Rule::Track(tracking) = &policy.rule else { continue };
            let (vote, value) = judge(tracking);
            let is_held = matches!(vote, Vote::In(_)) && !may_shrink;
            votes.push((if is_held { Vote::Stay } else { vote }, tracking.only_out));
            inputs.push((name, tracking, value));
        }
        let Outcome::To(wanted, at) = combine_votes(&votes, self.group.desired, self.bounds()) else {
            return None;
        };
        let (name, TargetTracking { metric, target, .. }, value) = inputs[at];
        self.scale(name, wanted, &format!("A value of {value:.1} for {metric}, with a target of {target},"))
    }

    /// Returns whether the group's metrics are representative: no machine is starting, warming up or being removed.
    fn is_settled(&self, warmup: Duration) -> bool {
        self.view.asg().active_refresh(&self.group.name).is_none()
            && self.machines().all(|machine| is_warm(machine, warmup, self.now))
    }

    fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.view.asg().machines_of(&self.group.name).map(AsRef::as_ref)
    }

    fn bounds(&self) -> Bounds {
        Bounds { min: self.group.min, max: self.group.max }
    }
}
