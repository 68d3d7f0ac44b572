//! Describes alarms, including the synthetic alarms that represent the target tracking policies of services.

use std::time::Duration;

use berth_planners::cloudwatch as plan;
use berth_proto::cloudwatch::v1 as pb;
use berth_state::state::State;
use berth_types::application_autoscaling::{self, Rule, Target, TargetTracking, custom};
use berth_types::cloudwatch::evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use berth_types::cloudwatch::metric::{Metric, Source, Statistic};
use berth_types::cloudwatch::suppress::Cause;
use berth_types::cloudwatch::{
    Alarm, AlarmInput, AlarmStatus, HistoryItem, MetricCondition, MetricInput, rule,
};
use berth_types::core::error::ApiError;
use berth_types::core::page::{Order, Page};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;

use super::{invalid, paginate};

/// The maximum age of the alarm history entries that are returned. Source: CloudWatch API, DescribeAlarmHistory.
const HISTORY_RETENTION: Duration = Duration::from_secs(14 * 24 * 3_600);

/// Implements DescribeAlarms.
pub fn alarms(
    request: &pb::DescribeAlarmsRequest,
    view: &State,
    source: &dyn Source,
    now: Timestamp,
) -> Result<pb::DescribeAlarmsResponse, ApiError> {
    let kinds = &request.alarm_types;
    // Composite alarms are only returned if `AlarmTypes` requests them.
    let is_of_kind = |alarm: &Alarm| {
        let kind = if alarm.is_composite() { "CompositeAlarm" } else { "MetricAlarm" };
        if kinds.is_empty() { !alarm.is_composite() } else { kinds.iter().any(|wanted| wanted == kind) }
    };
    let family = related_alarms(request, view)?;
    let names = &request.alarm_names;
    let state = match request.state_value() {
        "" => None,
        text => Some(
            AlarmState::parse(text)
                .ok_or_else(|| invalid("StateValue must be OK, ALARM or INSUFFICIENT_DATA."))?,
        ),
    };
    let has_action = |alarm: &Alarm| {
        let spec = &alarm.spec;
        let mut all =
            spec.ok_actions.iter().chain(&spec.alarm_actions).chain(&spec.insufficient_data_actions);
        request.action_prefix().is_empty() || all.any(|action| action.starts_with(request.action_prefix()))
    };
    let found = all(view, source, now).into_iter().filter(|alarm| {
        is_of_kind(alarm)
            && (names.is_empty() || names.contains(&alarm.name))
            && alarm.name.starts_with(request.alarm_name_prefix())
            && state.is_none_or(|state| state == alarm.standing.state)
            && family.as_ref().is_none_or(|family| family.contains(&alarm.name))
            && has_action(alarm)
    });
    let page = (request.next_token.as_deref(), request.max_records);
    let page = paginate(found, page, Order::Ascending, |alarm| alarm.name.clone())?;
    let mut response = pb::DescribeAlarmsResponse { next_token: page.next_token, ..Default::default() };
    for alarm in page.items {
        match &alarm.subject {
            AlarmInput::Figures(_) => response.metric_alarms.push(metric_alarm(&alarm, view)),
            AlarmInput::Alarms(rule) => response.composite_alarms.push(composite(&alarm, rule, view, now)),
        }
    }
    Ok(response)
}

/// Returns the alarm names that `ChildrenOfAlarmName` or `ParentsOfAlarmName` selects, or `None` if the request has
/// neither.
fn related_alarms(
    request: &pb::DescribeAlarmsRequest,
    view: &State,
) -> Result<Option<Vec<String>>, ApiError> {
    let children = |alarm: &Alarm| match &alarm.subject {
        AlarmInput::Alarms(text) => {
            let rule = rule::Rule::parse(text, view.scope());
            rule.map(|rule| rule.alarms().into_iter().map(str::to_owned).collect()).unwrap_or_default()
        }
        AlarmInput::Figures(_) => Vec::new(),
    };
    match (request.children_of_alarm_name(), request.parents_of_alarm_name()) {
        ("", "") => Ok(None),
        (parent, "") => Ok(Some(view.cloudwatch().alarm(parent).map(children).unwrap_or_default())),
        ("", child) => {
            let is_parent = |alarm: &&Alarm| children(alarm).iter().any(|name| name == child);
            let parents = view.cloudwatch().alarms().filter(is_parent);
            Ok(Some(parents.map(|alarm| alarm.name.clone()).collect()))
        }
        _ => Err(invalid("ChildrenOfAlarmName and ParentsOfAlarmName cannot both be specified.")),
    }
}

/// Implements DescribeAlarmsForMetric.
pub fn for_metric(
    request: &pb::DescribeAlarmsForMetricRequest,
    view: &State,
    source: &dyn Source,
    now: Timestamp,
) -> Vec<pb::MetricAlarm> {
    let wanted = Metric::of(request.namespace(), request.metric_name(), &request.dimensions);
    let is_it = |alarm: &Alarm| match &alarm.subject {
        AlarmInput::Figures(MetricCondition {
            of: MetricInput::Metric { metric, statistic, unit },
            period,
            ..
        }) => {
            *metric == wanted
                && request.statistic.as_deref().is_none_or(|name| name == statistic.to_string())
                && request.extended_statistic.as_deref().is_none_or(|name| name == statistic.to_string())
                && request.unit.as_deref().is_none_or(|name| name == unit)
                && request.period.is_none_or(|seconds| u64::try_from(seconds) == Ok(period.as_secs()))
        }
        AlarmInput::Figures(_) | AlarmInput::Alarms(_) => false,
    };
    all(view, source, now)
        .iter()
        .filter(|alarm| is_it(alarm))
        .map(|alarm| metric_alarm(alarm, view))
        .collect()
}

fn all(view: &State, source: &dyn Source, now: Timestamp) -> Vec<Alarm> {
    let made = view.cloudwatch().alarms().cloned();
    made.chain(view.autoscaling().targets().flat_map(|target| tracking_alarms(target, view, source, now)))
        .collect()
}

/// Returns the synthetic alarms that tools expect for each target tracking policy of `target`. Scaling does not depend
/// on these alarms.
fn tracking_alarms(target: &Target, view: &State, source: &dyn Source, now: Timestamp) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    for (name, policy) in &target.policies {
        let Rule::Track(tracking) = &policy.rule else { continue };
        let arn = target.policy_arn(name, policy, view.scope());
        for is_high in [true, false].into_iter().filter(|is_high| *is_high || !tracking.only_out) {
            let made = (target.alarm(policy, is_high), arn.as_str());
            let mut alarm = tracking_alarm(target, tracking, made, is_high, policy.created_at);
            alarm.standing = plan::evaluate_unstored(&alarm, source, now).unwrap_or_default();
            alarms.push(alarm);
        }
    }
    alarms
}

fn tracking_alarm(
    target: &Target,
    target_tracking: &TargetTracking,
    (name, arn): (String, &str),
    is_high: bool,
    updated_at: Timestamp,
) -> Alarm {
    let service =
        [("ClusterName", target.service.cluster.as_str()), ("ServiceName", target.service.name.as_str())];
    let average = |name: &str| (Metric::new("AWS/ECS", name, service), Statistic::Average);
    let figures = match &target_tracking.metric {
        application_autoscaling::Metric::Cpu => Some(average("CPUUtilization")),
        application_autoscaling::Metric::Memory => Some(average("MemoryUtilization")),
        application_autoscaling::Metric::Requests { target_group } => {
            let group = target_group.split_once(":targetgroup/").map_or("", |(_, group)| group);
            let group = format!("targetgroup/{group}");
            let dimensions = [("TargetGroup", group.as_str())];
            Some((Metric::new("AWS/ApplicationELB", "RequestCountPerTarget", dimensions), Statistic::Sum))
        }
        application_autoscaling::Metric::Custom { .. } => None,
    };
    let queries = match &target_tracking.metric {
        application_autoscaling::Metric::Custom { queries } => queries.as_slice(),
        application_autoscaling::Metric::Cpu
        | application_autoscaling::Metric::Memory
        | application_autoscaling::Metric::Requests { .. } => &[],
    };
    let shown = figures.as_ref().map(|(metric, statistic)| (metric.to_message(), statistic.to_string()));
    let (of, threshold, comparison, operator) = if is_high {
        (custom::SCALE_OUT_MINUTES, target_tracking.target, Comparison::Above, "GreaterThanThreshold")
    } else {
        (custom::SCALE_IN_MINUTES, target_tracking.target * 0.9, Comparison::Below, "LessThanThreshold")
    };
    let spec = pb::MetricAlarm {
        alarm_name: Some(name.clone()),
        alarm_description: Some(format!("DO NOT EDIT OR DELETE. For TargetTrackingScaling policy {arn}.")),
        alarm_actions: vec![arn.to_owned()],
        metric_name: shown.as_ref().and_then(|(metric, _)| metric.metric_name.clone()),
        namespace: shown.as_ref().and_then(|(metric, _)| metric.namespace.clone()),
        statistic: shown.as_ref().map(|(_, statistic)| statistic.clone()),
        dimensions: shown.as_ref().map(|(metric, _)| metric.dimensions.clone()).unwrap_or_default(),
        period: shown.as_ref().map(|_| 60),
        metrics: queries.iter().map(|query| query.to_owned_message()).collect(),
        evaluation_periods: i32::try_from(of).ok(),
        threshold: Some(threshold),
        comparison_operator: Some(operator.to_owned()),
        ..pb::MetricAlarm::default()
    };
    let figures = match figures {
        Some((metric, statistic)) => MetricInput::Metric { metric, statistic, unit: String::new() },
        None => MetricInput::Math(queries.to_vec()),
    };
    let (period, need) = (Duration::from_secs(60), DatapointsToAlarm { breaching: of, of });
    let watch = MetricCondition {
        of: figures,
        period,
        need,
        threshold,
        comparison,
        missing: TreatMissingData::Missing,
    };
    Alarm {
        name,
        spec: Wire::new(spec),
        subject: AlarmInput::Figures(watch),
        is_enabled: true,
        updated_at,
        tags: Default::default(),
        generation: 1,
        standing: AlarmStatus::default(),
        suppressor: None,
        sealed_urls: Vec::new(),
    }
}

fn metric_alarm(alarm: &Alarm, view: &State) -> pb::MetricAlarm {
    let standing = &alarm.standing;
    let since = Some(standing.since.unwrap_or(alarm.updated_at).to_message());
    pb::MetricAlarm {
        alarm_arn: Some(alarm.arn(view.scope())),
        alarm_configuration_updated_timestamp: Some(alarm.updated_at.to_message()),
        actions_enabled: Some(alarm.is_enabled),
        state_value: Some(standing.state.as_str().to_owned()),
        state_reason: Some(reason(standing)),
        state_reason_data: some(&standing.evidence),
        state_updated_timestamp: since,
        state_transitioned_timestamp: since,
        ..alarm.spec.to_owned_message()
    }
}

fn composite(alarm: &Alarm, rule: &str, view: &State, now: Timestamp) -> pb::CompositeAlarm {
    let by = view.cloudwatch().suppressed_by(alarm, view.scope(), now);
    let suppressor = alarm.suppressor.as_ref();
    let seconds = |time: Duration| i32::try_from(time.as_secs()).ok();
    let because = |(cause, until): (Cause, Option<Timestamp>)| match until {
        Some(until) => format!("{} until {}", cause.as_str(), until.to_message()),
        None => format!("{} is in ALARM", suppressor.map_or("", |other| &other.alarm)),
    };
    let shown = metric_alarm(alarm, view);
    pb::CompositeAlarm {
        alarm_name: shown.alarm_name,
        alarm_arn: shown.alarm_arn,
        alarm_description: shown.alarm_description,
        alarm_configuration_updated_timestamp: shown.alarm_configuration_updated_timestamp,
        actions_enabled: shown.actions_enabled,
        ok_actions: shown.ok_actions,
        alarm_actions: shown.alarm_actions,
        insufficient_data_actions: shown.insufficient_data_actions,
        state_value: shown.state_value,
        state_reason: shown.state_reason,
        state_reason_data: shown.state_reason_data,
        state_updated_timestamp: shown.state_updated_timestamp,
        state_transitioned_timestamp: shown.state_transitioned_timestamp,
        alarm_rule: Some(rule.to_owned()),
        actions_suppressed_by: by.map(|(cause, _)| cause.as_str().to_owned()),
        actions_suppressed_reason: by.map(because),
        actions_suppressor: suppressor.map(|other| other.alarm.clone()),
        actions_suppressor_wait_period: suppressor.and_then(|other| seconds(other.wait)),
        actions_suppressor_extension_period: suppressor.and_then(|other| seconds(other.extension)),
    }
}

fn reason(alarm_status: &AlarmStatus) -> String {
    if alarm_status.reason.is_empty() {
        "Unchecked: Initial alarm creation".to_owned()
    } else {
        alarm_status.reason.clone()
    }
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}

/// Implements DescribeAlarmHistory.
pub fn history(
    request: &pb::DescribeAlarmHistoryRequest,
    view: &State,
    now: Timestamp,
) -> Result<Page<pb::AlarmHistoryItem>, ApiError> {
    let order = match request.scan_by() {
        "" | "TimestampDescending" => Order::Descending,
        "TimestampAscending" => Order::Ascending,
        other => {
            return Err(invalid(format!(
                "ScanBy must be TimestampDescending or TimestampAscending, not {other:?}."
            )));
        }
    };
    let time = |given: &Option<_>| given.as_ref().map(Timestamp::from_message);
    let (from, until) = (time(&request.start_date), time(&request.end_date));
    let is_asked = |item: &HistoryItem| {
        let kind = if item.is_composite { "CompositeAlarm" } else { "MetricAlarm" };
        now.since(item.at) < HISTORY_RETENTION
            && (request.alarm_name().is_empty() || item.alarm == request.alarm_name())
            && (request.history_item_type().is_empty() || item.kind == request.history_item_type())
            && (request.alarm_types.is_empty() || request.alarm_types.iter().any(|wanted| wanted == kind))
            && from.is_none_or(|from| item.at >= from)
            && until.is_none_or(|until| item.at <= until)
    };
    let all = view.cloudwatch().history();
    // Number the entries, so that entries with the same timestamp stay in order.
    let numbered = all.enumerate().filter(|(_, item)| is_asked(item));
    let key = |(number, item): &(usize, &HistoryItem)| {
        format!("{:020} {:08}", item.at.unix_ms(), 99_999_999 - number)
    };
    let page = paginate(numbered, (request.next_token.as_deref(), request.max_records), order, key)?;
    let shown = |(_, item): (usize, &HistoryItem)| pb::AlarmHistoryItem {
        alarm_name: Some(item.alarm.clone()),
        alarm_type: Some(if item.is_composite { "CompositeAlarm" } else { "MetricAlarm" }.to_owned()),
        timestamp: Some(item.at.to_message()),
        history_item_type: Some(item.kind.clone()),
        history_summary: Some(item.summary.clone()),
        history_data: Some(item.evidence.clone()),
    };
    Ok(Page { items: page.items.into_iter().map(shown).collect(), next_token: page.next_token })
}
