//! Makes the domains of a service match its file. Domains that were added by hand are left alone.

use std::time::Duration;

use berth_proto::admin::v1 as pb;

use super::deployed::is_unavailable;
use super::manifest::{DesiredService, Manifest};
use crate::context::{Context, Session};
use crate::domain::{add, list, settle};
use crate::failure::Failure;

/// The ports of the hosts that all domains share.
pub(super) const PORTS: [i32; 2] = [80, 443];
/// Source: `AddDomains`.
const NAMES_PER_REQUEST: usize = 20;

pub(super) async fn matches(session: &Session, wanted: &DesiredService) -> Result<bool, Failure> {
    let (known, routing) = from_file(session, wanted).await?;
    let is_right = |it: &pb::Domain| {
        wanted.domains.contains(&it.name)
            && it.dns_validation == wanted.has_dns_validation
            && it.redirect_to == wanted.redirects.get(&it.name).map_or("", String::as_str)
            && ["ACTIVE", "PENDING"].contains(&it.status.as_str())
    };
    Ok(known.len() == wanted.domains.len() && known.iter().all(is_right) && routing == wanted.routing)
}

/// Frees the names that move to another service of the file, and checks all names before a port is closed for them.
pub(super) async fn release(session: &Session, changed: &[&DesiredService]) -> Result<(), Failure> {
    if changed.iter().all(|wanted| wanted.domains.is_empty()) {
        return Ok(());
    }
    for wanted in changed {
        remove(session, wanted, |it| changed.iter().any(|other| other.domains.contains(&it.name))).await?;
    }
    for wanted in changed {
        match prepare(session, wanted).await {
            // The project may be about to give up port 80 or 443.
            Err(failure) if failure.is("ResourceInUseException") => {}
            result => result?,
        }
    }
    Ok(())
}

/// Gives the cluster the gateway that the service's connector needs.
pub(super) async fn prepare(session: &Session, wanted: &DesiredService) -> Result<(), Failure> {
    if wanted.domains.is_empty() && wanted.request.gateway_connectors.iter().any(|it| it.paths_only()) {
        // Older controllers reject a request without names. They would ignore `pathsOnly`, and serve all paths.
        let (cluster, service) = (session.cluster.clone(), wanted.request.service_name().to_owned());
        session
            .client
            .call(pb::AddDomainsRequest { cluster, service, prepare_only: true, ..Default::default() })
            .await?;
    }
    let login = wanted.request.gateway_connectors.first().and_then(|connector| connector.login.as_ref());
    Box::pin(crate::domain::check_login(session, login)).await?;
    for request in requests(session, wanted) {
        session.client.call(pb::AddDomainsRequest { prepare_only: true, ..request }).await?;
    }
    Ok(())
}

pub(super) async fn put(session: &Session, wanted: &DesiredService) -> Result<(), Failure> {
    for request in requests(session, wanted) {
        add(session, request).await?;
    }
    if from_file(session, wanted).await?.1 != wanted.routing {
        let (cluster, service) = (session.cluster.clone(), wanted.request.service_name().to_owned());
        let routing =
            Some(pb::DomainRouting { from_file: true, ..wanted.routing.clone().unwrap_or_default() });
        session.client.call(pb::UpdateDomainRoutingRequest { cluster, service, routing }).await?;
    }
    remove(session, wanted, |_| true).await
}

/// Reports the URLs and the missing DNS records. With a timeout, waits for the certificates first.
pub(super) async fn finish(
    context: &Context,
    session: &Session,
    manifest: &Manifest,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    for wanted in manifest.services.iter().filter(|wanted| !wanted.is_one_off && !wanted.domains.is_empty()) {
        let name = wanted.request.service_name();
        for domain in settle(context, session, name, &wanted.domains, timeout).await?.domains {
            context.reporter.note(&match domain.redirect_to.as_str() {
                "" => format!("{name} is published at {}", domain.url),
                other => format!("{} redirects to {other}", domain.url),
            });
        }
    }
    Ok(())
}

/// Removes the domains that have left the service in the file, and that `is_due` selects.
async fn remove(
    session: &Session,
    wanted: &DesiredService,
    is_due: impl Fn(&pb::Domain) -> bool,
) -> Result<(), Failure> {
    for known in from_file(session, wanted).await?.0 {
        if !wanted.domains.contains(&known.name) && is_due(&known) {
            let pb::Domain { cluster, service, name, .. } = known;
            session.client.call(pb::RemoveDomainsRequest { cluster, service, names: vec![name] }).await?;
        }
    }
    Ok(())
}

/// Returns the domains and the routing settings that a file has given the service.
async fn from_file(
    session: &Session,
    wanted: &DesiredService,
) -> Result<(Vec<pb::Domain>, Option<pb::DomainRouting>), Failure> {
    match session.client.call(list(session, wanted.request.service_name())).await {
        Ok(found) => Ok((
            found.domains.into_iter().filter(|domain| domain.from_file).collect(),
            found.routing.into_values().find(|routing| routing.from_file),
        )),
        Err(failure) if failure.is("ServiceNotFoundException") => Ok(Default::default()),
        Err(failure) if wanted.domains.is_empty() && is_unavailable(&failure) => Ok(Default::default()),
        Err(failure) => Err(failure),
    }
}

fn requests(session: &Session, wanted: &DesiredService) -> Vec<pb::AddDomainsRequest> {
    let request = |names: &[String]| pb::AddDomainsRequest {
        cluster: session.cluster.clone(),
        service: wanted.request.service_name().to_owned(),
        names: names.to_vec(),
        redirect_to: names.first().and_then(|name| wanted.redirects.get(name)).cloned(),
        dns_validation: wanted.has_dns_validation,
        from_file: true,
        ..pb::AddDomainsRequest::default()
    };
    let (redirected, served): (Vec<_>, Vec<_>) =
        wanted.domains.iter().cloned().partition(|name| wanted.redirects.contains_key(name));
    served.chunks(NAMES_PER_REQUEST).chain(redirected.chunks(NAMES_PER_REQUEST)).map(request).collect()
}
