//! Validates requests for task definitions.
//!
//! A definition is inspected only as far as needed to apply ECS's validation rules, and to derive the requirements and
//! settings that planners read (`Facts`). It is stored as the message that the client sent, plus the defaults that ECS
//! adds in its responses. Registering the output of DescribeTaskDefinition yields an equal definition.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name::{self, DefinitionReference};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{Family, TaskDefinitionKey};
use berth_types::core::page::{self, Order};
use berth_types::core::tag;
use berth_types::core::wire::Wire;
use berth_types::ecs::limits::{DEFINITION_BYTES, DEFINITIONS_PER_DELETE, REVISIONS_WITH_TOKENS};
use berth_types::ecs::task_definition::{Facts, TaskDefinition, TaskDefinitionStatus};
use prost::Message;

use crate::ecs::service::create::check_token;
use crate::{Accepted, Admission, ListResult, MaybeAccepted};

pub(super) mod container;
mod dependency;
mod docker;
mod enums;
mod facts;
mod fargate;
mod health;
mod linux;
mod log;
mod network;
pub mod size;
mod task;
mod volume;

use size::Sizes;

/// Validates RegisterTaskDefinition.
pub fn register(
    request: &pb::RegisterTaskDefinitionRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<TaskDefinitionKey> {
    let definition = build(request, Family::new(request.family()), view, admission)?;
    Ok((definition.key.clone(), Command::RegisterTaskDefinition(Box::new(definition))))
}

/// Like [`register`], but a retry with the same client token returns the existing revision.
pub fn register_once(
    request: &pb::RegisterTaskDefinitionRequest,
    view: &State,
    admission: &Admission,
) -> MaybeAccepted<TaskDefinitionKey> {
    check_token(request.client_token.as_deref())?;
    let mut new = build(request, Family::new(request.family()), view, admission)?;
    new.client_token = request.client_token.clone().filter(|token| !token.is_empty());
    let known = new.client_token.as_ref().and_then(|token| {
        let mut newest = view.family(&new.key.family).rev().take(REVISIONS_WITH_TOKENS);
        newest.find(|it| it.client_token.as_ref() == Some(token))
    });
    match known {
        None => Ok((new.key.clone(), Some(Command::RegisterTaskDefinition(Box::new(new))))),
        Some(known) if known.definition == new.definition => Ok((known.key.clone(), None)),
        Some(known) => {
            let message = "The clientToken was already used with different parameters. Use a new one.";
            let arn = view.scope().task_definition(&known.key);
            Err(ApiError::new(Exception::Conflict, message).about(vec![arn]))
        }
    }
}

/// Validates a registration request, and builds the next revision of `family` from it.
pub(super) fn build(
    request: &pb::RegisterTaskDefinitionRequest,
    family: Family,
    view: &State,
    admission: &Admission,
) -> Result<TaskDefinition, ApiError> {
    if request.family().is_empty() {
        return Err(ApiError::client("Family should not be null or empty."));
    }
    if !name::is_name(request.family()) {
        return Err(ApiError::client("Family contains invalid characters."));
    }
    let tags = tag::parse(&request.tags)?;
    let (definition, mut facts) = normalize(draft(request), Sizes::of(&tags), view)?;
    facts.volumes = crate::volume::definition::claims(&definition)?;
    crate::volume::nested::claim_enclosing(&definition, &mut facts.volumes);
    berth_types::volume::label::check(&definition, &facts.volumes).map_err(ApiError::client)?;
    facts.service_group = berth_types::ecs::service_group::named_by(&definition).map_err(ApiError::client)?;
    if !facts.volumes.is_empty() {
        facts.required_attributes.push(berth_types::volume::CAPABILITY.to_owned());
    }
    Ok(TaskDefinition {
        key: TaskDefinitionKey { revision: view.last_revision(&family) + 1, family },
        status: TaskDefinitionStatus::Active,
        definition: Wire::new(definition),
        facts,
        tags,
        registered_at: admission.now,
        registered_by: admission.principal.clone(),
        deregistered_at: None,
        delete_requested_at: None,
        client_token: None,
    })
}

/// Validates DeregisterTaskDefinition.
pub fn deregister(
    request: &pb::DeregisterTaskDefinitionRequest,
    view: &State,
) -> Accepted<TaskDefinitionKey> {
    let DefinitionReference::Exactly(key) = name::definition_reference(request.task_definition(), view)?
    else {
        return Err(ApiError::client("Revision is missing."));
    };
    match view.task_definition(&key).map(|definition| definition.status) {
        Some(TaskDefinitionStatus::Active | TaskDefinitionStatus::Inactive) => {
            Ok((key.clone(), Command::DeregisterTaskDefinition(key)))
        }
        Some(TaskDefinitionStatus::DeleteInProgress) => {
            Err(ApiError::client("The specified task definition is being deleted."))
        }
        None => Err(ApiError::client("The specified task definition does not exist.")),
    }
}

/// The result of validating DeleteTaskDefinitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Deletion {
    /// The revisions to delete, in the order of the request.
    pub keys: Vec<TaskDefinitionKey>,
    /// A failure for each requested definition that is missing, is still ACTIVE, or has no revision number.
    pub failures: Vec<pb::Failure>,
    /// The command to propose. `None` if there is nothing to delete.
    pub command: Option<Command>,
}

/// Validates DeleteTaskDefinitions.
pub fn delete(request: &pb::DeleteTaskDefinitionsRequest, view: &State) -> Result<Deletion, ApiError> {
    let references = &request.task_definitions;
    if references.is_empty() || references.len() > DEFINITIONS_PER_DELETE {
        let message =
            format!("Between 1 and {DEFINITIONS_PER_DELETE} task definitions can be deleted in one call.");
        return Err(ApiError::invalid(message));
    }
    let (mut keys, mut failures) = (Vec::new(), Vec::new());
    for reference in references {
        let key = match name::definition_reference(reference, view)? {
            DefinitionReference::Exactly(key) => key,
            DefinitionReference::Latest(_) => {
                failures.push(crate::failure(reference.clone(), "INVALID", Some("Revision is missing.")));
                continue;
            }
        };
        let arn = view.scope().task_definition(&key);
        match view.task_definition(&key).map(|definition| definition.status) {
            Some(TaskDefinitionStatus::Inactive | TaskDefinitionStatus::DeleteInProgress) => keys.push(key),
            Some(TaskDefinitionStatus::Active) => {
                let detail = "The task definition is ACTIVE. Deregister it first.";
                failures.push(crate::failure(arn, "ACTIVE", Some(detail)));
            }
            None => failures.push(crate::failure(arn, "MISSING", None)),
        }
    }
    let command = (!keys.is_empty()).then(|| Command::DeleteTaskDefinitions(keys.clone()));
    Ok(Deletion { keys, failures, command })
}

/// Serves DescribeTaskDefinition.
pub fn describe<'a>(
    request: &pb::DescribeTaskDefinitionRequest,
    view: &'a State,
) -> Result<&'a Arc<TaskDefinition>, ApiError> {
    berth_types::core::enums::members::<pb::TaskDefinitionField>("include", &request.include)?;
    let unknown = || ApiError::client("Unable to describe task definition.");
    name::task_definition(request.task_definition(), view)?.ok_or_else(unknown)
}

/// Serves ListTaskDefinitions. Despite its name, `familyPrefix` must be a full family name.
pub fn list(request: &pb::ListTaskDefinitionsRequest, view: &State) -> ListResult<TaskDefinitionKey> {
    let status = match berth_types::core::enums::member("status", request.status)? {
        None | Some(pb::TaskDefinitionStatus::Active | pb::TaskDefinitionStatus::Unspecified) => {
            TaskDefinitionStatus::Active
        }
        Some(pb::TaskDefinitionStatus::Inactive) => TaskDefinitionStatus::Inactive,
        Some(pb::TaskDefinitionStatus::DeleteInProgress) => TaskDefinitionStatus::DeleteInProgress,
    };
    let order = match berth_types::core::enums::member("sort", request.sort)? {
        Some(pb::SortOrder::Desc) => Order::Descending,
        None | Some(pb::SortOrder::Asc | pb::SortOrder::Unspecified) => Order::Ascending,
    };
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let family = request.family_prefix.as_deref().filter(|family| !family.is_empty()).map(Family::new);
    let matches = |it: &&Arc<TaskDefinition>| it.status == status && it.key.family.daemon().is_none();
    let keys = |definition: &Arc<TaskDefinition>| definition.key.clone();
    // With a family filter, scan only that family's revisions. Revisions start at 1, so 0 is an exclusive lower bound.
    let edge = |revision| family.clone().map(|family| TaskDefinitionKey { family, revision });
    let within = |definition: &&Arc<TaskDefinition>| {
        family.as_ref().is_none_or(|family| definition.key.family == *family)
    };
    let last: Option<TaskDefinitionKey> = bounds.after()?;
    Ok(match order {
        Order::Ascending => {
            let definitions = view.task_definitions_after(last.or_else(|| edge(0))).take_while(within);
            bounds.take(definitions.filter(matches).map(keys), ToString::to_string)
        }
        Order::Descending => {
            let definitions =
                view.task_definitions_before(last.or_else(|| edge(u32::MAX))).take_while(within);
            bounds.take(definitions.filter(matches).map(keys), ToString::to_string)
        }
    })
}

/// Serves ListTaskDefinitionFamilies.
pub fn list_families(request: &pb::ListTaskDefinitionFamiliesRequest, view: &State) -> ListResult<Family> {
    let status = berth_types::core::enums::member("status", request.status)?
        .unwrap_or(pb::TaskDefinitionFamilyStatus::All);
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let prefix = request.family_prefix();
    let matches = |family: &&Family| {
        let statuses = || view.family(family).map(|definition| definition.status);
        let active = statuses().any(|status| status == TaskDefinitionStatus::Active);
        let any = active || statuses().any(|status| status == TaskDefinitionStatus::Inactive);
        let wanted = match status {
            pb::TaskDefinitionFamilyStatus::Active => active,
            pb::TaskDefinitionFamilyStatus::Inactive => any && !active,
            pb::TaskDefinitionFamilyStatus::All | pb::TaskDefinitionFamilyStatus::Unspecified => any,
        };
        wanted && family.daemon().is_none() && family.as_str().starts_with(prefix)
    };
    let families = view.families_after(bounds.after_name()).filter(matches).cloned();
    Ok(bounds.take(families, Family::to_string))
}

/// Copies the fields of a registration request into an unvalidated task definition.
fn draft(request: &pb::RegisterTaskDefinitionRequest) -> pb::TaskDefinition {
    pb::TaskDefinition {
        family: request.family.clone(),
        container_definitions: request.container_definitions.clone(),
        task_role_arn: non_empty(request.task_role_arn.as_ref()),
        execution_role_arn: non_empty(request.execution_role_arn.as_ref()),
        network_mode: request.network_mode,
        volumes: request.volumes.clone(),
        placement_constraints: request.placement_constraints.clone(),
        runtime_platform: request.runtime_platform,
        requires_compatibilities: request.requires_compatibilities.clone(),
        cpu: non_empty(request.cpu.as_ref()),
        memory: non_empty(request.memory.as_ref()),
        inference_accelerators: request.inference_accelerators.clone(),
        pid_mode: request.pid_mode,
        ipc_mode: request.ipc_mode,
        proxy_configuration: request.proxy_configuration.clone(),
        ephemeral_storage: request.ephemeral_storage,
        enable_fault_injection: request.enable_fault_injection,
        trusted_execution_configuration: request.trusted_execution_configuration.clone(),
        empty_fields: non_empty(request.empty_fields.as_ref()),
        ..pb::TaskDefinition::default()
    }
}

/// Treats an empty string as absent, because tools send one for unset fields.
fn non_empty(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.is_empty()).cloned()
}

/// Validates a task definition by ECS's rules, fills in ECS's defaults, and derives the requirements and settings that
/// planners read (`Facts`).
fn normalize(
    mut definition: pb::TaskDefinition,
    sizes: Sizes,
    view: &State,
) -> Result<(pb::TaskDefinition, Facts), ApiError> {
    let length = definition.encoded_len();
    if length > DEFINITION_BYTES {
        let message = format!("Actual length: '{length}'. Max allowed length is '{DEFINITION_BYTES}' bytes.");
        return Err(ApiError::client(message));
    }
    enums::check(&definition)?;
    let cpu_units = definition.cpu.as_deref().map(size::cpu_units).transpose()?;
    let memory_mib = definition.memory.as_deref().map(size::memory_mib).transpose()?;
    definition.cpu = cpu_units.map(|units| units.to_string());
    definition.memory = memory_mib.map(|mib| mib.to_string());
    container::normalize(&mut definition, memory_mib)?;
    task::check(&definition, cpu_units)?;
    network::check(&definition)?;
    linux::check_namespaces(&definition)?;
    volume::check(&definition)?;
    dependency::check(&definition.container_definitions)?;
    log::check(&definition)?;
    docker::check(&definition)?;
    berth_types::ecs::host_port::check(&definition).map_err(ApiError::client)?;
    if definition.requires_compatibilities().any(|one| one == pb::Compatibility::Fargate) {
        fargate::check(&definition, sizes, view)?;
    }
    let facts = facts::compute(&definition, cpu_units, memory_mib);
    definition.requires_attributes = facts.required_attributes.iter().map(|name| attribute(name)).collect();
    definition.compatibilities = facts::compatibilities(&definition, sizes, view);
    Ok((definition, facts))
}

fn attribute(name: &str) -> pb::Attribute {
    pb::Attribute { name: Some(name.to_owned()), ..pb::Attribute::default() }
}

/// Returns an error of the form `Invalid setting for container 'web'. …`, which is how most of ECS's container errors
/// begin.
fn invalid_setting(container: &str, problem: impl AsRef<str>) -> ApiError {
    ApiError::client(format!("Invalid setting for container '{container}'. {}", problem.as_ref()))
}
