//! Reads the services. Each becomes a stack, with the task definition of its primary deployment.

use serde_json::{Value, json};

use super::draft::{logical_id, reference, stack_of};
use super::properties::{self, convert, is_blank, objects, omit, take};
use super::{Aws, Draft, definition, items, text};
use crate::cmd::deployment::apply::imported::CLUSTER;
use crate::failure::Failure;

/// The limit of `DescribeServices`.
const BATCH: usize = 10;
const REQUEST: (&str, &str) = (
    "ecs.v1.CreateServiceRequest",
    "clusterArn createdAt createdBy currentServiceDeployment currentServiceRevisions deploymentController deployments \
     events pendingCount platformFamily resourceManagementType roleArn runningCount serviceArn status taskSets",
);
const UNSUPPORTED: [&str; 7] = [
    "GatewayConnectors",
    "ServiceConnectConfiguration/Services/IngressPortOverride",
    "ServiceConnectConfiguration/Services/Tls/KmsKey",
    "VolumeConfigurations/ManagedEBSVolume/Encrypted",
    "VolumeConfigurations/ManagedEBSVolume/KmsKeyId",
    "VolumeConfigurations/ManagedEBSVolume/SnapshotId",
    "VpcLatticeConfigurations",
];

pub(super) async fn read(
    aws: &Aws,
    draft: &mut Draft,
    cluster: &Value,
    selected: &[String],
) -> Result<(), Failure> {
    let name = &cluster["clusterName"];
    let mut arns = aws.list("ecs list-services", [json!({"cluster": name})], "serviceArns").await?;
    let is_named = |arn: &Value, wanted: &String| crate::names::short(text(arn)) == wanted;
    if let Some(unknown) = selected.iter().find(|wanted| !arns.iter().any(|arn| is_named(arn, wanted))) {
        return Err(Failure::rejected(format!("the cluster {} has no service {unknown}", draft.cluster)));
    }
    arns.retain(|arn| selected.is_empty() || selected.iter().any(|wanted| is_named(arn, wanted)));
    let requests =
        arns.chunks(BATCH).map(|batch| json!({"cluster": name, "services": batch, "include": ["TAGS"]}));
    let mut services = aws.list("ecs describe-services", requests, "services").await?;
    services.retain(|service| service["status"] == "ACTIVE");
    if services.is_empty() {
        return Err(Failure::rejected(format!("the cluster {} has no services", draft.cluster)));
    }
    let running: i64 = services.iter().filter_map(|service| service["runningCount"].as_i64()).sum();
    if selected.is_empty() && cluster["runningTasksCount"].as_i64() > Some(running) {
        draft.note("cluster", "tasks that belong to no service are left out");
    }
    if !is_blank(&cluster["configuration"])
        || items(&cluster["settings"]).any(|one| one["value"] != "disabled")
    {
        draft.note("cluster", "its settings and configuration are left out");
    }
    services.retain_mut(|service| take_primary(draft, service));
    let requests =
        services.iter().map(|one| json!({"taskDefinition": one["taskDefinition"], "include": ["TAGS"]}));
    for (service, described) in services.iter().zip(aws.each("ecs describe-task-definition", requests).await?)
    {
        if let Some(id) = definition::add(draft, text(&service["serviceName"]), &described) {
            add(draft, service, (&id, &described["taskDefinition"]), cluster);
        }
    }
    Ok(())
}

/// Copies the settings of the primary deployment or task set to the service. Returns whether there is anything to run.
fn take_primary(draft: &mut Draft, service: &mut Value) -> bool {
    let subject = format!("service {}", text(&service["serviceName"]));
    for (list, members) in [
        ("deployments", "serviceConnectConfiguration volumeConfigurations vpcLatticeConfigurations"),
        (
            "taskSets",
            "capacityProviderStrategy launchType loadBalancers networkConfiguration serviceRegistries taskDefinition",
        ),
    ] {
        if items(&service[list]).count() > 1 {
            draft.note(&subject, "is being deployed; only the primary revision is imported");
        }
        let primary =
            items(&service[list]).find(|one| one["status"] == "PRIMARY").cloned().unwrap_or_default();
        for member in members.split(' ').filter(|member| !is_blank(&primary[member])) {
            service[member] = primary[member].clone();
        }
    }
    if let Some(controller) = service["deploymentController"]["type"].as_str().filter(|it| *it != "ECS") {
        draft.note(&subject, format!("gets rolling deployments instead of the controller {controller}"));
    }
    if service["resourceManagementType"] == "ECS" {
        draft.note(&subject, "becomes an ordinary service instead of an Express service");
    }
    if is_blank(&service["taskDefinition"]) {
        draft.note(&subject, "is left out, because it has no primary task set");
    }
    !is_blank(&service["taskDefinition"])
}

fn add(draft: &mut Draft, service: &Value, (definition_id, definition): (&str, &Value), cluster: &Value) {
    let name = text(&service["serviceName"]);
    let subject = &format!("service {name}");
    let mut own = convert(draft, subject, service, REQUEST);
    for path in UNSUPPORTED {
        omit(draft, subject, &mut own, path);
    }
    own["Cluster"] = reference(CLUSTER);
    own["TaskDefinition"] = reference(definition_id);
    own["PlacementStrategies"] = take(&mut own, "PlacementStrategy");
    own["Tags"] = properties::tags(&service["tags"]);
    for (property, is_status) in [
        ("DesiredCount", own["SchedulingStrategy"] == "DAEMON"),
        ("HealthCheckGracePeriodSeconds", own["HealthCheckGracePeriodSeconds"] == 0),
        ("NetworkConfiguration", is_blank(&own["NetworkConfiguration"])),
    ] {
        if is_status {
            take(&mut own, property);
        }
    }
    capacity(draft, subject, &mut own);
    super::volume::note(draft, service, definition);
    for hook in objects(&mut own, "/DeploymentConfiguration/LifecycleHooks") {
        if !is_blank(&hook["HookTargetArn"]) {
            draft.note(
                subject,
                format!("the lifecycle hook {} is left out", text(&hook.take()["HookTargetArn"])),
            );
        }
    }
    for classic in
        objects(&mut own, "/LoadBalancers").into_iter().filter(|one| is_blank(&one["TargetGroupArn"]))
    {
        draft.note(
            subject,
            format!("the Classic Load Balancer {} is left out", text(&classic.take()["LoadBalancerName"])),
        );
    }
    if let Some(connect) =
        own.get_mut("ServiceConnectConfiguration").filter(|connect| connect["Enabled"] == true)
    {
        definition::localise_logs(draft, connect);
        if is_blank(&connect["Namespace"]) {
            connect["Namespace"] = cluster["serviceConnectDefaults"]["namespace"].clone();
        }
        if is_compose(service) {
            // The AWS API does not show aliases. The main one is the name of the container.
            let (groups, alias) = (
                &service["networkConfiguration"]["awsvpcConfiguration"]["securityGroups"],
                &definition["containerDefinitions"][0]["name"],
            );
            connect["NetworkAliases"] =
                items(groups).map(|group| json!({"SecurityGroup": group, "Names": [alias]})).collect();
        }
    }
    if is_compose(service) {
        draft.note(subject, "is from Compose: its files, Docker options, further aliases, restart policy and listening addresses cannot be read");
    }
    draft.add(&stack_of(name), &logical_id("Service", name), "ECS::Service", own);
    draft.services.push(name.to_owned());
}

/// Replaces capacity providers, which belong to the source's cluster, with a launch type.
fn capacity(draft: &mut Draft, subject: &str, own: &mut Value) {
    for provider in items(&take(own, "CapacityProviderStrategy")).map(|one| text(&one["CapacityProvider"])) {
        own["LaunchType"] =
            if matches!(provider, "FARGATE" | "FARGATE_SPOT") { "FARGATE" } else { "EC2" }.into();
        if provider != "FARGATE" {
            draft.note(subject, format!("runs on any host instead of the capacity provider {provider}"));
        }
    }
    if own["LaunchType"] != "FARGATE" {
        take(own, "LaunchType");
        take(own, "PlatformVersion");
        if let Some(network) = own.pointer_mut("/NetworkConfiguration/AwsvpcConfiguration") {
            take(network, "AssignPublicIp");
        }
    }
    definition::note_constraints(draft, subject, own);
}

fn is_compose(service: &Value) -> bool {
    items(&service["tags"]).any(|tag| tag["key"] == "berth:compose-project")
}
