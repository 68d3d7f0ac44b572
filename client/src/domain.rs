//! Adds domains to a service, and waits for their certificates.

use std::time::Duration;

use berth_proto::admin::v1::{self as pb, Domain, DomainRecord, StartLoginRequest};
use berth_proto::ecs::v1::GatewayConnectorLogin;
use tokio::time::{Instant, sleep};

use crate::context::{Context, Session};
use crate::failure::Failure;
pub use crate::syntax::path_target;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Adds domains, and fails if older controllers have ignored their redirect.
pub async fn add(session: &Session, request: pb::AddDomainsRequest) -> Result<(), Failure> {
    let redirects = !request.redirect_to().is_empty();
    let added = session.client.call(request).await?.domains;
    if redirects && added.iter().all(|domain| domain.redirect_to.is_empty()) {
        return Err(Failure::rejected(
            "the controllers are too old for redirects, so they serve the name instead",
        )
        .hint("run `berth upgrade`"));
    }
    Ok(())
}

pub fn list(session: &Session, service: &str) -> pb::ListDomainsRequest {
    pb::ListDomainsRequest { cluster: session.cluster.clone(), service: service.to_owned(), check_dns: false }
}

/// Changes the routing settings of a service, and keeps those that `changes` does not name.
pub async fn change_routing(
    session: &Session,
    service: &str,
    changes: &pb::DomainRoutingChanges,
) -> Result<pb::DomainsResponse, Failure> {
    let known = session.client.call(list(session, service)).await?;
    if known.domains.is_empty() && !changes.paths.is_empty() {
        return Err(Failure::usage(format!("--path needs a domain, and {service} has none"))
            .hint(format!("add one with `berth domain add {service} NAME`")));
    }
    let routing = merged_routing(known, changes);
    if routing.from_file {
        return Err(Failure::rejected(format!("the routing of {service} comes from a Compose file"))
            .hint("change its `x-berth`, and deploy the project again"));
    }
    let (cluster, service) = (session.cluster.clone(), service.to_owned());
    session.client.call(pb::UpdateDomainRoutingRequest { cluster, service, routing: Some(routing) }).await
}

#[doc(hidden)]
pub fn merged_routing(known: pb::DomainsResponse, changes: &pb::DomainRoutingChanges) -> pb::DomainRouting {
    let mut routing = known.routing.into_values().next().unwrap_or_default();
    routing.paths.retain(|path, _| !changes.removed_paths.contains(path));
    routing.paths.extend(changes.paths.clone());
    routing
        .public_paths
        .retain(|path| !changes.removed_paths.contains(path) && !changes.public_paths.contains(path));
    routing.public_paths.extend_from_slice(&changes.public_paths);
    routing.timeout_seconds = changes.timeout_seconds.unwrap_or(routing.timeout_seconds);
    routing.allow_http = changes.allow_http.unwrap_or(routing.allow_http);
    routing
}

/// Waits up to `timeout` for the certificates of `names`, and notes what the user still has to do.
pub async fn settle(
    context: &Context,
    session: &Session,
    service: &str,
    names: &[String],
    timeout: Option<Duration>,
) -> Result<pb::DomainsResponse, Failure> {
    let read = async |check_dns: bool| {
        let mut found =
            session.client.call(pb::ListDomainsRequest { check_dns, ..list(session, service) }).await?;
        found.domains.retain(|domain| names.iter().any(|name| name.eq_ignore_ascii_case(&domain.name)));
        Ok::<_, Failure>(found)
    };
    let (began, mut awaited) = (Instant::now(), String::new());
    while timeout.is_some_and(|timeout| began.elapsed() < timeout) {
        let Some(pending) = read(false).await?.domains.into_iter().find(|it| it.status == "PENDING") else {
            break;
        };
        if pending.name != awaited {
            awaited = pending.name;
            context.reporter.note(&format!("Waiting for the certificate of {awaited}."));
        }
        sleep(POLL_INTERVAL).await;
    }
    let found = read(true).await?;
    advice(&found.domains).iter().for_each(|line| context.reporter.note(line));
    let Some(domain) = found.domains.iter().find(|it| timeout.is_some() && it.status != "ACTIVE") else {
        return Ok(found);
    };
    let failure = match domain.status.as_str() {
        "PENDING" => Failure::timed_out(format!("the certificate of {} is not issued yet", domain.name)),
        _ => Failure::wait_failed(format!("{} has no valid certificate or no route", domain.name)),
    };
    Err(failure
        .hint("the domain is added, and failed orders are retried: `berth domain list` shows its status"))
}

/// Converts a timeout to whole seconds. Less than one must not become 0, which means the default.
pub fn timeout_seconds(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// Checks that the cluster has single sign-on. Older controllers would ignore the login, and serve everyone.
pub async fn check_login(session: &Session, login: Option<&GatewayConnectorLogin>) -> Result<(), Failure> {
    if !login.is_some_and(GatewayConnectorLogin::enabled) {
        return Ok(());
    }
    // Anyone may make this call. It stores nothing, and does not contact the provider.
    let request = StartLoginRequest { redirect_uri: "http://127.0.0.1:1024/callback".to_owned() };
    session.client.call(request).await.map(drop).map_err(|failure| {
        failure.hint(
            "a login needs up-to-date controllers and `berth sso configure`: see docs/network/authentication.md",
        )
    })
}

pub fn advice(domains: &[Domain]) -> Vec<String> {
    let mut lines = Vec::new();
    for domain in domains {
        if !domain.status_reason.is_empty() {
            lines.push(format!("{}: {}", domain.name, domain.status_reason));
        }
        if domain.in_maintenance && domain.redirect_to.is_empty() {
            lines.push(format!(
                "{} shows its maintenance page. End that with `berth domain maintenance {} off`.",
                domain.name, domain.service
            ));
        }
        lines.extend(domain.records.iter().filter_map(record_advice));
    }
    let is_private = |it: &Domain| it.certificate_source == "PRIVATE_CA" && !it.name.ends_with(".localhost");
    if domains.iter().any(|it| is_private(it) && it.status != "FAILED") {
        lines.push(
            "Browsers do not trust Berth's private CA. `berth acme enable` replaces its certificates."
                .to_owned(),
        );
    }
    // Parts of these texts come from outside servers.
    lines.iter().map(|line| line.replace(char::is_control, " ")).collect()
}

fn record_advice(record: &DomainRecord) -> Option<String> {
    let values = if record.values.is_empty() {
        "<public address of a host>".to_owned()
    } else {
        record.values.join(" or ")
    };
    let (wanted, found) = (format!("{} {} {values}", record.name, record.r#type), record.found.join(", "));
    Some(match record.status.as_str() {
        "FOUND" => return None,
        "MISSING" => format!("Missing DNS record: {wanted}"),
        "DIFFERENT" if !record.ipv4_only_load_balancer.is_empty() => format!(
            "{} has the AAAA record {found}, but its gateway accepts only IPv4. Remove the record, or run `aws elbv2 \
             set-ip-address-type --ip-address-type dualstack --load-balancer-arn {}`.",
            record.name, record.ipv4_only_load_balancer
        ),
        "DIFFERENT" if record.r#type != "CNAME" => format!(
            "Expected DNS record: {wanted}, but found {found}. If that reaches the hosts, as with NAT, set it with \
             `berth acme set --public-addresses`."
        ),
        "DIFFERENT" => format!("Expected DNS record: {wanted}, but found {found}"),
        _ => format!("Needed DNS record: {wanted} (not checked: {})", record.error),
    })
}
