//! Validates requests for Cloud Map services, which are the names in a namespace.

use std::collections::BTreeMap;

use berth_proto::discovery::v1 as pb;
use berth_state::servicediscovery::view::instances;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::servicediscovery::limits::{SERVICE_ATTRIBUTES, SERVICES_PER_NAMESPACE};
use berth_types::servicediscovery::{Change, CloudMapService, Records, next_generation, service_in_use};

use super::filter::Filter;
use super::{
    check_description, command, id, id_of, invalid, is_domain, non_empty, operation, paginate, tags,
    too_many, ttl,
};
use crate::{Accepted, Admission, MaybeAccepted, unsupported};

/// The valid DNS record types. Source: Cloud Map API, `RecordType`.
const TYPES: [&str; 4] = ["A", "AAAA", "CNAME", "SRV"];
/// The maximum lengths of an attribute's key and value. Source: Cloud Map API, `ServiceAttributesMap`.
const KEY_LENGTH: usize = 255;
const VALUE_LENGTH: usize = 1_024;

/// Validates a `CreateService` request. Returns the service's id. A retry with the same `CreatorRequestId` returns the
/// same id.
pub fn create(
    request: &pb::CreateServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let config = request.dns_config.as_ref();
    let given = [request.namespace_id(), config.map(pb::DnsConfig::namespace_id).unwrap_or_default()];
    let reference = given.into_iter().find(|id| !id.is_empty());
    let reference = reference.ok_or_else(|| invalid("NamespaceId can not be blank."))?;
    let namespace = super::find(reference, view)?;
    check_name(request.name())?;
    check_description(request.description())?;
    if request.health_check_config.is_some() {
        return Err(unsupported("HealthCheckConfig (use HealthCheckCustomConfig)"));
    }
    let records = match config {
        Some(config) if request.r#type() != "HTTP" => {
            if !namespace.kind.has_records() {
                let text =
                    format!("{} is not a DNS namespace: its services cannot have a DnsConfig.", namespace.id);
                return Err(invalid(text));
            }
            Some(records(&config.dns_records, config.routing_policy())?)
        }
        Some(_) => return Err(invalid("A service of the type HTTP cannot have a DnsConfig.")),
        None => None,
    };
    let tables = view.discovery();
    if let Some(known) = tables.services_in(&namespace.id).find(|known| known.name == request.name()) {
        if !request.creator_request_id().is_empty() && known.request_id == request.creator_request_id() {
            return Ok((known.id.clone(), None));
        }
        let text = format!("Service with name {} already exists: {}", known.name, known.id);
        return Err(ApiError::new(Exception::DiscoveryNameExists, text));
    }
    if tables.services_in(&namespace.id).count() >= SERVICES_PER_NAMESPACE {
        return Err(too_many("services in the namespace", SERVICES_PER_NAMESPACE));
    }
    let name = CloudMapService {
        id: id("srv", &mut admission.ids),
        name: request.name().to_owned(),
        namespace: namespace.id.clone(),
        description: request.description().to_owned(),
        request_id: request.creator_request_id().to_owned(),
        records,
        is_checked: request.health_check_custom_config.is_some(),
        created_at: admission.now,
        tags: tags(&request.tags)?,
        generation: 1,
        ..CloudMapService::default()
    };
    Ok((name.id.clone(), Some(command(Change::PutName(Box::new(name)), None))))
}

/// Validates an `UpdateService` request. Returns the operation id.
pub fn update(
    request: &pb::UpdateServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let mut next = next_generation(find(request.id(), view)?);
    let change = request.service.as_ref().ok_or_else(|| invalid("Service should not be null."))?;
    if change.health_check_config.is_some() {
        return Err(unsupported("HealthCheckConfig (use HealthCheckCustomConfig)"));
    }
    if let Some(description) = &change.description {
        check_description(description)?;
        next.description.clone_from(description);
    }
    if let Some(config) = &change.dns_config {
        let known = next.records.as_ref().ok_or_else(|| invalid("The service has no DnsConfig."))?;
        let policy = if known.is_weighted { "WEIGHTED" } else { "MULTIVALUE" };
        let records = records(&config.dns_records, policy)?;
        if !records.ttls_s.keys().eq(known.ttls_s.keys()) {
            return Err(invalid("Only the TTL of a service's DNS records can be changed."));
        }
        next.records = Some(records);
    }
    let done = operation("UPDATE_SERVICE", [("SERVICE", next.id.clone())], admission);
    Ok((done.id.clone(), command(Change::PutName(Box::new(next)), Some(done))))
}

/// Validates a `DeleteService` request.
pub fn delete(request: &pb::DeleteServiceRequest, view: &State) -> Accepted<()> {
    let name = find(request.id(), view)?;
    if let Some(owner) = &name.owner {
        let text = format!("The ECS service {owner} uses this name; it is deleted with that service.");
        return Err(ApiError::new(Exception::DiscoveryInUse, text));
    }
    if !instances::of(view, name).is_empty() {
        return Err(service_in_use());
    }
    Ok(((), command(Change::DeleteName(name.id.clone()), None)))
}

/// Returns the Cloud Map service for a `GetService` request.
pub fn get(reference: &str, view: &State) -> Result<pb::Service, ApiError> {
    let name = find(reference, view)?;
    let summary = summary(name, view);
    Ok(pb::Service {
        id: summary.id,
        arn: summary.arn,
        resource_owner: summary.resource_owner,
        name: summary.name,
        namespace_id: Some(name.namespace.clone()),
        description: summary.description,
        instance_count: summary.instance_count,
        dns_config: summary.dns_config,
        r#type: summary.r#type,
        health_check_config: None,
        health_check_custom_config: summary.health_check_custom_config,
        create_date: summary.create_date,
        creator_request_id: non_empty(&name.request_id),
        created_by_account: summary.created_by_account,
    })
}

/// Returns a page of Cloud Map services for a `ListServices` request.
pub fn list(request: &pb::ListServicesRequest, view: &State) -> Result<Page<pb::ServiceSummary>, ApiError> {
    let filters = request.filters.iter().map(|given| {
        Filter::new((given.name(), given.condition(), &given.values), &["NAMESPACE_ID", "RESOURCE_OWNER"])
    });
    let filters: Vec<Filter<'_>> = filters.collect::<Result<_, _>>()?;
    let matches = |name: &&CloudMapService| {
        filters.iter().all(|filter| match filter.name() {
            "NAMESPACE_ID" => {
                let arn = view.discovery().namespace(&name.namespace).map(|it| it.arn(view.scope()));
                filter.matches(&name.namespace) || arn.is_some_and(|arn| filter.matches(&arn))
            }
            _ => filter.matches("SELF"),
        })
    };
    let found = view.discovery().services().filter(matches).map(|name| summary(name, view));
    paginate(found, (request.next_token.as_deref(), request.max_results), |one| one.id().to_owned())
}

/// Returns the attributes for a `GetServiceAttributes` request.
pub fn attributes(
    request: &pb::GetServiceAttributesRequest,
    view: &State,
) -> Result<pb::ServiceAttributes, ApiError> {
    let name = find(request.service_id(), view)?;
    Ok(pb::ServiceAttributes {
        service_arn: Some(name.arn(view.scope())),
        resource_owner: Some(view.scope().account.clone()),
        attributes: name.attributes.clone(),
    })
}

/// Validates an `UpdateServiceAttributes` request.
pub fn put_attributes(request: &pb::UpdateServiceAttributesRequest, view: &State) -> Accepted<()> {
    let mut next = next_generation(find(request.service_id(), view)?);
    for (key, value) in &request.attributes {
        if key.is_empty() || key.len() > KEY_LENGTH || value.len() > VALUE_LENGTH {
            let text = format!(
                "The attribute {key:?} must have a key of 1 to {KEY_LENGTH} characters and a value of at \
                 most {VALUE_LENGTH}."
            );
            return Err(invalid(text));
        }
    }
    next.attributes.extend(request.attributes.clone());
    if next.attributes.len() > SERVICE_ATTRIBUTES {
        let text = format!("A service can have at most {SERVICE_ATTRIBUTES} attributes.");
        return Err(ApiError::new(Exception::NameAttributesLimitExceeded, text));
    }
    Ok(((), command(Change::PutName(Box::new(next)), None)))
}

/// Validates a `DeleteServiceAttributes` request.
pub fn delete_attributes(request: &pb::DeleteServiceAttributesRequest, view: &State) -> Accepted<()> {
    let mut next = next_generation(find(request.service_id(), view)?);
    next.attributes.retain(|key, _| !request.attributes.contains(key));
    Ok(((), command(Change::PutName(Box::new(next)), None)))
}

/// Looks up a Cloud Map service by id or ARN.
pub fn find<'a>(reference: &str, view: &'a State) -> Result<&'a CloudMapService, ApiError> {
    let id = id_of("service", reference)?;
    let found = view.discovery().name(id);
    let found = found.filter(|found| reference == id || found.arn(view.scope()) == reference);
    found.ok_or_else(|| {
        ApiError::new(Exception::DiscoveryNameNotFound, format!("Service not found: {reference}"))
    })
}

/// Checks the name of a Cloud Map service. Source: Cloud Map API, `CreateService.Name`.
fn check_name(name: &str) -> Result<(), ApiError> {
    if name == "." || name.len() <= 127 && !name.ends_with('.') && is_domain(name) {
        return Ok(());
    }
    let rule = "at most 127 letters, digits, hyphens and underscores, with dots between them";
    Err(invalid(format!("A service name must have {rule}: {name:?}.")))
}

fn records(given: &[pb::DnsRecord], policy: &str) -> Result<Records, ApiError> {
    let is_weighted = match policy {
        "" | "MULTIVALUE" => false,
        "WEIGHTED" => true,
        other => return Err(invalid(format!("The routing policy {other} is not valid."))),
    };
    let mut ttls_s = BTreeMap::new();
    for record in given {
        let kind = record.r#type();
        if !TYPES.contains(&kind) {
            return Err(invalid(format!(
                "A DNS record type must be one of {}, not {kind:?}.",
                TYPES.join(", ")
            )));
        }
        let given =
            record.ttl.ok_or_else(|| invalid(format!("TTL of the {kind} record should not be null.")))?;
        if ttls_s.insert(kind.to_owned(), ttl(kind, given)?).is_some() {
            return Err(invalid(format!("There are two {kind} records.")));
        }
    }
    if ttls_s.is_empty() {
        return Err(invalid("DnsRecords can not be empty."));
    }
    if ttls_s.contains_key("CNAME") && (ttls_s.len() > 1 || !is_weighted) {
        return Err(invalid(
            "A CNAME record must be the only record of its service and requires the routing policy WEIGHTED.",
        ));
    }
    Ok(Records { is_weighted, ttls_s })
}

fn summary(cloud_map_service: &CloudMapService, view: &State) -> pb::ServiceSummary {
    let kind = if cloud_map_service.records.is_some() { "DNS_HTTP" } else { "HTTP" };
    let account = &view.scope().account;
    pb::ServiceSummary {
        id: Some(cloud_map_service.id.clone()),
        arn: Some(cloud_map_service.arn(view.scope())),
        resource_owner: Some(account.clone()),
        name: Some(cloud_map_service.name.clone()),
        r#type: Some(kind.to_owned()),
        description: non_empty(&cloud_map_service.description),
        instance_count: i32::try_from(instances::of(view, cloud_map_service).len()).ok(),
        dns_config: cloud_map_service.dns_config(),
        health_check_config: None,
        health_check_custom_config: cloud_map_service
            .is_checked
            .then_some(pb::HealthCheckCustomConfig { failure_threshold: Some(1) }),
        create_date: Some(cloud_map_service.created_at.to_message()),
        created_by_account: Some(account.clone()),
    }
}
