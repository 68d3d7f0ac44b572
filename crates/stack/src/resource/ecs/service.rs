//! ECS services. An update sends only what the template changed, so it neither resets a scaled task count nor
//! interferes with CodeDeploy.

use serde_json::{Value, json};

use super::{ECS, deployment, existing};
use crate::api::Failure;
use crate::resource::json::{at, is_same, is_true, merged, text};
use crate::resource::spec::Part::Always;
use crate::resource::spec::Source::{Derived, Id, Name, Path, Property};
use crate::resource::spec::{Call, Delete, Find, Read, Spec, named};
use crate::resource::step::{Step, or_missing};
use crate::resource::{PhysicalResource, Progress};

/// The attribute with the template's desired count, which differs from the service's count after scaling.
const TEMPLATE_COUNT: &str = "_DesiredCount";

/// The properties whose change starts a deployment.
const DEPLOYMENT_PROPERTIES: &str = "CapacityProviderStrategy ForceNewDeployment GatewayConnectors LoadBalancers \
    NetworkConfiguration PlatformVersion ServiceConnectConfiguration ServiceRegistries TaskDefinition \
    VolumeConfigurations Monitoring";

const FIND: Find = Find::ByName(Read::Select(
    Call("DescribeServices", |r| json!({"cluster": r["Cluster"], "services": [r.name()]})),
    |_, all| existing(at(all, "services/0")),
));

const CREATE: Call = Call("CreateService", |r| {
    let is_daemon = r["SchedulingStrategy"] == "DAEMON";
    let more = json!({
        "ServiceName": r.name(),
        "ClientToken": r.token(),
        "DesiredCount": if is_daemon { Value::Null } else { r.or("DesiredCount", 1) },
        "PlacementStrategy": r["PlacementStrategies"],
        "Tags": r.tags(),
    });
    r.except("ForceNewDeployment PlacementStrategies", more)
});

pub(super) const SERVICE: Spec = Spec {
    name: "AWS::ECS::Service",
    naming: named("ServiceName", 255),
    mutable: "AvailabilityZoneRebalancing CapacityProviderStrategy DeploymentConfiguration DesiredCount \
        EnableECSManagedTags EnableExecuteCommand ForceNewDeployment GatewayConnectors HealthCheckGracePeriodSeconds \
        LoadBalancers Monitoring NetworkConfiguration PlacementConstraints PlacementStrategies PlatformVersion \
        PropagateTags ServiceConnectConfiguration ServiceRegistries Tags TaskDefinition VolumeConfigurations",
    immutable: "Cluster DeploymentController LaunchType SchedulingStrategy",
    no_effect: "Role",
    note: |properties| {
        properties.get("Monitoring").map(|_| "Monitoring has no effect: metrics have one value a minute.")
    },
    updates_in_place: |property, old, new| match property {
        // Removing `LaunchType` needs no replacement: a capacity provider strategy takes over.
        "LaunchType" => new.is_null(),
        "SchedulingStrategy" => [old, new].iter().all(|it| it.is_null() || *it == "REPLICA"),
        "DeploymentController" => [old, new].iter().all(|it| it["Type"].is_null() || it["Type"] == "ECS"),
        _ => false,
    },
    find: FIND,
    create: Some(Read::With(|r| Box::pin(create(r)))),
    validated_call: Some(CREATE),
    id: Path("serviceArn"),
    attributes: &[("Name", Name), ("ServiceArn", Id), (TEMPLATE_COUNT, Property("DesiredCount"))],
    parts: &[Always(|r, physical| Box::pin(deploy(r, physical, DEPLOYMENT_PROPERTIES, UPDATE)))],
    wait: Some(|r, _| Box::pin(deployment::wait(r))),
    delete: Delete::CallAndWait(Call("DeleteService", |r| {
        r.only("Cluster", json!({"service": r.id(), "force": true}))
    })),
    ..ECS
};

const UPDATE: Call = Call("UpdateService", |r| {
    let is_forced =
        is_true(&r["ForceNewDeployment"]["EnableForceNewDeployment"]) && r.changes("ForceNewDeployment");
    let list = |property| r.changed(property, json!([]));
    json!({
        "cluster": r["Cluster"],
        "service": r.id(),
        "availabilityZoneRebalancing": r.changed("AvailabilityZoneRebalancing", Value::Null),
        "capacityProviderStrategy": list("CapacityProviderStrategy"),
        "deploymentConfiguration": r.changes("DeploymentConfiguration").then(|| deployment_configuration(r)),
        "desiredCount": r.changed("DesiredCount", Value::Null),
        "enableECSManagedTags": r.changed("EnableECSManagedTags", false),
        "enableExecuteCommand": r.changed("EnableExecuteCommand", false),
        "forceNewDeployment": (is_forced && !r.context.is_rollback).then_some(true),
        "gatewayConnectors": list("GatewayConnectors"),
        "healthCheckGracePeriodSeconds": r.changed("HealthCheckGracePeriodSeconds", 0),
        "loadBalancers": list("LoadBalancers"),
        "monitoring": r.changed("Monitoring", json!({})),
        "networkConfiguration": r.changed("NetworkConfiguration", json!({})),
        "placementConstraints": list("PlacementConstraints"),
        "placementStrategy": list("PlacementStrategies"),
        "platformVersion": r.changed("PlatformVersion", if r["LaunchType"] == "FARGATE" { "LATEST" } else { "" }),
        "propagateTags": r.changed("PropagateTags", "NONE"),
        "serviceConnectConfiguration": r.changed("ServiceConnectConfiguration", json!({"enabled": false})),
        "serviceRegistries": list("ServiceRegistries"),
        "taskDefinition": r.changed("TaskDefinition", Value::Null),
        "volumeConfigurations": list("VolumeConfigurations"),
    })
});

pub(super) const EXPRESS_SERVICE: Spec = Spec {
    name: "AWS::ECS::ExpressGatewayService",
    naming: named("ServiceName", 48),
    mutable: "Cpu ExecutionRoleArn HealthCheckPath Memory NetworkConfiguration PrimaryContainer ScalingTarget Tags \
        TaskDefinitionArn TaskRoleArn",
    immutable: "Cluster InfrastructureRoleArn",
    required: "InfrastructureRoleArn",
    find: FIND,
    create: Some(Read::At(
        Call("CreateExpressGatewayService", |r| {
            r.except("", json!({"ServiceName": r.name(), "Tags": r.tags()}))
        }),
        "service",
    )),
    id: Path("serviceArn"),
    attributes: &[("ServiceArn", Id), ("Endpoint", Derived(|_, _| Value::Null))],
    parts: &[Always(|r, physical| Box::pin(deploy(r, physical, "*", UPDATE_EXPRESS)))],
    wait: Some(|r, physical| Box::pin(wait_for_express(r, physical))),
    delete: Delete::CallAndWait(Call("DeleteExpressGatewayService", |r| json!({"serviceArn": r.id()}))),
    ..ECS
};

const UPDATE_EXPRESS: Call = Call("UpdateExpressGatewayService", |r| {
    r.except("Cluster InfrastructureRoleArn ServiceName Tags", json!({"serviceArn": r.id()}))
});

/// Creates the service. A replacement starts with the old service's current task count, unless the template changes the
/// count.
async fn create(r: Step<'_>) -> Result<Value, Failure> {
    let mut request = CREATE.1(r);
    let is_unchanged = |old: &&PhysicalResource| {
        let count = old.attributes.get(TEMPLATE_COUNT).map(text).unwrap_or_default();
        r["DesiredCount"].is_null() || count == text(&r["DesiredCount"])
    };
    if let Some(old) = r.context.replaces.filter(is_unchanged).filter(|_| !request["DesiredCount"].is_null())
    {
        let service = or_missing(deployment::describe(r, &old.id).await)?;
        if service["status"] == "ACTIVE" && service["schedulingStrategy"] != "DAEMON" {
            request["DesiredCount"] = service["desiredCount"].clone();
        }
    }
    Ok(at(&r.call(CREATE.0, request).await?, "service").clone())
}

/// Updates the service, and records which deployment the step waits for. `deployed` lists the properties whose change
/// starts a deployment.
async fn deploy(
    r: Step<'_>,
    physical_resource: &mut PhysicalResource,
    deployed: &str,
    update: Call,
) -> Result<Progress, Failure> {
    physical_resource.attributes.remove(deployment::AWAITED_DEPLOYMENT);
    let is_update = r.old.is_some();
    if is_update && !r.changes("*") {
        return Ok(Progress::Done);
    }
    let before = if is_update { deployment::newest(r).await? } else { Value::Null };
    if r.context.is_rollback && r.changes(deployed) && deployment::roll_back(r, &before).await? {
        return Ok(Progress::Waiting("Stopping the failed deployment.".to_owned()));
    }
    if is_update {
        r.send(update).await?;
    }
    let after = deployment::newest(r).await?;
    let arn = &after["serviceDeploymentArn"];
    // An earlier attempt may have started the deployment.
    let is_own = !is_same(arn, &before["serviceDeploymentArn"]) || deployment::is_running(&after);
    physical_resource.attributes.insert(
        deployment::AWAITED_DEPLOYMENT.to_owned(),
        json!(if is_own { text(arn) } else { String::new() }),
    );
    Ok(Progress::Done)
}

/// Builds the deployment configuration. `UpdateService` leaves absent fields unchanged, so fields removed from the
/// template are sent with their defaults.
fn deployment_configuration(r: Step<'_>) -> Value {
    let is_daemon = r["SchedulingStrategy"] == "DAEMON";
    let defaults = json!({
        "Alarms": {"alarmNames": [], "enable": false, "rollback": false},
        "BakeTimeInMinutes": 0,
        "DeploymentCircuitBreaker": {"enable": false, "rollback": false},
        "EarlySuccessCriteria": {"enable": false},
        "MaximumPercent": if is_daemon { 100 } else { 200 },
        "MinimumHealthyPercent": if is_daemon { 0 } else { 100 },
        "Strategy": "ROLLING",
    });
    let before = r.before();
    let had = before["DeploymentConfiguration"].as_object().into_iter().flatten();
    merged(
        Value::Object(had.map(|(name, _)| (name.clone(), defaults[name].clone())).collect()),
        &r["DeploymentConfiguration"],
    )
}

async fn wait_for_express(
    r: Step<'_>,
    physical_resource: &mut PhysicalResource,
) -> Result<Progress, Failure> {
    let progress = deployment::wait(r).await?;
    if progress == Progress::Done {
        let service = r.call("DescribeExpressGatewayService", json!({"serviceArn": r.id()})).await?;
        let endpoint = text(at(&service, "service/activeConfigurations/0/ingressPaths/0/endpoint"));
        physical_resource.attributes.insert("Endpoint".to_owned(), json!(endpoint));
    }
    Ok(progress)
}
