//! Formats load balancers as tables and text.

pub(crate) use berth_proto::convention::address;
use berth_proto::elb::v2::{Action, Listener, LoadBalancer, Rule, RuleCondition, TargetHealthDescription};

use crate::details::Details;
use crate::table::{Cell, Table, Visibility};

/// A load balancer with its listeners and target groups.
pub(crate) struct DescribedBalancer {
    pub(crate) balancer: LoadBalancer,
    pub(crate) ports: Vec<Port>,
    pub(crate) groups: Vec<Group>,
}

/// A listener and its rules, with the default rule last.
pub(crate) struct Port {
    pub(crate) listener: Listener,
    pub(crate) rules: Vec<Rule>,
}

/// A target group and its targets.
pub(crate) struct Group {
    pub(crate) arn: String,
    pub(crate) targets: Vec<TargetHealthDescription>,
}

/// Returns a table with one row per load balancer.
pub(crate) fn table(all: &[DescribedBalancer]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("PORTS", Visibility::Always),
        ("HEALTHY", Visibility::Always),
        ("ADDRESS", Visibility::IfRoom(1)),
    ]);
    for DescribedBalancer { balancer, ports, groups } in all {
        let named: Vec<String> = ports.iter().map(|port| port.listener.port().to_string()).collect();
        let targets = || groups.iter().flat_map(|group| &group.targets);
        let healthy = targets().filter(|target| state(target) == "healthy").count();
        table.row([
            balancer.load_balancer_name().into(),
            named.join(", ").into(),
            format!("{healthy}/{}", targets().count()).into(),
            address(balancer).into(),
        ]);
    }
    table
}

/// Describes where a dual-stack load balancer accepts IPv6 clients. Empty for other load balancers.
fn ipv6(balancer: &LoadBalancer) -> &str {
    let mut own = balancer.availability_zones.iter().flat_map(|zone| &zone.load_balancer_addresses);
    let reason = balancer.state.as_ref().and_then(|state| state.reason.as_deref());
    let shared =
        if balancer.ip_address_type().starts_with("dualstack") { "on the hosts' addresses" } else { "" };
    own.find_map(|address| address.ipv6_address.as_deref()).or(reason).unwrap_or(shared)
}

/// Returns the detail view of a load balancer, with its rules and targets.
pub(crate) fn details(described_balancer: &DescribedBalancer) -> Details {
    let balancer = &described_balancer.balancer;
    let mut details = Details::new();
    details
        .field("Name", balancer.load_balancer_name())
        .field("Address", address(balancer))
        .field("IPv6", ipv6(balancer))
        .field("DNS name", balancer.dns_name())
        .field("Scheme", balancer.scheme())
        .field("Security groups", balancer.security_groups.join(", "))
        .field("ARN", balancer.load_balancer_arn());
    let mut rules = Table::new(&[
        ("PORT", Visibility::Always),
        ("PRIORITY", Visibility::Always),
        ("CONDITIONS", Visibility::Always),
        ("ACTIONS", Visibility::Always),
    ]);
    for Port { listener, rules: of_port } in &described_balancer.ports {
        for rule in of_port {
            let conditions: Vec<String> = rule.conditions.iter().map(condition).collect();
            rules.row([
                listener.port().to_string().into(),
                rule.priority().into(),
                conditions.join(", ").into(),
                rule.actions.iter().map(action).collect::<Vec<_>>().join(", ").into(),
            ]);
        }
    }
    let mut targets = Table::new(&[
        ("TARGET GROUP", Visibility::Always),
        ("TARGET", Visibility::Always),
        ("STATE", Visibility::Always),
        ("ZONE", Visibility::IfRoom(1)),
        ("REASON", Visibility::Always),
    ]);
    for group in &described_balancer.groups {
        for one in &group.targets {
            let target = one.target.clone().unwrap_or_default();
            let health = one.target_health.clone().unwrap_or_default();
            targets.row([
                group_name(&group.arn).into(),
                format!("{}:{}", target.id(), target.port()).into(),
                Cell::status(health.state()),
                target.availability_zone().into(),
                health.description().into(),
            ]);
        }
    }
    details.table("Rules", rules).table("Targets", targets);
    details
}

fn state(target: &TargetHealthDescription) -> &str {
    target.target_health.as_ref().map_or("", |health| health.state())
}

/// Extracts a target group's name from its ARN: `web` from `…:targetgroup/web/0123456789abcdef`.
fn group_name(arn: &str) -> &str {
    arn.rsplit('/').nth(1).unwrap_or(arn)
}

fn condition(condition: &RuleCondition) -> String {
    let or = |values: &[String]| values.join(" or ");
    let patterns = condition.host_header_config.as_ref().or(condition.path_pattern_config.as_ref());
    let text = if let Some(config) = patterns {
        or(&[config.values.clone(), config.regex_values.clone()].concat())
    } else if let Some(config) = &condition.source_ip_config {
        config.ip_address_type.clone().unwrap_or_else(|| or(&config.values))
    } else if let Some(config) = &condition.http_request_method_config {
        or(&config.values)
    } else if let Some(config) = &condition.http_header_config {
        let values = or(&[config.values.clone(), config.regex_values.clone()].concat());
        return format!("header {} is {values}", config.http_header_name());
    } else {
        let pairs = condition.query_string_config.iter().flat_map(|config| &config.values);
        let pair = |pair: &berth_proto::elb::v2::QueryStringKeyValuePair| match pair.key() {
            "" => pair.value().to_owned(),
            key => format!("{key}={}", pair.value()),
        };
        or(&pairs.map(pair).collect::<Vec<_>>())
    };
    let field = match condition.field() {
        "host-header" => "host",
        "path-pattern" => "path",
        "http-request-method" => "method",
        "source-ip" => "source",
        _ => "query",
    };
    format!("{field} is {text}")
}

fn action(action: &Action) -> String {
    if let Some(check) = &action.jwt_validation_config {
        return format!("validate JWTs from {}", check.issuer());
    }
    if let Some(login) = &action.authenticate_oidc_config {
        return format!("log in with {}", login.issuer());
    }
    if let Some(to) = &action.redirect_config {
        let protocol = to.protocol().to_lowercase();
        return format!("redirect to {protocol}://{}:{}{}", to.host(), to.port(), to.path());
    }
    if let Some(fixed) = &action.fixed_response_config {
        return format!("fixed response {}", fixed.status_code());
    }
    let tuples = action.forward_config.iter().flat_map(|config| &config.target_groups);
    let shares: Vec<(&str, i32)> =
        tuples.map(|tuple| (group_name(tuple.target_group_arn()), tuple.weight())).collect();
    match shares.as_slice() {
        [(group, _)] => format!("forward to {group}"),
        several => {
            let one = |(group, weight): &(&str, i32)| format!("{group} ({weight})");
            format!("forward to {}", several.iter().map(one).collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::elb::v2::{
        FixedResponseConfig, ForwardConfig, PatternConfig, TargetDescription, TargetGroupTuple, TargetHealth,
    };

    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn details_show_the_rules_and_why_a_target_is_unhealthy() {
        let arn = "arn:aws:elasticloadbalancing:r:0:targetgroup/web/0123";
        let path = RuleCondition {
            field: Some("path-pattern".into()),
            path_pattern_config: Some(PatternConfig { values: vec!["/a/*".into()], ..Default::default() }),
            ..Default::default()
        };
        let tuple = TargetGroupTuple { target_group_arn: Some(arn.into()), weight: Some(1) };
        let forward = Action {
            forward_config: Some(ForwardConfig { target_groups: vec![tuple], ..Default::default() }),
            ..Default::default()
        };
        let fixed = FixedResponseConfig { status_code: Some("404".into()), ..Default::default() };
        let response = Action { fixed_response_config: Some(fixed), ..Default::default() };
        let rule = |priority: &str, conditions, action| Rule {
            priority: Some(priority.into()),
            conditions,
            actions: vec![action],
            ..Default::default()
        };
        let target = TargetHealthDescription {
            target: Some(TargetDescription {
                id: Some("10.0.0.1".into()),
                port: Some(80),
                ..Default::default()
            }),
            target_health: Some(TargetHealth {
                state: Some("unhealthy".into()),
                description: Some("Health checks failed with these codes: [503]".into()),
                ..Default::default()
            }),
            ..Default::default()
        };
        let known = DescribedBalancer {
            balancer: LoadBalancer { load_balancer_name: Some("shop".into()), ..Default::default() },
            ports: vec![Port {
                listener: Listener { port: Some(80), ..Default::default() },
                rules: vec![rule("5", vec![path], forward), rule("default", Vec::new(), response)],
            }],
            groups: vec![Group { arn: arn.into(), targets: vec![target] }],
        };
        let text = details(&known).render(RenderOptions::default());
        for expected in
            ["path is /a/*", "forward to web", "fixed response 404", "10.0.0.1:80", "codes: [503]"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(table(&[known]).render(RenderOptions::default()).contains("0/1"));
    }
}
