//! EC2 Auto Scaling: groups, their policies and scheduled actions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::json::{at, find, is_true, list, merged, number, text};
use super::spec::Part::{Always, Items, Update};
use super::spec::Source::{Id, Name, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, Tagging, has, named, reusable_name};
use super::step::Step;
use super::{PhysicalResource, Progress, Properties, limits, tag};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] =
    &[GROUP, LAUNCH_CONFIGURATION, LIFECYCLE_HOOK, SCALING_POLICY, SCHEDULED_ACTION];

/// The attribute with the id of the instance refresh that the last update started.
const REFRESH: &str = "_Refresh";

/// The attribute with the id of the newest scaling activity before the last update, so that older failures are not
/// blamed on that update.
const ACTIVITY: &str = "_Activity";

/// The properties that determine how a group's new instances are launched.
const LAUNCH_PROPERTIES: &str = "LaunchConfigurationName LaunchTemplate MixedInstancesPolicy";

pub(super) const HOOK_PROBLEM: &str =
    "Lifecycle hooks cannot notify a target. Berth drains an instance before it terminates it, without one.";

const AUTO_SCALING: Spec = Spec { service: "autoscaling", ..BASE };

const DESCRIBE: Read = Read::At(
    Call("DescribeAutoScalingGroups", |r| json!({"AutoScalingGroupNames": [r.name()]})),
    "AutoScalingGroups/0",
);

const GROUP: Spec = Spec {
    name: "AWS::AutoScaling::AutoScalingGroup",
    naming: named("AutoScalingGroupName", 255),
    mutable: "AvailabilityZoneDistribution AvailabilityZones CapacityRebalance Cooldown DefaultInstanceWarmup \
        DeletionProtection DesiredCapacity DesiredCapacityType HealthCheckGracePeriod HealthCheckType \
        InstanceMaintenancePolicy LaunchConfigurationName LaunchTemplate MaxInstanceLifetime MaxSize MetricsCollection \
        MinSize MixedInstancesPolicy NewInstancesProtectedFromScaleIn ServiceLinkedRoleARN Tags TerminationPolicies \
        VPCZoneIdentifier",
    no_effect: "AvailabilityZoneImpairmentPolicy CapacityReservationSpecification Context LifecycleHookSpecificationList \
        LoadBalancerNames NotificationConfiguration NotificationConfigurations PlacementGroup SkipZonalShiftValidation \
        TargetGroupARNs TrafficSources",
    check: |r| {
        let hooks = r.items("LifecycleHookSpecificationList");
        hooks.iter().any(|hook| hook.get("NotificationTargetARN").is_some()).then(|| HOOK_PROBLEM.to_owned())
    },
    required: "MaxSize MinSize",
    find: Find::ByName(DESCRIBE),
    create: Some(Read::At(
        Call("CreateAutoScalingGroup", |r| settings(r, json!({"Tags": tags(r, &r.tags())}))),
        "",
    )),
    attributes: &[("AutoScalingGroupARN", Path("AutoScalingGroupARN"))],
    tags: Some(Tagging {
        read: Read::At(
            Call("DescribeAutoScalingGroups", |r| json!({"AutoScalingGroupNames": [r.id()]})),
            "AutoScalingGroups/0/Tags",
        ),
        put: Edit("CreateOrUpdateTags", |r, pairs| json!({"Tags": tags(r, pairs)})),
        remove: Edit("DeleteTags", |r, keys| json!({"Tags": tags(r, &tag::keys(keys))})),
    }),
    parts: &[
        Always(|r, physical| Box::pin(update(r, physical))),
        Items(Set {
            items: |r| r.items("MetricsCollection"),
            key: "",
            add: Edit("EnableMetricsCollection", |r, it| {
                merged(it.clone(), &json!({"AutoScalingGroupName": r.id()}))
            }),
            remove: Edit(
                "DisableMetricsCollection",
                |r, it| json!({"AutoScalingGroupName": r.id(), "Metrics": it["Metrics"]}),
            ),
            is_removed_on_delete: false,
        }),
    ],
    wait: Some(|r, physical| Box::pin(wait(r, physical))),
    delete: Delete::CallAndWait(Call(
        "DeleteAutoScalingGroup",
        |r| json!({"AutoScalingGroupName": r.id(), "ForceDelete": true}),
    )),
    ..AUTO_SCALING
};

const LAUNCH_CONFIGURATION: Spec = Spec {
    name: "AWS::AutoScaling::LaunchConfiguration",
    naming: named("LaunchConfigurationName", 128),
    immutable: "AssociatePublicIpAddress BlockDeviceMappings EbsOptimized IamInstanceProfile ImageId \
        InstanceMonitoring InstanceType KeyName MetadataOptions PlacementTenancy SecurityGroups SpotPrice UserData",
    required: "ImageId InstanceType",
    note: |properties| init_note(properties.get("UserData")?),
    find: Find::ByName(Read::At(
        Call("DescribeLaunchConfigurations", |r| json!({"LaunchConfigurationNames": [r.name()]})),
        "LaunchConfigurations/0",
    )),
    create: Some(Read::At(
        Call("CreateLaunchConfiguration", |r| {
            let monitoring = r.properties.get("InstanceMonitoring").map(|is_on| json!({"Enabled": is_on}));
            r.except("", json!({"LaunchConfigurationName": r.name(), "InstanceMonitoring": monitoring}))
        }),
        "",
    )),
    delete: Delete::Once(Call("DeleteLaunchConfiguration", |r| json!({"LaunchConfigurationName": r.id()}))),
    ..AUTO_SCALING
};

/// An Auto Scaling lifecycle hook. One without a target is only a delay. Of the others, only the hook with which CDK
/// drains instances is accepted: see [`super::cdk::check_across_resources`].
const LIFECYCLE_HOOK: Spec = Spec {
    name: "AWS::AutoScaling::LifecycleHook",
    naming: reusable_name("LifecycleHookName", 255),
    no_effect: "*",
    note: |_| {
        Some("Not created: Berth drains an instance before it terminates it, and waits for nothing else.")
    },
    ..BASE
};

const PUT_POLICY: Call = Call("PutScalingPolicy", |r| {
    // `MinAdjustmentStep` is the former name, which older templates use.
    let magnitude = r.or("MinAdjustmentMagnitude", r["MinAdjustmentStep"].clone());
    r.except("MinAdjustmentStep", json!({"PolicyName": r.name(), "MinAdjustmentMagnitude": magnitude}))
});

const SCALING_POLICY: Spec = Spec {
    name: "AWS::AutoScaling::ScalingPolicy",
    mutable: "AdjustmentType Cooldown EstimatedInstanceWarmup MetricAggregationType MinAdjustmentMagnitude MinAdjustmentStep \
        PolicyType PredictiveScalingConfiguration ScalingAdjustment StepAdjustments TargetTrackingConfiguration",
    note: predictive_note,
    immutable: "AutoScalingGroupName",
    required: "AutoScalingGroupName",
    create: Some(Read::At(PUT_POLICY, "PolicyARN")),
    id: Path(""),
    attributes: &[("Arn", Id), ("PolicyName", Name)],
    parts: &[Update("*", PUT_POLICY)],
    delete: Delete::Once(Call("DeletePolicy", |r| {
        r.only("AutoScalingGroupName", json!({"PolicyName": r.name()}))
    })),
    ..AUTO_SCALING
};

const PUT_ACTION: Call =
    Call("PutScheduledUpdateGroupAction", |r| r.except("", json!({"ScheduledActionName": r.name()})));

const SCHEDULED_ACTION: Spec = Spec {
    name: "AWS::AutoScaling::ScheduledAction",
    mutable: "DesiredCapacity EndTime MaxSize MinSize Recurrence StartTime TimeZone",
    immutable: "AutoScalingGroupName",
    required: "AutoScalingGroupName",
    create: Some(Read::At(PUT_ACTION, "")),
    attributes: &[("ScheduledActionName", Id)],
    parts: &[Update("*", PUT_ACTION)],
    delete: Delete::Once(Call("DeleteScheduledAction", |r| {
        r.only("AutoScalingGroupName", json!({"ScheduledActionName": r.id()}))
    })),
    ..AUTO_SCALING
};

pub(super) fn init_note(user_data: &Value) -> Option<&'static str> {
    let script = STANDARD.decode(user_data.as_str()?).ok()?;
    String::from_utf8_lossy(&script).contains("/cfn-init").then_some(
        "Of AWS::CloudFormation::Init, only ECS_CLUSTER and ECS_INSTANCE_ATTRIBUTES have an effect.",
    )
}

pub(super) fn predictive_note(policy: &Properties) -> Option<&'static str> {
    (policy.get("PolicyType")? == "PredictiveScaling")
        .then_some("Predictive scaling is stored without effect.")
}

/// Builds a request with all settings of the Auto Scaling group.
fn settings(r: Step<'_>, more: Value) -> Value {
    let subnets: Vec<String> = r.items("VPCZoneIdentifier").iter().map(text).collect();
    let renamed = json!({
        "AutoScalingGroupName": r.name(),
        "DefaultCooldown": r["Cooldown"],
        "VPCZoneIdentifier": (!subnets.is_empty()).then(|| subnets.join(",")),
    });
    merged(r.except("Cooldown MetricsCollection Tags", renamed), &more)
}

/// Converts tags to the format of the Auto Scaling API. Stack tags are not propagated to instances.
fn tags(r: Step<'_>, pairs: &Value) -> Value {
    let tag = |pair: &Value| {
        let own = find(&r["Tags"], "Key", &text(&pair["Key"]));
        let is_propagated = pair.get("Value").map(|_| is_true(&own["PropagateAtLaunch"]));
        let more = json!({"ResourceId": r.name(), "ResourceType": "auto-scaling-group", "PropagateAtLaunch": is_propagated});
        merged(pair.clone(), &more)
    };
    list(pairs).iter().map(tag).collect()
}

/// Updates the Auto Scaling group. If its `UpdatePolicy` replaces instances, a change to how instances are launched
/// starts an instance refresh.
async fn update(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    physical_resource.attributes.remove(REFRESH);
    if r.old.is_none() {
        return Ok(Progress::Done);
    }
    physical_resource.attributes.insert(ACTIVITY.to_owned(), newest_activity(r).await?["ActivityId"].clone());
    if !r.changes("*") {
        return Ok(Progress::Done);
    }
    // Send only the sizes that the template changed, so that an update does not undo scaling.
    let unlimited = json!({"MinHealthyPercentage": -1, "MaxHealthyPercentage": -1});
    let changes = json!({
        "MinSize": r.changed("MinSize", Value::Null),
        "MaxSize": r.changed("MaxSize", Value::Null),
        "DesiredCapacity": r.changed("DesiredCapacity", Value::Null),
        "CapacityRebalance": r.changed("CapacityRebalance", false),
        "DefaultCooldown": r.changed("Cooldown", 300),
        "DefaultInstanceWarmup": r.changed("DefaultInstanceWarmup", -1),
        "DeletionProtection": r.changed("DeletionProtection", "none"),
        "HealthCheckGracePeriod": r.changed("HealthCheckGracePeriod", 0),
        "HealthCheckType": r.changed("HealthCheckType", "EC2"),
        "InstanceMaintenancePolicy": r.changed("InstanceMaintenancePolicy", unlimited),
        "MaxInstanceLifetime": r.changed("MaxInstanceLifetime", 0),
        "NewInstancesProtectedFromScaleIn": r.changed("NewInstancesProtectedFromScaleIn", false),
        "TerminationPolicies": r.changed("TerminationPolicies", json!(["Default"])),
    });
    let policy = r.context.update_policy.unwrap_or(&Value::Null);
    let is_replacing = is_true(&policy["AutoScalingReplacingUpdate"]["WillReplace"])
        || policy["AutoScalingRollingUpdate"].is_object()
        || policy["AutoScalingInstanceRefresh"].is_object();
    let is_refreshed = is_replacing && r.changes(LAUNCH_PROPERTIES);
    let group = json!({"AutoScalingGroupName": r.id()});
    if is_refreshed
        && is_running(at(&r.call("DescribeInstanceRefreshes", group.clone()).await?, "InstanceRefreshes/0"))
    {
        r.call("CancelInstanceRefresh", group).await?;
    }
    r.call("UpdateAutoScalingGroup", settings(r, changes)).await?;
    if is_refreshed {
        let preferences =
            json!({"SkipMatching": true, "ScaleInProtectedInstances": "Refresh", "InstanceWarmup": 0});
        let request = json!({"AutoScalingGroupName": r.id(), "Preferences": preferences});
        let started = r.call("StartInstanceRefresh", request).await?;
        physical_resource.attributes.insert(REFRESH.to_owned(), started["InstanceRefreshId"].clone());
    }
    Ok(Progress::Done)
}

/// Waits for the instance refresh and for the desired number of instances. This replaces `cfn-signal`.
async fn wait(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let group = r.read(DESCRIBE).await?;
    physical_resource
        .attributes
        .insert("AutoScalingGroupARN".to_owned(), group["AutoScalingGroupARN"].clone());
    if let Some(id) = r.attribute(REFRESH).as_str() {
        let request = json!({"AutoScalingGroupName": r.id(), "InstanceRefreshIds": [id]});
        let refresh = at(&r.call("DescribeInstanceRefreshes", request).await?, "InstanceRefreshes/0").clone();
        if is_running(&refresh) {
            return Ok(Progress::Waiting("Replacing the instances.".to_owned()));
        }
        if refresh["Status"] != "Successful" && !r.context.is_rollback {
            let (status, reason) = (text(&refresh["Status"]), text(&refresh["StatusReason"]));
            return Err(Failure::new(format!("The instance refresh ended as {status}. {reason}")));
        }
    }
    let ready = list(&group["Instances"]).iter().filter(|it| it["LifecycleState"] == "InService").count();
    let is_suspended = !find(&group["SuspendedProcesses"], "ProcessName", "Launch").is_null();
    let is_full = i64::try_from(ready).is_ok_and(|ready| ready >= number(&group["DesiredCapacity"]));
    if is_full || is_suspended || r.context.is_rollback {
        return Ok(Progress::Done);
    }
    // Fail only if the newest activity failed: after a failure in one zone, a launch in another may succeed.
    let newest = newest_activity(r).await?;
    let has_failed = newest["StatusCode"] == "Failed" && newest["ActivityId"] != *r.attribute(ACTIVITY);
    if has_failed && r.context.elapsed >= limits::CRASH_GRACE {
        return Err(Failure::new(format!(
            "An instance failed to launch: {}",
            text(&newest["StatusMessage"])
        )));
    }
    Ok(Progress::Waiting("Waiting for the instances to join their cluster.".to_owned()))
}

async fn newest_activity(r: Step<'_>) -> Result<Value, Failure> {
    let request = json!({"AutoScalingGroupName": r.id(), "MaxRecords": 1});
    Ok(at(&r.call("DescribeScalingActivities", request).await?, "Activities/0").clone())
}

fn is_running(refresh: &Value) -> bool {
    has("Pending InProgress", &text(&refresh["Status"]))
}
