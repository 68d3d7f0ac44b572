//! Reads the services' auto scaling, and the alarms that scale them or roll them back.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::draft::{attribute, logical_id, reference, stack_of, substitution, visit};
use super::properties::{convert, take};
use super::{Aws, Draft, items, text};
use crate::cmd::deployment::apply::imported::CLUSTER;
use crate::failure::Failure;

const TARGET: (&str, &str) = (
    "autoscaling.v1.RegisterScalableTargetRequest",
    "CreationTime PredictedCapacity RoleARN ScalableTargetARN",
);
const POLICY: (&str, &str) = (
    "autoscaling.v1.PutScalingPolicyRequest",
    "Alarms CreationTime PolicyARN ResourceId ScalableDimension ServiceNamespace",
);
const ACTION: (&str, &str) = (
    "autoscaling.v1.PutScheduledActionRequest",
    "CreationTime ResourceId ScalableDimension ScheduledActionARN ServiceNamespace",
);
const ALARM: (&str, &str) = (
    "cloudwatch.v1.PutMetricAlarmRequest",
    "AlarmArn AlarmConfigurationUpdatedTimestamp EvaluationState StateReason StateReasonData StateTransitionedTimestamp \
     StateUpdatedTimestamp StateValue",
);
const ALARM_ACTIONS: [&str; 3] = ["AlarmActions", "InsufficientDataActions", "OKActions"];
/// The namespaces of the metrics that Berth records itself.
const RECORDED: [&str; 4] = ["AWS/ApplicationELB", "AWS/ECS", "AWS/NetworkELB", "ECS/ContainerInsights"];

pub(super) async fn read(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let request = json!({"ServiceNamespace": "ecs"});
    let targets = aws
        .list("application-autoscaling describe-scalable-targets", [request.clone()], "ScalableTargets")
        .await?;
    let request = targets.first().map(|_| request);
    let policies = aws
        .list("application-autoscaling describe-scaling-policies", request.clone(), "ScalingPolicies")
        .await?;
    let actions =
        aws.list("application-autoscaling describe-scheduled-actions", request, "ScheduledActions").await?;
    let needs_alarms = policies.iter().any(|one| one["PolicyType"] == "StepScaling")
        || !draft.values("AlarmNames").is_empty();
    let alarms =
        aws.list("cloudwatch describe-alarms", needs_alarms.then(|| json!({})), "MetricAlarms").await?;
    for service in &draft.services.clone() {
        let (resource, subject) =
            (format!("service/{}/{service}", draft.cluster), &format!("service {service}"));
        let (is_own, mut steps) = (|one: &&Value| one["ResourceId"] == resource, BTreeMap::new());
        if let Some(target) = targets.iter().find(is_own) {
            let mut own = convert(draft, subject, target, TARGET);
            own["ResourceId"] = substitution(
                &format!("service/${{{CLUSTER}}}/${{{}.Name}}", logical_id("Service", service)),
                "",
            );
            own["ScheduledActions"] =
                actions.iter().filter(is_own).map(|one| convert(draft, subject, one, ACTION)).collect();
            draft.add(
                &stack_of(service),
                &logical_id("Scaling", service),
                "ApplicationAutoScaling::ScalableTarget",
                own,
            );
            for given in policies.iter().filter(is_own) {
                let id = policy(draft, service, given);
                if given["PolicyType"] == "StepScaling" {
                    steps.insert(text(&given["PolicyARN"]), id);
                }
            }
        }
        for given in &alarms {
            if ALARM_ACTIONS
                .iter()
                .flat_map(|key| items(&given[key]))
                .any(|arn| steps.contains_key(text(arn)))
            {
                alarm(draft, service, given, &steps);
            }
        }
        rollback_alarms(draft, service, &alarms);
    }
    Ok(())
}

fn policy(draft: &mut Draft, service: &str, given: &Value) -> String {
    let name = format!("{service}/{}", text(&given["PolicyName"]));
    let (subject, id) = (&format!("scaling policy {name}"), logical_id("Scaling", &name));
    if given["PolicyType"] == "PredictiveScaling" {
        draft.note(subject, "has no effect, because Berth does not predict load");
    }
    let mut own = convert(draft, subject, given, POLICY);
    localise(draft, subject, &mut own);
    own["ScalingTargetId"] = reference(&logical_id("Scaling", service));
    draft.add(&stack_of(service), &id, "ApplicationAutoScaling::ScalingPolicy", own);
    id
}

fn rollback_alarms(draft: &mut Draft, service: &str, alarms: &[Value]) {
    let (id, pointer) = (logical_id("Service", service), "/Properties/DeploymentConfiguration/Alarms");
    let Some(mut own) = draft.resources.get(&id).and_then(|(_, resource)| resource.pointer(pointer)).cloned()
    else {
        return;
    };
    visit(&mut own, "AlarmNames", &mut |name| match alarms.iter().find(|one| one["AlarmName"] == *name) {
        Some(given) => *name = reference(&alarm(draft, service, given, &BTreeMap::new())),
        None => draft.note(
            &format!("service {service}"),
            format!(
                "the rollback alarm {} is left out, because it is not a metric alarm",
                text(&name.take())
            ),
        ),
    });
    if let Some(place) = draft.resources.get_mut(&id).and_then(|(_, resource)| resource.pointer_mut(pointer))
    {
        *place = if items(&own["AlarmNames"]).all(Value::is_null) { Value::Null } else { own };
    }
}

/// Adds a copy of an alarm that acts only on `policies`, and returns its logical id. Several services may need one, so
/// its name is generated.
fn alarm(draft: &mut Draft, service: &str, given: &Value, policies: &BTreeMap<&str, String>) -> String {
    let name = text(&given["AlarmName"]);
    let (subject, kind) =
        (&format!("alarm {name}"), if policies.is_empty() { "RollbackAlarm" } else { "Alarm" });
    let (mut own, id) =
        (convert(draft, subject, given, ALARM), logical_id(kind, &format!("{name} {service}")));
    take(&mut own, "AlarmName");
    localise(draft, subject, &mut own);
    visit(&mut own, &ALARM_ACTIONS.join(" "), &mut |arn| {
        if !text(arn).contains(&format!("/service/{}/", draft.cluster)) {
            draft.note(subject, format!("the action {} is left out", text(arn)));
        }
        *arn = policies.get(text(arn)).map(|id| reference(id)).unwrap_or_default();
    });
    draft.add(&stack_of(service), &id, "CloudWatch::Alarm", own);
    id
}

/// Points metrics at the target's cluster, load balancers and target groups.
fn localise(draft: &mut Draft, subject: &str, own: &mut Value) {
    let mut namespaces = BTreeSet::new();
    visit(own, "Namespace", &mut |name| namespaces.extend([text(name).to_owned()]));
    for namespace in namespaces.iter().filter(|name| !RECORDED.contains(&name.as_str())) {
        draft.note(subject, format!("has no data until metrics of {namespace} are sent to Berth"));
    }
    visit(own, "ResourceLabel", &mut |label| {
        let (balancer, group) = text(label).split_at(text(label).find("targetgroup/").unwrap_or(0));
        match full_name(draft, "LoadBalancer", balancer).zip(full_name(draft, "TargetGroup", group)) {
            Some((balancer, group)) => *label = json!({"Fn::Join": ["/", [balancer, group]]}),
            None => draft.note(subject, "has no data, because its target group is not imported"),
        }
    });
    dimensions(draft, own);
}

fn dimensions(draft: &Draft, value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(|item| dimensions(draft, item));
    value.as_object_mut().into_iter().flatten().for_each(|(_, member)| dimensions(draft, member));
    let replacement = match (text(&value["Name"]), text(&value["Value"])) {
        ("ClusterName", name) if name == draft.cluster => Some(reference(CLUSTER)),
        (kind @ ("LoadBalancer" | "TargetGroup"), name) => full_name(draft, kind, name),
        _ => None,
    };
    if let Some(replacement) = replacement {
        value["Value"] = replacement;
    }
}

/// Translates a name such as `app/shop/50dc6c495c0c9188`.
fn full_name(draft: &Draft, kind: &str, given: &str) -> Option<Value> {
    let id = logical_id(kind, given.split('/').nth(1)?);
    draft.resources.contains_key(&id).then(|| attribute(&id, &format!("{kind}FullName")))
}
