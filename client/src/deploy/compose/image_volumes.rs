//! Mounts the paths that images declare with `VOLUME` as anonymous volumes, so that they outlive a task as in Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use berth_proto::ecs::v1 as ecs;

use super::super::manifest::Manifest;
use super::super::notes::Note;
use super::super::storage::{PERSISTENT_LABEL_PREFIX, Unkept};
use super::container::Report;
use super::dependencies::must_complete;
use super::deploy::{is_global, replicas};
use super::load::Project;
use super::volumes::{anonymous, anonymous_name};
use super::{Scope, Subject, Target, entries, extension, service_name};

/// The label that lists a container's image volumes as JSON. The next apply may be unable to read the image.
const LABEL: &str = "berth-compose.image-volumes";
/// Images declare these for scratch files, which are not worth binding a service to a host.
const SCRATCH_PATHS: [&str; 7] = ["/run", "/sys", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp"];

/// The volumes of the images that could be read, by image name.
pub(crate) type Declared = BTreeMap<String, Vec<String>>;

/// Adds the volumes of their images to a project's task definitions.
pub fn add(project: &Project, target: &Target, declared: &Declared, desired: &mut Manifest) {
    let mut report = Report::default();
    let mut unread = Vec::new();
    let services = &project.model["services"];
    for (key, value) in entries(services) {
        if !extension::keeps_image_volumes(value) || is_global(value) || must_complete(services, key) {
            continue;
        }
        let name = service_name(&target.prefix, key);
        let Some(definition) = desired.definitions.iter_mut().find(|definition| definition.family() == name)
        else {
            continue;
        };
        let Some(container) = definition.container_definitions.last_mut() else { continue };

        let mut scope = Scope { project, target, kind: Subject::Service, key, value, report: &mut report };
        let unkept = unkept(&scope, &name, declared);
        let mut paths = unmounted(container, declared.get(container.image()).into_iter().flatten());
        // Mounting a volume there would itself replace the task that has the data.
        paths.retain(|path| unkept.iter().all(|volume| volume.path != *path));
        if replicas(value) > Some(1) {
            for path in std::mem::take(&mut paths) {
                scope.note(format!(
                    "each replica has its own volume at {path}, which is deleted with its task"
                ));
            }
        }
        paths.extend(unmounted(container, &kept(&scope, &name)));
        definition.volumes.extend(mount(&mut scope, container, &paths));

        if !declared.contains_key(container.image()) {
            unread.push(key);
        }
        desired.unkept.extend(unkept);
    }

    desired.notes.extend(report.notes);
    if !unread.is_empty() {
        desired.notes.push(Note::general(format!(
            "project {}: the images of {} are not on this machine, so their `VOLUME`s are unknown. Data there is deleted \
             with each task unless `volumes` lists the path; `docker pull` lets apply find them",
            project.name,
            unread.join(", ")
        )));
    }
}

/// Returns the paths among an image's volumes whose data a deployed container loses with its task, although the
/// Compose `service` did not ask for that.
pub fn at_risk(
    service: &serde_json::Value,
    container: &ecs::ContainerDefinition,
    declared: &[String],
) -> BTreeSet<String> {
    if extension::keeps_image_volumes(service) { unmounted(container, declared) } else { BTreeSet::new() }
}

fn mount(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    paths: &BTreeSet<String>,
) -> Vec<ecs::Volume> {
    let mut volumes = Vec::new();
    for path in paths {
        let (volume, persistent) = anonymous(scope, scope.key, path);
        if let Some(name) = persistent {
            if !scope.target.storage.volumes.contains_key(&name) {
                scope.note(format!("its image declares the volume {path}, which is kept as {name}"));
            }
            container.docker_labels.insert(format!("{PERSISTENT_LABEL_PREFIX}{}", volume.name()), name);
        }
        container.mount_points.push(ecs::MountPoint {
            source_volume: volume.name.clone(),
            container_path: Some(path.clone()),
            read_only: Some(false),
        });
        volumes.push(volume);
    }
    if !paths.is_empty() {
        container.docker_labels.insert(LABEL.to_owned(), serde_json::json!(paths).to_string());
    }
    volumes
}

/// Returns the image volumes that an earlier apply mounted.
fn kept(scope: &Scope<'_>, service: &str) -> Vec<String> {
    let label = deployed(scope, service).and_then(|container| container.docker_labels.get(LABEL));
    // Without the label, no apply has mounted any.
    let mut paths: Vec<String> = label.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    paths.retain(|path| {
        !scope.target.storage.replaced.contains(&anonymous_name(&scope.project.name, scope.key, path))
    });
    paths
}

/// Returns the image volumes of the service's running task that no earlier apply mounted.
fn unkept(scope: &Scope<'_>, service: &str, declared: &Declared) -> Vec<Unkept> {
    let storage = &scope.target.storage;
    let is_single = storage.running.contains(service) && replicas(scope.value) <= Some(1);
    if !is_single {
        return Vec::new();
    }
    let Some(container) = deployed(scope, service) else { return Vec::new() };
    let paths = unmounted(container, declared.get(container.image()).into_iter().flatten());
    let unkept = paths.into_iter().map(|path| Unkept {
        service: service.to_owned(),
        name: anonymous_name(&scope.project.name, scope.key, &path),
        path,
    });
    unkept.filter(|volume| !storage.replaced.contains(&volume.name)).collect()
}

fn deployed<'a>(scope: &Scope<'a>, service: &str) -> Option<&'a ecs::ContainerDefinition> {
    scope.target.storage.definitions.get(service)?.container_definitions.last()
}

/// Returns those of `paths` at which the container mounts nothing, except scratch paths.
fn unmounted<'a>(
    container: &ecs::ContainerDefinition,
    paths: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<String> {
    let in_memory = container.docker_options.iter().flat_map(|options| options.tmpfs.keys()).map(Path::new);
    let taken: BTreeSet<&Path> = container
        .mount_points
        .iter()
        .map(|mount| Path::new(mount.container_path()))
        .chain(in_memory)
        .collect();
    let paths = paths.into_iter().map(|path| Path::new("/").join(path).components().collect::<PathBuf>());
    let free = paths.filter(|path| {
        !taken.contains(path.as_path()) && !SCRATCH_PATHS.iter().any(|scratch| path.starts_with(scratch))
    });
    free.map(|path| path.to_string_lossy().into_owned()).collect()
}
