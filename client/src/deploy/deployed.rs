//! Reads the resources that earlier runs of `berth apply` deployed, and defines the tags that mark them.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::convention::definition::{cpu_units, fill_defaults, memory_mib};
use berth_proto::convention::{IMAGE_HEALTH_LABEL, PROJECT_FILTER, copy_of, primary};
use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::{DescribeVolumesRequest, Volume};
use tonic::metadata::MetadataMap;

use super::fingerprint::checksum;
use super::storage::Storage;
use crate::api;
use crate::client::Operation;
use crate::context::Session;
use crate::failure::Failure;
use crate::names::short;

/// The tag that names the project or manifest file which owns a resource.
pub const OWNER: &str = "berth:manifest";
/// The tag that holds a checksum of the resource's settings in the applied file. Anyone may write or copy a tag, so
/// another checksum shows that the file has changed, but an equal one proves nothing.
pub const CHECKSUM: &str = "berth:checksum";
/// The tag that lists the optional settings in the applied file, so that a setting which is later removed can be reset.
pub const SETTINGS: &str = "berth:settings";
/// The tag that holds the Compose project name.
pub const PROJECT: &str = "berth:compose-project";

pub fn tag<'a>(tags: &'a [ecs::Tag], key: &str) -> Option<&'a str> {
    tags.iter().find(|tag| tag.key() == key).map(ecs::Tag::value)
}

pub fn new_tag(key: &str, value: &str) -> ecs::Tag {
    ecs::Tag { key: Some(key.to_owned()), value: Some(value.to_owned()) }
}

pub fn definition_checksum(definition: &ecs::RegisterTaskDefinitionRequest) -> String {
    // The CLI of 0.5.0 does not set this label, and a change of the CLI must not restart a service.
    let mut definition = definition.clone();
    for container in &mut definition.container_definitions {
        container.docker_labels.remove(IMAGE_HEALTH_LABEL);
    }
    checksum(&crate::json::to_value(&definition).to_string())
}

/// Returns whether applying `wanted` has registered this revision, or one just like it. Like the checksum, this ignores
/// whether the image's health check runs.
pub fn is_revision_of(
    wanted: &ecs::RegisterTaskDefinitionRequest,
    (revision, tags): &(ecs::TaskDefinition, Vec<ecs::Tag>),
) -> bool {
    let described =
        ecs::DescribeTaskDefinitionResponse { task_definition: Some(revision.clone()), tags: Vec::new() };
    tag(tags, CHECKSUM) == Some(&definition_checksum(wanted))
        && wanted.tags.iter().all(|expected| tag(tags, expected.key()) == Some(expected.value()))
        && comparable(wanted.clone()) == comparable(copy_of(described))
}

/// Returns what a request would register, in the form in which the controllers store it.
pub fn comparable(mut request: ecs::RegisterTaskDefinitionRequest) -> ecs::RegisterTaskDefinitionRequest {
    let mode = request.network_mode();
    for container in &mut request.container_definitions {
        fill_defaults(container, mode);
        container.docker_labels.remove(IMAGE_HEALTH_LABEL);
    }

    ecs::RegisterTaskDefinitionRequest {
        cpu: cpu_units(request.cpu())
            .map(|units| units.to_string())
            .or_else(|| non_empty(request.cpu.clone())),
        memory: memory_mib(request.memory())
            .map(|mib| mib.to_string())
            .or_else(|| non_empty(request.memory.clone())),
        task_role_arn: non_empty(request.task_role_arn),
        execution_role_arn: non_empty(request.execution_role_arn),
        tags: Vec::new(),
        client_token: None,
        empty_fields: None,
        ..request
    }
}

fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Returns whether a service needs a new deployment to run its tasks, even if nothing else changes.
pub fn needs_new_deployment(known: &ecs::Service) -> bool {
    has_failed(known) || primary(known).is_some_and(|deployment| deployment.completed_count() > 0)
}

pub fn has_failed(known: &ecs::Service) -> bool {
    primary(known).is_some_and(|deployment| {
        deployment.rollout_state() == ecs::DeploymentRolloutState::Failed || deployment.abandoned_count() > 0
    })
}

pub fn is_daemon(known: &ecs::Service) -> bool {
    known.scheduling_strategy() == ecs::SchedulingStrategy::Daemon
}

/// Sends a request for a resource that may not exist. Returns `None` if it does not.
pub async fn find<R: Operation>(session: &Session, request: R) -> Result<Option<R::Response>, Failure> {
    match session.client.call(request).await {
        Err(failure) if failure.exception().is_some_and(means_not_found) => Ok(None),
        other => other.map(Some),
    }
}

/// Each AWS service has its own names, such as `ParameterNotFound`, `InvalidGroup.NotFound` or `ResourceNotFoundException`.
fn means_not_found(exception: &str) -> bool {
    exception.ends_with("NotFound") || exception.ends_with("NotFoundException")
}

/// Returns the active services of the cluster.
pub async fn services(session: &Session) -> Result<Vec<ecs::Service>, Failure> {
    named(session, api::service_arns(session).await?).await
}

/// Lists at least the services whose [`OWNER`] or [`PROJECT`] is one of up to three names. Controllers up to 0.5.0 list all
/// services, so the caller must still check the tags.
pub async fn project_arns(session: &Session, projects: &[&str]) -> Result<Vec<String>, Failure> {
    api::service_arns(&limited_to(session, projects)).await
}

/// Returns a session whose lists of services and stacks may leave out those of other projects.
pub fn limited_to(session: &Session, projects: &[&str]) -> Session {
    let mut filter = MetadataMap::new();
    for name in projects {
        match name.parse() {
            Ok(value) if name.bytes().all(|byte| byte.is_ascii_graphic()) => {
                filter.append(PROJECT_FILTER, value);
            }
            // A name that cannot be sent in a header leaves the lists unfiltered.
            _ => return session.clone(),
        }
    }
    Session { client: session.client.with_metadata(filter), cluster: session.cluster.clone() }
}

/// Returns the active services of [`project_arns`], and those with these names, whoever owns them.
pub async fn of_project(
    session: &Session,
    projects: &[&str],
    names: Vec<String>,
) -> Result<Vec<ecs::Service>, Failure> {
    named(session, [project_arns(session, projects).await?, names].concat()).await
}

/// Returns the active services among these names or ARNs.
pub async fn named(session: &Session, names: Vec<String>) -> Result<Vec<ecs::Service>, Failure> {
    let names: BTreeSet<String> = names.iter().map(|name| short(name).to_owned()).collect();
    let mut all = api::services(session, &Vec::from_iter(names)).await?.services;
    all.retain(|service| service.status() == "ACTIVE");
    Ok(all)
}

/// Returns the named service in any status, if it exists.
pub async fn service(session: &Session, name: &str) -> Result<Option<ecs::Service>, Failure> {
    Ok(api::services(session, &[name.to_owned()]).await?.services.pop())
}

/// Fetches a task definition and its tags.
pub async fn definition(
    session: &Session,
    reference: &str,
) -> Result<(ecs::TaskDefinition, Vec<ecs::Tag>), Failure> {
    let request = ecs::DescribeTaskDefinitionRequest {
        task_definition: Some(reference.to_owned()),
        include: vec![ecs::TaskDefinitionField::Tags.into()],
    };
    let response = session.client.call(request).await?;
    // A successful response always has the task definition.
    Ok((response.task_definition.unwrap_or_default(), response.tags))
}

/// Fetches the newest active revision of a task definition family.
pub async fn newest(
    session: &Session,
    family: &str,
) -> Result<Option<(ecs::TaskDefinition, Vec<ecs::Tag>)>, Failure> {
    let request = ecs::ListTaskDefinitionsRequest {
        family_prefix: Some(family.to_owned()),
        max_results: Some(1),
        ..Default::default()
    };
    if session.client.call(request).await?.task_definition_arns.is_empty() {
        return Ok(None);
    }
    definition(session, family).await.map(Some)
}

/// Returns at least the persistent volumes that are related to one of these names or paths, by name. Returns none if the
/// caller cannot list them.
pub async fn volumes(
    session: &Session,
    related_to: BTreeSet<String>,
) -> Result<BTreeMap<String, Volume>, Failure> {
    if related_to.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = DescribeVolumesRequest {
        cluster: session.cluster.clone(),
        related_to: Vec::from_iter(related_to),
        ..Default::default()
    };
    match session.client.call(request).await {
        Err(failure) if is_unavailable(&failure) => Ok(BTreeMap::new()),
        response => Ok(response?.volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect()),
    }
}

/// Returns whether a call failed because the controllers lack the operation, or the caller's policy does.
pub fn is_unavailable(failure: &Failure) -> bool {
    failure.is("AccessDeniedException") || failure.is_unknown_operation()
}

/// Reads what the services of these names mount. The caller adds the `volumes`.
pub async fn storage(
    session: &Session,
    all: &[ecs::Service],
    names: BTreeSet<String>,
    owner: &str,
) -> Result<Storage, Failure> {
    let mut storage = Storage::default();
    for name in names {
        let service =
            all.iter().find(|service| service.service_name() == name && service.task_definition.is_some());
        let found = match service {
            Some(service) => Some(definition(session, service.task_definition()).await?),
            // A deleted service has left its volumes behind, and its last task definition names them.
            None => newest(session, &name).await?.filter(|(_, tags)| tag(tags, OWNER) == Some(owner)),
        };

        if service.is_some_and(|service| service.running_count() + service.pending_count() > 0) {
            storage.running.insert(name.clone());
        }
        if let Some((definition, _)) = found {
            storage.definitions.insert(name, definition);
        }
    }
    Ok(storage)
}
