//! Daemon task definitions. They are converted to ordinary task definitions for validation and storage.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::daemon::{definition, definition_reference};
use berth_state::ecs::view::name::DefinitionReference;
use berth_state::state::State;
use berth_types::core::enums::member;
use berth_types::core::error::ApiError;
use berth_types::core::id::{Family, TaskDefinitionKey};
use berth_types::core::page::{self, Order};
use berth_types::ecs::daemon;
use berth_types::ecs::task_definition::{TaskDefinition, TaskDefinitionStatus};

use crate::ecs::task_definition;
use crate::{Accepted, Admission, ListResult, required_text, unsupported};

/// The result of DescribeDaemonTaskDefinition.
pub enum DescribeResult<'a> {
    /// A definition that is ACTIVE, or is deleted but possibly still in use.
    Stored(&'a TaskDefinition),
    /// A deleted definition, of which only the family and revision remain.
    Deleted(TaskDefinitionKey),
}

/// Converts between daemon and ordinary container definitions by copying their common fields. `$rest` supplies the
/// remaining fields.
macro_rules! convert {
    ($from:expr => $container:ident, $linux:ident $(, ..$rest:expr)?) => {{
        let from = $from;
        pb::$container {
            name: from.name,
            image: from.image,
            memory: from.memory,
            memory_reservation: from.memory_reservation,
            repository_credentials: from.repository_credentials,
            health_check: from.health_check,
            cpu: from.cpu,
            essential: from.essential,
            entry_point: from.entry_point,
            command: from.command,
            working_directory: from.working_directory,
            environment_files: from.environment_files,
            environment: from.environment,
            secrets: from.secrets,
            readonly_root_filesystem: from.readonly_root_filesystem,
            mount_points: from.mount_points,
            log_configuration: from.log_configuration,
            firelens_configuration: from.firelens_configuration,
            privileged: from.privileged,
            user: from.user,
            ulimits: from.ulimits,
            linux_parameters: from.linux_parameters.map(|linux| pb::$linux {
                capabilities: linux.capabilities,
                devices: linux.devices,
                init_process_enabled: linux.init_process_enabled,
                tmpfs: linux.tmpfs,
                $(..$rest)?
            }),
            depends_on: from.depends_on,
            start_timeout: from.start_timeout,
            stop_timeout: from.stop_timeout,
            system_controls: from.system_controls,
            interactive: from.interactive,
            pseudo_terminal: from.pseudo_terminal,
            restart_policy: from.restart_policy,
            $(..$rest)?
        }
    }};
}

/// Converts the request to the equivalent RegisterTaskDefinition request, which validation and authorisation both use.
pub fn as_task_definition(
    request: &pb::RegisterDaemonTaskDefinitionRequest,
) -> pb::RegisterTaskDefinitionRequest {
    let containers = request.container_definitions.iter().cloned();
    let volume = |volume: &pb::DaemonVolume| pb::Volume {
        name: volume.name.clone(),
        host: volume.host.clone(),
        ..pb::Volume::default()
    };
    pb::RegisterTaskDefinitionRequest {
        family: request.family.clone(),
        task_role_arn: request.task_role_arn.clone(),
        execution_role_arn: request.execution_role_arn.clone(),
        container_definitions: containers
            .map(
                |container| convert!(container => ContainerDefinition, LinuxParameters, ..Default::default()),
            )
            .collect(),
        cpu: request.cpu.clone(),
        memory: request.memory.clone(),
        volumes: request.volumes.iter().map(volume).collect(),
        tags: request.tags.clone(),
        pid_mode: (request.pid_mode() == pb::DaemonPidMode::Shared).then_some(pb::PidMode::Host.into()),
        ipc_mode: (request.ipc_mode() == pb::DaemonIpcMode::Shared).then_some(pb::IpcMode::Host.into()),
        ..pb::RegisterTaskDefinitionRequest::default()
    }
}

/// Converts a stored container definition to the form that daemon operations return.
pub fn as_daemon_container(container: pb::ContainerDefinition) -> pb::DaemonContainerDefinition {
    convert!(container => DaemonContainerDefinition, DaemonLinuxParameters)
}

/// Validates RegisterDaemonTaskDefinition.
pub fn register(
    request: &pb::RegisterDaemonTaskDefinitionRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<TaskDefinitionKey> {
    member::<pb::DaemonPidMode>("pidMode", request.pid_mode)?;
    member::<pb::DaemonIpcMode>("ipcMode", request.ipc_mode)?;
    if request.volumes.iter().any(|volume| volume.log_driver_volume_configuration.is_some()) {
        return Err(unsupported("logDriverVolumeConfiguration"));
    }
    let family = Family::of_daemon(request.family());
    let definition = task_definition::build(&as_task_definition(request), family, view, admission)?;
    Ok((definition.key.clone(), super::command(daemon::Command::Register(Box::new(definition)))))
}

/// Serves DescribeDaemonTaskDefinition.
pub fn describe<'a>(
    request: &pb::DescribeDaemonTaskDefinitionRequest,
    view: &'a State,
) -> Result<DescribeResult<'a>, ApiError> {
    let reference = required_text("Daemon task definition", request.daemon_task_definition.as_deref())?;
    let reference = definition_reference(reference, view)?;
    match (definition(&reference, view), reference) {
        (Some(found), _) => Ok(DescribeResult::Stored(found)),
        // Revision numbers are never reused, so a missing revision was deleted if its number is at most the family's
        // highest assigned number.
        (None, DefinitionReference::Exactly(key)) if key.revision <= view.last_revision(&key.family) => {
            Ok(DescribeResult::Deleted(key))
        }
        (None, _) => Err(ApiError::client("Unable to describe daemon task definition.")),
    }
}

/// Validates DeleteDaemonTaskDefinition. The reaper removes the definition once no daemon uses it.
pub fn delete(request: &pb::DeleteDaemonTaskDefinitionRequest, view: &State) -> Accepted<TaskDefinitionKey> {
    let reference = required_text("Daemon task definition", request.daemon_task_definition.as_deref())?;
    let DefinitionReference::Exactly(key) = definition_reference(reference, view)? else {
        return Err(ApiError::client("Revision is missing."));
    };
    match view.task_definition(&key).map(|found| found.status) {
        Some(TaskDefinitionStatus::Active) => {
            let deregister = Command::DeregisterTaskDefinition(key.clone());
            Ok((key.clone(), Command::Together(vec![deregister, Command::DeleteTaskDefinitions(vec![key])])))
        }
        Some(TaskDefinitionStatus::Inactive | TaskDefinitionStatus::DeleteInProgress) => {
            Err(ApiError::client("The specified daemon task definition is already being deleted."))
        }
        None => Err(ApiError::client("The specified daemon task definition does not exist.")),
    }
}

/// Serves ListDaemonTaskDefinitions.
pub fn list<'a>(
    request: &pb::ListDaemonTaskDefinitionsRequest,
    view: &'a State,
) -> ListResult<&'a Arc<TaskDefinition>> {
    use pb::DaemonTaskDefinitionStatusFilter as Filter;
    let only_last = member::<pb::DaemonTaskDefinitionRevisionFilter>("revision", request.revision)?
        == Some(pb::DaemonTaskDefinitionRevisionFilter::LastRegistered);
    let status = match member("status", request.status)? {
        None | Some(Filter::Active | Filter::Unspecified) => Some(TaskDefinitionStatus::Active),
        Some(Filter::DeleteInProgress) => Some(TaskDefinitionStatus::DeleteInProgress),
        Some(Filter::All) => None,
    };
    let order = match member("sort", request.sort)? {
        Some(pb::SortOrder::Desc) => Order::Descending,
        None | Some(pb::SortOrder::Asc | pb::SortOrder::Unspecified) => Order::Ascending,
    };
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let prefix = Family::of_daemon(request.family_prefix());
    let family = Some(request.family()).filter(|family| !family.is_empty());
    let first = TaskDefinitionKey { family: prefix.clone(), revision: 0 };
    let mut found: Vec<&Arc<TaskDefinition>> = view
        .task_definitions_after(Some(first))
        .take_while(|definition| definition.key.family.as_str().starts_with(prefix.as_str()))
        .filter(|definition| family.is_none() || definition.key.family.daemon() == family)
        .filter(|definition| status.is_none_or(|status| definition.status == status))
        .collect();
    if only_last {
        found.reverse();
        found.dedup_by(|older, newer| older.key.family == newer.key.family);
    }
    // Separate the family and the revision in the sort key with a space, because a space sorts before every character
    // that a family name can contain.
    Ok(bounds.paginate(found, order, |it| format!("{} {:010}", it.key.family, it.key.revision)))
}
