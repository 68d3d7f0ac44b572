//! Validates the requests that create, update and delete alarms.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::cloudwatch::dashboard::{self, Dashboard};
use berth_types::cloudwatch::evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use berth_types::cloudwatch::limits::ALARMS;
use berth_types::cloudwatch::metric::{Metric, ParseStatisticError, Statistic};
use berth_types::cloudwatch::mute::MuteRule;
use berth_types::cloudwatch::rule::Rule;
use berth_types::cloudwatch::suppress::Suppressor;
use berth_types::cloudwatch::{
    Alarm, AlarmInput, AlarmStatus, Command as Change, MetricCondition, MetricInput, Transition,
    parse_alarm_name, query,
};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;
use berth_types::core::mask;
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::core::wire::Wire;

use super::mute::put_rule;
use super::{check_names, check_unit, invalid, invalid_combination, missing, tags};
use crate::{Accepted, Admission};

/// Limits on the fields of an alarm. Source: CloudWatch API, `AlarmName`, `AlarmDescription`, `AlarmActions`,
/// `MetricDataQueries`, `AlarmRule`, `StateReason`.
const NAME_LENGTH: usize = 255;
const DESCRIPTION_LENGTH: usize = 1_024;
const ACTIONS: usize = 5;
const QUERIES: usize = 10;
const RULE_LENGTH: usize = 10_240;
const CHILDREN: usize = 100;
const REASON_LENGTH: usize = 1_023;
/// The maximum number of alarm names in one request.
const NAMES: usize = 100;
/// One day in seconds: the longest time span that an alarm may evaluate. With periods of an hour or more, the limit is
/// seven days.
const DAY_S: i64 = 86_400;

/// Validates PutMetricAlarm. An existing alarm of the same name is replaced completely, but stays in its state.
pub fn put(request: &pb::PutMetricAlarmRequest, view: &State, admission: &mut Admission) -> Accepted<()> {
    let spec = pb::MetricAlarm {
        alarm_name: request.alarm_name.clone(),
        alarm_description: request.alarm_description.clone(),
        ok_actions: request.ok_actions.clone(),
        alarm_actions: request.alarm_actions.clone(),
        insufficient_data_actions: request.insufficient_data_actions.clone(),
        metric_name: request.metric_name.clone(),
        namespace: request.namespace.clone(),
        statistic: request.statistic.clone(),
        extended_statistic: request.extended_statistic.clone(),
        evaluate_low_sample_count_percentile: request.evaluate_low_sample_count_percentile.clone(),
        dimensions: request.dimensions.clone(),
        period: request.period,
        unit: request.unit.clone(),
        evaluation_periods: request.evaluation_periods,
        datapoints_to_alarm: request.datapoints_to_alarm,
        threshold: request.threshold,
        comparison_operator: request.comparison_operator.clone(),
        treat_missing_data: request.treat_missing_data.clone(),
        metrics: request.metrics.clone(),
        ..pb::MetricAlarm::default()
    };
    reject_unsupported(request)?;
    let subject = (AlarmInput::Figures(metric_condition(request)?), None);
    accept(spec, subject, (request.actions_enabled, &request.tags), view, admission)
}

/// Validates PutCompositeAlarm.
pub fn put_composite(
    request: &pb::PutCompositeAlarmRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    if request.action_configuration.is_some() {
        return Err(invalid("ActionConfiguration is not supported yet."));
    }
    let suppressor = suppressor(request, view)?;
    let text = request.alarm_rule();
    if text.len() > RULE_LENGTH {
        return Err(invalid(format!("AlarmRule can have at most {RULE_LENGTH} characters.")));
    }
    let rule = Rule::parse(text, view.scope()).map_err(|error| invalid(error.to_string()))?;
    let children = rule.alarms();
    if children.len() > CHILDREN {
        return Err(invalid(format!("AlarmRule can refer to at most {CHILDREN} alarms.")));
    }
    if let Some(lost) = children.iter().find(|name| view.cloudwatch().alarm(name).is_none()) {
        return Err(invalid(format!("AlarmRule refers to the alarm {lost}, which does not exist.")));
    }
    if view.cloudwatch().reaches(&children, request.alarm_name(), view.scope()) {
        return Err(invalid("AlarmRule would make the alarm depend on itself."));
    }
    let spec = pb::MetricAlarm {
        alarm_name: request.alarm_name.clone(),
        alarm_description: request.alarm_description.clone(),
        ok_actions: request.ok_actions.clone(),
        alarm_actions: request.alarm_actions.clone(),
        insufficient_data_actions: request.insufficient_data_actions.clone(),
        ..pb::MetricAlarm::default()
    };
    let subject = (AlarmInput::Alarms(text.to_owned()), suppressor);
    accept(spec, subject, (request.actions_enabled, &request.tags), view, admission)
}

/// Validates the request's suppressor alarm, which requires both a wait period and an extension period.
fn suppressor(request: &pb::PutCompositeAlarmRequest, view: &State) -> Result<Option<Suppressor>, ApiError> {
    let time = |name: &str, given: Option<i32>| {
        let time = given.map(|given| u64::try_from(given).map(Duration::from_secs));
        time.transpose().map_err(|_| invalid(format!("{name} must be a non-negative number of seconds.")))
    };
    let wait = time("ActionsSuppressorWaitPeriod", request.actions_suppressor_wait_period)?;
    let extension = time("ActionsSuppressorExtensionPeriod", request.actions_suppressor_extension_period)?;
    match (request.actions_suppressor.as_deref(), wait, extension) {
        (None | Some(""), None, None) => Ok(None),
        (Some(text), Some(wait), Some(extension)) if !text.is_empty() => {
            let alarm = parse_alarm_name(text, view.scope()).and_then(|name| view.cloudwatch().alarm(name));
            if alarm.is_none_or(|alarm| alarm.name == request.alarm_name()) {
                return Err(invalid(format!(
                    "ActionsSuppressor {text} must be another alarm in this region."
                )));
            }
            Ok(Some(Suppressor { alarm: text.to_owned(), wait, extension }))
        }
        _ => Err(invalid_combination(
            "ActionsSuppressor, ActionsSuppressorWaitPeriod and ActionsSuppressorExtensionPeriod must be \
             specified together.",
        )),
    }
}

fn accept(
    spec: pb::MetricAlarm,
    (subject, suppressor): (AlarmInput, Option<Suppressor>),
    (is_enabled, given): (Option<bool>, &[pb::Tag]),
    view: &State,
    admission: &Admission,
) -> Accepted<()> {
    let name = spec.alarm_name().to_owned();
    if name.is_empty() || name.chars().count() > NAME_LENGTH || name.chars().any(char::is_control) {
        return Err(invalid(format!("AlarmName must have 1 to {NAME_LENGTH} characters: {name:?}.")));
    }
    if spec.alarm_description().chars().count() > DESCRIPTION_LENGTH {
        return Err(invalid(format!("AlarmDescription can have at most {DESCRIPTION_LENGTH} characters.")));
    }
    for actions in [&spec.ok_actions, &spec.alarm_actions, &spec.insufficient_data_actions] {
        if actions.len() > ACTIONS {
            return Err(invalid(format!("An alarm can have at most {ACTIONS} actions for each state.")));
        }
        if let Some(wrong) =
            actions.iter().find(|action| !action.starts_with("arn:") && http_url::parse(action).is_none())
        {
            return Err(invalid(format!("Invalid arn syntax: {}", mask::url(wrong))));
        }
    }
    let known = view.cloudwatch().alarm(&name);
    if known.is_none() && view.cloudwatch().alarms().count() >= ALARMS {
        let text = format!("The limit of {ALARMS} alarms is reached.");
        return Err(ApiError::new(Exception::AlarmLimitExceeded, text));
    }
    if known.is_some_and(|known| known.is_composite() != matches!(subject, AlarmInput::Alarms(_))) {
        return Err(invalid(format!("An alarm {name} of another type already exists.")));
    }
    // The request's tags are ignored for an existing alarm. Only TagResource and UntagResource change them.
    let tags = match known {
        Some(known) => known.tags.clone(),
        None => tags(given)?,
    };
    let alarm = Alarm {
        name,
        spec: Wire::new(spec),
        subject,
        is_enabled: is_enabled.unwrap_or(true),
        updated_at: admission.now,
        tags,
        generation: known.map_or(0, |known| known.generation) + 1,
        standing: AlarmStatus::default(),
        suppressor,
        sealed_urls: Vec::new(),
    };
    Ok(((), put_alarm(alarm)))
}

fn put_alarm(alarm: Alarm) -> Command {
    Command::Cloudwatch(Box::new(Change::PutAlarm(Box::new(alarm))))
}

fn reject_unsupported(request: &pb::PutMetricAlarmRequest) -> Result<(), ApiError> {
    let window = request.evaluation_window.as_ref();
    let requested = [
        (request.threshold_metric_id.is_some(), "ThresholdMetricId"),
        (window.is_some_and(|window| window.wall_clock_window.is_some()), "A WallClockWindow"),
        (request.warm_up_configuration.is_some(), "WarmUpConfiguration"),
        (request.evaluation_criteria.is_some(), "EvaluationCriteria"),
        (request.evaluation_interval.is_some(), "EvaluationInterval"),
        (request.action_configuration.is_some(), "ActionConfiguration"),
    ];
    match requested.into_iter().find(|(requested, _)| *requested) {
        Some((_, what)) => Err(invalid(format!("{what} is not supported yet for alarms."))),
        None => Ok(()),
    }
}

fn metric_condition(request: &pb::PutMetricAlarmRequest) -> Result<MetricCondition, ApiError> {
    let (of, period_s) = if request.metrics.is_empty() { metric(request)? } else { math(request)? };
    let period = query::period(period_s).map_err(invalid)?;
    let count = |name: &str, given: Option<i32>| {
        given
            .map(|given| {
                let count = u32::try_from(given).ok().filter(|count| *count > 0);
                count.ok_or_else(|| invalid(format!("{name} must be at least 1, not {given}.")))
            })
            .transpose()
    };
    let of_count = count("EvaluationPeriods", request.evaluation_periods)?
        .ok_or_else(|| missing("EvaluationPeriods"))?;
    let breaching = count("DatapointsToAlarm", request.datapoints_to_alarm)?.unwrap_or(of_count);
    if breaching > of_count {
        return Err(invalid("DatapointsToAlarm can not be more than EvaluationPeriods."));
    }
    let seconds = i64::from(period_s);
    let longest = if seconds >= 3_600 { 7 * DAY_S } else { DAY_S };
    if seconds.saturating_mul(i64::from(of_count)) > longest {
        return Err(invalid_combination(
            "Metrics cannot be checked across more than a day (EvaluationPeriods * Period must be <= \
             86400), or more than a week with periods of an hour or more.",
        ));
    }
    if !["", "evaluate", "ignore"].contains(&request.evaluate_low_sample_count_percentile()) {
        return Err(invalid("EvaluateLowSampleCountPercentile must be evaluate or ignore."));
    }
    let operator = request.comparison_operator();
    let comparison = Comparison::parse(operator).ok_or_else(|| {
        invalid(format!(
            "ComparisonOperator {operator:?} is not supported: use GreaterThanOrEqualToThreshold, \
             GreaterThanThreshold, LessThanThreshold or LessThanOrEqualToThreshold."
        ))
    })?;
    let text = request.treat_missing_data();
    let missing = TreatMissingData::parse(text).ok_or_else(|| {
        invalid(format!("TreatMissingData must be breaching, notBreaching, ignore or missing, not {text:?}."))
    })?;
    let threshold = request
        .threshold
        .filter(|threshold| threshold.is_finite())
        .ok_or_else(|| super::missing("Threshold"))?;
    // Metrics have one data point per minute. If the alarm's period is shorter than a minute, convert its "M out of N"
    // counts from periods to minutes.
    let per_minute = (60 / period_s.unsigned_abs()).max(1);
    let need =
        DatapointsToAlarm { breaching: breaching.div_ceil(per_minute), of: of_count.div_ceil(per_minute) };
    Ok(MetricCondition { of, period, need, threshold, comparison, missing })
}

fn metric(request: &pb::PutMetricAlarmRequest) -> Result<(MetricInput, i32), ApiError> {
    check_names(request.namespace(), request.metric_name(), &request.dimensions)?;
    check_unit(request.unit())?;
    let given = match (request.statistic.as_deref(), request.extended_statistic.as_deref()) {
        (Some(given), None) | (None, Some(given)) => given,
        (None, None) => return Err(missing("Statistic")),
        (Some(_), Some(_)) => {
            return Err(invalid_combination("An alarm must have either Statistic or ExtendedStatistic."));
        }
    };
    let statistic: Statistic =
        given.parse().map_err(|error: ParseStatisticError| invalid(error.to_string()))?;
    if statistic.percent().is_some() != request.extended_statistic.is_some() {
        return Err(invalid(format!(
            "Use ExtendedStatistic for percentiles and Statistic for other statistics: {given}."
        )));
    }
    let period = request.period.ok_or_else(|| missing("Period"))?;
    let metric = Metric::of(request.namespace(), request.metric_name(), &request.dimensions);
    Ok((MetricInput::Metric { metric, statistic, unit: request.unit().to_owned() }, period))
}

fn math(request: &pb::PutMetricAlarmRequest) -> Result<(MetricInput, i32), ApiError> {
    let is_given = request.metric_name.is_some()
        || request.namespace.is_some()
        || request.statistic.is_some()
        || request.extended_statistic.is_some()
        || request.period.is_some()
        || request.unit.is_some()
        || !request.dimensions.is_empty();
    if is_given {
        return Err(invalid_combination(
            "An alarm must have either Metrics, or MetricName, Namespace, Dimensions, Period, Unit and \
             Statistic.",
        ));
    }
    if request.metrics.len() > QUERIES {
        return Err(invalid(format!("Metrics can have at most {QUERIES} elements.")));
    }
    let queries = query::parse(&request.metrics).map_err(invalid)?;
    if queries.iter().filter(|query| query.is_returned).count() != 1 {
        return Err(invalid("Exactly one element of Metrics must have ReturnData set to true."));
    }
    let periods =
        request.metrics.iter().filter_map(|query| query.metric_stat.as_ref()?.period.or(query.period));
    let seconds = periods.max().ok_or_else(|| invalid("Metrics must contain at least one metric."))?;
    let queries = request.metrics.iter().cloned().map(Wire::new).collect();
    Ok((MetricInput::Math(queries), seconds))
}

/// Validates DeleteAlarms. Unknown alarm names are ignored.
pub fn delete(request: &pb::DeleteAlarmsRequest, view: &State) -> Result<((), Option<Command>), ApiError> {
    let found = find_all(&request.alarm_names, view)?;
    if found.iter().filter(|alarm| alarm.is_composite()).count() > 1 {
        return Err(invalid("One request can delete at most one composite alarm."));
    }
    let names: Vec<String> = found.iter().map(|alarm| alarm.name.clone()).collect();
    let parents = view.cloudwatch().alarms().filter(|alarm| !names.contains(&alarm.name));
    for parent in parents {
        let AlarmInput::Alarms(rule) = &parent.subject else { continue };
        let rule = Rule::parse(rule, view.scope()).map_err(|error| invalid(error.to_string()))?;
        if let Some(child) = rule.alarms().into_iter().find(|child| names.iter().any(|name| name == child)) {
            let text = format!("The alarm {child} is in the rule of the composite alarm {}.", parent.name);
            return Err(ApiError::new(Exception::ResourceConflict, text));
        }
    }
    let command = (!names.is_empty()).then(|| Command::Cloudwatch(Box::new(Change::DeleteAlarms(names))));
    Ok(((), command))
}

fn find_all<'a>(names: &[String], view: &'a State) -> Result<Vec<&'a Alarm>, ApiError> {
    if names.is_empty() || names.len() > NAMES {
        return Err(invalid(format!("AlarmNames must have 1 to {NAMES} elements.")));
    }
    Ok(names.iter().filter_map(|name| view.cloudwatch().alarm(name)).collect())
}

/// Validates EnableAlarmActions and DisableAlarmActions.
pub fn enable(names: &[String], is_enabled: bool, view: &State) -> Result<((), Option<Command>), ApiError> {
    let changed = find_all(names, view)?.into_iter().filter(|alarm| alarm.is_enabled != is_enabled);
    let commands: Vec<Command> =
        changed.map(|alarm| put_alarm(Alarm { is_enabled, ..next_generation(alarm) })).collect();
    Ok(((), (!commands.is_empty()).then_some(Command::Together(commands))))
}

fn next_generation(alarm: &Alarm) -> Alarm {
    Alarm { generation: alarm.generation + 1, ..alarm.clone() }
}

/// Validates SetAlarmState. An evaluation overrides the state once its actions have run.
pub fn set_state(
    request: &pb::SetAlarmStateRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let name = request.alarm_name();
    let alarm = view.cloudwatch().alarm(name).ok_or_else(|| no_alarm(name))?;
    let state = AlarmState::parse(request.state_value())
        .ok_or_else(|| invalid("StateValue must be OK, ALARM or INSUFFICIENT_DATA."))?;
    if request.state_reason().is_empty() || request.state_reason().chars().count() > REASON_LENGTH {
        return Err(invalid(format!("StateReason must have 1 to {REASON_LENGTH} characters.")));
    }
    let evidence: serde_json::Value = match request.state_reason_data() {
        "" => serde_json::Value::Null,
        text => serde_json::from_str(text).map_err(|error| {
            ApiError::new(Exception::InvalidFormat, format!("StateReasonData is not valid JSON: {error}"))
        })?,
    };
    let recent =
        evidence["recentDatapoints"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_f64);
    let standing = AlarmStatus {
        state,
        reason: request.state_reason().to_owned(),
        evidence: request.state_reason_data().to_owned(),
        since: Some(admission.now),
        recent: recent.collect(),
        done: Vec::new(),
    };
    let transition = Transition { alarm: alarm.name.clone(), generation: alarm.generation, standing };
    Ok(((), Command::Cloudwatch(Box::new(Change::SetStates(vec![transition])))))
}

fn no_alarm(name: &str) -> ApiError {
    ApiError::new(Exception::AlarmNotFound, format!("There is no alarm {name}."))
}

/// Validates TagResource and UntagResource.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let known = tagged(arn, view)?;
    let changed = tag::update(known.tags(), tags(put)?, remove, |_| {
        invalid(format!("An alarm can have at most {TAGS_PER_RESOURCE} tags."))
    })?;
    let command = match known {
        Tagged::Alarm(known) => put_alarm(Alarm { tags: changed, ..next_generation(known) }),
        Tagged::Mute(known) => put_rule(MuteRule { tags: changed, ..known.clone() }),
        Tagged::Dashboard(known) => super::dashboard::store(Dashboard { tags: changed, ..known.clone() }),
    };
    Ok(((), command))
}

/// Implements ListTagsForResource. As on AWS, an alarm that does not exist has no tags.
pub fn tags_of(arn: &str, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    match tagged(arn, view) {
        Ok(known) => Ok(known.tags().iter().map(tag).collect()),
        Err(_) if arn.starts_with(&view.scope().alarm("")) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// A CloudWatch resource that can have tags.
enum Tagged<'a> {
    Alarm(&'a Alarm),
    Mute(&'a MuteRule),
    Dashboard(&'a Dashboard),
}

impl Tagged<'_> {
    fn tags(&self) -> &BTreeMap<String, String> {
        match self {
            Self::Alarm(alarm) => &alarm.tags,
            Self::Mute(rule) => &rule.tags,
            Self::Dashboard(dashboard) => &dashboard.tags,
        }
    }
}

fn tagged<'a>(arn: &str, view: &'a State) -> Result<Tagged<'a>, ApiError> {
    let alarm = view.cloudwatch().alarms().find(|alarm| alarm.arn(view.scope()) == arn);
    let mute = || view.cloudwatch().mutes().find(|rule| rule.arn(view.scope()) == arn);
    let dashboard = || view.cloudwatch().dashboard(arn.strip_prefix(&dashboard::arn("", view.scope()))?);
    let found = alarm.map(Tagged::Alarm).or_else(|| mute().map(Tagged::Mute));
    found.or_else(|| dashboard().map(Tagged::Dashboard)).ok_or_else(|| {
        ApiError::new(Exception::ResourceNotFound, format!("The resource {arn} can't be found."))
    })
}
