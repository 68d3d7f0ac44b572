//! Alarm actions that name an SNS topic.

use berth_state::command::Command;
use berth_state::sns::view::{ALARMS, check_service, fan_out, topic};
use berth_state::state::State;
use berth_types::cloudwatch::{
    ActionOutcome, Alarm, AlarmInput, Command as Change, MetricCondition, MetricInput,
};
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::sns::limits::SUBJECT_LENGTH;
use berth_types::sns::message::Message;
use serde_json::{Value, json};

/// Returns whether an alarm action is the ARN of an SNS topic.
pub(super) fn is_topic(action: &str) -> bool {
    action.starts_with("arn:") && action.split(':').nth(2) == Some("sns")
}

/// Returns the command that publishes the alarm's state to the topic, unless the action has already run. One Raft log
/// entry publishes the message and marks the action as done.
pub(super) fn notify(
    alarm: &Alarm,
    action: &String,
    view: &State,
    now: Timestamp,
    ids: &mut Ids,
) -> Option<Command> {
    let since = alarm.standing.since.filter(|_| !alarm.standing.done.contains(action))?;
    let allowed = topic(action, view)
        .and_then(|topic| check_service(topic, ALARMS, &alarm.arn(view.scope()), view, now));
    let send =
        allowed.is_ok().then(|| fan_out(action, &message(alarm, since, view, now, ids), view)).flatten();
    let deed = ActionOutcome {
        alarm: alarm.name.clone(),
        since,
        action: action.clone(),
        failure: allowed.err().unwrap_or_default(),
    };
    let note = Command::Cloudwatch(Box::new(Change::NoteAction(deed)));
    Some(match send {
        Some(send) => Command::Together(vec![send, note]),
        None => note,
    })
}

/// Builds the SNS message for an alarm's state. Source: CloudWatch user guide, "Amazon SNS notification schema".
fn message(alarm: &Alarm, since: Timestamp, view: &State, now: Timestamp, ids: &mut Ids) -> Message {
    let (scope, spec, state) = (view.scope(), &alarm.spec, alarm.standing.state.as_str());
    let previous =
        view.cloudwatch().history().filter(|item| item.alarm == alarm.name).find_map(|item| item.from);
    let mut text = json!({
        "AlarmName": alarm.name,
        "AlarmDescription": spec.alarm_description,
        "AWSAccountId": scope.account,
        "NewStateValue": state,
        "NewStateReason": alarm.standing.reason,
        "StateChangeTime": since.rfc3339(3).replace('Z', "+0000"),
        "Region": scope.region,
        "AlarmArn": alarm.arn(scope),
        "OldStateValue": previous.unwrap_or_default().as_str(),
        "OKActions": spec.ok_actions,
        "AlarmActions": spec.alarm_actions,
        "InsufficientDataActions": spec.insufficient_data_actions,
    });
    match &alarm.subject {
        AlarmInput::Figures(watch) => text["Trigger"] = trigger(alarm, watch),
        AlarmInput::Alarms(rule) => text["AlarmRule"] = json!(rule),
    }
    let subject =
        format!("{state}: \"{}\" in {}", alarm.name, scope.region).chars().take(SUBJECT_LENGTH).collect();
    Message { subject, ..Message::new(ids.number(), text.to_string(), now) }
}

fn trigger(alarm: &Alarm, metric_condition: &MetricCondition) -> Value {
    let spec = &alarm.spec;
    let mut trigger = json!({
        "Period": metric_condition.period.as_secs(),
        "EvaluationPeriods": metric_condition.need.of,
        "ComparisonOperator": spec.comparison_operator,
        "Threshold": metric_condition.threshold,
        "TreatMissingData": spec.treat_missing_data,
    });
    if let MetricInput::Metric { .. } = metric_condition.of {
        trigger["MetricName"] = json!(spec.metric_name);
        trigger["Namespace"] = json!(spec.namespace);
        trigger["Statistic"] =
            json!(spec.extended_statistic.clone().unwrap_or_else(|| spec.statistic().to_uppercase()));
        trigger["Dimensions"] =
            spec.dimensions.iter().map(|it| json!({"name": it.name, "value": it.value})).collect();
    }
    trigger
}
