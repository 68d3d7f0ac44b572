//! What the services of a project store where, and the check that an apply takes no service off its data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::Volume;

use crate::failure::Failure;

/// The container label that lists the services that may write to the same volumes.
pub const WRITERS_LABEL: &str = "berth.writers";

/// The prefix of the container label that makes a volume of a task definition persistent.
pub(super) const PERSISTENT_LABEL_PREFIX: &str = "berth.volume.";

/// The storage of a project before an apply.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    /// The persistent volumes that the project has or could meet, by name.
    pub volumes: BTreeMap<String, Volume>,
    /// The task definition of each of the project's services, or the newest one of a service that was deleted.
    pub definitions: BTreeMap<String, ecs::TaskDefinition>,
    /// The services that have tasks.
    pub running: BTreeSet<String>,
    /// Whether the caller's role may not mount host paths.
    pub(super) lacks_host_access: bool,
    /// The volumes of `--replace-volume`.
    pub replaced: BTreeSet<String>,
}

/// The label of a Docker volume that stands in for a data folder. Its value is the folder's path in the project.
pub const FOLDER_LABEL: &str = "berth-compose.folder";

/// A mount point of a task definition.
#[derive(Clone, Copy, Debug)]
pub struct Mounted<'a> {
    pub path: &'a str,
    /// The host path, or the name of the volume in the task definition.
    pub source: &'a str,
    /// The name of the persistent volume.
    pub name: Option<&'a str>,
    pub outlives_task: bool,
    pub is_writable: bool,
}

/// Data that a running task keeps in a volume of its image, which is deleted with the task.
#[derive(Debug)]
pub(super) struct Unkept {
    pub service: String,
    pub path: String,
    /// The name to pass to `--replace-volume`.
    pub name: String,
}

/// Returns the name under which a volume of a task definition is persistent.
pub fn persistent_name<'a>(
    containers: &'a [ecs::ContainerDefinition],
    volume: &'a ecs::Volume,
) -> Option<&'a str> {
    let key = format!("{PERSISTENT_LABEL_PREFIX}{}", volume.name());
    let own = || volume.docker_volume_configuration.as_ref()?.labels.get("berth.volume");
    containers.iter().find_map(|container| container.docker_labels.get(&key)).or_else(own).map(String::as_str)
}

pub fn mounts<'a>(
    containers: &'a [ecs::ContainerDefinition],
    volumes: &'a [ecs::Volume],
) -> Vec<Mounted<'a>> {
    let mounted = |point: &'a ecs::MountPoint| {
        let volume = volumes.iter().find(|volume| volume.name == point.source_volume)?;
        let host_path = volume.host.as_ref().and_then(|host| host.source_path.as_deref());
        let is_shared = volume
            .docker_volume_configuration
            .as_ref()
            .is_some_and(|docker| docker.scope() == ecs::Scope::Shared);
        Some(Mounted {
            path: point.container_path(),
            source: host_path.unwrap_or_else(|| volume.name()),
            name: persistent_name(containers, volume),
            outlives_task: host_path.is_some() || is_shared,
            is_writable: !point.read_only(),
        })
    };
    containers.iter().flat_map(|container| &container.mount_points).filter_map(mounted).collect()
}

/// Returns the persistent volumes that the containers write to. That includes a host path of which they mount only a part.
pub fn written(containers: &[ecs::ContainerDefinition], volumes: &[ecs::Volume]) -> BTreeSet<String> {
    let mut writable = mounts(containers, volumes);
    writable.retain(|mount| mount.is_writable);
    let encloses_writable = |volume: &&ecs::Volume| {
        let Some(host) = &volume.host else { return false };
        let path = Path::new(host.source_path());
        path.has_root() && writable.iter().any(|mount| Path::new(mount.source).starts_with(path))
    };
    let enclosing =
        volumes.iter().filter(encloses_writable).filter_map(|volume| persistent_name(containers, volume));
    writable.iter().filter_map(|mount| mount.name).chain(enclosing).map(str::to_owned).collect()
}

/// Returns the names and sources by which the volumes behind these mounts can be looked up.
pub fn search_terms<'a>(mounts: impl IntoIterator<Item = Mounted<'a>>) -> BTreeSet<String> {
    let lasting = mounts.into_iter().filter(|mount| mount.outlives_task);
    lasting.flat_map(|mount| mount.name.into_iter().chain([mount.source])).map(str::to_owned).collect()
}

// === impl Storage ===

impl Storage {
    /// Returns the mounts of all services.
    pub fn mounts(&self) -> impl Iterator<Item = Mounted<'_>> {
        self.definitions.keys().flat_map(|service| self.mounts_of(service))
    }

    /// Returns whether a service gives up a volume for new storage.
    pub fn replaces_mounted_volume(&self) -> bool {
        !self.replaced.is_empty()
            && self.mounts().any(|mount| mount.name.is_some_and(|name| self.replaced.contains(name)))
    }

    pub fn mounts_of(&self, service: &str) -> Vec<Mounted<'_>> {
        match self.definitions.get(service) {
            Some(definition) => mounts(&definition.container_definitions, &definition.volumes),
            None => Vec::new(),
        }
    }

    /// Returns the archive that a deployed task definition has for a volume.
    pub fn archive(&self, volume: &str) -> Option<&ecs::DockerArchive> {
        let containers = self.definitions.values().flat_map(|definition| &definition.container_definitions);
        containers
            .filter_map(|container| container.docker_options.as_ref())
            .flat_map(|options| &options.archives)
            .find(|archive| archive.volume() == volume)
    }

    /// Fails if `wanted` gives a service new storage in place of a persistent volume. Returns a note for each volume
    /// that it merely stops using.
    pub fn check(&self, service: &str, wanted: &[Mounted<'_>]) -> Result<Vec<String>, Failure> {
        let before = self.mounts_of(service);
        let mut notes = Vec::new();
        for old in &before {
            let Some(volume) = self.volume_of(service, old) else { continue };
            let name = &volume.name;
            if self.replaced.contains(name) || volume.status == "RELEASED" {
                continue;
            }

            let is_same = |new: &Mounted<'_>| new.outlives_task && new.source == old.source;
            let is_dropped = !wanted.iter().any(is_same);
            let replaces = |new: &&Mounted<'_>| {
                let is_added = new.name.is_some() && before.iter().all(|mount| mount.source != new.source);
                let is_unchanged = before.iter().any(|mount| {
                    mount.path == new.path
                        && mount.source == new.source
                        && mount.outlives_task == new.outlives_task
                });
                let takes_its_path = new.path == old.path && !is_unchanged;
                // A volume that is added while another is dropped may be the same data under a new name and path.
                let takes_its_place = takes_its_path || (is_dropped && is_added);
                takes_its_place && self.volume_of(service, new).is_none()
            };

            if let Some(new) = wanted.iter().find(replaces) {
                let text = format!(
                    "service {service} has its data at {} in volume {name}, and would start on new storage instead: {}",
                    old.path, new.source
                );
                return Err(Failure::rejected(text).hint(format!(
                    "mount {} as before, or add `--replace-volume {name}`, which leaves that volume unused",
                    old.source
                )));
            }
            if is_dropped {
                notes
                    .push(format!("Service {service} no longer mounts volume {name}, which keeps its data."));
            }
        }
        Ok(notes)
    }

    /// Returns the existing volume behind a mount. A service keeps its volume even if the label is removed.
    fn volume_of(&self, service: &str, mount: &Mounted<'_>) -> Option<&Volume> {
        if !mount.outlives_task {
            return None;
        }
        self.volumes.values().filter(|volume| volume.source == mount.source).find(|volume| match mount.name {
            Some(name) => name == volume.name,
            None => volume.services.iter().any(|user| user == service),
        })
    }
}

// === impl Unkept ===

impl Unkept {
    /// Fails if the service's tasks are about to be replaced. Returns a warning otherwise.
    pub(super) fn check(&self, is_redeployed: bool) -> Result<String, Failure> {
        let Self { service, path, name } = self;
        let text = format!(
            "service {service} has {path} in a volume of its image, which is deleted when its task is replaced"
        );
        let advice = format!(
            "save what you need with `berth cp` or a dump; `--replace-volume {name}` then starts it on a persistent volume"
        );
        if is_redeployed {
            Err(Failure::rejected(text).hint(advice))
        } else {
            Ok(format!("{text}: {advice}"))
        }
    }
}
