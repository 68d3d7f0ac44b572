//! Describes domains: their status, their certificates and the DNS records that they need.

use core::net::Ipv6Addr;
use std::collections::BTreeSet;

use berth_proto::admin::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::{Installation, State};
use berth_types::acm::Certificate;
use berth_types::acm::settings::{challenge_name, delegated_name, is_localhost};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::domain::{Domain, HTTPS_PORT};
use berth_types::ecs::gateway::path_service;
use berth_types::elbv2::address::Audience;

use crate::ecs::service;

/// How many of the hosts' addresses are suggested for an A record.
const SUGGESTED_ADDRESSES: usize = 8;

/// Serves ListDomains, without looking up the records. Also returns all addresses that are right for a record.
pub fn list(
    request: &pb::ListDomainsRequest,
    (whole, view): (&Installation, &State),
    acme: &pb::AcmeSettings,
    now: Timestamp,
) -> Result<(Vec<pb::Domain>, BTreeSet<String>), ApiError> {
    let cluster = &name::active_cluster(Some(&request.cluster), view)?.name;
    let only = match request.service.as_str() {
        "" => None,
        name => Some(&service::find(Some(&request.cluster), Some(name), view)?.key),
    };
    let addresses = addresses(view, acme);
    let (ipv6, ipv4): (Vec<String>, Vec<String>) = addresses.iter().cloned().partition(|it| is_ipv6(it));
    // A private address is wrong advice for a public name, so it is suggested only if the operator has set it.
    let suggested = ipv4.iter().filter(|it| acme.public_addresses.contains(it) || !is_private(it));
    let suggested: Vec<String> = suggested.take(SUGGESTED_ADDRESSES).cloned().collect();
    let is_wanted =
        |it: &&Domain| it.service.cluster == *cluster && only.is_none_or(|key| it.service == *key);
    let render = |domain: &Domain| {
        let certificate = view.certificate(&domain.certificate);
        let (status, status_reason) = status(domain, view, acme, now);
        let address =
            (!is_localhost(&domain.name)).then(|| record(domain.name.clone(), "A", suggested.clone()));
        // ACME servers and clients try an AAAA record first, so a check also looks for one that nobody has asked for.
        let ipv6 = Some(ipv6_record(domain, &ipv6, view))
            .filter(|it| address.is_some() && (request.check_dns || !it.values.is_empty()));
        let request = certificate.and_then(|it| it.request.as_ref()).filter(|_| acme.enabled);
        let delegated = request.into_iter().flat_map(|request| request.delegated_names(&acme.dns_zone));
        let validation = delegated.map(|name| {
            record(
                challenge_name(name),
                "CNAME",
                vec![delegated_name(name, &acme.dns_zone, whole.cluster_id())],
            )
        });
        pb::Domain {
            name: domain.name.clone(),
            cluster: cluster.to_string(),
            service: domain.service.name.to_string(),
            url: format!("https://{}", domain.name),
            status: status.to_owned(),
            status_reason,
            certificate_arn: domain.certificate.clone(),
            certificate_source: certificate.map_or("", source).to_owned(),
            expires_at: certificate.and_then(|it| it.spec.not_after),
            records: address.into_iter().chain(validation).chain(ipv6).collect(),
            from_file: domain.is_from_file,
            dns_validation: domain.has_dns_validation,
            redirect_to: domain.redirect_to.clone().unwrap_or_default(),
            in_maintenance: view.gateways().maintenance.contains_key(&domain.service),
            requires_login: view
                .gateways()
                .route_of(domain)
                .is_some_and(|route| route.connector.login.is_some()),
        }
    };
    let domains = view.gateways().domains().filter(is_wanted).map(render).collect();
    Ok((domains, addresses))
}

/// Records the result of a lookup. Every value must be right, because a client may pick any of them. Hosts that
/// are known only by private addresses, as rented ones usually are, may have any public address.
pub fn judge(record: &mut pb::DomainRecord, found: Vec<String>, addresses: &BTreeSet<String>) {
    let is_public_unknown = match record.r#type.as_str() {
        "A" => addresses.iter().all(|it| is_private(it) || is_ipv6(it)),
        "AAAA" => record.values.is_empty(),
        _ => false,
    };
    let is_right = |value: &String| {
        record.values.contains(value)
            || addresses.contains(value)
            || (is_public_unknown && !is_private(value))
    };
    let status = match record.ipv4_only_load_balancer.is_empty() && found.iter().all(is_right) {
        _ if found.is_empty() => "MISSING",
        true => "FOUND",
        false => "DIFFERENT",
    };
    (record.status, record.found) = (status.to_owned(), found);
}

/// Returns whether a checked record is worth showing. An optional record that does not exist is not.
pub fn is_relevant(record: &pb::DomainRecord) -> bool {
    record.r#type != "AAAA" || !record.values.is_empty() || !record.found.is_empty()
}

fn ipv6_record(domain: &Domain, addresses: &[String], view: &State) -> pb::DomainRecord {
    let mut record = record(domain.name.clone(), "AAAA", Vec::new());
    match view.gateways().route_of(domain).and_then(|route| view.gateway_balancer(&route.gateway)) {
        Some(balancer) if !balancer.is_dualstack() => {
            record.ipv4_only_load_balancer = balancer.arn(view.scope())
        }
        _ => record.values = addresses.iter().take(SUGGESTED_ADDRESSES).cloned().collect(),
    }
    record
}

fn is_ipv6(address: &str) -> bool {
    address.contains(':')
}

fn is_private(address: &str) -> bool {
    address.parse().is_ok_and(|it| Audience::Internal.may_reach(it) || Audience::Loopback.may_reach(it))
}

fn addresses(view: &State, acme: &pb::AcmeSettings) -> BTreeSet<String> {
    let canonical =
        |text: &String| text.parse::<Ipv6Addr>().map_or_else(|_| text.clone(), |it| it.to_string());
    let given = acme.public_addresses.iter().map(canonical);
    if !acme.public_addresses.iter().all(|it| is_ipv6(it)) {
        return given.collect();
    }
    let floating =
        view.ingress.settings.program.as_ref().and_then(|program| program.options.get("floating-ip"));
    if let Some(floating) = floating {
        return floating.split(',').map(str::to_owned).chain(given).collect();
    }
    let hosts = view.instances().filter(|host| host.status != InstanceStatus::Inactive);
    let addresses = hosts.filter_map(|host| host.address.or_else(|| host.network.map(|place| place.address)));
    addresses.map(|address| address.to_string()).chain(given).collect()
}

fn record(name: String, kind: &str, values: Vec<String>) -> pb::DomainRecord {
    pb::DomainRecord {
        name,
        r#type: kind.to_owned(),
        values,
        status: "UNCHECKED".to_owned(),
        ..Default::default()
    }
}

fn source(certificate: &Certificate) -> &'static str {
    match &certificate.request {
        None => "IMPORTED",
        Some(request) if request.is_private => "PRIVATE_CA",
        Some(_) => "ACME",
    }
}

fn status(domain: &Domain, view: &State, acme: &pb::AcmeSettings, now: Timestamp) -> (&'static str, String) {
    let Some(certificate) = view.certificate(&domain.certificate).filter(|_| is_routed(domain, view)) else {
        let text = "The service has left its gateway, as after a rollback to a revision without one, or the gateway's \
                    load balancer was changed. Add the domain again.";
        return ("NO_ROUTE", text.to_owned());
    };
    let reason = match certificate.failure() {
        Some(failure) if acme.enabled => failure.reason.clone(),
        _ if !acme.enabled && source(certificate) == "ACME" => {
            "ACME is disabled, so the certificate is neither ordered nor renewed.".to_owned()
        }
        _ => String::new(),
    };
    let is_awaited = !certificate.is_issued() || (acme.enabled && certificate.must_move_to(&acme.directory));
    let status = match is_awaited {
        true if reason.is_empty() => "PENDING",
        true => "FAILED",
        false if certificate.has_expired(now) => "EXPIRED",
        false => "ACTIVE",
    };
    (status, if reason.is_empty() { unrouted_path(domain, view).unwrap_or_default() } else { reason })
}

/// Describes a path of the domain whose service or port is not behind the gateway.
pub(crate) fn unrouted_path(domain: &Domain, view: &State) -> Option<String> {
    let (tables, owner) = (view.gateways(), &domain.service);
    let mut paths = tables.routing.get(owner).filter(|_| domain.redirect_to.is_none())?.paths.iter();
    let (path, target) =
        paths.find(|(_, target)| tables.route_of_path(owner, &domain.gateway, target).is_none())?;
    Some(format!(
        "Requests for {path} get 503, because {} is not deployed behind the gateway. Deploy its project again, or run \
         `berth domain route {}`.",
        path_service(owner, target).name,
        owner.name
    ))
}

pub(crate) fn is_routed(domain: &Domain, view: &State) -> bool {
    let rule =
        view.gateways().route_of(domain).and_then(|route| view.elb().rule(route.rules()[0], view.scope()));
    let mut listeners = rule.into_iter().flat_map(|(balancer, ..)| &balancer.listeners);
    listeners.any(|it| it.port == HTTPS_PORT && it.certificates().any(|arn| arn == domain.certificate))
}
