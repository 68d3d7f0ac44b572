//! Makes the domains of a service match its file. Domains that were added by hand are left alone.

use berth_client::deploy::deployed::is_unavailable;
use berth_client::domain::{add, check_login, list};
use berth_client::{Failure, Session};
use berth_proto::admin::v1::{self as pb, ProjectService};

use crate::desired::Requested as _;

/// Source: `AddDomains`.
const NAMES_PER_REQUEST: usize = 20;

/// The domains and the routing settings that a file has given a service.
pub(crate) type FromFile = (Vec<pb::Domain>, Option<pb::DomainRouting>);

/// Chooses some of a service's domains by their names.
pub(crate) type Selection<'a> = &'a (dyn Fn(&String) -> bool + Sync);

pub(crate) fn differences(wanted: &ProjectService, (known, routing): &FromFile) -> Vec<String> {
    let mut lines = Vec::new();
    for name in &wanted.domains {
        match known.iter().find(|domain| domain.name == *name) {
            None => lines.push(format!("domain {name} added")),
            Some(domain) if !matches(wanted, domain) => lines.push(format!("domain {name} changed")),
            Some(_) => {}
        }
    }
    let gone = known.iter().filter(|domain| !wanted.domains.contains(&domain.name));
    lines.extend(gone.map(|domain| format!("domain {} removed", domain.name)));
    lines.extend((*routing != wanted.routing).then(|| "routing changed".to_owned()));
    lines
}

/// Checks the domains, and gives the cluster the gateway that the service's connector needs.
pub(crate) async fn prepare(
    session: &Session,
    wanted: &ProjectService,
    selection: Selection<'_>,
) -> Result<(), Failure> {
    let connectors = &wanted.request().gateway_connectors;
    if wanted.domains.is_empty() && connectors.iter().any(|connector| connector.paths_only()) {
        session.client.call(pb::AddDomainsRequest { prepare_only: true, ..request(session, wanted) }).await?;
    }
    let login = connectors.first().and_then(|connector| connector.login.as_ref());
    Box::pin(check_login(session, login)).await?;
    for request in requests(session, wanted, selection) {
        session.client.call(pb::AddDomainsRequest { prepare_only: true, ..request }).await?;
    }
    Ok(())
}

pub(crate) async fn add_some(
    session: &Session,
    wanted: &ProjectService,
    selection: Selection<'_>,
) -> Result<(), Failure> {
    for request in requests(session, wanted, selection) {
        add(session, request).await?;
    }
    Ok(())
}

pub(crate) async fn put_routing(session: &Session, wanted: &ProjectService) -> Result<(), Failure> {
    let (_, routing) = from_file(session, wanted.name(), !wanted.domains.is_empty()).await?;
    if routing == wanted.routing {
        return Ok(());
    }
    let request = pb::UpdateDomainRoutingRequest {
        cluster: session.cluster.clone(),
        service: wanted.name().to_owned(),
        routing: Some(pb::DomainRouting { from_file: true, ..wanted.routing.clone().unwrap_or_default() }),
    };
    session.client.call(request).await.map(drop)
}

pub(crate) async fn remove(session: &Session, service: &str, names: &[String]) -> Result<(), Failure> {
    for name in names {
        let request = pb::RemoveDomainsRequest {
            cluster: session.cluster.clone(),
            service: service.to_owned(),
            names: vec![name.clone()],
        };
        match session.client.call(request).await {
            // Somebody has removed it since the plan was made.
            Err(failure) if failure.is("ResourceNotFoundException") => {}
            result => drop(result?),
        }
    }
    Ok(())
}

/// Unless the domains are `required`, a caller who may not list them finds none.
pub(crate) async fn from_file(session: &Session, service: &str, required: bool) -> Result<FromFile, Failure> {
    match session.client.call(list(session, service)).await {
        Ok(found) => Ok((
            found.domains.into_iter().filter(|domain| domain.from_file).collect(),
            found.routing.into_values().find(|routing| routing.from_file),
        )),
        Err(failure) if failure.is("ServiceNotFoundException") => Ok(Default::default()),
        Err(failure) if !required && is_unavailable(&failure) => Ok(Default::default()),
        Err(failure) => Err(failure),
    }
}

fn matches(wanted: &ProjectService, known: &pb::Domain) -> bool {
    known.dns_validation == wanted.dns_validation
        && known.redirect_to == wanted.redirects.get(&known.name).map_or("", String::as_str)
        && ["ACTIVE", "PENDING"].contains(&known.status.as_str())
}

fn requests(
    session: &Session,
    wanted: &ProjectService,
    selection: Selection<'_>,
) -> Vec<pb::AddDomainsRequest> {
    let with_names = |names: &[String]| pb::AddDomainsRequest {
        names: names.to_vec(),
        redirect_to: names.first().and_then(|name| wanted.redirects.get(name)).cloned(),
        dns_validation: wanted.dns_validation,
        from_file: true,
        ..request(session, wanted)
    };
    let selected = wanted.domains.iter().filter(|name| selection(name)).cloned();
    let (redirected, served): (Vec<_>, Vec<_>) =
        selected.partition(|name| wanted.redirects.contains_key(name));
    served.chunks(NAMES_PER_REQUEST).chain(redirected.chunks(NAMES_PER_REQUEST)).map(with_names).collect()
}

fn request(session: &Session, wanted: &ProjectService) -> pb::AddDomainsRequest {
    pb::AddDomainsRequest {
        cluster: session.cluster.clone(),
        service: wanted.name().to_owned(),
        ..Default::default()
    }
}
