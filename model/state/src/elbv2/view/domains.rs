//! Derives the routing rules of domains from those of their services' gateway routes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use berth_proto::convention::page;
use berth_proto::traffic::v1 as wire;
use berth_types::ecs::domain::{Domain, HTTP_PORT, HTTPS_PORT};
use berth_types::ecs::gateway::Route;
use berth_types::elbv2::{Listener, LoadBalancer, Rule};
use wire::rule::Action;

use super::login::{self, path_is_below};
use crate::state::State;

/// Converts a stored rule with its priority.
type Render<'a> = &'a dyn Fn(u32, &Rule) -> wire::Rule;

/// Returns the rules that follow a listener's own.
pub(super) fn rules(
    view: &State,
    balancer: &LoadBalancer,
    listener: &Listener,
    render: Render<'_>,
) -> Vec<wire::Rule> {
    let is_secure = match (listener.port, listener.spec.protocol()) {
        (HTTPS_PORT, "HTTPS") => true,
        (HTTP_PORT, "HTTP") => false,
        _ => return Vec::new(),
    };
    let is_here =
        |domain: &&Domain| view.gateway_balancer(&domain.gateway).is_some_and(|it| it.id == balancer.id);
    let mut domains: Vec<&Domain> = view.gateways().domains().filter(is_here).collect();
    // The most specific name wins.
    domains.sort_by_key(|it| {
        (it.name.starts_with('*').then_some(Reverse(it.name.len())), &it.service, &it.redirect_to)
    });
    let mut rules = Vec::new();
    for alike in
        domains.chunk_by(|one, other| one.service == other.service && one.redirect_to == other.redirect_to)
    {
        let (domain, tables) = (alike[0], view.gateways());
        let allows_http = tables.routing.get(&domain.service).is_some_and(|routing| routing.allow_http)
            && tables.route_of(domain).is_some_and(|route| route.connector.login.is_none());
        match &domain.redirect_to {
            Some(name) => rules.push(redirect(alike, name)),
            None if is_secure || allows_http => rules.extend(forwarding(view, alike, render)),
            None => rules.push(redirect(alike, "#{host}")),
        }
    }
    rules
}

/// Applies the routing settings to the generated names of services. A port that serves only paths has no such name.
pub(super) fn adjust_generated_names(view: &State, listeners: &mut [wire::Listener]) {
    let (tables, mut hidden, mut timeouts) = (view.gateways(), BTreeSet::new(), BTreeMap::new());
    for (key, route) in tables.routes() {
        hidden.extend(route.connector.paths_only().then_some(&route.host));
        timeouts.extend(tables.routing.get(key).map(|routing| (&route.host, routing.timeout_seconds)));
    }
    for listener in listeners {
        listener.rules.retain_mut(|rule| {
            let host = rule.conditions.iter().find(|condition| condition.part() == wire::Part::Host);
            let Some([name]) = host.map(|condition| &condition.patterns[..]) else { return true };
            rule.idle_timeout_s = timeouts.get(name).copied().unwrap_or(rule.idle_timeout_s);
            !hidden.contains(name)
        });
    }
}

// === impl State ===

impl State {
    /// Returns the load balancer of the named gateway.
    pub fn gateway_balancer(&self, gateway: &str) -> Option<&LoadBalancer> {
        self.elb().balancer(self.gateways().gateway(gateway)?.balancer.as_deref()?, self.scope())
    }
}

/// Returns the rules for domains of one service.
fn forwarding(view: &State, domains: &[&Domain], render: Render<'_>) -> Vec<wire::Rule> {
    let (domain, tables, mut rules) = (domains[0], view.gateways(), Vec::new());
    if let Some(own_page) = tables.maintenance.get(&domain.service) {
        let body = if own_page.is_empty() { page::maintenance() } else { own_page.to_string() };
        return vec![unavailable(&[host_is(domains)], body)];
    }
    let (own, routing) = (tables.route_of(domain), tables.routing.get(&domain.service));
    // The login is a setting of the domain's own route, so no path is served without that route.
    if let Some((own, routing)) = own.zip(routing) {
        // A path sorts before those below it, which must come first.
        for (path, target) in routing.paths.iter().rev() {
            let route = tables.route_of_path(&domain.service, &domain.gateway, target);
            let login = login::of_path(view, own, route);
            let found = through(view, route, &[host_is(domains), path_is_below([path])], render);
            rules.extend(
                found.into_iter().map(|rule| wire::Rule { login: login.clone().or(rule.login), ..rule }),
            );
        }
    }
    rules.extend(through(view, own, &[host_is(domains)], render));
    for rule in &mut rules {
        rule.idle_timeout_s = routing.map_or(0, |routing| routing.timeout_seconds);
    }
    rules
}

/// Returns the rules of a route, with `conditions` instead of its generated name.
fn through(
    view: &State,
    route: Option<&Route>,
    conditions: &[wire::Condition],
    render: Render<'_>,
) -> Vec<wire::Rule> {
    let mut rules: Vec<wire::Rule> = Vec::new();
    // The test rule comes before the production rule.
    for arn in route.into_iter().flat_map(Route::rules).rev() {
        let Some((_, own, Some(priority))) = view.elb().rule(arn, view.scope()) else { continue };
        let Some(mut rule) = own.rules.get(&priority).map(|rule| render(priority, rule)) else { continue };
        rule.conditions.retain(|condition| condition.part() != wire::Part::Host);
        rule.conditions.splice(..0, conditions.iter().cloned());
        rules.push(rule);
    }
    // Otherwise the wildcard of another service would get the requests that no rule of the route matches.
    if rules.last().is_none_or(|last| last.conditions != conditions) {
        rules.push(unavailable(conditions, page::unavailable()));
    }
    rules
}

/// Returns a rule that responds with a page and the status 503, which keeps the page out of caches and search engines.
fn unavailable(conditions: &[wire::Condition], body: String) -> wire::Rule {
    let action = Action::Reply(wire::Reply { status: 503, content_type: page::HTML.to_owned(), body });
    wire::Rule { conditions: conditions.to_vec(), action: Some(action), ..wire::Rule::default() }
}

fn host_is(domains: &[&Domain]) -> wire::Condition {
    let patterns = domains.iter().map(|domain| domain.name.clone()).collect();
    wire::Condition { part: wire::Part::Host.into(), patterns, ..wire::Condition::default() }
}

fn redirect(domains: &[&Domain], host: &str) -> wire::Rule {
    let action = Action::Redirect(wire::Redirect {
        status: 301,
        protocol: "HTTPS".to_owned(),
        host: host.to_owned(),
        port: HTTPS_PORT.to_string(),
        path: "/#{path}".to_owned(),
        query: "#{query}".to_owned(),
    });
    wire::Rule { conditions: vec![host_is(domains)], action: Some(action), ..wire::Rule::default() }
}
