//! Reads the services' target groups, and their load balancers with all listeners and rules.
//!
//! A rule that cannot be carried over responds with 503. Without it, its requests would reach a later rule's service.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::draft::{BALANCERS, logical_id, reference, visit};
use super::properties::{convert, has, is_blank, objects, take};
use super::{Aws, Draft, items, text};
use crate::failure::Failure;

const GROUPS: &str = "AlternateTargetGroupArn TargetGroupArn";
const RULES: &str = "ProductionListenerRule TestListenerRule";
/// The prefixes of the attributes that are carried over.
const ATTRIBUTES: &str = "client_keep_alive. deregistration_delay. idle_timeout. load_balancing.algorithm.type \
    proxy_protocol_v2.enabled routing.http.drop_invalid routing.http.preserve_host routing.http.response. routing.http.xff_ \
    routing.http2. slow_start. stickiness. target_group_health.unhealthy_state_routing. tcp.idle_timeout.";
/// Defaults that some sources also report for resources that have no such attribute.
const DEFAULTS: [(&str, &str); 4] = [
    ("idle_timeout.timeout_seconds", "60"),
    ("load_balancing.algorithm.type", "round_robin"),
    ("slow_start.duration_seconds", "0"),
    ("tcp.idle_timeout.seconds", "350"),
];

pub(super) async fn read(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let used = draft.values(GROUPS);
    let groups = aws
        .list(
            "elbv2 describe-target-groups",
            used.iter().map(|arn| json!({"TargetGroupArns": [arn]})),
            "TargetGroups",
        )
        .await?;
    let arns: BTreeSet<&str> =
        groups.iter().flat_map(|group| items(&group["LoadBalancerArns"])).map(text).collect();
    let requests = arns.iter().map(|arn| json!({"LoadBalancerArns": [arn]}));
    let mut ports = BTreeMap::new();
    for balancer in aws.list("elbv2 describe-load-balancers", requests, "LoadBalancers").await? {
        let (name, request) =
            (text(&balancer["LoadBalancerName"]), json!({"LoadBalancerArn": balancer["LoadBalancerArn"]}));
        let subject = &format!("load balancer {name}");
        let found = aws.read("elbv2 describe-load-balancer-attributes", request.clone()).await?;
        let own = json!({
            "Name": name,
            "Type": balancer["Type"],
            "Scheme": balancer["Scheme"],
            "IpAddressType": balancer["IpAddressType"],
            "Subnets": Vec::from_iter(items(&balancer["AvailabilityZones"]).map(|zone| &zone["SubnetId"])),
            "SecurityGroups": balancer["SecurityGroups"],
            "LoadBalancerAttributes": attributes(draft, subject, &found),
        });
        draft.add(BALANCERS, &logical_id("LoadBalancer", name), "ElasticLoadBalancingV2::LoadBalancer", own);
        draft.note(
            subject,
            format!("gets other addresses; update what points at {}", text(&balancer["DNSName"])),
        );
        for given in aws.list("elbv2 describe-listeners", [request], "Listeners").await? {
            if let Some(other) = ports.insert(given["Port"].to_string(), name.to_owned()) {
                draft.note(
                    subject,
                    format!("shares port {} with {other}, which needs virtual IPs", given["Port"]),
                );
            }
            listener(aws, draft, name, &given, &used).await?;
        }
    }
    let requests = groups.iter().map(|group| json!({"TargetGroupArn": group["TargetGroupArn"]}));
    for (group, found) in
        groups.iter().zip(aws.each("elbv2 describe-target-group-attributes", requests).await?)
    {
        target_group(draft, group, &found);
    }
    for arn in draft.values(&format!("{GROUPS} {RULES}")) {
        draft.note(&arn, "is not imported; remove it from its service's template");
    }
    Ok(())
}

fn target_group(draft: &mut Draft, group: &Value, found: &Value) {
    let name = text(&group["TargetGroupName"]);
    let (subject, id) = (&format!("target group {name}"), logical_id("TargetGroup", name));
    let mut own = convert(
        draft,
        subject,
        group,
        ("elb.v2.CreateTargetGroupRequest", "LoadBalancerArns TargetGroupArn TargetGroupName"),
    );
    if is_blank(&group["LoadBalancerArns"]) {
        draft.note(subject, "belongs to no load balancer");
    }
    for (protocol, of_http) in [
        ("Protocol", "ProtocolVersion"),
        ("HealthCheckProtocol", "HealthCheckPath"),
        ("HealthCheckProtocol", "Matcher"),
    ] {
        if !text(&group[protocol]).starts_with("HTTP") {
            take(&mut own, of_http);
        }
    }
    own["Name"] = name.into();
    own["TargetGroupAttributes"] = attributes(draft, subject, found);
    draft.add(BALANCERS, &id, "ElasticLoadBalancingV2::TargetGroup", own);
    draft.replace(GROUPS, text(&group["TargetGroupArn"]), &reference(&id));
}

async fn listener(
    aws: &Aws,
    draft: &mut Draft,
    balancer: &str,
    given: &Value,
    groups: &BTreeSet<String>,
) -> Result<(), Failure> {
    let (name, request) =
        (format!("{balancer}:{}", given["Port"]), json!({"ListenerArn": given["ListenerArn"]}));
    let (subject, id, protocol) =
        (&format!("listener {name}"), logical_id("Listener", &name), text(&given["Protocol"]));
    let mut own =
        convert(draft, subject, given, ("elb.v2.CreateListenerRequest", "Certificates ListenerArn"));
    let is_http = protocol.starts_with("HTTP");
    let is_served = actions(draft, subject, &mut own, "DefaultActions", groups);
    if own["MutualAuthentication"]["Mode"] == "verify" || protocol.contains("QUIC") || !(is_served || is_http)
    {
        draft.note(subject, "is left out, because it needs a trust store, QUIC or other targets");
        return Ok(());
    }
    own["LoadBalancerArn"] = reference(&logical_id("LoadBalancer", balancer));
    own["ListenerAttributes"] =
        attributes(draft, subject, &aws.read("elbv2 describe-listener-attributes", request.clone()).await?);
    if has("HTTPS TLS", protocol) {
        let more =
            aws.list("elbv2 describe-listener-certificates", [request.clone()], "Certificates").await?;
        let all = certificates(aws, draft, items(&given["Certificates"]).chain(&more).collect()).await?;
        let Some((first, others)) = all.split_first() else {
            draft.note(subject, "is left out, because it has no certificate of ACM");
            return Ok(());
        };
        own["Certificates"] = json!([first]);
        if !others.is_empty() {
            let properties = json!({"ListenerArn": reference(&id), "Certificates": others});
            draft.add(
                BALANCERS,
                &format!("{id}Certificates"),
                "ElasticLoadBalancingV2::ListenerCertificate",
                properties,
            );
        }
    } else {
        take(&mut own, "SslPolicy");
    }
    draft.add(BALANCERS, &id, "ElasticLoadBalancingV2::Listener", own);
    draft.replace(RULES, text(&given["ListenerArn"]), &reference(&id));
    for one in aws.list("elbv2 describe-rules", is_http.then_some(request), "Rules").await? {
        let rule_id =
            if one["IsDefault"] == true { id.clone() } else { rule(draft, (subject, &id), &one, groups) };
        draft.replace(RULES, text(&one["RuleArn"]), &reference(&rule_id));
    }
    Ok(())
}

/// Adds a rule, and returns its logical id.
fn rule(
    draft: &mut Draft,
    (subject, listener): (&str, &str),
    given: &Value,
    groups: &BTreeSet<String>,
) -> String {
    let priority = text(&given["Priority"]);
    let (subject, id) = (&format!("{subject}, rule {priority}"), format!("{listener}Rule{priority}"));
    let mut own = convert(draft, subject, given, ("elb.v2.CreateRuleRequest", "IsDefault RuleArn"));
    actions(draft, subject, &mut own, "Actions", groups);
    // A description has both spellings of a condition, and a request may have only one.
    for condition in objects(&mut own, "/Conditions") {
        if !is_blank(&condition["HostHeaderConfig"]) || !is_blank(&condition["PathPatternConfig"]) {
            take(condition, "Values");
            take(condition, "RegexValues");
        }
    }
    own["ListenerArn"] = reference(listener);
    draft.add(BALANCERS, &id, "ElasticLoadBalancingV2::ListenerRule", own);
    id
}

/// Returns whether the actions in `property` are carried over. Otherwise it replaces them.
fn actions(
    draft: &mut Draft,
    subject: &str,
    own: &mut Value,
    property: &str,
    groups: &BTreeSet<String>,
) -> bool {
    let mut obstacle = None;
    for action in objects(own, &format!("/{property}")) {
        if !is_blank(&action["ForwardConfig"]["TargetGroups"]) {
            take(action, "TargetGroupArn");
        }
        for idle in objects(action, "/ForwardConfig/TargetGroups") {
            if idle["Weight"] == 0 && !groups.contains(text(&idle["TargetGroupArn"])) {
                idle.take();
            }
        }
        visit(action, GROUPS, &mut |arn| {
            if !groups.contains(text(arn)) {
                obstacle = Some(format!("{} has no imported service", text(arn)));
            }
        });
        if text(&action["Type"]).starts_with("authenticate-") {
            obstacle = Some("the client secret of its login cannot be read".to_owned());
        }
    }
    let Some(obstacle) = obstacle else { return true };
    draft.note(subject, format!("refuses requests, because {obstacle}"));
    own[property] = json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "503"}}]);
    false
}

/// Adds new certificates for the names of the given ones, whose keys cannot be read.
async fn certificates(aws: &Aws, draft: &mut Draft, given: Vec<&Value>) -> Result<Vec<Value>, Failure> {
    let (mut seen, mut all) = (BTreeSet::new(), Vec::new());
    for arn in given.iter().map(|one| text(&one["CertificateArn"])).filter(|arn| seen.insert(*arn)) {
        let request = arn.contains(":acm:").then(|| json!({"CertificateArn": arn}));
        let found = aws.each("acm describe-certificate", request).await?.pop().unwrap_or_default();
        let Some(name) = found["Certificate"]["DomainName"].as_str() else {
            draft.note(&format!("certificate {arn}"), "is left out, because ACM does not have it");
            continue;
        };
        let others: BTreeSet<_> = items(&found["Certificate"]["SubjectAlternativeNames"])
            .map(text)
            .filter(|other| *other != name)
            .collect();
        let id = logical_id("Certificate", &format!("{name} {}", json!(others)));
        draft.add(
            BALANCERS,
            &id,
            "CertificateManager::Certificate",
            json!({"DomainName": name, "SubjectAlternativeNames": others}),
        );
        draft.note(&format!("certificate {name}"), "is requested anew, from ACME or else Berth's private CA");
        let entry = json!({"CertificateArn": reference(&id)});
        if !all.contains(&entry) {
            all.push(entry);
        }
    }
    Ok(all)
}

fn attributes(draft: &mut Draft, subject: &str, described: &Value) -> Value {
    let is_sticky = items(&described["Attributes"])
        .any(|one| one["Key"] == "stickiness.enabled" && one["Value"] == "true");
    let mut kept = BTreeMap::new();
    for (key, value) in items(&described["Attributes"]).map(|one| (text(&one["Key"]), text(&one["Value"]))) {
        let is_on_by_default = has("routing.http2.enabled routing.http.response.server.enabled", key);
        let is_default = DEFAULTS.contains(&(key, value))
            || if is_on_by_default { value == "true" } else { matches!(value, "" | "false" | "off") };
        // Berth always balances across zones.
        if is_default || key.contains("cross_zone") || (key.starts_with("stickiness.") && !is_sticky) {
            continue;
        }
        if ATTRIBUTES.split_whitespace().any(|prefix| key.starts_with(prefix))
            || key.ends_with(".header_name")
        {
            kept.insert(key, value);
        } else if has("true on strictest", value) {
            draft.note(subject, format!("the attribute {key} is left out"));
        }
    }
    kept.into_iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect()
}
