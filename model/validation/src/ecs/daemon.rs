//! Managed daemons: creating, updating, deleting and finding them. [`berth_types::ecs::daemon`] describes how they are stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::daemon::{key, key_of, service, services_in};
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::arn::fnv128;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use berth_types::core::page::{self, Order};
use berth_types::core::tag;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{NewDeployment, ServiceUpdate};
use berth_types::ecs::daemon::{self, Daemon};
use berth_types::ecs::limits::DAEMONS_PER_CLUSTER;
use berth_types::ecs::service::rollout::{NewRecord, Records};
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{Deployment, Service, ServiceStatus};
use prost::Message as _;

use self::revision::{Revision, RevisionRequest};
use crate::ecs::service::create::check_token;
use crate::{Accepted, Admission, ListResult, MaybeAccepted, required_text};

pub mod definition;
pub mod deployment;
mod revision;

/// Validates CreateDaemon. A retry with the same client token and parameters changes nothing.
pub fn create(
    request: &pb::CreateDaemonRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<ServiceKey> {
    let wanted = required_text("Daemon name", request.daemon_name.as_deref())?;
    let cluster = name::active_cluster(request.cluster_arn.as_deref(), view)?;
    let key = key_of(cluster.name.as_str(), wanted).ok_or_else(|| {
        let rule = "1 to 255 letters, numbers, hyphens and underscores";
        ApiError::invalid(format!("Invalid daemon name: {wanted:?} must have {rule}."))
    })?;
    check_token(request.client_token.as_deref())?;
    let client_token = request.client_token.clone().filter(|token| !token.is_empty());
    let request_hash = format!("{:032x}", fnv128(&request.encode_to_vec()));
    if let Some(existing) = service(&key, view) {
        let is_same = view.daemons().get(&key).is_some_and(|daemon| daemon.request_hash == request_hash);
        let problem = match existing.status {
            ServiceStatus::Active if is_same && client_token.is_some() => return Ok((key, None)),
            ServiceStatus::Active => "already exists",
            ServiceStatus::Draining | ServiceStatus::Inactive => "is still being deleted",
        };
        return Err(ApiError::invalid(format!("The daemon {wanted} {problem} in cluster {}.", key.cluster)));
    }
    let tags = tag::parse(&request.tags)?;
    super::priority::check(&tags)?;
    let revision = RevisionRequest::from(request).check(cluster, tag::render(&tags), view)?;
    if services_in(&key.cluster, view).count() >= DAEMONS_PER_CLUSTER {
        let message = format!("A cluster can have at most {DAEMONS_PER_CLUSTER} daemons.");
        return Err(ApiError::client(message));
    }
    let Revision { definition, bounds, deployment, spec, settings } = revision;
    let (id, now) = (admission.ids.deployment(), admission.now);
    let mut own = Service {
        key: key.clone(),
        generation: 1,
        status: ServiceStatus::Active,
        created_at: now,
        created_by: admission.principal.clone(),
        desired_count: 0,
        task_definition: definition.clone(),
        bounds,
        placement: daemon::placement(&spec),
        deployments: vec![Deployment::new(id, definition, now)],
        events: imbl::Vector::new(),
        refused: None,
        availability: Default::default(),
        steady: false,
        client_token,
        controller: Controller::Ecs,
        task_sets: Vec::new(),
        settings: deployment,
        records: Records::default(),
        spec: Wire::new(spec),
    };
    own.begin_record(&record(admission), now);
    let revisions = imbl::OrdMap::unit(id, Arc::new(settings));
    let daemon = Daemon { updated_at: now, request_hash, revisions };
    Ok((key, Some(command(daemon::Command::Create(Box::new(own), daemon)))))
}

/// Validates UpdateDaemon, which always starts a deployment. Omitted fields take their defaults.
pub fn update(
    request: &pb::UpdateDaemonRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let own = active(request.daemon_arn.as_deref(), view)?;
    let cluster = name::active_cluster(Some(own.key.cluster.as_str()), view)?;
    let revision = RevisionRequest::from(request).check(cluster, own.spec.tags.clone(), view)?;
    let change = ServiceUpdate {
        key: own.key.clone(),
        generation: own.generation,
        desired_count: None,
        bounds: Some(revision.bounds),
        placement: Some(daemon::placement(&revision.spec)),
        spec: Some(Wire::new(revision.spec)),
        deployment: Some(NewDeployment {
            id: admission.ids.deployment(),
            task_definition: revision.definition,
            record: Some(record(admission)),
        }),
        settings: Some(revision.deployment),
    };
    Ok((own.key.clone(), command(daemon::Command::Update(Box::new(change), revision.settings))))
}

/// Validates DeleteDaemon.
pub fn delete(request: &pb::DeleteDaemonRequest, view: &State) -> Accepted<ServiceKey> {
    let key = active(request.daemon_arn.as_deref(), view)?.key.clone();
    Ok((key.clone(), command(daemon::Command::Delete(key))))
}

/// Finds the service that backs the daemon with this ARN. The daemon may be ACTIVE or being deleted.
pub fn find<'a>(arn: Option<&str>, view: &'a State) -> Result<&'a Service, ApiError> {
    let arn = required_text("Daemon", arn)?;
    name::check_scope(arn, view)?;
    let found = key(arn, view).and_then(|key| service(&key, view));
    found.ok_or_else(|| ApiError::new(Exception::DaemonNotFound, "Daemon not found."))
}

/// Serves ListDaemons.
pub fn list<'a>(request: &pb::ListDaemonsRequest, view: &'a State) -> ListResult<&'a Service> {
    let cluster = &name::active_cluster(request.cluster_arn.as_deref(), view)?.name;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let wanted = revision::provider_names(&request.capacity_provider_arns, view)?;
    let matches = |own: &&Service| {
        let settings = own.primary().and_then(|primary| view.daemons().settings(&own.key, primary.id));
        let mut providers = settings.into_iter().flat_map(|settings| &settings.providers);
        wanted.is_empty() || providers.any(|provider| wanted.contains(provider))
    };
    Ok(bounds.paginate(services_in(cluster, view).filter(matches), Order::Ascending, |own| {
        own.key.name.to_string()
    }))
}

fn active<'a>(arn: Option<&str>, view: &'a State) -> Result<&'a Service, ApiError> {
    let own = find(arn, view)?;
    if own.status == ServiceStatus::Active {
        return Ok(own);
    }
    Err(ApiError::new(Exception::DaemonNotActive, "The daemon is being deleted."))
}

fn record(admission: &mut Admission) -> NewRecord {
    NewRecord { id: admission.ids.service_deployment(), images: BTreeMap::new() }
}

fn command(command: daemon::Command) -> Command {
    Command::Daemon(Box::new(command))
}
