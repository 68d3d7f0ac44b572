//! Formats CloudWatch alarms as tables and text.

use berth_proto::cloudwatch::v1::{AlarmHistoryItem, DescribeAlarmsResponse, Metric, MetricAlarm};

use super::chart::number;
use crate::details::Details;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time};

/// Formats the dimensions of a metric as `NAME=VALUE`, the syntax of `-d`.
pub(crate) fn dimensions(metric: &Metric) -> String {
    let pairs =
        metric.dimensions.iter().map(|dimension| format!("{}={}", dimension.name(), dimension.value()));
    pairs.collect::<Vec<_>>().join(" ")
}

/// Returns a table with one row per alarm.
pub(crate) fn table(found: &DescribeAlarmsResponse, now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATE", Visibility::Always),
        ("SINCE", Visibility::IfRoom(2)),
        ("CONDITION", Visibility::Wrapped(1)),
    ]);
    for alarm in &found.metric_alarms {
        table.row([
            alarm.alarm_name().into(),
            state(alarm.state_value()),
            age(alarm.state_transitioned_timestamp.as_ref(), now_unix_ms).into(),
            condition(alarm).into(),
        ]);
    }
    for alarm in &found.composite_alarms {
        table.row([
            alarm.alarm_name().into(),
            state(alarm.state_value()),
            age(alarm.state_transitioned_timestamp.as_ref(), now_unix_ms).into(),
            alarm.alarm_rule().into(),
        ]);
    }
    table
}

/// Returns the detail view of the alarm `name` with its history, or `None` if `found` has no such alarm.
pub(crate) fn details(
    found: &DescribeAlarmsResponse,
    name: &str,
    history: &[AlarmHistoryItem],
) -> Option<Details> {
    let mut details = Details::new();
    details.field("Alarm", name);
    if let Some(alarm) = found.metric_alarms.iter().find(|alarm| alarm.alarm_name() == name) {
        details.field("Description", alarm.alarm_description());
        details.field("State", alarm.state_value());
        details.field("Reason", alarm.state_reason());
        details.field("Condition", condition(alarm));
        details.field("Actions", alarm.alarm_actions.join(", "));
    } else {
        let alarm = found.composite_alarms.iter().find(|alarm| alarm.alarm_name() == name)?;
        details.field("Description", alarm.alarm_description());
        details.field("State", alarm.state_value());
        details.field("Reason", alarm.state_reason());
        details.field("Condition", alarm.alarm_rule());
        details.field("Actions", alarm.alarm_actions.join(", "));
    }
    let mut table = Table::new(&[("TIME", Visibility::Always), ("SUMMARY", Visibility::Wrapped(1))]);
    for item in history {
        table.row([date_time(item.timestamp.as_ref()).into(), item.history_summary().into()]);
    }
    details.table("History", table);
    Some(details)
}

/// Formats an alarm's condition, such as `CPUUtilization ClusterName=default > 80, 3 × 60 s`.
fn condition(alarm: &MetricAlarm) -> String {
    let sign = match alarm.comparison_operator() {
        "GreaterThanThreshold" => ">",
        "GreaterThanOrEqualToThreshold" => "≥",
        "LessThanThreshold" => "<",
        "LessThanOrEqualToThreshold" => "≤",
        other => other,
    };
    let subject = match alarm.metrics.iter().find_map(|query| query.expression.as_deref()) {
        Some(expression) => expression.to_owned(),
        None => {
            let metric = Metric { dimensions: alarm.dimensions.clone(), ..Metric::default() };
            format!("{} {}", alarm.metric_name(), dimensions(&metric)).trim_end().to_owned()
        }
    };
    let (needed, periods) = (alarm.datapoints_to_alarm, alarm.evaluation_periods());
    let often = match needed {
        Some(needed) if needed != periods => format!("{needed} of {periods}"),
        _ => periods.to_string(),
    };
    let period = alarm.period.map(|period| format!(" × {period} s")).unwrap_or_default();
    format!("{subject} {sign} {}, {often}{period}", number(alarm.threshold()))
}

fn state(state: &str) -> Cell {
    let tone = match state {
        "OK" => Tone::Good,
        "ALARM" => Tone::Bad,
        _ => Tone::Quiet,
    };
    Cell::with_tone(state, tone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_condition_is_formatted_on_one_line() {
        let mut alarm = MetricAlarm {
            metric_name: Some("Errors".to_owned()),
            comparison_operator: Some("LessThanThreshold".to_owned()),
            threshold: Some(2.5),
            period: Some(60),
            evaluation_periods: Some(3),
            ..MetricAlarm::default()
        };
        assert_eq!(condition(&alarm), "Errors < 2.5, 3 × 60 s");
        alarm.datapoints_to_alarm = Some(2);
        assert_eq!(condition(&alarm), "Errors < 2.5, 2 of 3 × 60 s");
    }
}
