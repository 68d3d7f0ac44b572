//! Application and network load balancers, their listeners and rules, target groups and trust stores.

use serde_json::{Value, json};

use super::json::{at, find, is_blank, list, text};
use super::spec::Part::{Items, Setting, Update};
use super::spec::Source::{Derived, Id, Path, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, Tagging, named};
use super::step::Step;
use super::{Progress, tag};

pub(super) const TYPES: &[Spec] = &[
    LISTENER,
    LISTENER_CERTIFICATE,
    LISTENER_RULE,
    LOAD_BALANCER,
    TARGET_GROUP,
    TRUST_STORE,
    TRUST_STORE_REVOCATION,
];

/// The default values that attributes get when they are removed from the template. Other booleans default to `false`,
/// and other strings to empty.
const DEFAULTS: &[(&str, &str)] = &[
    ("client_keep_alive.seconds", "3600"),
    ("deregistration_delay.timeout_seconds", "300"),
    ("dns_record.client_routing_policy", "any_availability_zone"),
    ("idle_timeout.timeout_seconds", "60"),
    ("ipv6.deny_all_igw_traffic", "false"),
    ("load_balancing.algorithm.anomaly_mitigation", "off"),
    ("load_balancing.algorithm.type", "round_robin"),
    ("routing.http.desync_mitigation_mode", "defensive"),
    ("routing.http.response.server.enabled", "true"),
    ("routing.http.xff_header_processing.mode", "append"),
    ("routing.http2.enabled", "true"),
    ("slow_start.duration_seconds", "0"),
    ("stickiness.app_cookie.duration_seconds", "86400"),
    ("stickiness.lb_cookie.duration_seconds", "86400"),
    ("target_group_health.dns_failover.minimum_healthy_targets.count", "1"),
    ("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off"),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.count", "1"),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.percentage", "off"),
    ("tcp.idle_timeout.seconds", "350"),
];

const HEALTH_CHECK: &str = "HealthCheckEnabled HealthCheckIntervalSeconds HealthCheckPath HealthCheckPort \
    HealthCheckProtocol HealthCheckTimeoutSeconds HealthyThresholdCount Matcher UnhealthyThresholdCount";

const ELB: Spec = Spec {
    service: "elbv2",
    tags: Some(Tagging {
        read: Read::At(Call("DescribeTags", |r| json!({"ResourceArns": [r.id()]})), "TagDescriptions/0/Tags"),
        put: Edit("AddTags", |r, tags| json!({"ResourceArns": [r.id()], "Tags": tags})),
        remove: Edit("RemoveTags", |r, keys| json!({"ResourceArns": [r.id()], "TagKeys": keys})),
    }),
    ..BASE
};

const LOAD_BALANCER: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::LoadBalancer",
    naming: named("Name", 32),
    mutable: "IpAddressType LoadBalancerAttributes SecurityGroups SubnetMappings Subnets Tags",
    immutable: "Scheme Type",
    no_effect: "EnablePrefixForIpv6SourceNat EnforceSecurityGroupInboundRulesOnPrivateLinkTraffic \
        EnableCapacityReservationProvisionStabilize MinimumLoadBalancerCapacity",
    updates_in_place: |_, old, new| {
        [old, new].iter().all(|it| it.is_null() || *it == "internet-facing" || *it == "application")
    },
    find: Find::ByName(Read::At(
        Call("DescribeLoadBalancers", |r| json!({"Names": [r.name()]})),
        "LoadBalancers/0",
    )),
    create: Some(Read::At(
        Call("CreateLoadBalancer", |r| {
            r.except("LoadBalancerAttributes", json!({"Name": r.name(), "Tags": r.tags()}))
        }),
        "LoadBalancers/0",
    )),
    id: Path("LoadBalancerArn"),
    attributes: &[
        ("CanonicalHostedZoneID", Path("CanonicalHostedZoneId")),
        ("DNSName", Path("DNSName")),
        ("LoadBalancerArn", Id),
        ("LoadBalancerFullName", Derived(|r, _| json!(r.id().split_once(":loadbalancer/").map(|it| it.1)))),
        ("LoadBalancerName", Path("LoadBalancerName")),
        ("SecurityGroups", Property("SecurityGroups")),
    ],
    parts: &[
        Update(
            "SubnetMappings Subnets",
            Call("SetSubnets", |r| r.only("SubnetMappings Subnets", json!({"LoadBalancerArn": r.id()}))),
        ),
        Update(
            "SecurityGroups",
            Call("SetSecurityGroups", |r| r.only("SecurityGroups", json!({"LoadBalancerArn": r.id()}))),
        ),
        Update(
            "IpAddressType",
            Call(
                "SetIpAddressType",
                |r| json!({"LoadBalancerArn": r.id(), "IpAddressType": r.or("IpAddressType", "ipv4")}),
            ),
        ),
        Setting(
            "LoadBalancerAttributes",
            Call(
                "ModifyLoadBalancerAttributes",
                |r| json!({"LoadBalancerArn": r.id(), "Attributes": attributes(r, "LoadBalancerAttributes")}),
            ),
        ),
    ],
    delete: Delete::Once(Call("DeleteLoadBalancer", |r| json!({"LoadBalancerArn": r.id()}))),
    ..ELB
};

const TARGET_GROUP: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::TargetGroup",
    naming: named("Name", 32),
    mutable: "HealthCheckEnabled HealthCheckIntervalSeconds HealthCheckPath HealthCheckPort HealthCheckProtocol \
        HealthCheckTimeoutSeconds HealthyThresholdCount Matcher Tags TargetGroupAttributes Targets \
        UnhealthyThresholdCount",
    immutable: "IpAddressType Port Protocol ProtocolVersion TargetType VpcId",
    find: Find::ByName(Read::At(
        Call("DescribeTargetGroups", |r| json!({"Names": [r.name()]})),
        "TargetGroups/0",
    )),
    create: Some(Read::At(
        Call("CreateTargetGroup", |r| {
            r.except("TargetGroupAttributes Targets", json!({"Name": r.name(), "Tags": r.tags()}))
        }),
        "TargetGroups/0",
    )),
    id: Path("TargetGroupArn"),
    attributes: &[
        ("LoadBalancerArns", Derived(|_, group| json!(list(&group["LoadBalancerArns"])))),
        ("TargetGroupArn", Id),
        ("TargetGroupFullName", Derived(|r, _| json!(r.id().rsplit(':').next()))),
        ("TargetGroupName", Path("TargetGroupName")),
    ],
    parts: &[
        Update(HEALTH_CHECK, Call("ModifyTargetGroup", health_check)),
        Setting(
            "TargetGroupAttributes",
            Call(
                "ModifyTargetGroupAttributes",
                |r| json!({"TargetGroupArn": r.id(), "Attributes": attributes(r, "TargetGroupAttributes")}),
            ),
        ),
        Items(Set {
            items: |r| r.items("Targets"),
            key: "",
            add: Edit("RegisterTargets", |r, target| json!({"TargetGroupArn": r.id(), "Targets": [target]})),
            remove: Edit(
                "DeregisterTargets",
                |r, target| json!({"TargetGroupArn": r.id(), "Targets": [target]}),
            ),
            is_removed_on_delete: false,
        }),
    ],
    delete: Delete::Once(Call("DeleteTargetGroup", |r| json!({"TargetGroupArn": r.id()}))),
    ..ELB
};

const LISTENER: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::Listener",
    mutable: "AlpnPolicy Certificates DefaultActions ListenerAttributes MutualAuthentication Port Protocol SslPolicy Tags",
    immutable: "LoadBalancerArn",
    required: "DefaultActions LoadBalancerArn",
    find: Find::ByName(Read::Select(
        Call("DescribeListeners", |r| r.only("LoadBalancerArn", Value::Null)),
        |r, all| find(&all["Listeners"], "Port", &text(&r["Port"])),
    )),
    create: Some(Read::At(
        Call("CreateListener", |r| {
            r.except("ListenerAttributes", json!({"Certificates": certificates(r), "Tags": r.tags()}))
        }),
        "Listeners/0",
    )),
    id: Path("ListenerArn"),
    attributes: &[("ListenerArn", Id)],
    parts: &[
        Update(
            "AlpnPolicy Certificates DefaultActions MutualAuthentication Port Protocol SslPolicy",
            Call("ModifyListener", |r| {
                let is_reset =
                    r.changes("SslPolicy") && r["SslPolicy"].is_null() && certificates(r).is_some();
                let policy = r.or("SslPolicy", is_reset.then_some("ELBSecurityPolicy-2016-08"));
                let mutual = r.or(
                    "MutualAuthentication",
                    r.changes("MutualAuthentication").then(|| json!({"Mode": "off"})),
                );
                r.except(
                    "ListenerAttributes LoadBalancerArn Tags",
                    json!({
                        "ListenerArn": r.id(),
                        "Certificates": certificates(r),
                        "SslPolicy": policy,
                        "MutualAuthentication": mutual,
                    }),
                )
            }),
        ),
        Setting(
            "ListenerAttributes",
            Call(
                "ModifyListenerAttributes",
                |r| json!({"ListenerArn": r.id(), "Attributes": attributes(r, "ListenerAttributes")}),
            ),
        ),
    ],
    delete: Delete::Once(Call("DeleteListener", |r| json!({"ListenerArn": r.id()}))),
    ..ELB
};

const LISTENER_RULE: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::ListenerRule",
    mutable: "Actions Conditions Priority Tags Transforms",
    immutable: "ListenerArn",
    required: "Actions Conditions ListenerArn Priority",
    find: Find::ByName(Read::Select(
        Call("DescribeRules", |r| r.only("ListenerArn", Value::Null)),
        |r, all| find(&all["Rules"], "Priority", &text(&r["Priority"])),
    )),
    create: Some(Read::At(Call("CreateRule", |r| r.except("", json!({"Tags": r.tags()}))), "Rules/0")),
    id: Path("RuleArn"),
    attributes: &[("IsDefault", Derived(|_, _| json!(false))), ("RuleArn", Id)],
    parts: &[
        Update(
            "Actions Conditions Transforms",
            Call("ModifyRule", |r| {
                let is_reset = r.changes("Transforms") && is_blank(&r["Transforms"]);
                let more = json!({"RuleArn": r.id(), "ResetTransforms": is_reset.then_some(true)});
                r.only("Actions Conditions Transforms", more)
            }),
        ),
        Update(
            "Priority",
            Call(
                "SetRulePriorities",
                |r| json!({"RulePriorities": [{"RuleArn": r.id(), "Priority": r["Priority"]}]}),
            ),
        ),
    ],
    delete: Delete::Once(Call("DeleteRule", |r| json!({"RuleArn": r.id()}))),
    ..ELB
};

const LISTENER_CERTIFICATE: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::ListenerCertificate",
    mutable: "Certificates",
    immutable: "ListenerArn",
    required: "Certificates ListenerArn",
    attributes: &[("Id", Id)],
    tags: None,
    parts: &[Items(Set {
        items: |r| r.items("Certificates"),
        key: "",
        add: Edit("AddListenerCertificates", |r, it| r.only("ListenerArn", json!({"Certificates": [it]}))),
        remove: Edit("RemoveListenerCertificates", |r, it| {
            r.only("ListenerArn", json!({"Certificates": [it]}))
        }),
        is_removed_on_delete: true,
    })],
    ..ELB
};

const BUNDLE: &str =
    "CaCertificatesBundleS3Bucket CaCertificatesBundleS3Key CaCertificatesBundleS3ObjectVersion";

const TRUST_STORE: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::TrustStore",
    naming: named("Name", 32),
    mutable: "CaCertificatesBundleS3Bucket CaCertificatesBundleS3Key CaCertificatesBundleS3ObjectVersion \
        Tags",
    required: "CaCertificatesBundleS3Bucket CaCertificatesBundleS3Key",
    find: Find::ByName(Read::At(
        Call("DescribeTrustStores", |r| json!({"Names": [r.name()]})),
        "TrustStores/0",
    )),
    create: Some(Read::At(
        Call("CreateTrustStore", |r| r.only(BUNDLE, json!({"Name": r.name(), "Tags": r.tags()}))),
        "TrustStores/0",
    )),
    id: Path("TrustStoreArn"),
    attributes: &[
        ("NumberOfCaCertificates", Path("NumberOfCaCertificates")),
        ("Status", Path("Status")),
        ("TrustStoreArn", Id),
    ],
    parts: &[Update(BUNDLE, Call("ModifyTrustStore", |r| r.only(BUNDLE, json!({"TrustStoreArn": r.id()}))))],
    // A new bundle may have another number of certificates.
    wait: Some(|r, physical| {
        Box::pin(async move {
            let found = r.call("DescribeTrustStores", json!({"TrustStoreArns": [r.id()]})).await?;
            let count = at(&found, "TrustStores/0/NumberOfCaCertificates").clone();
            physical.attributes.insert("NumberOfCaCertificates".to_owned(), count);
            Ok(Progress::Done)
        })
    }),
    delete: Delete::Once(Call("DeleteTrustStore", |r| json!({"TrustStoreArn": r.id()}))),
    ..ELB
};

/// A revocation list has no name or tag to find it by, so a creation that is interrupted and repeated adds it twice.
const TRUST_STORE_REVOCATION: Spec = Spec {
    name: "AWS::ElasticLoadBalancingV2::TrustStoreRevocation",
    immutable: "RevocationContents TrustStoreArn",
    required: "RevocationContents TrustStoreArn",
    create: Some(Read::At(
        Call("AddTrustStoreRevocations", |r| r.except("", Value::Null)),
        "TrustStoreRevocations",
    )),
    id: Derived(|r, added| {
        json!(format!("{}|{}", text(&added[0]["RevocationId"]), text(&r["TrustStoreArn"])))
    }),
    attributes: &[
        ("RevocationId", Path("0/RevocationId")),
        ("TrustStoreRevocations", Derived(|_, added| added.clone())),
    ],
    tags: None,
    delete: Delete::Once(Call("RemoveTrustStoreRevocations", |r| {
        let added = list(r.attribute("TrustStoreRevocations"));
        let ids: Vec<&Value> = added.iter().map(|one| &one["RevocationId"]).collect();
        r.only("TrustStoreArn", json!({"RevocationIds": ids}))
    })),
    ..ELB
};

/// Returns the attributes in the template, plus the default values of attributes that were removed from it.
fn attributes(r: Step<'_>, property: &str) -> Value {
    let is_target_group = property == "TargetGroupAttributes";
    let default = |key: &str| match key {
        "load_balancing.cross_zone.enabled" if is_target_group => "use_load_balancer_configuration",
        "load_balancing.cross_zone.enabled" => "true",
        "stickiness.type" if is_http(&r["Protocol"]) => "lb_cookie",
        "stickiness.type" => "source_ip",
        _ => match DEFAULTS.iter().find(|(known, _)| *known == key) {
            Some((_, value)) => value,
            None if key.ends_with(".enabled") => "false",
            None => "",
        },
    };
    let mut attributes = tag::parse(&r[property]);
    for key in tag::parse(&r.before()[property]).into_keys() {
        attributes.entry(key).or_insert_with_key(|key| default(key).to_owned());
    }
    tag::pairs(&attributes)
}

/// Builds the health check settings. `ModifyTargetGroup` leaves absent fields unchanged, so removed fields are sent
/// with their defaults.
fn health_check(r: Step<'_>) -> Value {
    let is_request = is_http(&r["Protocol"]);
    let protocol = r.or("HealthCheckProtocol", if is_request { r["Protocol"].clone() } else { json!("TCP") });
    let matcher = match (r["ProtocolVersion"] == "GRPC", is_request) {
        (true, _) => json!({"GrpcCode": "12"}),
        (false, true) => json!({"HttpCode": "200"}),
        (false, false) => json!({"HttpCode": "200-399"}),
    };
    let path = if at(&matcher, "GrpcCode").is_null() { "/" } else { "/AWS.ALB/healthcheck" };
    json!({
        "TargetGroupArn": r.id(),
        "HealthCheckEnabled": r.changed("HealthCheckEnabled", true),
        "HealthCheckIntervalSeconds": r.changed("HealthCheckIntervalSeconds", 30),
        "HealthCheckPath": is_http(&protocol).then(|| r.changed("HealthCheckPath", path)),
        "HealthCheckPort": r.changed("HealthCheckPort", "traffic-port"),
        "HealthCheckProtocol": protocol,
        "HealthCheckTimeoutSeconds": r.changed("HealthCheckTimeoutSeconds", if is_request { 5 } else { 10 }),
        "HealthyThresholdCount": r.changed("HealthyThresholdCount", 5),
        "Matcher": is_http(&protocol).then(|| r.changed("Matcher", matcher)),
        "UnhealthyThresholdCount": r.changed("UnhealthyThresholdCount", 2),
    })
}

/// Returns a listener's certificates. Templates with optional TLS leave an entry without an ARN.
fn certificates(r: Step<'_>) -> Option<Vec<Value>> {
    let given: Vec<Value> = r.items("Certificates").into_iter().filter(|it| !is_blank(it)).collect();
    (!given.is_empty()).then_some(given)
}

fn is_http(protocol: &Value) -> bool {
    text(protocol).starts_with("HTTP")
}
