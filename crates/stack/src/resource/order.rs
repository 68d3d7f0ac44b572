//! Implied dependencies that templates leave out. On AWS such templates mostly work by luck, because resources take so
//! long to create.
//!
//! A *workload* starts tasks. A *support* is attached to something that the workload refers to: a policy to its role, a
//! rule to its security group, a listener to its target group, hosts to its cluster. The workload is created after its
//! supports.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::DeclaredResource;
use super::json::references;
use super::spec::has;

const WORKLOADS: &str = "AWS::ECS::Service AWS::ECS::TaskSet AWS::ECS::ExpressGatewayService AWS::ECS::Daemon \
    AWS::Events::Rule AWS::Scheduler::Schedule";

/// The resource types that must be created before any resource that starts tasks and relies on them. Each type is
/// paired with the properties that say what it is attached to, such as a route's route table.
const SUPPORTS: &[(&str, &str)] = &[
    ("AWS::AutoScaling::AutoScalingGroup", "LaunchTemplate MixedInstancesPolicy LaunchConfigurationName"),
    ("AWS::AutoScaling::LaunchConfiguration", "UserData"),
    ("AWS::EC2::LaunchTemplate", "LaunchTemplateData"),
    ("AWS::EC2::Route", "RouteTableId"),
    ("AWS::EC2::SecurityGroupEgress", "GroupId"),
    ("AWS::EC2::SecurityGroupIngress", "GroupId"),
    ("AWS::EC2::SubnetCidrBlock", "SubnetId"),
    ("AWS::EC2::SubnetRouteTableAssociation", "SubnetId"),
    ("AWS::ECS::ClusterCapacityProviderAssociations", "Cluster"),
    ("AWS::ECS::GatewayClusterAssociations", "Cluster ClusterArn"),
    ("AWS::ElasticLoadBalancingV2::Listener", "DefaultActions"),
    ("AWS::ElasticLoadBalancingV2::ListenerRule", "Actions"),
    ("AWS::IAM::ManagedPolicy", "Roles"),
    ("AWS::IAM::Policy", "Roles"),
    ("AWS::IAM::RolePolicy", "RoleName"),
    ("Custom::CDKECRDeployment", "DestImage"),
];

/// Resource types that need a gateway to be attached or a CIDR block to be associated first. Each entry has the type,
/// its prerequisite type, and one property of each. The dependency applies when both properties name the same resource.
const PREREQUISITES: &[(&str, &str, &str, &str)] = &[
    ("AWS::EC2::Route", "AWS::EC2::VPCGatewayAttachment", "GatewayId", "InternetGatewayId"),
    ("AWS::EC2::SecurityGroup", "AWS::EC2::VPCCidrBlock", "VpcId", "VpcId"),
    ("AWS::EC2::Subnet", "AWS::EC2::VPCCidrBlock", "VpcId", "VpcId"),
];

/// The types that templates often refer to by repeating their custom name, without `Ref`. Each entry has the type, its
/// name property, and the types that use it.
const NAMED: &[(&str, &str, &str)] = &[
    ("AWS::ECS::Cluster", "ClusterName", "AWS::ECS::ClusterCapacityProviderAssociations AWS::ECS::Service"),
    (
        "AWS::ECS::Service",
        "ServiceName",
        "AWS::ApplicationAutoScaling::ScalableTarget AWS::CodeDeploy::DeploymentGroup",
    ),
    ("AWS::ECS::TaskDefinition", "Family", "AWS::ECS::Service"),
    (
        "AWS::Logs::LogGroup",
        "LogGroupName",
        "AWS::ECS::TaskDefinition AWS::Logs::LogStream AWS::Logs::MetricFilter",
    ),
    ("AWS::ServiceDiscovery::HttpNamespace", "Name", "AWS::ECS::Cluster AWS::ECS::Service"),
    ("AWS::ServiceDiscovery::PrivateDnsNamespace", "Name", "AWS::ECS::Cluster AWS::ECS::Service"),
];

/// Returns the dependencies that templates leave out, as pairs of logical ids: the first is created after the second,
/// and deleted before it. The engine ignores a pair that would create a cycle.
pub fn implied_dependencies(resources: &[DeclaredResource]) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (kind, support, property, support_property) in PREREQUISITES {
        let supports = attached(resources, &[(support, support_property)]);
        for resource in resources.iter().filter(|resource| resource.type_name == *kind) {
            let needed = named_by(resource, property).filter_map(|id| supports.get(id)).flatten();
            pairs.extend(needed.map(|support| (resource.logical_id.clone(), (*support).to_owned())));
        }
    }
    let supports = attached(resources, SUPPORTS);
    let by_id: BTreeMap<&str, &DeclaredResource> =
        resources.iter().map(|it| (it.logical_id.as_str(), it)).collect();
    for workload in resources.iter().filter(|resource| has(WORKLOADS, &resource.type_name)) {
        let needed = supports_of(workload, &by_id, &supports);
        pairs.extend(needed.into_iter().map(|support| (workload.logical_id.clone(), support.to_owned())));
    }
    pairs.extend(by_name(resources));
    pairs
}

fn by_name(resources: &[DeclaredResource]) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (kind, property, users) in NAMED {
        let of_kind = resources.iter().filter(|it| it.type_name == *kind);
        let ids: BTreeMap<&str, &String> = of_kind
            .filter_map(|it| Some((it.properties.get(*property)?.as_str()?, &it.logical_id)))
            .collect();
        for user in resources.iter().filter(|it| has(users, &it.type_name)) {
            let used: BTreeSet<&String> =
                user.properties.values().flat_map(names).filter_map(|name| ids.get(name).copied()).collect();
            pairs.extend(used.into_iter().map(|id| (user.logical_id.clone(), id.clone())));
        }
    }
    pairs
}

/// Returns the strings in a value, and the last part of those such as `service/CLUSTER/NAME`.
fn names(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => text.rsplit('/').take(1).chain([text.as_str()]).collect(),
        Value::Array(items) => items.iter().flat_map(names).collect(),
        Value::Object(members) => members.values().flat_map(names).collect(),
        _ => Vec::new(),
    }
}

/// Returns the resources (such as policies and listeners) that support `workload`, a resource that starts tasks. A
/// resource supports it by being attached to anything that it refers to, directly or indirectly.
fn supports_of<'a>(
    workload: &'a DeclaredResource,
    by_id: &BTreeMap<&str, &'a DeclaredResource>,
    supports: &BTreeMap<&str, Vec<&'a str>>,
) -> BTreeSet<&'a str> {
    let (mut found, mut seen, mut next) =
        (BTreeSet::new(), BTreeSet::new(), vec![workload.logical_id.as_str()]);
    while let Some(id) = next.pop() {
        let Some(resource) = by_id.get(id).filter(|_| seen.insert(id)) else { continue };
        // Do not follow the references of policies and security group rules, which may name anything in the template.
        if !resource.type_name.starts_with("AWS::IAM::") && !resource.type_name.contains("SecurityGroup") {
            next.extend(resource.properties.values().flat_map(references));
        }
        let attached = supports.get(id).into_iter().flatten().copied();
        found.extend(attached.clone());
        next.extend(attached);
    }
    found
}

/// Returns the logical ids of the resources of these types, keyed by the resource that they are attached to.
fn attached<'a>(
    resources: &'a [DeclaredResource],
    types: &[(&str, &str)],
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut supports: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for resource in resources {
        let Some((_, properties)) = types.iter().find(|(name, _)| *name == resource.type_name) else {
            continue;
        };
        for id in properties.split_whitespace().flat_map(|property| named_by(resource, property)) {
            supports.entry(id).or_default().push(&resource.logical_id);
        }
    }
    supports
}

fn named_by<'a>(resource: &'a DeclaredResource, property: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    resource.properties.get(property).into_iter().flat_map(references)
}
