//! Validates requests that register and discover the instances of a Cloud Map service.

use std::collections::BTreeMap;

use berth_proto::discovery::v1 as pb;
use berth_state::servicediscovery::view::instances::{
    self, ADDRESS, ADDRESS_V6, ALIAS, BALANCER, DiscoveredInstance, INITIAL_HEALTH, PORT,
};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::servicediscovery::limits::{INSTANCE_ATTRIBUTES, INSTANCES_PER_SERVICE};
use berth_types::servicediscovery::{Change, CloudMapService, Instance};

use super::name::find;
use super::{command, invalid, operation, paginate};
use crate::{Accepted, Admission, MaybeAccepted, unsupported};

/// The maximum lengths of an instance id and of attribute keys and values. Source: Cloud Map API, `InstanceId`,
/// `AttrKey` and `AttrValue`.
const ID_LENGTH: usize = 64;
const KEY_LENGTH: usize = 255;
const VALUE_LENGTH: usize = 1_024;
/// The default and maximum number of instances that `DiscoverInstances` returns. Source: Cloud Map API.
const DEFAULT_DISCOVER_RESULTS: i32 = 100;
const MAX_DISCOVER_RESULTS: i32 = 1_000;

/// Validates a `RegisterInstance` request. Returns the operation id.
pub fn register(
    request: &pb::RegisterInstanceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = find(request.service_id(), view)?;
    let id = request.instance_id();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_/:.@-".contains(&byte);
    if id.is_empty() || id.len() > ID_LENGTH || !id.bytes().all(is_allowed) {
        let rule = format!("1 to {ID_LENGTH} letters, digits and _ / : . @ -");
        return Err(invalid(format!("An instance ID must have {rule}: {id:?}.")));
    }
    if instances::of(view, name).iter().any(|found| found.task().is_some() && found.id == id) {
        return Err(task_instance_error(id));
    }
    check_attributes(&request.attributes, name)?;
    let known = name.instances.get(id);
    if known.is_none() && name.instances.len() >= INSTANCES_PER_SERVICE {
        return Err(super::too_many("instances of the service", INSTANCES_PER_SERVICE));
    }
    let is_ill = match request.attributes.get(INITIAL_HEALTH).map(String::as_str) {
        Some("UNHEALTHY") if name.is_checked => known.is_none_or(|known| known.is_ill),
        _ => known.is_some_and(|known| known.is_ill),
    };
    let instance = Instance {
        attributes: request.attributes.clone(),
        request_id: request.creator_request_id().to_owned(),
        is_ill,
    };
    let done = operation("REGISTER_INSTANCE", targets(name, id), admission);
    let (name, id) = (name.id.clone(), id.to_owned());
    Ok((done.id.clone(), command(Change::PutInstance { name, id, instance }, Some(done))))
}

/// Validates a `DeregisterInstance` request. Returns the operation id.
pub fn deregister(
    request: &pb::DeregisterInstanceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = find(request.service_id(), view)?;
    let id = request.instance_id();
    manual_instance(name, id, view)?;
    let done = operation("DEREGISTER_INSTANCE", targets(name, id), admission);
    let (name, id) = (name.id.clone(), id.to_owned());
    Ok((done.id.clone(), command(Change::DeleteInstance { name, id }, Some(done))))
}

/// Validates an `UpdateInstanceCustomHealthStatus` request.
pub fn set_health(request: &pb::UpdateInstanceCustomHealthStatusRequest, view: &State) -> MaybeAccepted<()> {
    let name = find(request.service_id(), view)?;
    if !name.is_checked {
        let text = format!("The service {} has no HealthCheckCustomConfig.", name.id);
        return Err(ApiError::new(Exception::CustomHealthNotFound, text));
    }
    let known = manual_instance(name, request.instance_id(), view)?;
    let is_ill = match request.status() {
        "HEALTHY" => false,
        "UNHEALTHY" => true,
        other => return Err(invalid(format!("Status must be HEALTHY or UNHEALTHY, not {other:?}."))),
    };
    if known.is_ill == is_ill {
        return Ok(((), None));
    }
    let instance = Instance { is_ill, ..known.clone() };
    let (name, id) = (name.id.clone(), request.instance_id().to_owned());
    Ok(((), Some(command(Change::PutInstance { name, id, instance }, None))))
}

/// Returns the response to `GetInstance`.
pub fn get(request: &pb::GetInstanceRequest, view: &State) -> Result<pb::GetInstanceResponse, ApiError> {
    let name = find(request.service_id(), view)?;
    let found = instances::of(view, name);
    let found = found.iter().find(|found| found.id == request.instance_id());
    let found = found.ok_or_else(|| missing(request.instance_id()))?;
    let request_id = name.instances.get(&found.id).map(|known| known.request_id.clone());
    let account = view.scope().account.clone();
    Ok(pb::GetInstanceResponse {
        resource_owner: Some(account.clone()),
        instance: Some(pb::Instance {
            id: Some(found.id.clone()),
            creator_request_id: request_id.filter(|id| !id.is_empty()),
            attributes: found.attributes(view),
            created_by_account: Some(account),
        }),
    })
}

/// Returns a page of instances for a `ListInstances` request.
pub fn list(request: &pb::ListInstancesRequest, view: &State) -> Result<Page<pb::InstanceSummary>, ApiError> {
    let name = find(request.service_id(), view)?;
    let paging = (request.next_token.as_deref(), request.max_results);
    let page =
        paginate(instances::of(view, name), paging, |discovered_instance| discovered_instance.id.clone())?;
    let summary = |discovered_instance: &DiscoveredInstance<'_>| pb::InstanceSummary {
        id: Some(discovered_instance.id.clone()),
        attributes: discovered_instance.attributes(view),
        created_by_account: Some(view.scope().account.clone()),
    };
    Ok(Page { items: page.items.iter().map(summary).collect(), next_token: page.next_token })
}

/// Returns the response to `GetInstancesHealthStatus`.
pub fn health(
    request: &pb::GetInstancesHealthStatusRequest,
    view: &State,
) -> Result<pb::GetInstancesHealthStatusResponse, ApiError> {
    let name = find(request.service_id(), view)?;
    let discovered_instance = instances::of(view, name);
    if let Some(id) = request
        .instances
        .iter()
        .find(|id| !discovered_instance.iter().any(|discovered_instance| discovered_instance.id == **id))
    {
        return Err(missing(id));
    }
    let is_asked = |discovered_instance: &DiscoveredInstance<'_>| {
        request.instances.is_empty() || request.instances.contains(&discovered_instance.id)
    };
    let paging = (request.next_token.as_deref(), request.max_results);
    let page = paginate(discovered_instance.into_iter().filter(is_asked), paging, |discovered_instance| {
        discovered_instance.id.clone()
    })?;
    let status = page.items.iter().map(|discovered_instance| {
        (discovered_instance.id.clone(), health_status(name, discovered_instance).to_owned())
    });
    Ok(pb::GetInstancesHealthStatusResponse { status: status.collect(), next_token: page.next_token })
}

/// Returns the response to `DiscoverInstances`.
pub fn discover(
    request: &pb::DiscoverInstancesRequest,
    view: &State,
) -> Result<pb::DiscoverInstancesResponse, ApiError> {
    let name = by_names(request.namespace_name(), request.service_name(), view)?;
    let most = request.max_results.unwrap_or(DEFAULT_DISCOVER_RESULTS);
    let most = usize::try_from(most).ok().filter(|_| (1..=MAX_DISCOVER_RESULTS).contains(&most));
    let most =
        most.ok_or_else(|| invalid(format!("MaxResults must be between 1 and {MAX_DISCOVER_RESULTS}.")))?;
    let found = instances::of(view, name).into_iter().map(|found| (found.attributes(view), found));
    let has = |attributes: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
        wanted.iter().all(|(key, value)| attributes.get(key) == Some(value))
    };
    let mut found: Vec<_> =
        found.filter(|(attributes, _)| has(attributes, &request.query_parameters)).collect();
    // `OptionalParameters` filter the result only if at least one instance matches those parameters.
    if found.iter().any(|(attributes, _)| has(attributes, &request.optional_parameters)) {
        found.retain(|(attributes, _)| has(attributes, &request.optional_parameters));
    }
    let any_well = found.iter().any(|(_, found)| !found.is_unhealthy);
    match request.health_status() {
        "ALL" => {}
        "HEALTHY" => found.retain(|(_, found)| !found.is_unhealthy),
        "UNHEALTHY" => found.retain(|(_, found)| found.is_unhealthy),
        "" | "HEALTHY_OR_ELSE_ALL" => found.retain(|(_, found)| !found.is_unhealthy || !any_well),
        other => return Err(invalid(format!("The HealthStatus {other} is not valid."))),
    }
    found.truncate(most);
    let summary =
        |(attributes, found): (BTreeMap<String, String>, DiscoveredInstance<'_>)| pb::HttpInstanceSummary {
            health_status: Some(health_status(name, &found).to_owned()),
            instance_id: Some(found.id),
            namespace_name: request.namespace_name.clone(),
            service_name: request.service_name.clone(),
            attributes,
        };
    let instances_revision = Some(instances::changed_at(view, name).unix_ms());
    Ok(pb::DiscoverInstancesResponse {
        instances: found.into_iter().map(summary).collect(),
        instances_revision,
    })
}

/// Returns the revision for a `DiscoverInstancesRevision` request: the time at which the service's instances last
/// changed.
pub fn revision(request: &pb::DiscoverInstancesRevisionRequest, view: &State) -> Result<i64, ApiError> {
    let name = by_names(request.namespace_name(), request.service_name(), view)?;
    Ok(instances::changed_at(view, name).unix_ms())
}

/// Looks up a Cloud Map service by its namespace's name and its own name.
pub fn by_names<'a>(namespace: &str, name: &str, view: &'a State) -> Result<&'a CloudMapService, ApiError> {
    let tables = view.discovery();
    let mut alike = tables.namespaces().filter(|known| known.name == namespace).peekable();
    if alike.peek().is_none() {
        let text = format!("Namespace not found: {namespace}");
        return Err(ApiError::new(Exception::DiscoveryNamespaceNotFound, text));
    }
    let found = alike.find_map(|known| tables.services_in(&known.id).find(|known| known.name == name));
    found.ok_or_else(|| ApiError::new(Exception::DiscoveryNameNotFound, format!("Service not found: {name}")))
}

/// Returns an instance's health status as the API spells it. A manually registered instance of a service without a
/// health check is `UNKNOWN`.
fn health_status(
    cloud_map_service: &CloudMapService,
    discovered_instance: &DiscoveredInstance<'_>,
) -> &'static str {
    match discovered_instance.is_unhealthy {
        true => "UNHEALTHY",
        false if discovered_instance.task().is_none() && !cloud_map_service.is_checked => "UNKNOWN",
        false => "HEALTHY",
    }
}

fn manual_instance<'a>(name: &'a CloudMapService, id: &str, view: &State) -> Result<&'a Instance, ApiError> {
    if let Some(known) = name.instances.get(id) {
        return Ok(known);
    }
    if instances::of(view, name).iter().any(|found| found.id == id) {
        return Err(task_instance_error(id));
    }
    Err(missing(id))
}

fn task_instance_error(id: &str) -> ApiError {
    let text =
        format!("The instance {id} is a task of an ECS service, which manages its address and health.");
    ApiError::new(Exception::DiscoveryInUse, text)
}

fn missing(id: &str) -> ApiError {
    ApiError::new(Exception::DiscoveryInstanceNotFound, format!("Instance not found: {id}"))
}

fn targets(name: &CloudMapService, id: &str) -> [(&'static str, String); 2] {
    [("INSTANCE", id.to_owned()), ("SERVICE", name.id.clone())]
}

fn check_attributes(
    attributes: &BTreeMap<String, String>,
    cloud_map_service: &CloudMapService,
) -> Result<(), ApiError> {
    let standard = [ADDRESS, ADDRESS_V6, ALIAS, BALANCER, INITIAL_HEALTH, PORT];
    if attributes.keys().filter(|key| !standard.contains(&key.as_str())).count() > INSTANCE_ATTRIBUTES {
        return Err(invalid(format!(
            "An instance can have at most {INSTANCE_ATTRIBUTES} custom attributes."
        )));
    }
    let is_printable =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte));
    for (key, value) in attributes {
        let fits = (1..=KEY_LENGTH).contains(&key.len()) && value.len() <= VALUE_LENGTH;
        if !fits || !is_printable(key) || !is_printable(value) {
            return Err(invalid(format!("The attribute {key:?} has an invalid key or value.")));
        }
    }
    let given = |cloud_map_service: &str| attributes.get(cloud_map_service).map(String::as_str);
    if given("AWS_EC2_INSTANCE_ID").is_some() {
        return Err(unsupported("An instance with AWS_EC2_INSTANCE_ID"));
    }
    let reads = |cloud_map_service: &str, is_right: bool| match given(cloud_map_service) {
        Some(text) if !is_right => Err(invalid(format!("{cloud_map_service} cannot be {text:?}."))),
        _ => Ok(()),
    };
    reads(ADDRESS, given(ADDRESS).is_some_and(|text| text.parse::<core::net::Ipv4Addr>().is_ok()))?;
    reads(ADDRESS_V6, given(ADDRESS_V6).is_some_and(|text| text.parse::<core::net::Ipv6Addr>().is_ok()))?;
    reads(PORT, given(PORT).is_some_and(|text| text.parse::<u16>().is_ok_and(|port| port > 0)))?;
    reads(ALIAS, given(ALIAS).is_some_and(super::is_domain))?;
    reads(
        INITIAL_HEALTH,
        given(INITIAL_HEALTH).is_some_and(|text| ["HEALTHY", "UNHEALTHY"].contains(&text)),
    )?;
    reads(BALANCER, given(BALANCER).is_some_and(super::is_domain))?;
    if given(BALANCER).is_some() {
        // Source: Cloud Map API, `RegisterInstance.Attributes`.
        let fits = cloud_map_service.records.as_ref().is_some_and(|records| {
            records.is_weighted && records.ttls_s.keys().all(|kind| kind == "A" || kind == "AAAA")
        });
        let text =
            format!("{BALANCER} needs a service with A or AAAA records and the routing policy WEIGHTED.");
        return if fits { Ok(()) } else { Err(invalid(text)) };
    }
    let needs = |kind: &str| match kind {
        "A" => ADDRESS,
        "AAAA" => ADDRESS_V6,
        "SRV" => PORT,
        _ => ALIAS,
    };
    let records = cloud_map_service.records.iter().flat_map(|records| records.ttls_s.keys());
    match records.map(|kind| (kind, needs(kind))).find(|(_, needed)| given(needed).is_none()) {
        None => Ok(()),
        Some((kind, needed)) => {
            Err(invalid(format!("The service has {kind} records, so its instances need {needed}.")))
        }
    }
}
