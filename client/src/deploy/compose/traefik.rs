//! Says how to replace Traefik's labels. Traefik takes a container's address from Docker, which does not know it.

use std::collections::BTreeSet;

use super::{Scope, entries, text};

pub(super) fn note(scope: &mut Scope<'_>) {
    let labels = entries(&scope.value["labels"]).chain(entries(&scope.value["deploy"]["labels"]));
    let labels: Vec<(String, String)> = labels
        .filter_map(|(name, value)| Some((name.strip_prefix("traefik.")?.to_ascii_lowercase(), text(value))))
        .collect();
    let values = |suffix: &'static str| {
        labels.iter().filter(move |(name, _)| name.ends_with(suffix)).map(|(_, value)| value)
    };
    if labels.is_empty() || values("enable").any(|value| value == "false") {
        return;
    }

    let rules =
        || labels.iter().filter(|(name, _)| name.starts_with("http.routers.") && name.ends_with(".rule"));
    let arguments = |matcher| BTreeSet::from_iter(rules().flat_map(|(_, rule)| arguments(rule, matcher)));
    let hosts = Vec::from_iter(arguments("Host(")).join(", ");
    let paths = arguments("PathPrefix(");
    let port = values(".loadbalancer.server.port").next();

    let cure = match paths.iter().find(|path| **path != "/") {
        _ if hosts.is_empty() => {
            "publish its port with `ports`, or give it a domain with `x-berth.domain`".to_owned()
        }
        Some(path) => format!(
            "add `x-berth: {{paths: {{{path}: {}{}}}}}` to the service with `x-berth: {{domain: [{hosts}]}}`",
            scope.key,
            port.map(|port| format!(":{port}")).unwrap_or_default()
        ),
        None => format!(
            "set `x-berth: {{domain: [{hosts}]}}`{}",
            port.map(|port| format!(" and `expose: [{port}]`")).unwrap_or_default()
        ),
    };
    if scope.value["x-berth"]["domain"].is_null() {
        scope.note(format!(
            "Traefik cannot route by its labels, because Docker does not know the addresses of tasks. Remove Traefik, and {cure}"
        ));
    }
}

/// Returns the quoted arguments of every call of a matcher, such as the name in ``Host(`example.com`)``.
fn arguments<'a>(rule: &'a str, matcher: &'a str) -> impl Iterator<Item = &'a str> {
    let calls = rule.split(matcher).skip(1).filter_map(|rest| rest.split(')').next());
    calls.flat_map(|call| call.split(['`', '"']).skip(1).step_by(2))
}
