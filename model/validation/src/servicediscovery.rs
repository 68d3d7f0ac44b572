//! Validates Cloud Map requests for namespaces, operations and tags. Services and instances are in the submodules.

use std::collections::BTreeMap;

use berth_proto::discovery::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Ids;
use berth_types::core::page::{self, Order, Page};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, of_pairs};
use berth_types::core::time::Timestamp;
use berth_types::ec2::subnet;
use berth_types::servicediscovery::limits::NAMESPACES;
use berth_types::servicediscovery::{
    self, Change, CloudMapService, Kind, Namespace, Operation, namespace_in_use, next_generation,
};

use crate::{Accepted, Admission, MaybeAccepted};

pub mod describe;
mod filter;
pub mod instance;
pub mod name;

use filter::Filter;

/// The default SOA TTL: how long resolvers may cache that a name does not exist. Source: Cloud Map guide, `SOA`.
const SOA_TTL_S: u32 = 15;
/// The maximum length of a description, and the page size of lists. Source: Cloud Map API.
const DESCRIPTION_LENGTH: usize = 1_024;
const PAGE_SIZE: usize = 100;
/// How long clients can query an operation after it was performed.
const OPERATION_RETENTION: std::time::Duration = std::time::Duration::from_secs(24 * 3_600);

/// The fields of a request that creates a namespace of any type.
#[derive(Clone, Debug)]
pub struct NewNamespace<'a> {
    pub kind: Kind,
    pub name: &'a str,
    /// The `CreatorRequestId`, which identifies a retried request.
    pub request_id: &'a str,
    pub description: &'a str,
    pub tags: &'a [pb::Tag],
    /// The DNS properties, which set the SOA TTL.
    pub properties: Option<&'a pb::DnsNamespaceProperties>,
}

/// The fields of a request that updates a namespace of any type.
#[derive(Clone, Debug)]
pub struct NamespaceUpdate<'a> {
    /// The type that the namespace must have for this request.
    pub kind: Kind,
    /// The namespace's id or ARN.
    pub id: &'a str,
    /// The new description. `None` leaves it unchanged.
    pub description: Option<&'a str>,
    /// The new DNS properties, which set the SOA TTL.
    pub properties: Option<&'a pb::DnsNamespaceProperties>,
}

/// Validates a `CreateHttpNamespace`, `CreatePrivateDnsNamespace` or `CreatePublicDnsNamespace` request. Returns the
/// operation id.
pub fn create(new: &NewNamespace<'_>, view: &State, admission: &mut Admission) -> MaybeAccepted<String> {
    check_name(new.name, new.kind)?;
    check_description(new.description)?;
    let tables = view.discovery();
    let is_it =
        |known: &&Namespace| known.name == new.name && known.kind.has_records() == new.kind.has_records();
    if let Some(known) = tables.namespaces().find(is_it) {
        let made = |done: &&Operation| {
            done.kind == "CREATE_NAMESPACE" && done.targets.get("NAMESPACE") == Some(&known.id)
        };
        let is_repeated = !new.request_id.is_empty() && known.request_id == new.request_id;
        if let Some(done) = tables.operations().find(made).filter(|_| is_repeated && known.kind == new.kind) {
            return Ok((done.id.clone(), None));
        }
        let text = format!("Namespace with name {} already exists: {}", new.name, known.id);
        return Err(ApiError::new(Exception::NamespaceAlreadyExists, text));
    }
    if tables.namespaces().count() >= NAMESPACES {
        return Err(too_many("namespaces", NAMESPACES));
    }
    let (_, operation, command) = build(new, admission)?;
    Ok((operation, Some(command)))
}

/// Builds an HTTP namespace, which has no DNS records, and the command that creates it.
pub(crate) fn build_http(
    name: &str,
    view: &State,
    admission: &mut Admission,
) -> Result<(Namespace, Command), ApiError> {
    let new =
        NewNamespace { kind: Kind::Http, name, request_id: "", description: "", tags: &[], properties: None };
    // This function is called on behalf of another AWS service, so return `InvalidParameterException` instead of Cloud
    // Map's `InvalidInput`.
    let reported = |error: ApiError| ApiError::invalid(error.message);
    check_name(name, Kind::Http).map_err(reported)?;
    if view.discovery().namespaces().count() >= NAMESPACES {
        return Err(too_many("namespaces", NAMESPACES));
    }
    build(&new, admission).map(|(namespace, _, command)| (namespace, command)).map_err(reported)
}

/// Builds a new namespace, and returns it with the operation id and the command that creates it.
fn build(
    new: &NewNamespace<'_>,
    admission: &mut Admission,
) -> Result<(Namespace, String, Command), ApiError> {
    let namespace = Namespace {
        id: id("ns", &mut admission.ids),
        name: new.name.to_owned(),
        kind: new.kind,
        description: new.description.to_owned(),
        request_id: new.request_id.to_owned(),
        ttl_s: soa_ttl(new.properties)?.unwrap_or(SOA_TTL_S),
        created_at: admission.now,
        tags: tags(new.tags)?,
        generation: 1,
    };
    let targets = [("NAMESPACE", namespace.id.clone())];
    let done = operation("CREATE_NAMESPACE", targets, admission);
    let operation = done.id.clone();
    let command = command(Change::PutNamespace(Box::new(namespace.clone())), Some(done));
    Ok((namespace, operation, command))
}

/// Validates an `UpdateHttpNamespace`, `UpdatePrivateDnsNamespace` or `UpdatePublicDnsNamespace` request. Returns the
/// operation id.
pub fn update(change: &NamespaceUpdate<'_>, view: &State, admission: &mut Admission) -> Accepted<String> {
    let known = find(change.id, view)?;
    if known.kind != change.kind {
        let text = format!("{} is a namespace of the type {}.", known.id, known.kind.as_str());
        return Err(invalid(text));
    }
    let mut next = Namespace { generation: known.generation + 1, ..known.clone() };
    if let Some(description) = change.description {
        check_description(description)?;
        description.clone_into(&mut next.description);
    }
    next.ttl_s = soa_ttl(change.properties)?.unwrap_or(next.ttl_s);
    let done = operation("UPDATE_NAMESPACE", [("NAMESPACE", next.id.clone())], admission);
    Ok((done.id.clone(), command(Change::PutNamespace(Box::new(next)), Some(done))))
}

/// Validates a `DeleteNamespace` request. Returns the operation id.
pub fn delete(
    request: &pb::DeleteNamespaceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let known = find(request.id(), view)?;
    if view.discovery().services_in(&known.id).next().is_some() {
        return Err(namespace_in_use());
    }
    let done = operation("DELETE_NAMESPACE", [("NAMESPACE", known.id.clone())], admission);
    Ok((done.id.clone(), command(Change::DeleteNamespace(known.id.clone()), Some(done))))
}

/// Returns the namespace for a `GetNamespace` request.
pub fn get(request: &pb::GetNamespaceRequest, view: &State) -> Result<pb::Namespace, ApiError> {
    let found = find(request.id(), view)?;
    let summary = summary(found, view);
    Ok(pb::Namespace {
        id: summary.id,
        arn: summary.arn,
        resource_owner: summary.resource_owner,
        name: summary.name,
        r#type: summary.r#type,
        description: summary.description,
        service_count: summary.service_count,
        properties: summary.properties,
        create_date: summary.create_date,
        creator_request_id: non_empty(&found.request_id),
    })
}

/// Returns a page of namespaces for a `ListNamespaces` request.
pub fn list(
    request: &pb::ListNamespacesRequest,
    view: &State,
) -> Result<Page<pb::NamespaceSummary>, ApiError> {
    let filters = request.filters.iter().map(|given| {
        Filter::new(
            (given.name(), given.condition(), &given.values),
            &["TYPE", "NAME", "HTTP_NAME", "RESOURCE_OWNER"],
        )
    });
    let filters: Vec<Filter<'_>> = filters.collect::<Result<_, _>>()?;
    let matches = |namespace: &&Namespace| {
        filters.iter().all(|filter| match filter.name() {
            "TYPE" => filter.matches(namespace.kind.as_str()),
            "RESOURCE_OWNER" => filter.matches("SELF"),
            _ => filter.matches(&namespace.name),
        })
    };
    let found = view.discovery().namespaces().filter(matches).map(|namespace| summary(namespace, view));
    paginate(found, (request.next_token.as_deref(), request.max_results), |one| one.id().to_owned())
}

/// Returns the operation for a `GetOperation` request.
pub fn get_operation(
    request: &pb::GetOperationRequest,
    view: &State,
    now: Timestamp,
) -> Result<pb::Operation, ApiError> {
    let mut known = view.discovery().operations().filter(|done| now.since(done.at) < OPERATION_RETENTION);
    let found = known.find(|done| done.id == request.operation_id()).ok_or_else(|| {
        let text = format!("No operation with ID {} was found.", request.operation_id());
        ApiError::new(Exception::OperationNotFound, text)
    })?;
    Ok(pb::Operation {
        id: Some(found.id.clone()),
        owner_account: Some(view.scope().account.clone()),
        r#type: Some(found.kind.clone()),
        // A Cloud Map operation is recorded in the same Raft log entry as the change that it makes, so its status is
        // always success.
        status: Some("SUCCESS".to_owned()),
        create_date: Some(found.at.to_message()),
        update_date: Some(found.at.to_message()),
        targets: found.targets.clone(),
        ..pb::Operation::default()
    })
}

/// Returns a page of operations for a `ListOperations` request.
pub fn list_operations(
    request: &pb::ListOperationsRequest,
    view: &State,
    now: Timestamp,
) -> Result<Page<pb::OperationSummary>, ApiError> {
    let filters = request.filters.iter().map(|given| {
        Filter::new(
            (given.name(), given.condition(), &given.values),
            &["NAMESPACE_ID", "SERVICE_ID", "STATUS", "TYPE", "UPDATE_DATE"],
        )
    });
    let filters: Vec<Filter<'_>> = filters.collect::<Result<_, _>>()?;
    let matches = |done: &&Operation| {
        let target = |kind: &str| done.targets.get(kind).map(String::as_str).unwrap_or_default();
        filters.iter().all(|filter| match filter.name() {
            "NAMESPACE_ID" => filter.matches(target("NAMESPACE")),
            "SERVICE_ID" => filter.matches(target("SERVICE")),
            "TYPE" => filter.matches(&done.kind),
            "UPDATE_DATE" => filter.matches_time(done.at),
            // The `STATUS` filter spells success as `SUCCEED`. Source: Cloud Map API, `OperationFilter`.
            _ => filter.matches("SUCCESS") || filter.matches("SUCCEED"),
        })
    };
    let known = view.discovery().operations().filter(|done| now.since(done.at) < OPERATION_RETENTION);
    let found = known
        .filter(matches)
        .map(|done| pb::OperationSummary { id: Some(done.id.clone()), status: Some("SUCCESS".to_owned()) });
    paginate(found, (request.next_token.as_deref(), request.max_results), |one| one.id().to_owned())
}

/// Validates a `TagResource` or `UntagResource` request.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let put = tags(put)?;
    let changed = |known: &BTreeMap<String, String>| {
        tag::update(known, put.clone(), remove, |_| {
            let text = format!("A resource can have at most {TAGS_PER_RESOURCE} tags.");
            ApiError::new(Exception::TooManyTagsOfResource, text)
        })
    };
    let change = match tagged_resource(arn, view)? {
        TaggedResource::Namespace(known) => Change::PutNamespace(Box::new(Namespace {
            tags: changed(&known.tags)?,
            generation: known.generation + 1,
            ..known.clone()
        })),
        TaggedResource::Service(known) => Change::PutName(Box::new(CloudMapService {
            tags: changed(&known.tags)?,
            ..next_generation(known)
        })),
    };
    Ok(((), command(change, None)))
}

/// Returns the tags of a namespace or service for a `ListTagsForResource` request.
pub fn tags_of(arn: &str, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let tags = match tagged_resource(arn, view)? {
        TaggedResource::Namespace(known) => &known.tags,
        TaggedResource::Service(known) => &known.tags,
    };
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    Ok(tags.iter().map(tag).collect())
}

enum TaggedResource<'a> {
    Namespace(&'a Namespace),
    Service(&'a CloudMapService),
}

fn tagged_resource<'a>(arn: &str, view: &'a State) -> Result<TaggedResource<'a>, ApiError> {
    let (tables, scope) = (view.discovery(), view.scope());
    let namespace =
        tables.namespaces().find(|namespace| namespace.arn(scope) == arn).map(TaggedResource::Namespace);
    namespace.or_else(|| tables.registry(arn, scope).map(TaggedResource::Service)).ok_or_else(|| {
        ApiError::new(Exception::ResourceNotFound, format!("The resource {arn} can't be found."))
    })
}

/// Looks up a namespace by id or ARN.
pub fn find<'a>(reference: &str, view: &'a State) -> Result<&'a Namespace, ApiError> {
    let id = id_of("namespace", reference)?;
    let found = view.discovery().namespace(id);
    let found = found.filter(|found| reference == id || found.arn(view.scope()) == reference);
    found.ok_or_else(|| {
        ApiError::new(Exception::DiscoveryNamespaceNotFound, format!("Namespace not found: {reference}"))
    })
}

/// Checks that the VPC id of a private namespace is not empty. Namespaces are not restricted to a VPC, so any id is
/// accepted, including one from AWS.
pub fn check_vpc(id: &str, view: &State) -> Result<(), ApiError> {
    let own = subnet::id("vpc", &view.scope().region);
    if id.is_empty() {
        return Err(invalid(format!("Vpc can not be blank. The VPC of this region is {own}.")));
    }
    Ok(())
}

/// Checks that `name` is valid for a namespace of this type.
fn check_name(name: &str, kind: Kind) -> Result<(), ApiError> {
    let longest = if kind.has_records() { 253 } else { 1_024 };
    let is_printable = name.bytes().all(|byte| byte.is_ascii_graphic());
    if name.is_empty() || name.len() > longest || !is_printable || name.starts_with("arn:") {
        return Err(invalid(format!(
            "A namespace name must have 1 to {longest} printable ASCII characters: {name:?}."
        )));
    }
    if kind.has_records() && !is_domain(name) {
        return Err(invalid(format!("{name} is not a valid domain name.")));
    }
    if kind == Kind::Public && !name.contains('.') {
        return Err(invalid(format!("A public namespace must be a subdomain, and {name} is not.")));
    }
    Ok(())
}

/// Whether `name` is a valid DNS name.
pub(crate) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(allowed)
    };
    name.strip_suffix('.').unwrap_or(name).split('.').all(is_label)
}

fn check_description(text: &str) -> Result<(), ApiError> {
    if text.chars().count() <= DESCRIPTION_LENGTH {
        return Ok(());
    }
    Err(invalid(format!("A description can have at most {DESCRIPTION_LENGTH} characters.")))
}

fn soa_ttl(properties: Option<&pb::DnsNamespaceProperties>) -> Result<Option<u32>, ApiError> {
    let records = properties.and_then(|properties| properties.dns_properties.as_ref());
    let given = records.and_then(|records| records.soa.as_ref()).and_then(|soa| soa.ttl);
    given.map(|given| ttl("SOA", given)).transpose()
}

/// Validates a DNS TTL in seconds. Source: Cloud Map API, `RecordTTL`.
fn ttl(of: &str, given: i64) -> Result<u32, ApiError> {
    let allowed = u32::try_from(given).ok().filter(|ttl_s| i32::try_from(*ttl_s).is_ok());
    allowed
        .ok_or_else(|| invalid(format!("The TTL of {of} must be between 0 and {}, not {given}.", i32::MAX)))
}

fn summary(namespace: &Namespace, view: &State) -> pb::NamespaceSummary {
    let names = view.discovery().services_in(&namespace.id).count();
    let dns_properties = namespace.kind.has_records().then(|| pb::DnsProperties {
        // No Route 53 zone exists for a namespace, but clients expect a zone id, so derive one.
        hosted_zone_id: Some(namespace.id.replace("ns-", "Z").to_uppercase()),
        soa: Some(pb::Soa { ttl: Some(i64::from(namespace.ttl_s)) }),
    });
    pb::NamespaceSummary {
        id: Some(namespace.id.clone()),
        arn: Some(namespace.arn(view.scope())),
        resource_owner: Some(view.scope().account.clone()),
        name: Some(namespace.name.clone()),
        r#type: Some(namespace.kind.as_str().to_owned()),
        description: non_empty(&namespace.description),
        service_count: i32::try_from(names).ok(),
        properties: Some(pb::NamespaceProperties {
            // The Terraform provider reads `DnsProperties` for every namespace type, and crashes if it is absent.
            dns_properties: Some(dns_properties.unwrap_or_default()),
            http_properties: Some(pb::HttpProperties { http_name: Some(namespace.name.clone()) }),
        }),
        create_date: Some(namespace.created_at.to_message()),
    }
}

/// Builds the log command for a Cloud Map change and the operation that records it.
pub(crate) fn command(change: Change, operation: Option<Operation>) -> Command {
    Command::Discovery(Box::new(servicediscovery::Command { change, operation }))
}

/// Creates the record of an operation of type `kind` on `targets`, with a new id.
fn operation<const N: usize>(
    kind: &str,
    targets: [(&str, String); N],
    admission: &mut Admission,
) -> Operation {
    let targets = targets.into_iter().map(|(kind, id)| (kind.to_owned(), id));
    let id = format!("{}-{}", random_letters(&mut admission.ids, 26), random_letters(&mut admission.ids, 8));
    Operation { id, kind: kind.to_owned(), at: admission.now, targets: targets.collect() }
}

/// Generates a random id such as `ns-` followed by 16 letters and digits. Ids must never be reused, because clients
/// store them.
pub(crate) fn id(kind: &str, ids: &mut Ids) -> String {
    format!("{kind}-{}", random_letters(ids, 16))
}

fn random_letters(ids: &mut Ids, count: usize) -> String {
    const ALL: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let mut number = ids.number();
    let mut next = || {
        let place = usize::try_from(number % 36).expect("a remainder below 36 fits in usize");
        number /= 36;
        char::from(ALL[place])
    };
    std::iter::repeat_with(&mut next).take(count.min(24)).collect()
}

/// Extracts the resource id from `reference`, which is an id or an ARN.
fn id_of<'a>(kind: &str, reference: &'a str) -> Result<&'a str, ApiError> {
    if reference.is_empty() {
        return Err(invalid("An ID can not be blank."));
    }
    resource_part(kind, reference).map_err(|_| invalid(format!("{reference} is not the ARN of a {kind}.")))
}

fn tags(given: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    as_invalid_input(of_pairs(given.iter().map(|tag| (tag.key(), tag.value()))))
}

fn paginate<T>(
    items: impl IntoIterator<Item = T>,
    (next_token, max_results): (Option<&str>, Option<i32>),
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    Ok(as_invalid_input(page::parse(next_token, max_results, PAGE_SIZE))?.paginate(
        items,
        Order::Ascending,
        key,
    ))
}

/// Converts an error from shared validation code to Cloud Map's `InvalidInput`.
fn as_invalid_input<T>(checked: Result<T, ApiError>) -> Result<T, ApiError> {
    checked.map_err(|error| invalid(error.message))
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::InvalidInput, text)
}

fn too_many(what: &str, limit: usize) -> ApiError {
    let text = format!("The limit of {limit} {what} is reached.");
    ApiError::new(Exception::DiscoveryLimitExceeded, text)
}

/// Returns `None` for an empty string, so that the field is omitted from the response.
fn non_empty(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests;
