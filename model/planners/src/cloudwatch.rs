//! Evaluates alarms and plans their actions, including the step scaling of services.
//!
//! Metric data is not in the Raft log. A new leader evaluates its local copy of the data, and each alarm keeps its
//! state until an evaluation changes it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::application_autoscaling::{
    Activity, Cause, Command as Scale, Policy, Rule as Kind, Scaling, Target,
};
use berth_types::cloudwatch::evaluate::{AlarmState, EXTRA_PERIODS};
use berth_types::cloudwatch::metric::{Source, Statistic, floor};
use berth_types::cloudwatch::query::{self, Range};
use berth_types::cloudwatch::{
    ActionOutcome, Alarm, AlarmInput, AlarmStatus, Command as Change, MetricCondition, MetricInput,
    Transition,
};
use berth_types::core::arn::uuid;
use berth_types::core::http_url;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::ServiceStatus;

use crate::Plan;

mod hold;
mod topic;

/// The interval at which alarms are evaluated. Source: CloudWatch user guide, "Alarm evaluation".
const MINUTE: Duration = Duration::from_secs(60);
/// The time between the end of a minute and the moment when that minute's data points are available.
const DATA_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of data points that are reported with an alarm's state.
const MAX_RECENT_POINTS: usize = 10;
/// The maximum number of alarm state transitions in a command. A transition can quote an alarm rule of 10 KiB, and a
/// command has to fit into a Raft log entry.
const TRANSITIONS_PER_COMMAND: usize = 25;
/// The prefix of the state reason of an alarm that cannot be evaluated.
const NOT_EVALUATED: &str = "The alarm is not evaluated.";
/// The prefixes of the state reason of an evaluated metric alarm.
const THRESHOLD_CROSSED: &str = "Threshold Crossed: ";
const INSUFFICIENT_DATA: &str = "Insufficient Data: ";
/// The maximum length of a state reason. Source: CloudWatch API, `StateReason`.
const REASON_LENGTH: usize = 1_023;

/// The failure message for an action whose ARN is neither an existing scaling policy nor an SNS topic.
const UNSUPPORTED_ACTION: &str = "the scaling policy does not exist, and other ARNs are not supported as actions; use an SNS topic or a URL";

/// What an alarm's state reason says about its last evaluation.
#[derive(PartialEq, Eq)]
enum ReasonKind {
    NotEvaluated,
    /// The result of evaluating a metric.
    Metric,
    /// A composite alarm's result, or any text from `SetAlarmState`.
    Other,
}

impl ReasonKind {
    /// The text has to decide, because it is all that the state holds, also from controllers of earlier versions.
    fn of(reason: &str) -> Self {
        if reason.starts_with(NOT_EVALUATED) {
            Self::NotEvaluated
        } else if reason.starts_with(THRESHOLD_CROSSED) || reason.starts_with(INSUFFICIENT_DATA) {
            Self::Metric
        } else {
            Self::Other
        }
    }
}

/// Plans the state transitions and the actions of a region's alarms.
pub fn plan(view: &State, source: &dyn Source, now: Timestamp, ids: &mut Ids) -> Plan {
    let mut plan = Plan::default();
    let until = evaluation_end(now);
    plan.wake_at(until.plus(MINUTE + DATA_DELAY));
    let figures = view.cloudwatch().alarms().filter_map(|alarm| match &alarm.subject {
        AlarmInput::Figures(watch) => {
            // One reconcile run evaluates all alarms of a region, so catch a panic here to protect the other alarms.
            catch_unwind(AssertUnwindSafe(|| evaluate_metric_alarm(alarm, watch, source, until, now)))
                .unwrap_or_else(|_| not_evaluated(alarm, "Internal error: see the leader's log.", now))
        }
        AlarmInput::Alarms(_) => None,
    });
    let is_due = |transition: &Transition| {
        !view.cloudwatch().alarm(&transition.alarm).is_some_and(|alarm| hold::is_held(alarm, view, now))
    };
    let mut transitions: Vec<Transition> = figures.filter(is_due).collect();
    if transitions.is_empty() {
        // Composite alarms are evaluated from stored alarm states, so they wait until no metric alarm has a pending
        // transition.
        let states = view.cloudwatch().composite_states(view.scope());
        let combined = |alarm: &Alarm| {
            evaluate_composite_alarm(view, alarm, states.get(alarm.name.as_str()).copied(), now)
        };
        transitions = view.cloudwatch().alarms().filter_map(combined).filter(is_due).collect();
    }
    if !transitions.is_empty() {
        plan.notes.push(format!("{} alarms changed state", transitions.len()));
        for batch in transitions.chunks(TRANSITIONS_PER_COMMAND) {
            plan.commands.push(Command::Cloudwatch(Box::new(Change::SetStates(batch.to_vec()))));
        }
        return plan;
    }
    let muted = view.cloudwatch().muted(now);
    for alarm in view.cloudwatch().alarms().filter(|alarm| alarm.is_enabled) {
        // Suppressed actions run once the suppression ends.
        if let Some((_, until)) = view.cloudwatch().suppressed_by(alarm, view.scope(), now) {
            until.into_iter().for_each(|until| plan.wake_at(until));
            continue;
        }
        let (standing, muted_by) = (&alarm.standing, muted.get(alarm.name.as_str()));
        for action in alarm.actions(standing.state) {
            // A scaling policy keeps acting for as long as the alarm stays in its state, whatever the outcome of
            // earlier scaling attempts.
            if policy(view, action).is_some() {
                let scaling = muted_by.is_none().then(|| step(view, alarm, action, now, ids)).flatten();
                plan.commands
                    .extend(scaling.map(|scaling| Command::Autoscaling(Box::new(Scale::Scale(scaling)))));
                continue;
            }
            // Policies of Auto Scaling groups have their own planner, which reads the alarm itself.
            if view.asg().scaling.policy_by_arn(action, view.scope()).is_some() {
                continue;
            }
            let failure = match muted_by {
                // The action stays pending, and runs once the alarm is unmuted. Source: CloudWatch API,
                // `DeleteAlarmMuteRule`.
                Some(_) if standing.state == AlarmState::Alarm => continue,
                Some(rule) => format!("the rule {} muted it", rule.name),
                None if http_url::has_scheme(action) => continue,
                None if topic::is_topic(action) => {
                    plan.commands.extend(topic::notify(alarm, action, view, now, ids));
                    continue;
                }
                None => UNSUPPORTED_ACTION.to_owned(),
            };
            let since = standing.since.filter(|_| !standing.done.contains(action));
            let deed = since.map(|since| ActionOutcome {
                alarm: alarm.name.clone(),
                since,
                action: action.clone(),
                failure,
            });
            plan.commands.extend(deed.map(|deed| Command::Cloudwatch(Box::new(Change::NoteAction(deed)))));
        }
    }
    plan
}

/// Returns the end of the last minute whose data points are available. All evaluations within a minute get the same
/// result.
fn evaluation_end(now: Timestamp) -> Timestamp {
    floor(now.minus(DATA_DELAY), MINUTE, Timestamp::default())
}

/// Evaluates an alarm that is not stored, such as the synthetic alarm of a target tracking policy.
pub fn evaluate_unstored(alarm: &Alarm, source: &dyn Source, now: Timestamp) -> Option<AlarmStatus> {
    let AlarmInput::Figures(watch) = &alarm.subject else { return None };
    evaluate_metric_alarm(alarm, watch, source, evaluation_end(now), now)
        .map(|transition| transition.standing)
}

/// Evaluates a metric alarm. Returns a transition if its state changes, or if this is its first evaluation.
fn evaluate_metric_alarm(
    alarm: &Alarm,
    metric_condition: &MetricCondition,
    source: &dyn Source,
    until: Timestamp,
    now: Timestamp,
) -> Option<Transition> {
    let count = metric_condition.need.of + EXTRA_PERIODS;
    let from = until.minus(metric_condition.period.saturating_mul(count));
    let range = Range { from, until, anchor: until };
    if alarm.spec.evaluate_low_sample_count_percentile() == "ignore"
        && has_few_samples(metric_condition, source, range)
    {
        return None;
    }
    let series = match &metric_condition.of {
        MetricInput::Metric { metric, statistic, unit } => {
            query::series(metric, (*statistic, unit), metric_condition.period, source, range)
        }
        MetricInput::Math(queries) => match query::evaluate_stored(queries, source, range) {
            Ok(series) => series,
            Err(cause) => return not_evaluated(alarm, &cause, now),
        },
    };
    let newest =
        |ago: u32| series.get(&until.minus(metric_condition.period.saturating_mul(ago + 1))).copied();
    let figures: Vec<Option<f64>> = (0..count).map(newest).collect();
    let breaches: Vec<Option<bool>> = figures
        .iter()
        .map(|figure| {
            figure.map(|figure| metric_condition.comparison.is_breached(figure, metric_condition.threshold))
        })
        .collect();
    let state = metric_condition.need.evaluate(&breaches, metric_condition.missing, alarm.standing.state);
    // The first evaluation is recorded even if the state remains `INSUFFICIENT_DATA`.
    let was_evaluated =
        alarm.standing.since.is_some() && ReasonKind::of(&alarm.standing.reason) != ReasonKind::NotEvaluated;
    if state == alarm.standing.state && was_evaluated {
        return None;
    }
    let mut recent: Vec<f64> = figures.into_iter().flatten().take(MAX_RECENT_POINTS).collect();
    recent.reverse();
    let standing = AlarmStatus {
        state,
        reason: reason(metric_condition, state, &recent),
        evidence: state_reason_data(alarm, metric_condition, &recent, now),
        since: Some(now),
        recent,
        done: Vec::new(),
    };
    Some(Transition { alarm: alarm.name.clone(), generation: alarm.generation, standing })
}

/// Returns whether the newest period has too few samples for the alarm's percentile to be significant. Source:
/// CloudWatch user guide, "Percentile-based alarms and low data samples".
fn has_few_samples(metric_condition: &MetricCondition, source: &dyn Source, range: Range) -> bool {
    let MetricInput::Metric { metric, statistic, unit } = &metric_condition.of else { return false };
    let Some(percent) = statistic.percent().filter(|percent| *percent > 0.0 && *percent < 100.0) else {
        return false;
    };
    let counts =
        query::series(metric, (Statistic::SampleCount, unit), metric_condition.period, source, range);
    counts.last_key_value().is_some_and(|(_, count)| *count < 1_000.0 / percent.min(100.0 - percent))
}

/// Returns a transition to `INSUFFICIENT_DATA` with `cause` in its reason, or `None` if the alarm already has that
/// state and reason.
fn not_evaluated(alarm: &Alarm, cause: &str, now: Timestamp) -> Option<Transition> {
    let state = AlarmState::InsufficientData;
    let reason: String = format!("{NOT_EVALUATED} {cause}").chars().take(REASON_LENGTH).collect();
    if alarm.standing.state == state && alarm.standing.reason == reason {
        return None;
    }
    let standing =
        AlarmStatus { state, reason, evidence: "{}".to_owned(), since: Some(now), ..AlarmStatus::default() };
    Some(Transition { alarm: alarm.name.clone(), generation: alarm.generation, standing })
}

/// Returns the state reason in AWS's wording, which tools parse. Source: CloudWatch user guide, "Alarm events and
/// EventBridge".
fn reason(metric_condition: &MetricCondition, state: AlarmState, recent: &[f64]) -> String {
    if recent.is_empty() {
        let count = metric_condition.need.of;
        return format!("{INSUFFICIENT_DATA}{count} datapoints were unknown.");
    }
    let shown: Vec<String> = recent.iter().map(ToString::to_string).collect();
    let (count, words) = (recent.len(), metric_condition.comparison.description());
    let was = if state == AlarmState::Alarm { "was" } else { "was not" };
    let (from, to) = if state == AlarmState::Alarm { ("OK", "ALARM") } else { ("ALARM", "OK") };
    let (needed, threshold) = (metric_condition.need.breaching, metric_condition.threshold);
    let plural = if needed == 1 { "datapoint" } else { "datapoints" };
    format!(
        "{THRESHOLD_CROSSED}{count} out of the last {count} datapoints [{}] {was} {words} the threshold ({threshold:?}) \
         (minimum {needed} {plural} for {from} -> {to} transition).",
        shown.join(", ")
    )
}

fn state_reason_data(
    alarm: &Alarm,
    metric_condition: &MetricCondition,
    recent: &[f64],
    now: Timestamp,
) -> String {
    let evidence = serde_json::json!({
        "version": "1.0",
        "queryDate": now.to_message().to_string(),
        "statistic": alarm.spec.statistic,
        "period": metric_condition.period.as_secs(),
        "recentDatapoints": recent,
        "threshold": metric_condition.threshold,
    });
    evidence.to_string()
}

/// Returns a transition if `state`, the result of a composite alarm's rule, differs from the alarm's current state.
/// `state` is `None` if the rule depends on a cycle.
fn evaluate_composite_alarm(
    view: &State,
    alarm: &Alarm,
    state: Option<AlarmState>,
    now: Timestamp,
) -> Option<Transition> {
    let AlarmInput::Alarms(rule) = &alarm.subject else { return None };
    let Some(state) = state else {
        return not_evaluated(alarm, "Its rule depends on a cycle of composite alarms.", now);
    };
    if state == alarm.standing.state {
        return None;
    }
    let reason = format!("{} transitioned to {}: {}", alarm.arn(view.scope()), state.as_str(), rule);
    let (evidence, since) = ("{}".to_owned(), Some(now));
    let standing = AlarmStatus { state, reason, evidence, since, ..AlarmStatus::default() };
    Some(Transition { alarm: alarm.name.clone(), generation: alarm.generation, standing })
}

/// Returns the scaling that an alarm action causes, if the action is a step scaling policy.
fn step(view: &State, alarm: &Alarm, action: &str, now: Timestamp, ids: &mut Ids) -> Option<Scaling> {
    let (target, name, policy) = policy(view, action)?;
    let Kind::Step(steps) = &policy.rule else { return None };
    let service = view.service(&target.service).filter(|service| service.status == ServiceStatus::Active)?;
    let distance = steps.distance(alarm)?;
    let last = view.autoscaling().activities(&target.service).find(|activity| {
        matches!(&activity.cause, Cause::Policy { name: of, .. } if of == name) && activity.obstacle.is_none()
    });
    let last = last.filter(|last| now.since(last.at) < steps.cooldown);
    let desired = service.desired_count;
    // During the cooldown, apply the step adjustment to the desired count from before the last scaling activity. Tasks
    // are then added only if this adjustment is larger than the previous adjustment.
    let to = view
        .autoscaling()
        .policy_bounds(target, desired)
        .clamp(steps.apply(last.map_or(desired, |last| last.from), distance));
    let is_allowed = match to.cmp(&desired) {
        std::cmp::Ordering::Greater => !target.suspended.scaling_out,
        std::cmp::Ordering::Less => !target.suspended.scaling_in && last.is_none(),
        std::cmp::Ordering::Equal => false,
    };
    let activity = is_allowed.then(|| Activity {
        id: uuid(ids.number()),
        at: now,
        from: last.map_or(desired, |last| last.from),
        to,
        bounds: target.bounds,
        cause: Cause::Policy { name: name.to_owned(), alarm: alarm.name.clone() },
        inputs: format!(
            "the metric of alarm {} was {distance:+.1} from its threshold, with {desired} tasks",
            alarm.name
        ),
        obstacle: None,
    })?;
    Some(Scaling { service: target.service.clone(), generation: service.generation, activity })
}

/// Returns the scalable target, the name and the scaling policy that `arn` refers to.
fn policy<'a>(view: &'a State, arn: &str) -> Option<(&'a Target, &'a str, &'a Policy)> {
    let name = arn.rsplit_once(":policyName/")?.1;
    let of = |target: &'a Target| {
        let (name, policy) = target.policies.get_key_value(name)?;
        (target.policy_arn(name, policy, view.scope()) == arn).then_some((target, name.as_str(), policy))
    };
    view.autoscaling().targets().find_map(of)
}

#[cfg(test)]
mod tests;
