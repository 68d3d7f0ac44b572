//! Classic Load Balancers.

use serde_json::{Value, json};

use super::json::{at, is_true, list, merged, text};
use super::spec::Part::{Items, Setting, Update, When};
use super::spec::Source::Path;
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, Tagging, named};
use super::step::Step;
use super::{PhysicalResource, Progress, tag};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[LOAD_BALANCER];

const DESCRIBE: Read = Read::At(
    Call("DescribeLoadBalancers", |r| json!({"LoadBalancerNames": [r.name()]})),
    "LoadBalancerDescriptions/0",
);

/// Defines a list property for which one API operation adds items and another removes them. Both requests have a field
/// with the property's name.
macro_rules! listed {
    ($property:literal, $add:literal, $remove:literal, $item:expr) => {
        Items(Set {
            items: |r| r.items($property).iter().map($item).collect(),
            key: "",
            add: Edit($add, |r, item| json!({"LoadBalancerName": r.id(), $property: [item]})),
            remove: Edit($remove, |r, item| json!({"LoadBalancerName": r.id(), $property: [item]})),
            is_removed_on_delete: false,
        })
    };
}

const LOAD_BALANCER: Spec = Spec {
    name: "AWS::ElasticLoadBalancing::LoadBalancer",
    service: "elb",
    naming: named("LoadBalancerName", 32),
    mutable: "AccessLoggingPolicy AppCookieStickinessPolicy AvailabilityZones ConnectionDrainingPolicy \
        ConnectionSettings CrossZone HealthCheck Instances LBCookieStickinessPolicy Listeners SecurityGroups Subnets Tags",
    immutable: "Scheme",
    required: "Listeners",
    find: Find::ByName(DESCRIBE),
    create: Some(Read::At(
        Call("CreateLoadBalancer", |r| {
            let listeners: Value = r.items("Listeners").iter().map(listener).collect();
            let more = json!({"LoadBalancerName": r.name(), "Listeners": listeners, "Tags": r.tags()});
            r.only("AvailabilityZones Scheme SecurityGroups Subnets", more)
        }),
        "",
    )),
    attributes: &[
        ("CanonicalHostedZoneName", Path("DNSName")),
        ("CanonicalHostedZoneNameID", Path("CanonicalHostedZoneNameID")),
        ("DNSName", Path("DNSName")),
        ("SourceSecurityGroup.GroupName", Path("SourceSecurityGroup/GroupName")),
        ("SourceSecurityGroup.OwnerAlias", Path("SourceSecurityGroup/OwnerAlias")),
    ],
    tags: Some(Tagging {
        read: Read::At(
            Call("DescribeTags", |r| json!({"LoadBalancerNames": [r.id()]})),
            "TagDescriptions/0/Tags",
        ),
        put: Edit("AddTags", |r, tags| json!({"LoadBalancerNames": [r.id()], "Tags": tags})),
        remove: Edit("RemoveTags", |r, keys| json!({"LoadBalancerNames": [r.id()], "Tags": tag::keys(keys)})),
    }),
    parts: &[
        Update(
            "SecurityGroups",
            Call("ApplySecurityGroupsToLoadBalancer", |r| {
                r.only("SecurityGroups", json!({"LoadBalancerName": r.id()}))
            }),
        ),
        listed!("Subnets", "AttachLoadBalancerToSubnets", "DetachLoadBalancerFromSubnets", Value::clone),
        listed!(
            "AvailabilityZones",
            "EnableAvailabilityZonesForLoadBalancer",
            "DisableAvailabilityZonesForLoadBalancer",
            Value::clone
        ),
        Items(Set {
            items: |r| r.items("Listeners").iter().map(listener).collect(),
            key: "",
            add: Edit(
                "CreateLoadBalancerListeners",
                |r, it| json!({"LoadBalancerName": r.id(), "Listeners": [it]}),
            ),
            remove: Edit(
                "DeleteLoadBalancerListeners",
                |r, it| json!({"LoadBalancerName": r.id(), "LoadBalancerPorts": [it["LoadBalancerPort"]]}),
            ),
            is_removed_on_delete: false,
        }),
        When("AppCookieStickinessPolicy LBCookieStickinessPolicy Listeners", |r, _| {
            Box::pin(set_policies(r))
        }),
        Setting("HealthCheck", Call("ConfigureHealthCheck", health_check)),
        Setting(
            "AccessLoggingPolicy ConnectionDrainingPolicy ConnectionSettings CrossZone",
            Call("ModifyLoadBalancerAttributes", |r| {
                let is_cross_zone =
                    r.changes("CrossZone").then(|| json!({"Enabled": is_true(&r["CrossZone"])}));
                let attributes = json!({
                    "AccessLog": r.changed("AccessLoggingPolicy", json!({"Enabled": false})),
                    "ConnectionDraining": r.changed("ConnectionDrainingPolicy", json!({"Enabled": false})),
                    "ConnectionSettings": r.changed("ConnectionSettings", json!({"IdleTimeout": 60})),
                    "CrossZoneLoadBalancing": is_cross_zone,
                });
                json!({"LoadBalancerName": r.id(), "LoadBalancerAttributes": attributes})
            }),
        ),
        listed!(
            "Instances",
            "RegisterInstancesWithLoadBalancer",
            "DeregisterInstancesFromLoadBalancer",
            |id| json!({"InstanceId": id})
        ),
    ],
    wait: Some(|r, physical| Box::pin(read_attributes(r, physical))),
    delete: Delete::Once(Call("DeleteLoadBalancer", |r| json!({"LoadBalancerName": r.id()}))),
    ..BASE
};

fn listener(given: &Value) -> Value {
    merged(given.clone(), &json!({"PolicyNames": null}))
}

fn health_check(r: Step<'_>) -> Value {
    let target = format!("TCP:{}", text(at(&r["Listeners"], "0/InstancePort")));
    let default = json!({"Target": target, "Interval": 30, "Timeout": 5, "UnhealthyThreshold": 2, "HealthyThreshold": 10});
    json!({"LoadBalancerName": r.id(), "HealthCheck": r.or("HealthCheck", default)})
}

/// Recreates all stickiness policies, because a policy cannot be changed or deleted while a listener uses it.
async fn set_policies(r: Step<'_>) -> Result<Progress, Failure> {
    let name = json!({"LoadBalancerName": r.id()});
    let set =
        |port: &Value, names: &Value| merged(json!({"LoadBalancerPort": port, "PolicyNames": names}), &name);
    let current = r.read(DESCRIBE).await?;
    for listener in
        list(&current["ListenerDescriptions"]).iter().filter(|it| !list(&it["PolicyNames"]).is_empty())
    {
        r.call(
            "SetLoadBalancerPoliciesOfListener",
            set(&listener["Listener"]["LoadBalancerPort"], &json!([])),
        )
        .await?;
    }
    for kind in ["AppCookieStickiness", "LBCookieStickiness"] {
        for policy in list(&current["Policies"][format!("{kind}Policies")]) {
            r.call("DeleteLoadBalancerPolicy", merged(json!({"PolicyName": policy["PolicyName"]}), &name))
                .await?;
        }
        for policy in r.items(&format!("{kind}Policy")) {
            r.call(&format!("Create{kind}Policy"), merged(policy, &name)).await?;
        }
    }
    for listener in list(&r["Listeners"]).iter().filter(|it| !list(&it["PolicyNames"]).is_empty()) {
        r.call(
            "SetLoadBalancerPoliciesOfListener",
            set(&listener["LoadBalancerPort"], &listener["PolicyNames"]),
        )
        .await?;
    }
    Ok(Progress::Done)
}

/// Reads the load balancer's attributes, because the create response contains only the DNS name.
async fn read_attributes(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let description = r.read(DESCRIBE).await?;
    for (name, source) in r.spec.attributes {
        if let Path(path) = source {
            physical_resource.attributes.insert((*name).to_owned(), json!(text(at(&description, path))));
        }
    }
    Ok(Progress::Done)
}
