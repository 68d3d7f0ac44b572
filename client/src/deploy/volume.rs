//! The steps of `berth apply` that keep services on their data.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::AdoptVolumeRequest;

use super::change::{Plan, Resource};
use super::compose::image_volumes::Declared;
use super::deployed;
use super::manifest::Manifest;
use super::storage::{self, Storage};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::{api, image};

/// The flags of `berth apply` that decide about volumes.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
pub struct VolumeArgs {
    /// Let services start on new storage in place of this volume
    #[cfg_attr(feature = "clap", arg(long, value_name = "NAME"))]
    pub replace_volume: Vec<String>,
    /// Put a new volume on this host [default: the host that already has its data, or any]
    #[cfg_attr(feature = "clap", arg(long, value_parser = volume_host, value_name = "NAME=INSTANCE"))]
    pub volume_host: Vec<(String, String)>,
}

/// Looks up the volumes of the images that a project runs now and is going to run.
pub(super) async fn of_images(session: &Session, manifest: &Manifest, storage: &Storage) -> Declared {
    let before = storage.definitions.iter().filter(|(name, _)| storage.running.contains(*name));
    let containers = before.flat_map(|(_, one)| &one.container_definitions);
    let containers = containers.chain(manifest.definitions.iter().flat_map(|one| &one.container_definitions));
    let mut declared = manifest.built_volumes.clone();
    for name in containers.map(ecs::ContainerDefinition::image).collect::<BTreeSet<_>>() {
        if !declared.contains_key(name)
            && let Some(paths) = image::volumes::declared(session, name).await
        {
            declared.insert(name.to_owned(), paths);
        }
    }
    declared
}

/// Fails if the plan would start a service on empty storage where it has data, or on the data of an orphan. Returns notes
/// for the user.
pub async fn check(
    session: &Session,
    manifest: &Manifest,
    plan: &Plan,
    storage: &Storage,
) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    let is_orphan =
        |name: &&String| plan.kind(Resource::Service, name).is_none() && !manifest.inactive.contains(name);
    let orphans: Vec<&String> = storage.definitions.keys().filter(is_orphan).collect();
    for wanted in &manifest.services {
        let name = wanted.request.service_name();
        if !plan.changes(Resource::Service, name)
            || (storage.mounts_of(name).is_empty() && orphans.is_empty())
        {
            continue;
        }
        let family = wanted.request.task_definition().split(':').next().unwrap_or_default();
        let is_registered_now = |one: &&ecs::RegisterTaskDefinitionRequest| {
            one.family() == family && plan.changes(Resource::Definition, family)
        };
        let (containers, volumes) = match manifest.definitions.iter().find(is_registered_now) {
            Some(new) => (new.container_definitions.clone(), new.volumes.clone()),
            None => {
                let known = plan.definition(session, wanted).await?;
                (known.container_definitions, known.volumes)
            }
        };
        let mounts = storage::mounts(&containers, &volumes);
        storage.check_orphans(name, &mounts, &orphans)?;
        notes.extend(storage.check(name, &mounts)?);
    }
    for unkept in &manifest.unkept {
        notes.push(unkept.check(plan.changes(Resource::Service, &unkept.service))?);
    }
    Ok(notes)
}

/// Binds each new volume to the host that already has its data. Call this after the task definitions are registered, and
/// before any service starts.
pub(super) async fn adopt(
    context: &Context,
    session: &Session,
    manifest: &Manifest,
    plan: &Plan,
    hosts: &[(String, String)],
) -> Result<(), Failure> {
    let mut requests: BTreeMap<String, AdoptVolumeRequest> = BTreeMap::new();
    for wanted in
        manifest.services.iter().filter(|one| plan.changes(Resource::Service, one.request.service_name()))
    {
        let definition = plan.definition(session, wanted).await?;
        let containers = &definition.container_definitions;
        for name in
            definition.volumes.iter().filter_map(|volume| storage::persistent_name(containers, volume))
        {
            let request = requests.entry(name.to_owned()).or_insert_with(|| AdoptVolumeRequest {
                cluster: session.cluster.clone(),
                name: name.to_owned(),
                task_definition: definition.task_definition_arn().to_owned(),
                ..Default::default()
            });
            request
                .constraints
                .extend(wanted.request.placement_constraints.iter().filter_map(|it| it.expression.clone()));
            request.constraints.sort();
            request.constraints.dedup();
        }
    }
    if requests.is_empty() && hosts.is_empty() {
        return Ok(());
    }
    let existing = deployed::volumes(session).await?;
    requests.retain(|name, _| !existing.contains_key(name));
    for (name, host) in hosts.iter().filter(|(name, _)| !existing.contains_key(name)) {
        let unknown = || Failure::usage(format!("--volume-host: this apply creates no volume {name}"));
        requests.get_mut(name).ok_or_else(unknown)?.container_instance =
            api::expand_instance_ids(session, std::slice::from_ref(host)).await?.pop().unwrap_or_default();
    }
    for request in requests.into_values().filter(|_| session.client.dry_run().is_none()) {
        adopt_one(context, session, request).await?;
    }
    Ok(())
}

async fn adopt_one(context: &Context, session: &Session, request: AdoptVolumeRequest) -> Result<(), Failure> {
    let (name, is_chosen) = (request.name.clone(), !request.container_instance.is_empty());
    let response = match session.client.for_transfers().call(request).await {
        Err(failure) if !is_chosen && deployed::is_unavailable(&failure) => {
            context.reporter.note(&format!(
                "Volume {name} is new, and the hosts were not searched for its data: {failure}"
            ));
            return Ok(());
        }
        Err(failure) if failure.is("ClientException") => {
            return Err(failure.hint(format!("choose its host with `--volume-host {name}=INSTANCE`")));
        }
        response => response?,
    };
    if !response.host_name.is_empty() {
        context.reporter.note(&format!("Volume {name} uses what {} already has.", response.host_name));
    }
    if !response.unchecked_hosts.is_empty() {
        let hosts = response.unchecked_hosts.join(", ");
        context.reporter.note(&format!(
            "Volume {name} is new, and these hosts could not be searched for its data: {hosts}."
        ));
    }
    Ok(())
}

#[cfg(feature = "clap")]
fn volume_host(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, host)| !name.is_empty() && !host.is_empty());
    pair.map(|(name, host)| (name.to_owned(), host.to_owned()))
        .ok_or_else(|| "expected NAME=INSTANCE".to_owned())
}
