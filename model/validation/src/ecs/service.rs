//! Validates requests for ECS services.
//!
//! Unsupported features are rejected, never silently ignored: a service that lacks part of its requested configuration
//! is worse than an error.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::{enums, page};
use berth_types::ecs::limits::SERVICES_PER_DESCRIBE;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::servicediscovery::Change;

use crate::{Accepted, DescribeResult, ListResult, check_names};

pub use create::create;
pub(crate) use update::deploy;
pub use update::update;

pub(super) mod connect;
pub mod create;
mod daemon;
mod deployment;
mod hook;
pub mod lifetime;
pub(super) mod load_balancer;
mod monitoring;
mod rebalancing;
pub(super) mod registry;
mod strategy;
mod unsupported;
pub mod update;

/// The default page size of ListServices. Source: ECS API.
const LIST_RESULTS: usize = 10;
/// The tags with which `berth apply` marks the services of a project.
const PROJECT_TAGS: [&str; 2] = ["berth:manifest", "berth:compose-project"];

/// Validates DeleteService. Deleting a service that is already DRAINING or INACTIVE succeeds and changes nothing.
pub fn delete(request: &pb::DeleteServiceRequest, view: &State) -> Accepted<ServiceKey> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    // A DAEMON service cannot be scaled to zero, so it can be deleted without `force`.
    let is_wanted =
        service.status == ServiceStatus::Active && service.desired_count > 0 && !service.is_daemon();
    if is_wanted && !request.force() {
        return Err(ApiError::invalid("The service cannot be stopped while it is scaled above 0."));
    }
    if view.autoscaling().is_asleep(&service.key) && !request.force() {
        return Err(ApiError::invalid(
            "The service is asleep, not stopped: scale it to 0, or force the deletion.",
        ));
    }
    // Also delete the service discovery names that the service owns.
    let own = view.discovery().services().filter(|name| name.owner.as_ref() == Some(&service.key));
    let names = own.map(|name| crate::servicediscovery::command(Change::DeleteName(name.id.clone()), None));
    let command = connect::atomic_command(names.collect(), Command::DeleteService(service.key.clone()));
    Ok((service.key.clone(), command))
}

/// Serves DescribeServices.
pub fn describe<'a>(
    request: &pb::DescribeServicesRequest,
    view: &'a State,
) -> DescribeResult<'a, Arc<Service>> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    enums::members::<pb::ServiceField>("include", &request.include)?;
    check_names("Services", &request.services, SERVICES_PER_DESCRIBE)?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    let mut keys = BTreeSet::new();
    for reference in &request.services {
        let key = name::service(reference, cluster, view)?;
        if !keys.insert(key.clone()) {
            return Err(ApiError::invalid(format!("Services cannot contain duplicates: {reference}.")));
        }
        match view.service(&key) {
            Some(service) => found.push(service),
            None => failures.push(crate::failure(view.scope().service(&key), "MISSING", None)),
        }
    }
    Ok((found, failures))
}

/// Serves ListServices, which returns only ACTIVE services.
pub fn list(request: &pb::ListServicesRequest, view: &State) -> ListResult<ServiceKey> {
    list_of_projects(request, &[], view)
}

/// Like [`list`], but only for the Compose projects or manifests with these names, if there are any.
pub fn list_of_projects(
    request: &pb::ListServicesRequest,
    projects: &[String],
    view: &State,
) -> ListResult<ServiceKey> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let launch_type = enums::member::<pb::LaunchType>("launchType", request.launch_type)?;
    let scheduling =
        enums::member::<pb::SchedulingStrategy>("schedulingStrategy", request.scheduling_strategy)?;
    let management = enums::member::<pb::ResourceManagementType>(
        "resourceManagementType",
        request.resource_management_type,
    )?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, LIST_RESULTS)?;
    let names_project =
        |tag: &pb::Tag| PROJECT_TAGS.contains(&tag.key()) && projects.iter().any(|name| name == tag.value());
    let matches = |service: &&Arc<Service>| {
        service.status == ServiceStatus::Active
            && service.key.name.daemon().is_none()
            && (projects.is_empty() || service.spec.tags.iter().any(names_project))
            && launch_type.is_none_or(|wanted| service.spec.launch_type() == wanted)
            && scheduling.is_none_or(|wanted| service.spec.scheduling_strategy() == wanted)
            && management.is_none_or(|wanted| wanted == pb::ResourceManagementType::Customer)
    };
    let services = view.services_after(cluster, bounds.after_name());
    let keys = services.filter(matches).map(|service| service.key.clone());
    Ok(bounds.take(keys, |key| key.name.to_string()))
}

/// Finds the service that a request names, regardless of its status.
pub fn find<'a>(
    cluster: Option<&str>,
    service: Option<&str>,
    view: &'a State,
) -> Result<&'a Arc<Service>, ApiError> {
    let cluster = &name::active_cluster(cluster, view)?.name;
    let reference = service.filter(|text| !text.is_empty());
    let reference = reference.ok_or_else(|| ApiError::invalid("Service can not be blank."))?;
    view.service(&name::service(reference, cluster, view)?).ok_or_else(ApiError::service_not_found)
}

/// Serves ListServicesByNamespace: returns the ACTIVE services of all clusters that use the namespace.
pub fn list_by_namespace(
    request: &pb::ListServicesByNamespaceRequest,
    view: &State,
) -> ListResult<ServiceKey> {
    if request.namespace().is_empty() {
        return Err(ApiError::invalid("Namespace can not be blank."));
    }
    let arn = connect::find_namespace(request.namespace(), view)?.arn(view.scope());
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, LIST_RESULTS)?;
    let is_in = |service: &&Arc<Service>| {
        service.status == ServiceStatus::Active && service.namespace() == Some(arn.as_str())
    };
    let keys = view.services().filter(is_in).map(|service| service.key.clone());
    Ok(bounds.paginate(keys, page::Order::Ascending, ToString::to_string))
}
