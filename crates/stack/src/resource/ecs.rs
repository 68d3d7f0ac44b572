//! ECS: clusters, capacity providers, task sets, daemons and gateways. Services and task definitions have their own modules.

use serde_json::{Value, json};

use super::json::{at, merged, text};
use super::spec::Part::{Setting, Update};
use super::spec::Source::{Derived, Id, Path, Property};
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named};
use super::step::Step;
use super::{Progress, tag};
use crate::api::Failure;

mod deployment;
mod service;
mod task_definition;

pub(super) const TYPES: &[Spec] = &[
    CAPACITY_PROVIDER,
    CLUSTER,
    ASSOCIATIONS,
    DAEMON,
    task_definition::DAEMON_TASK_DEFINITION,
    service::EXPRESS_SERVICE,
    GATEWAY,
    GATEWAY_ASSOCIATION,
    PRIMARY_TASK_SET,
    service::SERVICE,
    task_definition::TASK_DEFINITION,
    TASK_SET,
];

const ECS: Spec = Spec { service: "ecs", tags: Some(tag::BY_ARN), ..BASE };

const CLUSTER: Spec = Spec {
    name: "AWS::ECS::Cluster",
    naming: named("ClusterName", 255),
    mutable: "CapacityProviders ClusterSettings Configuration DefaultCapacityProviderStrategy \
        ServiceConnectDefaults Tags",
    find: Find::ByName(Read::Select(
        Call("DescribeClusters", |r| json!({"clusters": [r.name()]})),
        |_, all| existing(at(all, "clusters/0")),
    )),
    create: Some(Read::At(
        Call("CreateCluster", |r| {
            let more = json!({"ClusterName": r.name(), "Settings": r["ClusterSettings"], "Tags": r.tags()});
            r.except("ClusterSettings", more)
        }),
        "cluster",
    )),
    attributes: &[("Arn", Path("clusterArn"))],
    parts: &[
        Update(
            "ClusterSettings Configuration ServiceConnectDefaults",
            Call("UpdateCluster", |r| {
                json!({
                    "cluster": r.id(),
                    "settings": r.changed("ClusterSettings", json!([{"name": "containerInsights", "value": "disabled"}])),
                    "configuration": r.changed("Configuration", json!({})),
                    "serviceConnectDefaults": r.changed("ServiceConnectDefaults", json!({"namespace": ""})),
                })
            }),
        ),
        Update("CapacityProviders DefaultCapacityProviderStrategy", PUT_PROVIDERS),
    ],
    delete: Delete::Once(Call("DeleteCluster", |r| json!({"cluster": r.id()}))),
    ..ECS
};

const PUT_PROVIDERS: Call = Call("PutClusterCapacityProviders", |r| {
    json!({
        "cluster": r.id(),
        "capacityProviders": r.or("CapacityProviders", json!([])),
        "defaultCapacityProviderStrategy": r.or("DefaultCapacityProviderStrategy", json!([])),
    })
});

const ASSOCIATIONS: Spec = Spec {
    name: "AWS::ECS::ClusterCapacityProviderAssociations",
    mutable: "CapacityProviders DefaultCapacityProviderStrategy",
    immutable: "Cluster",
    required: "Cluster DefaultCapacityProviderStrategy",
    id: Property("Cluster"),
    tags: None,
    parts: &[Setting("*", PUT_PROVIDERS)],
    delete: Delete::Once(Call(
        "PutClusterCapacityProviders",
        |r| json!({"cluster": r.id(), "capacityProviders": [], "defaultCapacityProviderStrategy": []}),
    )),
    ..ECS
};

const CAPACITY_PROVIDER: Spec = Spec {
    name: "AWS::ECS::CapacityProvider",
    naming: named("Name", 255),
    mutable: "ManagedInstancesProvider Tags",
    immutable: "AutoScalingGroupProvider ClusterName",
    updates_in_place: |property, old, new| {
        property == "AutoScalingGroupProvider" && old["AutoScalingGroupArn"] == new["AutoScalingGroupArn"]
    },
    find: Find::ByName(Read::Select(
        Call("DescribeCapacityProviders", |r| json!({"capacityProviders": [provider_name(r)]})),
        |_, all| existing(at(all, "capacityProviders/0")),
    )),
    create: Some(Read::At(
        Call("CreateCapacityProvider", |r| {
            r.except(
                "ClusterName",
                json!({"Name": provider_name(r), "Cluster": r["ClusterName"], "Tags": r.tags()}),
            )
        }),
        "capacityProvider",
    )),
    id: Path("name"),
    attributes: &[("_Arn", Path("capacityProviderArn"))],
    parts: &[Update(
        "AutoScalingGroupProvider ManagedInstancesProvider",
        Call("UpdateCapacityProvider", update_provider),
    )],
    delete: Delete::CallAndWait(Call(
        "DeleteCapacityProvider",
        |r| json!({"capacityProvider": r.id(), "cluster": r["ClusterName"]}),
    )),
    ..ECS
};

const TASK_SET: Spec = Spec {
    name: "AWS::ECS::TaskSet",
    mutable: "Scale Tags",
    immutable: "CapacityProviderStrategy Cluster ExternalId LaunchType LoadBalancers NetworkConfiguration \
        PlatformVersion Service ServiceRegistries TaskDefinition",
    required: "Cluster Service TaskDefinition",
    create: Some(Read::At(
        Call("CreateTaskSet", |r| r.except("", json!({"ClientToken": r.token(), "Tags": r.tags()}))),
        "taskSet",
    )),
    id: Path("id"),
    attributes: &[("Id", Id)],
    note: |properties| {
        properties.contains_key("Tags").then_some("A task set keeps the tags of its creation.")
    },
    tags: None,
    parts: &[Update(
        "Scale",
        Call("UpdateTaskSet", |r| {
            let scale = r.or("Scale", json!({"unit": "PERCENT", "value": 0}));
            r.only("Cluster Service", json!({"taskSet": r.id(), "scale": scale}))
        }),
    )],
    wait: Some(|r, _| Box::pin(deployment::wait_for_task_set(r))),
    delete: Delete::Once(Call("DeleteTaskSet", |r| {
        r.only("Cluster Service", json!({"taskSet": r.id(), "force": true}))
    })),
    ..ECS
};

const PRIMARY_TASK_SET: Spec = Spec {
    name: "AWS::ECS::PrimaryTaskSet",
    mutable: "TaskSetId",
    immutable: "Cluster Service",
    required: "Cluster Service TaskSetId",
    id: Derived(|r, _| json!(format!("{}|{}", text(&r["Cluster"]), text(&r["Service"])))),
    tags: None,
    parts: &[Setting(
        "TaskSetId",
        Call("UpdateServicePrimaryTaskSet", |r| {
            r.only("Cluster Service", json!({"primaryTaskSet": r["TaskSetId"]}))
        }),
    )],
    ..ECS
};

const DAEMON: Spec = Spec {
    name: "AWS::ECS::Daemon",
    naming: named("DaemonName", 200),
    mutable: "CapacityProviderArns Critical DaemonTaskDefinitionArn DeploymentConfiguration EnableECSManagedTags \
        EnableExecuteCommand PropagateTags Tags",
    immutable: "ClusterArn",
    create: Some(Read::At(
        Call("CreateDaemon", |r| {
            r.except("", json!({"DaemonName": r.name(), "ClientToken": r.token(), "Tags": r.tags()}))
        }),
        "",
    )),
    id: Path("daemonArn"),
    attributes: &[("DaemonArn", Id), ("DaemonStatus", Path("status"))],
    parts: &[Update(
        "*",
        Call("UpdateDaemon", |r| {
            let more = json!({
                "daemonArn": r.id(),
                "Critical": r.changed("Critical", true),
                "DeploymentConfiguration": r.changed("DeploymentConfiguration", json!({})),
                "EnableECSManagedTags": r.or("EnableECSManagedTags", false),
                "EnableExecuteCommand": r.or("EnableExecuteCommand", false),
                "PropagateTags": r.or("PropagateTags", "NONE"),
            });
            r.only("CapacityProviderArns DaemonTaskDefinitionArn", more)
        }),
    )],
    wait: Some(|r, _| Box::pin(deployment::wait_for_daemon(r))),
    delete: Delete::Steps(|r| Box::pin(delete_daemon(r))),
    ..ECS
};

const GATEWAY: Spec = Spec {
    name: "AWS::ECS::Gateway",
    naming: named("GatewayName", 32),
    mutable: "Configuration DeletionProtection InfrastructureRoleArn PropagateTags Tags",
    required: "Configuration GatewayName InfrastructureRoleArn",
    create: Some(Read::At(
        Call("CreateGateway", |r| {
            r.except("GatewayName", json!({"Name": r.name(), "ClientToken": r.token(), "Tags": r.tags()}))
        }),
        "",
    )),
    id: Path("gatewayArn"),
    attributes: &[("Arn", Id), ("Status", Path("status"))],
    parts: &[Update(
        "*",
        Call("UpdateGateway", |r| {
            json!({
                "gateway": r.id(),
                "configuration": r.changed("Configuration", Value::Null),
                "deletionProtection": r.or("DeletionProtection", true),
                "infrastructureRoleArn": r["InfrastructureRoleArn"],
                "propagateTags": r.changed("PropagateTags", "GATEWAY"),
            })
        }),
    )],
    delete: Delete::Once(Call("DeleteGateway", |r| json!({"gateway": r.id()}))),
    ..ECS
};

const GATEWAY_ASSOCIATION: Spec = Spec {
    name: "AWS::ECS::GatewayClusterAssociations",
    immutable: "Cluster Gateway",
    required: "Cluster Gateway",
    find: Find::ByName(Read::At(
        Call("ListGatewayClusterAssociations", |r| r.except("", json!({"status": ["ACTIVE"]}))),
        "gatewayClusterAssociations/0",
    )),
    create: Some(Read::At(Call("AssociateGatewayWithCluster", |r| r.except("", Value::Null)), "")),
    id: Derived(|r, _| json!(format!("{}|{}", text(&r["Gateway"]), text(&r["Cluster"])))),
    tags: None,
    delete: Delete::Once(Call("DisassociateGatewayFromCluster", |r| r.except("", Value::Null))),
    ..ECS
};

/// Returns the description of an ECS resource, or null if the resource is `INACTIVE`: ECS still describes deleted
/// resources.
fn existing(description: &Value) -> Value {
    if at(description, "status") == "INACTIVE" { Value::Null } else { description.clone() }
}

/// Returns the capacity provider's name. A generated name gets `CFN-` in front if the stack's name starts with a prefix
/// that ECS reserves.
fn provider_name(r: Step<'_>) -> String {
    let name = r.name();
    let is_reserved = ["aws", "ecs", "fargate"].iter().any(|prefix| name.to_lowercase().starts_with(prefix));
    if is_reserved && r.custom_name().is_none() { format!("CFN-{name}") } else { name }
}

fn update_provider(r: Step<'_>) -> Value {
    let (group, managed) = (&r["AutoScalingGroupProvider"], &r["ManagedInstancesProvider"]);
    if group.is_null() {
        let fixed = json!({"CapacityOptionType": null, "FipsEnabled": null});
        let template = merged(managed["InstanceLaunchTemplate"].clone(), &fixed);
        let managed = merged(managed.clone(), &json!({"InstanceLaunchTemplate": template}));
        return json!({"name": r.id(), "cluster": r["ClusterName"], "managedInstancesProvider": managed});
    }
    let scaling = json!({
        "Status": "DISABLED",
        "TargetCapacity": 100,
        "MinimumScalingStepSize": 1,
        "MaximumScalingStepSize": 10_000,
        "InstanceWarmupPeriod": 300,
    });
    let group =
        merged(json!({"ManagedTerminationProtection": "DISABLED", "ManagedDraining": "ENABLED"}), group);
    let more =
        json!({"AutoScalingGroupArn": null, "ManagedScaling": merged(scaling, &group["ManagedScaling"])});
    json!({"name": r.id(), "autoScalingGroupProvider": merged(group, &more)})
}

async fn delete_daemon(r: Step<'_>) -> Result<Progress, Failure> {
    let daemon = json!({"daemonArn": r.id()});
    if at(&r.call("DescribeDaemon", daemon.clone()).await?, "daemon/status") == "ACTIVE" {
        r.call("DeleteDaemon", daemon).await?;
    }
    Ok(Progress::Waiting("Waiting for the tasks to stop.".to_owned()))
}
