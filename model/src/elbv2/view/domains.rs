//! Derives the routing rules of domains from those of their services' gateway routes.

use std::cmp::Reverse;

use berth_proto::traffic::v1 as wire;

use crate::ecs::domain::{Domain, HTTP_PORT, HTTPS_PORT};
use crate::elbv2::{Listener, LoadBalancer, Rule};
use crate::state::State;

/// Returns the rules that follow a listener's own. `render` converts a stored rule with its priority.
pub(super) fn rules(
    view: &State,
    balancer: &LoadBalancer,
    listener: &Listener,
    render: impl Fn(u32, &Rule) -> wire::Rule,
) -> Vec<wire::Rule> {
    let is_secure = match (listener.port, listener.spec.protocol()) {
        (HTTPS_PORT, "HTTPS") => true,
        (HTTP_PORT, "HTTP") => false,
        _ => return Vec::new(),
    };
    let is_here =
        |domain: &&Domain| view.gateway_balancer(&domain.gateway).is_some_and(|it| it.id == balancer.id);
    let mut domains: Vec<&Domain> = view.gateways().domains().filter(is_here).collect();
    if !is_secure {
        return (!domains.is_empty()).then(|| redirect(&domains)).into_iter().collect();
    }
    // The most specific name wins.
    domains.sort_by_key(|domain| (domain.name.starts_with('*'), Reverse(domain.name.len())));
    let mut rules: Vec<wire::Rule> = Vec::new();
    for domain in domains {
        // The test rule comes before the production rule.
        for arn in view.gateways().route_of(domain).into_iter().flat_map(|route| route.rules()).rev() {
            let Some((_, own, Some(priority))) = view.elb().rule(arn, view.scope()) else { continue };
            let Some(mut rule) = own.rules.get(&priority).map(|rule| render(priority, rule)) else {
                continue;
            };
            rule.conditions.retain(|condition| condition.part() != wire::Part::Host);
            rule.conditions.insert(0, host_is(&[domain]));
            rules.push(rule);
        }
        // Otherwise the wildcard of another service would get the requests that no rule of the domain matches.
        let conditions = vec![host_is(&[domain])];
        if rules.last().is_none_or(|last| last.conditions != conditions) {
            let reply = wire::Reply {
                status: 503,
                content_type: "text/plain".to_owned(),
                body: "Service Unavailable\n".to_owned(),
            };
            rules.push(wire::Rule {
                conditions,
                action: Some(wire::rule::Action::Reply(reply)),
                ..wire::Rule::default()
            });
        }
    }
    rules
}

// === impl State ===

impl State {
    /// Returns the load balancer of the named gateway.
    pub(crate) fn gateway_balancer(&self, gateway: &str) -> Option<&LoadBalancer> {
        self.elb().balancer(self.gateways().gateway(gateway)?.balancer.as_deref()?, self.scope())
    }
}

fn host_is(domains: &[&Domain]) -> wire::Condition {
    let patterns = domains.iter().map(|domain| domain.name.clone()).collect();
    wire::Condition { part: wire::Part::Host.into(), patterns, ..wire::Condition::default() }
}

fn redirect(domains: &[&Domain]) -> wire::Rule {
    let action = wire::rule::Action::Redirect(wire::Redirect {
        status: 301,
        protocol: "HTTPS".to_owned(),
        host: "#{host}".to_owned(),
        port: HTTPS_PORT.to_string(),
        path: "/#{path}".to_owned(),
        query: "#{query}".to_owned(),
    });
    wire::Rule { conditions: vec![host_is(domains)], action: Some(action), ..wire::Rule::default() }
}
