//! Validates the attributes of container instances, both those that agents report and custom ones that operators set.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::page::{self, Order};
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::interruption::{HOURS, INTERRUPTED, SpotHours};
use berth_types::ecs::limits::ATTRIBUTES_PER_CALL;

use crate::{Accepted, ListResult};

const NAME_LENGTH: usize = 128;
const VALUE_LENGTH: usize = 128;
/// The maximum number of attributes that an agent may register. A `Hello` with more is rejected.
const AGENT_ATTRIBUTES: usize = 256;
/// Attribute name prefixes that only an agent may set, so that a user cannot claim a capability that the host lacks and
/// get tasks placed there.
const RESERVED: [&str; 4] =
    ["ecs.capability.", "com.amazonaws.ecs.capability.", "berth.isolation.", INTERRUPTED];

/// Validates PutAttributes. The response echoes the attributes that are set.
pub fn put_attributes(request: &pb::PutAttributesRequest, view: &State) -> Accepted<Vec<pb::Attribute>> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    check_count(&request.attributes)?;
    let mut puts: BTreeMap<InstanceId, Attributes> = BTreeMap::new();
    let mut response = Vec::new();
    for attribute in &request.attributes {
        let target = target(attribute, cluster, view)?;
        let (name, value) = (attribute.name(), attribute.value.as_deref());
        check_name(name)?;
        check_value(name, value)?;
        if RESERVED.iter().any(|prefix| name.starts_with(prefix)) {
            return Err(ApiError::invalid(format!("The attribute {name} is reserved for the agent.")));
        }
        if let (HOURS, Err(error)) = (name, value.unwrap_or_default().parse::<SpotHours>()) {
            return Err(ApiError::invalid(format!("The value of attribute {name} is invalid: {error}.")));
        }
        puts.entry(target).or_default().put(name, value);
        response.push(render(view, cluster, target, name, value));
    }
    Ok((response, Command::PutAttributes(puts.into_iter().collect())))
}

/// Validates DeleteAttributes. The response lists the requested attributes with their values before the deletion.
pub fn delete_attributes(
    request: &pb::DeleteAttributesRequest,
    view: &State,
) -> Accepted<Vec<pb::Attribute>> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    check_count(&request.attributes)?;
    let mut deletes = BTreeSet::new();
    let mut response = Vec::new();
    for attribute in &request.attributes {
        let target = target(attribute, cluster, view)?;
        check_name(attribute.name())?;
        deletes.insert((target, attribute.name().to_owned()));
        let own =
            view.instance(target).and_then(|instance| instance.custom_attributes.value(attribute.name()));
        response.push(render(view, cluster, target, attribute.name(), own));
    }
    Ok((response, Command::DeleteAttributes(deletes.into_iter().collect())))
}

/// Serves ListAttributes.
pub fn list_attributes(request: &pb::ListAttributesRequest, view: &State) -> ListResult<pb::Attribute> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    if enums::member::<pb::TargetType>("targetType", request.target_type)?.is_none() {
        return Err(ApiError::invalid("targetType must be container-instance."));
    }
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let wanted_name = request.attribute_name.as_deref().filter(|name| !name.is_empty());
    let wanted_value = request.attribute_value.as_deref().filter(|value| !value.is_empty());
    let found = view
        .instances_in(cluster)
        .filter(|instance| instance.status != InstanceStatus::Inactive)
        .flat_map(|instance| all_of(instance).into_iter().map(|(name, value)| (instance.id, name, value)))
        .filter(|(_, name, value)| {
            wanted_name.is_none_or(|wanted| wanted == *name)
                && wanted_value.is_none_or(|wanted| Some(wanted) == *value)
        });
    let page = bounds.paginate(found, Order::Ascending, |(id, name, _)| format!("{id}{name}"));
    let items =
        page.items.into_iter().map(|(id, name, value)| render(view, cluster, id, name, value)).collect();
    Ok(page::Page { items, next_token: page.next_token })
}

/// Validates and parses the attributes that an agent reports for its host.
pub(super) fn from_agent(attributes: &[pb::Attribute]) -> Result<Attributes, ApiError> {
    if attributes.len() > AGENT_ATTRIBUTES {
        return Err(ApiError::invalid(format!("At most {AGENT_ATTRIBUTES} attributes can be registered.")));
    }
    let mut parsed = Attributes::default();
    for attribute in attributes {
        check_name(attribute.name())?;
        check_agent_value(attribute.name(), attribute.value())?;
        parsed.put(attribute.name(), attribute.value.as_deref());
    }
    Ok(parsed)
}

/// Returns all attributes of an instance. An operator's custom attributes override those that the agent reported.
fn all_of(instance: &ContainerInstance) -> BTreeMap<&str, Option<&str>> {
    instance.attributes.iter().chain(instance.custom_attributes.iter()).collect()
}

fn target(attribute: &pb::Attribute, cluster: &ClusterName, view: &State) -> Result<InstanceId, ApiError> {
    enums::member::<pb::TargetType>("targetType", attribute.target_type)?;
    let reference = attribute.target_id();
    let not_found =
        || ApiError::new(Exception::TargetNotFound, format!("Could not find target {reference}."));
    if reference.is_empty() {
        return Err(ApiError::invalid("targetId can not be blank."));
    }
    let id = name::instance(reference, cluster, view)?;
    view.instance(id)
        .filter(|instance| instance.cluster == *cluster && instance.status != InstanceStatus::Inactive)
        .map(|instance| instance.id)
        .ok_or_else(not_found)
}

fn check_count(attributes: &[pb::Attribute]) -> Result<(), ApiError> {
    if (1..=ATTRIBUTES_PER_CALL).contains(&attributes.len()) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "Between 1 and {ATTRIBUTES_PER_CALL} attributes can be given in one call."
    )))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if berth_types::ecs::attribute::is_name(name) {
        return Ok(());
    }
    let rule = "letters, numbers, hyphens, underscores, slashes and periods";
    Err(ApiError::invalid(format!("An attribute name must have 1 to {NAME_LENGTH} {rule}: {name:?}.")))
}

fn check_value(name: &str, value: Option<&str>) -> Result<(), ApiError> {
    let Some(value) = value else { return Ok(()) };
    let allowed = |char: char| char.is_ascii_alphanumeric() || "-_./\\@:+ ".contains(char);
    let short = value.chars().count() <= VALUE_LENGTH;
    if short && value.trim() == value && value.chars().all(allowed) {
        return Ok(());
    }
    let rule = "letters, numbers, spaces and - _ . / \\ @ : + without leading or trailing spaces";
    Err(ApiError::invalid(format!("The value of attribute {name} must have at most {VALUE_LENGTH} {rule}.")))
}

/// Checks an attribute value that an agent reported. The rules are looser than for custom values, because agents pass
/// on strings from the host, such as `Debian GNU/Linux 12 (bookworm)`.
fn check_agent_value(name: &str, value: &str) -> Result<(), ApiError> {
    if value.chars().count() <= VALUE_LENGTH && !value.chars().any(char::is_control) {
        return Ok(());
    }
    let rule = "without control characters";
    Err(ApiError::invalid(format!(
        "The value of attribute {name} must have at most {VALUE_LENGTH} characters {rule}."
    )))
}

fn render(
    view: &State,
    cluster: &ClusterName,
    target: InstanceId,
    name: &str,
    value: Option<&str>,
) -> pb::Attribute {
    pb::Attribute {
        name: Some(name.to_owned()),
        value: value.map(str::to_owned),
        // There is only one target type, and ECS omits it from responses.
        target_type: None,
        target_id: Some(view.scope().container_instance(cluster, target)),
    }
}
