//! Renders logins for the routing table, and finds the settings behind a login that a proxy names.
//!
//! The login of a service belongs to its target groups, so it applies to every rule that forwards to them.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;
use berth_types::ecs::gateway::Route;
use berth_types::elbv2::LoadBalancer;
use berth_types::elbv2::login::config;
use berth_types::iam::login::Provider;
use wire::rule::Action;

use crate::state::{Installation, State};

/// With this prefix, browsers keep applications on sibling names from setting the cookie.
const SERVICE_COOKIE: &str = "__Host-BerthSession";
const HEADERS: [&str; 3] = ["x-amzn-oidc-accesstoken", "x-amzn-oidc-data", "x-amzn-oidc-identity"];

/// Returns whether any load balancer of the region has a login.
pub fn is_used(view: &State) -> bool {
    view.elb.balancers().any(|it| it.logins().next().is_some())
        || (!view.elb.balancers.is_empty() && routes(view).next().is_some())
}

/// Returns the sealed client secret of the action that `login` was rendered from.
pub fn sealed_secret<'a>(view: &'a State, login: &wire::Login) -> Option<&'a [u8]> {
    let mut all = view.elb.balancer(&login.load_balancer, view.scope())?.logins();
    let found = all.find(|(config, _)| {
        login.client == Some(action_client(config)) && login.cookie_name == config.session_cookie_name()
    });
    found.map(|(_, secret)| secret)
}

/// Returns whether `login` is the current login of a service.
pub fn is_of_service(view: &State, login: &wire::Login) -> bool {
    view.elb.balancer(&login.load_balancer, view.scope()).is_some()
        && routes(view)
            .map(|route| of_route(view, route))
            .any(|it| it.route == login.route && it.groups == login.groups)
}

/// Renders the `authenticate-oidc` action among `actions`. [`protect`] completes it.
pub(super) fn of_actions(actions: &[pb::Action]) -> Option<wire::Login> {
    config(actions).map(|config| wire::Login {
        client: Some(action_client(config)),
        cookie_name: config.session_cookie_name().to_owned(),
        on_unauthenticated: config.on_unauthenticated_request().to_owned(),
        ..wire::Login::default()
    })
}

/// Returns the login of a path that goes from the domains of `own` to `target`. The target's own login comes first.
pub(super) fn of_path(view: &State, own: &Route, target: Option<&Route>) -> Option<wire::Login> {
    match target.filter(|it| it.connector.login.is_some() && it.connector.login != own.connector.login) {
        // Two logins under one host name would overwrite each other's cookie.
        Some(target) => Some(wire::Login {
            cookie_name: format!("{SERVICE_COOKIE}{:x}", target.id),
            ..of_route(view, target)
        }),
        None => own.connector.login.is_some().then(|| of_route(view, own)),
    }
}

/// Returns the condition that matches these paths and all below them.
pub(super) fn path_is_below<'a>(paths: impl IntoIterator<Item = &'a String>) -> wire::Condition {
    let patterns = paths.into_iter().flat_map(|path| [path.clone(), format!("{path}/*")]).collect();
    wire::Condition { part: wire::Part::Path.into(), patterns, ..wire::Condition::default() }
}

/// Adds the logins of services to a load balancer's listeners, and makes every rule with a login fail closed.
pub(super) fn protect(view: &State, balancer: &LoadBalancer, listeners: &mut [wire::Listener]) {
    let protected: BTreeMap<&str, &Route> =
        routes(view).flat_map(|route| route.groups().map(|group| (group, route))).collect();
    if balancer.logins().next().is_none() && !balancer.groups().any(|group| protected.contains_key(group)) {
        return;
    }
    let mut public_paths = BTreeMap::new();
    for (key, routing) in view.gateways.routing.iter().filter(|(_, it)| !it.public_paths.is_empty()) {
        public_paths.extend(
            view.gateways.routes_of(key).map(|route| (route.arn(view.scope()), &routing.public_paths)),
        );
    }
    for listener in listeners {
        // Rules without a login may share targets with those that have one.
        listener.http.get_or_insert_default().reserved_headers.extend(HEADERS.map(str::to_owned));
        listener.shares.clear();
        for mut rule in std::mem::take(&mut listener.rules) {
            let services: Vec<&Route> = match &rule.action {
                Some(Action::Forward(to)) => to
                    .shares
                    .iter()
                    .filter_map(|it| protected.get(it.target_group.as_str()).copied())
                    .collect(),
                _ => Vec::new(),
            };
            let (own, of_target) = (rule.login.take(), services.first().map(|route| of_route(view, route)));
            let is_of_path = own.as_ref().is_some_and(|login| !login.route.is_empty());
            let Some(login) = of_target.filter(|_| !is_of_path).or(own) else {
                listener.rules.push(rule);
                continue;
            };
            if listener.tls.is_none() {
                rule.action =
                    Some(reply(403, "This service requires a login, so it is served only over HTTPS."));
            } else if services.iter().map(|route| route.id).collect::<BTreeSet<_>>().len() > 1 {
                rule.action =
                    Some(reply(503, "This rule forwards to several services that each have a login."));
            } else {
                if let Some(paths) = public_paths.get(&login.route) {
                    let conditions = rule.conditions.iter().cloned().chain([path_is_below(*paths)]).collect();
                    listener.rules.push(wire::Rule { conditions, ..rule.clone() });
                }
                require(&mut rule, wire::Login { load_balancer: listener.load_balancer.clone(), ..login });
            }
            listener.rules.push(rule);
        }
    }
}

// === impl Installation ===

impl Installation {
    /// Returns the provider for the logins of services. A public client does not qualify: whoever deploys a service
    /// at one of its redirect URIs could redeem other people's codes.
    pub fn application_provider(&self) -> Option<&Provider> {
        self.logins.provider.as_deref().filter(|provider| !provider.sealed_secret.is_empty())
    }
}

/// Moves a rule's action to where only a proxy that knows logins finds it.
fn require(rule: &mut wire::Rule, login: wire::Login) {
    let mut after = wire::AfterLogin::default();
    match rule
        .action
        .replace(reply(503, "This service requires a login, which needs a newer version of berth-proxy."))
    {
        Some(Action::Forward(forward)) => after.forward = Some(forward),
        Some(Action::Redirect(redirect)) => after.redirect = Some(redirect),
        Some(Action::Reply(reply)) => after.reply = Some(reply),
        None => {}
    }
    (rule.login, rule.after_login) = (Some(login), Some(after));
}

pub(super) fn reply(status: u32, text: &str) -> Action {
    Action::Reply(wire::Reply { status, content_type: "text/plain".to_owned(), body: format!("{text}\n") })
}

fn routes(view: &State) -> impl Iterator<Item = &Route> {
    view.gateways.routes().map(|(_, route)| route).filter(|route| route.connector.login.is_some())
}

fn of_route(view: &State, route: &Route) -> wire::Login {
    wire::Login {
        cookie_name: SERVICE_COOKIE.to_owned(),
        on_unauthenticated: "authenticate".to_owned(),
        route: route.arn(view.scope()),
        groups: route.connector.login.iter().flat_map(|login| &login.groups).cloned().collect(),
        ..wire::Login::default()
    }
}

fn action_client(config: &pb::AuthenticateConfig) -> wire::LoginClient {
    wire::LoginClient {
        issuer: config.issuer().to_owned(),
        authorization_endpoint: config.authorization_endpoint().to_owned(),
        token_endpoint: config.token_endpoint().to_owned(),
        user_info_endpoint: config.user_info_endpoint().to_owned(),
        client_id: config.client_id().to_owned(),
        scope: config.scope().to_owned(),
        extra_parameters: config.authentication_request_extra_params.clone(),
        session_s: config.session_timeout(),
        ..wire::LoginClient::default()
    }
}
