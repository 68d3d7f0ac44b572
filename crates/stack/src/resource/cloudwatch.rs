//! CloudWatch: alarms, mute rules and dashboards. Each type has a single call that both creates and updates it.

use serde_json::{Value, json};

use super::json::at;
use super::spec::Part::Update;
use super::spec::Source::{Derived, Id};
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[ALARM, MUTE_RULE, COMPOSITE_ALARM, DASHBOARD];

const CLOUDWATCH: Spec = Spec { service: "cloudwatch", tags: Some(tag::BY_ARN), ..BASE };

const ALARM: Spec = Spec {
    name: "AWS::CloudWatch::Alarm",
    naming: named("AlarmName", 255),
    mutable: "ActionConfiguration ActionsEnabled AlarmActions AlarmDescription ComparisonOperator DatapointsToAlarm \
        Dimensions EvaluateLowSampleCountPercentile EvaluationCriteria EvaluationInterval EvaluationPeriods \
        EvaluationWindow ExtendedStatistic InsufficientDataActions MetricName Metrics Namespace OKActions Period \
        Statistic Tags Threshold ThresholdMetricId TreatMissingData Unit WarmUpConfiguration",
    find: Find::ByName(Read::Select(
        Call(
            "DescribeAlarms",
            |r| json!({"AlarmNames": [r.name()], "AlarmTypes": ["MetricAlarm", "CompositeAlarm"]}),
        ),
        |_, all| {
            let mut found = ["MetricAlarms/0", "CompositeAlarms/0"].into_iter().map(|path| at(all, path));
            found.find(|alarm| !alarm.is_null()).cloned().unwrap_or_default()
        },
    )),
    create: Some(Read::At(Call("PutMetricAlarm", put), "")),
    attributes: &[("Arn", Derived(|r, _| r.arn_of("cloudwatch", &format!("alarm:{}", r.id()))))],
    parts: &[Update("*", Call("PutMetricAlarm", put))],
    delete: Delete::Once(Call("DeleteAlarms", |r| json!({"AlarmNames": [r.id()]}))),
    ..CLOUDWATCH
};

const COMPOSITE_ALARM: Spec = Spec {
    name: "AWS::CloudWatch::CompositeAlarm",
    mutable: "ActionConfiguration ActionsEnabled ActionsSuppressor ActionsSuppressorExtensionPeriod \
        ActionsSuppressorWaitPeriod AlarmActions AlarmDescription AlarmRule InsufficientDataActions OKActions Tags",
    required: "AlarmRule",
    create: Some(Read::At(Call("PutCompositeAlarm", put), "")),
    parts: &[Update("*", Call("PutCompositeAlarm", put))],
    ..ALARM
};

const MUTE_RULE: Spec = Spec {
    name: "AWS::CloudWatch::AlarmMuteRule",
    naming: named("Name", 255),
    mutable: "Description ExpireDate MuteTargets Rule StartDate Tags",
    required: "Rule",
    find: Find::ByName(Read::At(Call("GetAlarmMuteRule", |r| json!({"AlarmMuteRuleName": r.name()})), "")),
    create: Some(Read::At(Call("PutAlarmMuteRule", put), "")),
    id: Derived(|r, _| r.arn_of("cloudwatch", &format!("alarm-mute-rule:{}", r.name()))),
    attributes: &[("Arn", Id)],
    parts: &[Update("*", Call("PutAlarmMuteRule", put))],
    delete: Delete::Once(Call("DeleteAlarmMuteRule", |r| json!({"AlarmMuteRuleName": r.name()}))),
    ..CLOUDWATCH
};

const DASHBOARD: Spec = Spec {
    name: "AWS::CloudWatch::Dashboard",
    naming: named("DashboardName", 255),
    mutable: "DashboardBody Tags",
    required: "DashboardBody",
    find: Find::ByName(Read::At(Call("GetDashboard", |r| json!({"DashboardName": r.name()})), "")),
    create: Some(Read::At(Call("PutDashboard", put), "")),
    attributes: &[(
        "_Arn",
        Derived(|r, _| {
            json!(format!(
                "arn:{}:cloudwatch::{}:dashboard/{}",
                r.context.partition,
                r.context.account,
                r.id()
            ))
        }),
    )],
    parts: &[Update("*", Call("PutDashboard", put))],
    delete: Delete::Once(Call("DeleteDashboards", |r| json!({"DashboardNames": [r.id()]}))),
    ..CLOUDWATCH
};

/// Builds the CloudWatch `Put…` request that creates or updates the resource, from all its properties and its name. The
/// API applies tags only on creation.
fn put(r: Step<'_>) -> Value {
    let name = r.spec.naming.map_or("", |naming| naming.property);
    r.except("", json!({name: r.name(), "Tags": r.old.is_none().then(|| r.tags())}))
}
