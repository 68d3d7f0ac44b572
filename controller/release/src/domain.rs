//! Makes the domains of a service match its file. Domains that were added by hand are left alone.

use berth_proto::admin::v1 as pb;

use crate::desired::Requested as _;
use berth_client::Failure;
use berth_client::Session;
use berth_client::deploy::deployed::is_unavailable;
use berth_client::domain::{add, list};
use berth_proto::admin::v1::ProjectService;

/// Source: `AddDomains`.
const NAMES_PER_REQUEST: usize = 20;

/// The domains and the routing settings that a file has given a service.
pub(crate) type FromFile = (Vec<pb::Domain>, Option<pb::DomainRouting>);

pub(crate) fn matches(wanted: &ProjectService, (known, routing): &FromFile) -> bool {
    let is_right = |it: &pb::Domain| {
        wanted.domains.contains(&it.name)
            && it.dns_validation == wanted.dns_validation
            && it.redirect_to == wanted.redirects.get(&it.name).map_or("", String::as_str)
            && ["ACTIVE", "PENDING"].contains(&it.status.as_str())
    };
    known.len() == wanted.domains.len() && known.iter().all(is_right) && *routing == wanted.routing
}

/// Frees the names that move to another service of the file, and checks all names before a port is closed for them.
pub(crate) async fn release(session: &Session, changed: &[&ProjectService]) -> Result<(), Failure> {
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
pub(crate) async fn prepare(session: &Session, wanted: &ProjectService) -> Result<(), Failure> {
    if wanted.domains.is_empty() && wanted.request().gateway_connectors.iter().any(|it| it.paths_only()) {
        let (cluster, service) = (session.cluster.clone(), wanted.name().to_owned());
        session
            .client
            .call(pb::AddDomainsRequest { cluster, service, prepare_only: true, ..Default::default() })
            .await?;
    }
    let login = wanted.request().gateway_connectors.first().and_then(|connector| connector.login.as_ref());
    Box::pin(berth_client::domain::check_login(session, login)).await?;
    for request in requests(session, wanted) {
        session.client.call(pb::AddDomainsRequest { prepare_only: true, ..request }).await?;
    }
    Ok(())
}

pub(crate) async fn put(session: &Session, wanted: &ProjectService) -> Result<(), Failure> {
    for request in requests(session, wanted) {
        add(session, request).await?;
    }
    if from_file(session, wanted).await?.1 != wanted.routing {
        let (cluster, service) = (session.cluster.clone(), wanted.name().to_owned());
        let routing =
            Some(pb::DomainRouting { from_file: true, ..wanted.routing.clone().unwrap_or_default() });
        session.client.call(pb::UpdateDomainRoutingRequest { cluster, service, routing }).await?;
    }
    remove(session, wanted, |_| true).await
}

/// Removes the domains that have left the service in the file, and that `is_due` selects.
async fn remove(
    session: &Session,
    wanted: &ProjectService,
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

pub(crate) async fn from_file(session: &Session, wanted: &ProjectService) -> Result<FromFile, Failure> {
    match session.client.call(list(session, wanted.name())).await {
        Ok(found) => Ok((
            found.domains.into_iter().filter(|domain| domain.from_file).collect(),
            found.routing.into_values().find(|routing| routing.from_file),
        )),
        Err(failure) if failure.is("ServiceNotFoundException") => Ok(Default::default()),
        Err(failure) if wanted.domains.is_empty() && is_unavailable(&failure) => Ok(Default::default()),
        Err(failure) => Err(failure),
    }
}

fn requests(session: &Session, wanted: &ProjectService) -> Vec<pb::AddDomainsRequest> {
    let request = |names: &[String]| pb::AddDomainsRequest {
        cluster: session.cluster.clone(),
        service: wanted.name().to_owned(),
        names: names.to_vec(),
        redirect_to: names.first().and_then(|name| wanted.redirects.get(name)).cloned(),
        dns_validation: wanted.dns_validation,
        from_file: true,
        ..pb::AddDomainsRequest::default()
    };
    let (redirected, served): (Vec<_>, Vec<_>) =
        wanted.domains.iter().cloned().partition(|name| wanted.redirects.contains_key(name));
    served.chunks(NAMES_PER_REQUEST).chain(redirected.chunks(NAMES_PER_REQUEST)).map(request).collect()
}
