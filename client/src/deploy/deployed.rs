//! Reads the resources that earlier runs of `berth apply` deployed, and defines the tags that mark them.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::{DescribeVolumesRequest, Volume};
use tonic::metadata::MetadataMap;

use super::compose::load::Project;
use super::compose::{self, Target};
use super::manifest::Manifest;
use super::storage::Storage;
use crate::api;
use crate::client::Operation;
use crate::context::Session;
use crate::failure::Failure;
use crate::names::short;

/// The tag that names the project or manifest which owns a resource.
pub const OWNER: &str = "berth:manifest";
/// The tag that holds a checksum of the resource's settings in the applied file.
pub const CHECKSUM: &str = "berth:checksum";
/// The tag that lists the optional settings in the applied file, so that a setting which is later removed can be reset.
pub(super) const SETTINGS: &str = "berth:settings";
/// The tag that holds the Compose project name.
pub const PROJECT: &str = "berth:compose-project";

/// The request metadata that limits ListServices to a project.
const PROJECT_FILTER: &str = "berth-project";

/// The attribute of container instances that support `awsvpc` networking. Source: ECS agent, `task-eni`.
const TASK_NETWORK: &str = "ecs.capability.task-eni";

pub fn tag<'a>(tags: &'a [ecs::Tag], key: &str) -> Option<&'a str> {
    tags.iter().find(|tag| tag.key() == key).map(ecs::Tag::value)
}

pub(super) fn new_tag(key: &str, value: &str) -> ecs::Tag {
    ecs::Tag { key: Some(key.to_owned()), value: Some(value.to_owned()) }
}

/// Sends a request for a resource that may not exist. Returns `None` if it does not.
pub async fn find<R: Operation>(session: &Session, request: R) -> Result<Option<R::Response>, Failure> {
    match session.client.call(request).await {
        Err(failure)
            if failure.is("ParameterNotFound")
                || ["NotFound)", "NotFoundException)"].iter().any(|end| failure.message.ends_with(end)) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Returns the active services of the cluster.
pub async fn services(session: &Session) -> Result<Vec<ecs::Service>, Failure> {
    named(session, api::service_arns(session).await?).await
}

/// Lists at least the services whose [`OWNER`] or [`PROJECT`] is one of up to three names. Controllers up to 0.5.0 list all
/// services, so the caller must still check the tags.
pub async fn project_arns(session: &Session, projects: &[&str]) -> Result<Vec<String>, Failure> {
    let mut filter = MetadataMap::new();
    for name in projects {
        match name.parse() {
            Ok(value) if name.bytes().all(|byte| byte.is_ascii_graphic()) => {
                _ = filter.append(PROJECT_FILTER, value)
            }
            _ => return api::service_arns(session).await,
        }
    }
    api::service_arns(&Session {
        client: session.client.with_metadata(filter),
        cluster: session.cluster.clone(),
    })
    .await
}

/// Returns the active services of [`project_arns`], and those with these names, whoever owns them.
pub(super) async fn of_project(
    session: &Session,
    projects: &[&str],
    names: Vec<String>,
) -> Result<Vec<ecs::Service>, Failure> {
    named(session, [project_arns(session, projects).await?, names].concat()).await
}

/// Returns the active services among these names or ARNs.
pub(super) async fn named(session: &Session, names: Vec<String>) -> Result<Vec<ecs::Service>, Failure> {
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

/// Fetches the cluster details that are needed to map a Compose project. `former_name` is the project's name under
/// earlier releases.
pub async fn target(session: &Session, project: &Project, former_name: &str) -> Result<Target, Failure> {
    let mut target =
        Target { cluster: short(&session.cluster).to_owned(), ..Target::new(&project.given_name) };
    let names = |prefix: &str| -> Vec<String> {
        compose::entries(&project.model["services"])
            .map(|(key, _)| compose::service_name(prefix, key))
            .collect()
    };
    let mut all =
        of_project(session, &[&target.prefix, &project.name, former_name], names(&target.prefix)).await?;
    if !all.iter().any(|one| tag(&one.tags, OWNER) == Some(&target.prefix)) {
        let former = BTreeSet::from_iter(names(former_name));
        let is_same_project = |one: &&ecs::Service| {
            let is_old = tag(&one.tags, SETTINGS).is_none() && tag(&one.tags, OWNER) == Some(former_name);
            tag(&one.tags, PROJECT) == Some(&project.name) || (is_old && former.contains(one.service_name()))
        };
        if let Some(owner) = all.iter().find(is_same_project).and_then(|one| tag(&one.tags, OWNER)) {
            owner.clone_into(&mut target.prefix);
            all = of_project(session, &[&target.prefix], names(&target.prefix)).await?;
        }
    }
    target.namespace = super::namespace::choose(session, &target.prefix, &all).await?;
    let mut families = BTreeSet::from_iter(names(&target.prefix));
    let own = all.iter().filter(|one| tag(&one.tags, OWNER) == Some(&target.prefix));
    families.extend(own.map(|one| one.service_name().to_owned()));
    target.storage = storage(session, &all, families, &target.prefix).await?;
    target.storage.lacks_host_access =
        match session.client.call(berth_proto::admin::v1::WhoAmIRequest {}).await {
            Err(failure) if is_unavailable(&failure) => false,
            caller => caller?.policies.iter().any(|arn| {
                arn.split_once(":aws:policy/berth/").is_some_and(|(_, preset)| !preset.ends_with("Viewer"))
            }),
        };
    target.bare_volumes = target.storage.definitions.values().flat_map(compose::bare_volumes).collect();
    let is_capable = has_instance(session, Some(format!("attribute:{TASK_NETWORK} exists"))).await?;
    let has_networks = all
        .iter()
        .any(|one| one.network_configuration.is_some() && tag(&one.tags, OWNER) == Some(&target.prefix));
    target.has_task_network = has_networks || is_capable || !has_instance(session, None).await?;
    Ok(target)
}

async fn has_instance(session: &Session, filter: Option<String>) -> Result<bool, Failure> {
    let request = ecs::ListContainerInstancesRequest {
        cluster: session.cluster(),
        filter,
        max_results: Some(1),
        ..Default::default()
    };
    Ok(!session.client.call(request).await?.container_instance_arns.is_empty())
}

/// Fetches the storage of a manifest's services.
pub(super) async fn storage_of(session: &Session, manifest: &Manifest) -> Result<Storage, Failure> {
    let all = named(session, manifest.service_names()).await?;
    let names = all.iter().map(|one| one.service_name().to_owned()).collect();
    storage(session, &all, names, &manifest.name).await
}

/// Returns the persistent volumes of the cluster by name, or none if the caller cannot list them.
pub async fn volumes(session: &Session) -> Result<BTreeMap<String, Volume>, Failure> {
    let request = DescribeVolumesRequest { cluster: session.cluster.clone(), ..Default::default() };
    match session.client.call(request).await {
        Err(failure) if is_unavailable(&failure) => Ok(BTreeMap::new()),
        response => Ok(response?.volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect()),
    }
}

/// Returns whether a call failed because the controllers lack the operation, or the caller's policy does.
pub(super) fn is_unavailable(failure: &Failure) -> bool {
    failure.is("AccessDeniedException") || failure.is_unknown_operation()
}

async fn storage(
    session: &Session,
    all: &[ecs::Service],
    names: BTreeSet<String>,
    owner: &str,
) -> Result<Storage, Failure> {
    let mut storage = Storage { volumes: volumes(session).await?, ..Storage::default() };
    for name in names {
        let service = all.iter().find(|one| one.service_name() == name && one.task_definition.is_some());
        let found = match service {
            Some(service) => Some(definition(session, service.task_definition()).await?),
            None => newest(session, &name).await?.filter(|(_, tags)| tag(tags, OWNER) == Some(owner)),
        };
        if service.is_some_and(|one| one.running_count() + one.pending_count() > 0) {
            storage.running.insert(name.clone());
        }
        if service.is_some_and(|one| one.desired_count() > 1) {
            storage.replicated.insert(name.clone());
        }
        storage.definitions.extend(found.map(|(definition, _)| (name, definition)));
    }
    Ok(storage)
}
