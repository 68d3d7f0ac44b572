//! Decides which files, persistent volume or host path each bind mount of a project means.
//!
//! A cluster outlives any checkout. So a path that depends on the caller's folder identifies its volume by its relative
//! form, and the volume keeps the host path and the name that it got first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::checksum;
use super::super::storage::{self, FOLDER_LABEL, Mounted, PERSISTENT_LABEL_PREFIX, Storage};
use super::load::Project;
use super::volumes::{docker_name, plain, shared};
use super::{Scope, entries, items, service_name, text};

mod content;
mod kind;
mod ownership;

use content::Content;
use kind::Kind;

/// System paths that exist on every host and hold no application data, so mounting them does not bind a task to a host.
const SYSTEM_PATHS: [&str; 13] = [
    "/dev",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp/.X11-unix",
    "/var/lib/docker/containers",
    "/var/run",
];

/// The bind mounts of a project other than system paths, by their paths on this machine.
pub(super) struct Binds(BTreeMap<PathBuf, Bind>);

#[derive(Default)]
struct Bind {
    kind: Kind,
    /// Whether `x-berth` sets the kind.
    is_chosen: bool,
    /// The path as every checkout writes it.
    shown: String,
    content: Option<Content>,
    /// Whether writable mounts are taken for project files. They become read-only, so that no write can be lost.
    is_write_protected: bool,
    /// The name of the persistent volume, if a service writes to the path.
    name: Option<String>,
    /// Whether a Docker volume stands in for the folder, because its first deployer could not mount host paths.
    is_docker_volume: bool,
    /// The path on the hosts, if an earlier apply has fixed it.
    host_path: Option<PathBuf>,
    /// The container instance of the volume, if it has one.
    instance: Option<String>,
}

// === impl Binds ===

impl Binds {
    pub(super) fn of(scope: &mut Scope<'_>) -> Self {
        let mut binds: BTreeMap<PathBuf, Bind> = BTreeMap::new();
        // A folder comes before the paths in it.
        for path in mounts(scope.services()).map(|(.., path)| path).collect::<BTreeSet<_>>() {
            if let Some(bind) = kind::decide(scope, &path, &binds) {
                binds.insert(path, bind);
            }
        }

        let mut binds = Self(binds);
        binds.place_on_hosts(scope);
        binds.check_overlaps(scope);
        binds.find_content(scope);
        binds
    }

    /// Keeps each new relative path together with a path above or below it whose place on the hosts is fixed. Notes the paths
    /// that differ from the local ones.
    fn place_on_hosts(&mut self, scope: &mut Scope<'_>) {
        let fixed: Vec<_> =
            self.0.iter().filter_map(|(path, bind)| Some((path.clone(), bind.host_path.clone()?))).collect();
        for (path, bind) in &mut self.0 {
            let is_unplaced = bind.kind != Kind::Files && bind.host_path.is_none();
            if is_unplaced && relative(scope.project, path).is_some() {
                bind.host_path = fixed.iter().find_map(|(other, there)| beside(path, other, there));
            }

            if let Some(there) = &bind.host_path
                && there != path
            {
                let (verb, why) = if there.starts_with(ownership::ROOT) {
                    ("is", "apart from the data of another project")
                } else {
                    ("stays", "where an earlier apply put it")
                };
                scope.note(format!("{} {verb} at {} on its host, {why}", path.display(), there.display()));
            }
        }
    }

    /// Reports the paths that lie in one another here, but cannot share their files on the hosts.
    fn check_overlaps(&self, scope: &mut Scope<'_>) {
        for (path, bind) in &self.0 {
            let overlaps =
                |other: &Path| other != path && (other.starts_with(path) || path.starts_with(other));
            for (other_path, other) in &self.0 {
                if bind.is_docker_volume && other.kind != Kind::Files && overlaps(other_path) {
                    scope.error(format!(
                        "{} is a Docker volume, so it cannot share files with {}",
                        bind.shown, other.shown
                    ));
                }
            }

            for outer in path.ancestors() {
                if self.0.get(outer).is_some_and(|outer_bind| outer_bind.is_apart_from(bind)) {
                    scope.note(format!(
                        "{} lies in {}, but their volumes are on different hosts",
                        path.display(),
                        outer.display()
                    ));
                }
            }
        }
    }

    /// Maps a bind mount to an ECS volume, and the name of its persistent volume if it is one.
    pub(super) fn volume(&self, source: &str) -> (ecs::Volume, Option<String>) {
        let bind = self.0.get(Path::new(source));
        if let Some(files) = bind.filter(|bind| bind.kind == Kind::Files) {
            return (ecs::Volume { name: Some(files_name(&files.shown)), ..Default::default() }, None);
        }

        let path = bind.and_then(|bind| bind.host_path.as_deref()).unwrap_or_else(|| Path::new(source));
        let persistent = bind.and_then(|bind| bind.name.clone());
        let name = persistent.as_deref().map_or_else(|| name_of(path), docker_name);
        if let Some(bind) = bind.filter(|bind| bind.is_docker_volume) {
            return (shared(name, &serde_json::json!({"labels": {(FOLDER_LABEL): bind.shown}})), persistent);
        }
        let host = Some(ecs::HostVolumeProperties { source_path: Some(path.to_string_lossy().into_owned()) });
        (ecs::Volume { name: Some(name), host, ..Default::default() }, persistent)
    }

    pub(super) fn is_write_protected(&self, source: &str) -> bool {
        self.0.get(Path::new(source)).is_some_and(|bind| bind.is_write_protected)
    }

    /// Ties a container that mounts `source` at `target` to the persistent volumes above and below that path, so that
    /// all who share files run on one host. Returns those volumes.
    pub(super) fn attach_nested(
        &self,
        source: &str,
        target: &str,
        container: &mut ecs::ContainerDefinition,
    ) -> Vec<ecs::Volume> {
        let path = Path::new(source);
        let target = Path::new(target);
        let Some(own) = self.0.get(path) else { return Vec::new() };

        let mut volumes = Vec::new();
        for (other, _) in self.0.iter().filter(|(other, bind)| *other != path && !bind.is_apart_from(own)) {
            // A volume already has the paths below it.
            let below = if own.name.is_none() { other.strip_prefix(path).ok() } else { None };
            let is_above = own.kind != Kind::Files && path.starts_with(other);
            if below.is_none() && !is_above {
                continue;
            }

            let (volume, Some(name)) = self.volume(&other.to_string_lossy()) else { continue };
            // A folder that is only read is no volume itself. Mounting the volumes in it again changes no file.
            if let Some(rest) = below {
                let inner = target.join(rest);
                let is_covered = container.mount_points.iter().any(|mount| {
                    let taken = Path::new(mount.container_path());
                    inner.starts_with(taken) && !target.starts_with(taken)
                });
                if is_covered {
                    continue;
                }
                container.mount_points.push(ecs::MountPoint {
                    source_volume: volume.name.clone(),
                    container_path: Some(inner.to_string_lossy().into_owned()),
                    read_only: Some(true),
                });
            }
            container.docker_labels.insert(format!("{PERSISTENT_LABEL_PREFIX}{}", volume.name()), name);
            volumes.push(volume);
        }
        volumes
    }
}

// === impl Bind ===

impl Bind {
    /// Returns whether the two volumes are known to be on different hosts.
    fn is_apart_from(&self, other: &Self) -> bool {
        match (&self.instance, &other.instance) {
            (Some(own), Some(other)) => own != other,
            _ => false,
        }
    }
}

/// Returns the names and paths of all volumes that the conversion of a project may look at.
pub(in crate::deploy) fn search_terms(project: &Project, deployed: &Storage) -> BTreeSet<String> {
    let mut terms = storage::search_terms(deployed.mounts());
    terms.insert(format!("{}_", project.name));
    for (.., path) in mounts(&project.model["services"]) {
        terms.extend([name_of(&path), path.to_string_lossy().into_owned()]);
    }
    terms
}

/// Iterates over all bind mounts: the service, the entry and its source.
fn mounts(services: &Value) -> impl Iterator<Item = (&str, &Value, PathBuf)> {
    entries(services).flat_map(|(key, service)| {
        let binds = items(&service["volumes"]).iter().filter(|given| given["type"] == "bind");
        binds.map(move |given| (key, given, text(&given["source"]).into()))
    })
}

/// Finds the persistent volume of a path, or names a new one. `private` is the path as it is shown, if the project writes to
/// it and must not share it with others.
fn persistent(scope: &mut Scope<'_>, path: &Path, private: Option<&str>) -> Bind {
    let storage = &scope.target.storage;
    let relative = relative(scope.project, path);
    let own = match &relative {
        Some(relative) => format!("{}_{}", scope.project.name, name_of(relative)),
        None => name_of(path),
    };

    // Each search gives the name and the source of an existing volume.
    let by_name = || storage.volumes.get(&own).map(|volume| (volume.name.as_str(), volume.source.as_str()));
    let by_mount = || {
        let mount = deployed(scope, path, relative.as_deref()?, &own)?;
        Some((mount.name.unwrap_or(&own), mount.source))
    };
    let by_path = || {
        let volume = storage.volumes.values().find(|volume| Path::new(&volume.source) == path)?;
        Some((volume.name.as_str(), volume.source.as_str()))
    };
    let found = by_name().or_else(by_mount);

    let is_docker_volume = match found {
        Some((_, source)) => !source.starts_with('/'),
        // A folder outside the project may be shared with others.
        None => {
            storage.lacks_host_access
                && private.is_some()
                && path.starts_with(&scope.project.dir)
                && by_path().is_none_or(|(name, _)| !ownership::is_own(scope, &storage.volumes[name]))
        }
    };
    if is_docker_volume {
        return Bind { name: Some(own), is_docker_volume, ..Bind::default() };
    }

    if found.is_none()
        && let Some(shown) = private
        && let Some(there) = ownership::separate_path(scope, path, shown)
    {
        return Bind { name: Some(own), host_path: Some(there), ..Bind::default() };
    }

    let found = found.or_else(by_path);
    let name = found.map_or(own.as_str(), |(name, _)| name);
    Bind {
        name: Some(name.to_owned()),
        host_path: found.map(|(_, source)| source.into()),
        instance: storage
            .volumes
            .get(name)
            .map(|volume| volume.container_instance_arn.clone())
            .filter(|arn| !arn.is_empty()),
        ..Bind::default()
    }
}

/// Finds the deployed mount of the same relative path. Earlier versions recorded only the absolute path, so the mount is
/// recognised by the end of that path and by its place in the container.
fn deployed<'a>(scope: &Scope<'a>, path: &Path, relative: &Path, own: &str) -> Option<Mounted<'a>> {
    let storage = &scope.target.storage;
    let prefix = &scope.target.prefix;
    let end: PathBuf = relative
        .components()
        .filter(|part| matches!(part, Component::Normal(name) if *name != "~"))
        .collect();

    let is_match = |service: &str, old: &Mounted<'_>| {
        let source = Path::new(old.source);
        // A mount that is no persistent volume has no name, and the empty one matches no volume.
        let name = old.name.unwrap_or_default();
        let is_other_path = (name != own && name.starts_with(&format!("{}_bind-", scope.project.name)))
            || (source != path && source.starts_with(&scope.project.dir));
        let is_in_use = storage.volumes.contains_key(name) || storage.running.contains(service);
        source.is_absolute()
            && source.ends_with(&end)
            && is_in_use
            && !is_other_path
            && !storage.replaced.contains(name)
    };

    // A deployed service that is no longer in the file may be the one that mounts the path, under its former name.
    let is_renamed = |name: &&String| {
        let active = entries(scope.services()).map(|(key, _)| key);
        let mut keys = active.chain(scope.project.disabled.iter().map(String::as_str));
        !keys.any(|key| service_name(prefix, key) == **name)
    };

    for (key, given, _) in mounts(scope.services()).filter(|(.., source)| source == path) {
        let name = service_name(prefix, key);
        for service in std::iter::once(&name).chain(storage.definitions.keys().filter(is_renamed)) {
            let mut earlier = storage.mounts_of(service).into_iter();
            if let Some(old) = earlier.find(|old| given["target"] == old.path && is_match(service, old)) {
                return Some(old);
            }
        }
    }
    None
}

/// Returns the form of a path that is the same for every caller, or `None` if it is a fixed path of the hosts.
fn relative(project: &Project, path: &Path) -> Option<PathBuf> {
    let written = project.relative_binds.get(path);
    if let Some(in_home) = written.filter(|text| text.starts_with('~')) {
        return Some(in_home.into());
    }
    // `${PWD}/data` is absolute by the time that it is read.
    if written.is_none() && (!path.starts_with(&project.dir) || project.dir.parent().is_none()) {
        return None;
    }

    let (levels, rest) =
        project.dir.ancestors().enumerate().find_map(|(up, dir)| Some((up, path.strip_prefix(dir).ok()?)))?;
    Some(std::iter::repeat_n(Component::ParentDir, levels).chain(rest.components()).collect())
}

/// Returns where `path` is on the hosts, if it lies above or below `other`, which is at `there`.
fn beside(path: &Path, other: &Path, there: &Path) -> Option<PathBuf> {
    if let Ok(rest) = path.strip_prefix(other) {
        return Some(there.join(rest));
    }
    let rest = other.strip_prefix(path).ok().filter(|rest| there.ends_with(rest))?;
    there.ancestors().nth(rest.components().count()).map(Path::to_owned)
}

/// Returns the name that a task definition gives the volume of a project's file or folder.
fn files_name(shown: &str) -> String {
    name_of(Path::new(shown)).replacen("bind", "files", 1)
}

/// Returns a volume name that shows the path's last part, and differs for each path.
fn name_of(path: &Path) -> String {
    let path: PathBuf = path.components().collect();
    let last: String = path.file_name().unwrap_or_default().to_string_lossy().chars().take(40).collect();
    format!("bind-{}-{}", plain(&last), &checksum(&path.to_string_lossy())[..12])
}

fn is_system(path: &Path) -> bool {
    path.parent().is_none()
        || path.extension().is_some_and(|end| end == "sock" || end == "socket")
        || (SYSTEM_PATHS.iter().any(|system| path.starts_with(system)) && !path.starts_with("/run/media"))
}
