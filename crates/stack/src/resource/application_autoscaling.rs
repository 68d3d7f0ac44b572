//! Application Auto Scaling: scalable targets with their scheduled actions, and policies.

use serde_json::{Value, json};

use super::json::{merged, text};
use super::spec::Part::{Items, Update};
use super::spec::Source::{Derived, Id, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[SCALABLE_TARGET, SCALING_POLICY];

/// The request fields that identify a scalable target, in the order in which they appear in its id.
const TARGET: [&str; 3] = ["ResourceId", "ScalableDimension", "ServiceNamespace"];

const SCALING: Spec = Spec { service: "application-autoscaling", ..BASE };

const SCALABLE_TARGET: Spec = Spec {
    name: "AWS::ApplicationAutoScaling::ScalableTarget",
    mutable: "MaxCapacity MinCapacity RoleARN ScheduledActions SuspendedState Tags",
    immutable: "ResourceId ScalableDimension ServiceNamespace",
    required: "MaxCapacity MinCapacity ResourceId ScalableDimension ServiceNamespace",
    find: Find::ByName(Read::At(
        Call("DescribeScalableTargets", |r| {
            r.only("ScalableDimension ServiceNamespace", json!({"ResourceIds": [r["ResourceId"]]}))
        }),
        "ScalableTargets/0",
    )),
    create: Some(Read::At(
        Call("RegisterScalableTarget", |r| r.except("ScheduledActions", json!({"Tags": r.tag_map()}))),
        "",
    )),
    id: Derived(|r, _| json!(TARGET.map(|name| text(&r[name])).join("|"))),
    attributes: &[("Id", Id), ("_Arn", Path("ScalableTargetARN"))],
    tags: Some(tag::MAP_BY_ARN),
    parts: &[
        Update(
            "MaxCapacity MinCapacity RoleARN SuspendedState",
            Call("RegisterScalableTarget", |r| {
                let running = json!({
                    "DynamicScalingInSuspended": false,
                    "DynamicScalingOutSuspended": false,
                    "ScheduledScalingSuspended": false,
                });
                let state = r.changes("SuspendedState").then(|| merged(running, &r["SuspendedState"]));
                r.except("ScheduledActions Tags", json!({"SuspendedState": state}))
            }),
        ),
        Items(Set {
            items: |r| r.items("ScheduledActions"),
            key: "",
            add: Edit("PutScheduledAction", |r, action| merged(target(r), action)),
            remove: Edit("DeleteScheduledAction", |r, action| {
                merged(target(r), &json!({"ScheduledActionName": action["ScheduledActionName"]}))
            }),
            is_removed_on_delete: false,
        }),
    ],
    delete: Delete::Once(Call("DeregisterScalableTarget", target)),
    ..SCALING
};

const PUT_POLICY: Call = Call("PutScalingPolicy", |r| r.except("ScalingTargetId", target(r)));

const SCALING_POLICY: Spec = Spec {
    name: "AWS::ApplicationAutoScaling::ScalingPolicy",
    mutable: "PolicyType PredictiveScalingPolicyConfiguration StepScalingPolicyConfiguration \
        TargetTrackingScalingPolicyConfiguration",
    immutable: "PolicyName ResourceId ScalableDimension ScalingTargetId ServiceNamespace",
    required: "PolicyName PolicyType",
    note: super::autoscaling::predictive_note,
    find: Find::ByName(Read::At(
        Call("DescribeScalingPolicies", |r| merged(target(r), &json!({"PolicyNames": [r["PolicyName"]]}))),
        "ScalingPolicies/0",
    )),
    create: Some(Read::At(PUT_POLICY, "")),
    id: Path("PolicyARN"),
    attributes: &[("Arn", Id)],
    parts: &[Update("*", PUT_POLICY)],
    delete: Delete::Once(Call("DeleteScalingPolicy", |r| r.only("PolicyName", target(r)))),
    ..SCALING
};

/// Returns the request fields that identify the scalable target, from `ScalingTargetId` or from separate properties.
fn target(r: Step<'_>) -> Value {
    match r["ScalingTargetId"].as_str() {
        Some(id) => TARGET.into_iter().zip(id.split('|')).collect(),
        None => r.only(&TARGET.join(" "), Value::Null),
    }
}
