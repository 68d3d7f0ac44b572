//! Maps Copilot's `http` to listener rules on the environment's load balancers, and `nlb` to a dedicated network load
//! balancer.

use serde_json::{Value, json};

use super::container::port_and_protocol;
use super::node::Node;
use super::{Kind, Scheme, TemplateBuilder, attribute, join, reference};

/// Copilot's default health check grace period and deregistration delay.
const GRACE_PERIOD_S: u64 = 60;
const DEREGISTRATION_DELAY_S: u64 = 60;
/// Listener rule priorities are allocated in ranges of this size, so that longer paths are matched first regardless of
/// the order of deployment.
pub(crate) const PRIORITY_RANGE_SIZE: u32 = 4_000;
/// The maximum number of path segments that affect a listener rule's priority. A longer path is ranked as if it had
/// this many segments.
const MAX_PATH_SEGMENTS: u32 = 5;

/// The load balancer settings and dependencies of a workload's ECS service.
#[derive(Default)]
pub(super) struct Attachments {
    /// The entries of the service's `LoadBalancers` property.
    pub(super) groups: Vec<Value>,
    /// The listener rules and listeners that must be created before the service.
    pub(super) routes: Vec<String>,
    /// The target group and the container port of the workload's main listener rule.
    pub(super) main_group: Option<String>,
    pub(super) port: Option<i64>,
    pub(super) grace_period_s: Option<u64>,
}

pub(super) fn add(manifest: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) -> Attachments {
    let mut attached = Attachments::default();
    let side = match template_builder.kind {
        Kind::Web => Scheme::Public,
        Kind::Backend => Scheme::Internal,
        Kind::Worker | Kind::Job => return attached,
    };
    let http = manifest.get("http");
    if http.is_enabled() || (side == Scheme::Public && !http.is_set()) {
        template_builder.workload.scheme = Some(side);
        http.field("alb").reject("is not supported: services use the load balancers of their environment");
        for (index, given) in [http.clone()].iter().chain(&http.field("additional_rules").items()).enumerate()
        {
            rule(manifest, given, (side, index), &mut attached, template_builder);
        }
    }
    if side == Scheme::Public && manifest.get("nlb").is_set() {
        network(manifest, &mut attached, template_builder);
    } else if side == Scheme::Public && template_builder.workload.scheme.is_none() {
        http.error("cannot be false without `nlb`");
    }
    attached
}

fn rule(
    manifest: &Node<'_>,
    given: &Node<'_>,
    (side, index): (Scheme, usize),
    attachments: &mut Attachments,
    template_builder: &mut TemplateBuilder<'_>,
) {
    let (container, port) = destination(manifest, given, None, template_builder);
    template_builder.ports.insert((container.clone(), port, "tcp".to_owned()));
    let health = given.field("healthcheck");
    let health_path = if health.is_map() { health.get("path").text() } else { health.text() };
    let mut group = target_group(given, template_builder);
    group["Port"] = port.into();
    group["Protocol"] = if port == 443 { "HTTPS" } else { "HTTP" }.into();
    group["ProtocolVersion"] = given.field("version").one_of(&["HTTP1", "HTTP2", "GRPC"]).into();
    group["HealthCheckPath"] = absolute(health_path.unwrap_or("/")).into();
    let codes = if group["ProtocolVersion"] == "GRPC" { "GrpcCode" } else { "HttpCode" };
    group["Matcher"] = health.field("success_codes").text().map(|given| json!({codes: given})).into();
    let id = attach(group, (&container, port), &health, attachments, template_builder);
    attachments.main_group.get_or_insert_with(|| id.clone());
    attachments.port.get_or_insert(port);

    let path = absolute(given.field("path").required_text());
    let (has_https, redirect) =
        (template_builder.environment.has_https(side), given.field("redirect_to_https"));
    if redirect.is_true() && !has_https {
        redirect.error("needs `certificates` in the manifest of the environment");
    }
    let hosts = hosts(given, (side, index), template_builder);
    let parameter = format!("Priority{index}");
    let segments = u32::try_from(path.split('/').filter(|segment| !segment.is_empty()).count())
        .unwrap_or(MAX_PATH_SEGMENTS);
    let band = 2 * MAX_PATH_SEGMENTS.saturating_sub(segments) + u32::from(hosts.is_empty());
    template_builder.parameters.insert(parameter.clone(), json!({"Type": "Number"}));
    template_builder.workload.priorities.push((parameter.clone(), band * PRIORITY_RANGE_SIZE + 1));
    if index == 0 && side == Scheme::Public {
        let host =
            hosts.first().cloned().unwrap_or_else(|| template_builder.target.import("PublicLoadBalancerDNS"));
        template_builder.output(
            "Url",
            join(&[if has_https { "https://" } else { "http://" }.into(), host, path.as_str().into()]),
        );
    }
    let conditions = conditions(&path, hosts, given.field("allowed_source_ips").texts());
    for protocol in &["HTTP", "HTTPS"][..if has_https { 2 } else { 1 }] {
        let action = if has_https && *protocol == "HTTP" && redirect.boolean() != Some(false) {
            json!({"Type": "redirect", "RedirectConfig": {"Protocol": "HTTPS", "Port": "443", "StatusCode": "HTTP_301"}})
        } else {
            json!({"Type": "forward", "TargetGroupArn": reference(&id)})
        };
        let listener = template_builder.target.import(&format!("{}{protocol}ListenerArn", side.prefix()));
        let rule = json!({"ListenerArn": listener, "Priority": reference(&parameter), "Conditions": conditions, "Actions": [action]});
        attachments.routes.push(format!("{protocol}Rule{index}"));
        template_builder.add(&format!("{protocol}Rule{index}"), "ElasticLoadBalancingV2::ListenerRule", rule);
    }
}

/// Returns the host names that a listener rule matches. An empty list matches all hosts.
fn hosts(
    given: &Node<'_>,
    (side, index): (Scheme, usize),
    template_builder: &mut TemplateBuilder<'_>,
) -> Vec<Value> {
    let alias = given.field("alias");
    let listed = if alias.is_list() {
        alias.items()
    } else {
        Vec::from_iter(Some(alias.clone()).filter(Node::is_set))
    };
    let name = |one: &Node<'_>| {
        Value::from(if one.is_map() { one.get("name").required_text() } else { one.required_text() })
    };
    let mut hosts: Vec<Value> = listed.iter().map(name).collect();
    if !hosts.is_empty() && !template_builder.environment.has_https(side) {
        alias.note("is served without HTTPS, because the environment has no `certificates`");
    }
    if side == Scheme::Internal && (hosts.is_empty() || index == 0) {
        let (name, target) = (
            format!("{}.{}", template_builder.workload.name, template_builder.target.internal_zone()),
            template_builder.target,
        );
        let balancer = target.import("InternalLoadBalancerDNS");
        template_builder.add("InternalName", "Route53::RecordSet", json!({
            "HostedZoneId": target.import("InternalWorkloadsHostedZoneID"),
            "Name": name,
            "Type": "A",
            "AliasTarget": {"HostedZoneId": target.import("InternalLoadBalancerHostedZone"), "DNSName": balancer},
        }));
        if hosts.is_empty() {
            hosts = vec![name.into(), balancer];
        }
    }
    hosts
}

fn conditions(path: &str, hosts: Vec<Value>, sources: Vec<String>) -> Vec<Value> {
    let paths = match path.trim_end_matches('/') {
        "" => vec!["/*".to_owned()],
        path => vec![path.to_owned(), format!("{path}/*")],
    };
    let mut all = vec![json!({"Field": "path-pattern", "PathPatternConfig": {"Values": paths}})];
    if !hosts.is_empty() {
        all.push(json!({"Field": "host-header", "HostHeaderConfig": {"Values": hosts}}));
    }
    if !sources.is_empty() {
        all.push(json!({"Field": "source-ip", "SourceIpConfig": {"Values": sources}}));
    }
    all
}

fn network(manifest: &Node<'_>, attachments: &mut Attachments, template_builder: &mut TemplateBuilder<'_>) {
    let (nlb, mut ingress) = (manifest.get("nlb"), Vec::new());
    for given in [nlb.clone()].iter().chain(&nlb.get("additional_listeners").items()) {
        given.get("port").required_text();
        let Some((at, protocol)) = port_and_protocol(&given.get("port"), &["tcp", "udp", "tcp_udp"]) else {
            continue;
        };
        let (container, port) = destination(manifest, given, Some(at), template_builder);
        for transport in protocol.split('_') {
            template_builder.ports.insert((container.clone(), port, transport.to_owned()));
            ingress
                .push(json!({"CidrIp": "0.0.0.0/0", "IpProtocol": transport, "FromPort": at, "ToPort": at}));
        }
        let (mut group, protocol) = (target_group(given, template_builder), protocol.to_ascii_uppercase());
        group["Port"] = port.into();
        group["Protocol"] = protocol.as_str().into();
        let id = attach(group, (&container, port), &given.get("healthcheck"), attachments, template_builder);
        attachments.routes.push(format!("Listener{at}"));
        template_builder.add(
            &format!("Listener{at}"),
            "ElasticLoadBalancingV2::Listener",
            json!({
                "LoadBalancerArn": reference("NetworkLoadBalancer"),
                "Protocol": protocol,
                "Port": at,
                "DefaultActions": [{"Type": "forward", "TargetGroupArn": reference(&id)}],
            }),
        );
    }
    let (target, environment, group) =
        (template_builder.target, template_builder.environment, attribute("NetworkSecurityGroup", "GroupId"));
    let description = format!("Network load balancer of {}", template_builder.full_name());
    let own =
        json!({"GroupDescription": description, "VpcId": environment.vpc, "SecurityGroupIngress": ingress});
    template_builder.add("NetworkSecurityGroup", "EC2::SecurityGroup", own);
    let admit = json!({"GroupId": target.import("EnvironmentSecurityGroup"), "IpProtocol": "-1", "SourceSecurityGroupId": group});
    template_builder.add("IngressFromNetwork", "EC2::SecurityGroupIngress", admit);
    attachments.routes.push("IngressFromNetwork".to_owned());
    let balancer =
        json!({"Type": "network", "Subnets": environment.public_subnets, "SecurityGroups": [group]});
    template_builder.add("NetworkLoadBalancer", "ElasticLoadBalancingV2::LoadBalancer", balancer);
    template_builder.output("NetworkLoadBalancerDNS", attribute("NetworkLoadBalancer", "DNSName"));
}

/// Returns the container and port that a rule or listener forwards to. `at` is the listener's own port, or `None` for a
/// rule.
fn destination(
    manifest: &Node<'_>,
    given: &Node<'_>,
    at: Option<i64>,
    template_builder: &TemplateBuilder<'_>,
) -> (String, i64) {
    let (field, main) = (given.field("target_container"), template_builder.workload.name.as_str());
    let (named, port) =
        (field.text().or_else(|| given.field("targetContainer").text()), given.field("target_port").port());
    let exposing = |port: i64| {
        template_builder.ports.iter().find(|(_, own, _)| *own == port).map(|(owner, ..)| owner.as_str())
    };
    let port = port.or_else(|| at.filter(|_| named.is_none()));
    let container = named.or_else(|| exposing(port?)).unwrap_or(main);
    let sidecar = manifest.get("sidecars").get(container);
    let declared = if container == main {
        manifest.get("image").get("port").port()
    } else {
        port_and_protocol(&sidecar.get("port"), &["tcp", "udp"]).map(|(port, _)| port)
    };
    if container != main && !sidecar.is_set() {
        field.error("names no container");
    } else if port.or(declared).is_none() {
        given.field("target_port").error(&format!("is missing, and the container {container} has no port"));
    }
    (container.to_owned(), port.or(declared).unwrap_or_default())
}

/// Returns the target group properties that are common to application and network load balancers.
fn target_group(given: &Node<'_>, template_builder: &TemplateBuilder<'_>) -> Value {
    let (health, delay) = (given.field("healthcheck"), given.field("deregistration_delay").seconds());
    let interval = health.field("interval").seconds();
    json!({
        "TargetType": "ip",
        "VpcId": template_builder.target.import("VpcId"),
        "HealthCheckPort": health.field("port").port().map(|port| port.to_string()),
        "HealthyThresholdCount": health.field("healthy_threshold").integer(),
        "UnhealthyThresholdCount": health.field("unhealthy_threshold").integer(),
        "HealthCheckIntervalSeconds": interval,
        "HealthCheckTimeoutSeconds": health.field("timeout").seconds(),
        "TargetGroupAttributes": [
            {"Key": "deregistration_delay.timeout_seconds", "Value": delay.unwrap_or(DEREGISTRATION_DELAY_S).to_string()},
            {"Key": "stickiness.enabled", "Value": given.field("stickiness").is_true().to_string()},
        ],
    })
}

/// Adds a target group for the service, and returns its logical id. The first group's health check sets the service's
/// grace period.
fn attach(
    group: Value,
    (container, port): (&str, i64),
    health: &Node<'_>,
    attachments: &mut Attachments,
    template_builder: &mut TemplateBuilder<'_>,
) -> String {
    let id = format!("TargetGroup{}", attachments.groups.len());
    template_builder.add(&id, "ElasticLoadBalancingV2::TargetGroup", group);
    attachments
        .groups
        .push(json!({"TargetGroupArn": reference(&id), "ContainerName": container, "ContainerPort": port}));
    attachments
        .grace_period_s
        .get_or_insert_with(|| health.field("grace_period").seconds().unwrap_or(GRACE_PERIOD_S));
    id
}

fn absolute(path: &str) -> String {
    format!("/{}", path.trim_start_matches('/'))
}
