//! Keeps a project off the data folders of other projects that were deployed from the same path, as previews are.

use std::path::{Component, Path, PathBuf};

use berth_proto::volume::v1::Volume;

use super::super::Scope;

/// Where the hosts keep a data folder whose own path another project uses.
pub(super) const ROOT: &str = "/var/lib/berth-projects";

/// Returns the host path for a new data folder, unless it can be the local `path`.
pub(super) fn separate_path(scope: &mut Scope<'_>, path: &Path, shown: &str) -> Option<PathBuf> {
    let project = scope.project;
    let storage = &scope.target.storage;
    let overlaps = |volume: &&Volume| {
        let source = Path::new(&volume.source);
        source == path
            || (source.starts_with(&project.dir) && (source.starts_with(path) || path.starts_with(source)))
    };
    let others: Vec<&Volume> =
        storage.volumes.values().filter(overlaps).filter(|volume| !is_own(scope, volume)).collect();

    // Without a service, the other project may be this one under its former name.
    let is_unclear = |volume: &Volume| volume.services.is_empty() && !storage.replaced.contains(&volume.name);
    if let Some(Volume { name, .. }) = others.iter().find(|volume| is_unclear(volume)) {
        scope.error(format!(
            "{shown} is volume {name} of another project, which is not running. To use that data, deploy under that \
             project's name, or run `berth volume delete {name}`, which keeps the files. To start on new storage, add \
             `--replace-volume {name}`"
        ));
    }

    // A path outside the project may be shared on purpose. The controllers then require a label that says so.
    let is_shared =
        !path.starts_with(&project.dir) && others.iter().any(|volume| !volume.services.is_empty());
    if others.is_empty() || is_shared {
        return None;
    }
    let inner: PathBuf = path.components().filter(|part| matches!(part, Component::Normal(_))).collect();
    Some(Path::new(ROOT).join(&project.name).join(inner))
}

/// A volume of a relative path is named by its project. Earlier versions named it by the absolute path alone.
pub(super) fn is_own(scope: &Scope<'_>, volume: &Volume) -> bool {
    match volume.name.split_once("_bind-") {
        Some((project, _)) => project == scope.project.name,
        None => volume.services.iter().all(|service| scope.target.storage.definitions.contains_key(service)),
    }
}
