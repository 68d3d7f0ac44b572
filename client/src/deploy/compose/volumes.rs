//! Maps Compose's `volumes` and `volumes_from` to a container's mounts, and decides which are persistent volumes that
//! bind the task to a host.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::checksum;
use super::super::storage::PERSISTENT_LABEL_PREFIX;
use super::binds::Binds;
use super::deploy::{is_global, replicas};
use super::{Scope, entries, extension, items, text};

/// The label that lists the volumes whose names lack the project prefix. Every service has the label, so the list
/// survives the removal of any single mount.
const BARE_VOLUMES_LABEL: &str = "berth-compose.bare-volumes";

/// An entry of `volumes`, and the service that declares it.
struct Mount<'a> {
    owner: &'a str,
    given: &'a Value,
    is_read_only: bool,
}

/// Returns the Compose keys of the volumes whose names lack the project prefix in a deployed task definition.
pub(crate) fn bare_volumes(definition: &ecs::TaskDefinition) -> Vec<String> {
    match definition
        .container_definitions
        .iter()
        .find_map(|container| container.docker_labels.get(BARE_VOLUMES_LABEL))
    {
        Some(keys) => keys.split_whitespace().map(str::to_owned).collect(),
        // A version that did not set the label gave no volume the prefix.
        None => {
            let named =
                definition.volumes.iter().filter(|volume| volume.docker_volume_configuration.is_some());
            named.map(|volume| volume.name().to_owned()).collect()
        }
    }
}

/// Checks a top-level volume.
pub(super) fn check(scope: &mut Scope<'_>) {
    scope.check_keys("", scope.value, &["name", "external", "driver", "driver_opts", "labels"], &[]);
    extension::check_volume(scope, "", scope.value);
    let name = text(&scope.value["name"]);
    if name != plain(&name) && scope.value["external"] == true {
        scope.error(format!(
            "the external name {name:?} is not supported: use letters, digits, hyphens and underscores"
        ));
    } else if name != plain(&name) {
        scope.note(format!("its Docker volume is named {}", docker_name(&name)));
    }
}

/// Adds the mounts of a service to its container, and returns their volumes.
pub(super) fn mount(
    scope: &mut Scope<'_>,
    binds: &Binds,
    container: &mut ecs::ContainerDefinition,
) -> Vec<ecs::Volume> {
    check_mounts(scope);
    let bare: Vec<&str> = scope.target.bare_volumes.iter().map(String::as_str).collect();
    container.docker_labels.insert(BARE_VOLUMES_LABEL.to_owned(), bare.join(" "));

    // A global service runs on every host, so no volume may tie it to one.
    let is_global = is_global(scope.value);
    let mut volumes = BTreeMap::new();
    let mut bound = Vec::new();
    for (path, mount) in mounts(scope.services(), scope.key, &mut BTreeSet::new()) {
        let source = text(&mount.given["source"]);
        let (volume, persistent) = match mount.given["type"].as_str() {
            Some("bind") => {
                bound.push((source.clone(), path.clone()));
                binds.volume(&source)
            }
            Some("volume") if source.is_empty() => anonymous(scope, mount.owner, &path),
            Some("volume") => named(scope, &source),
            _ => continue,
        };
        let persistent = if is_global { None } else { persistent };
        extension::volume(scope, mount.given, persistent.as_deref(), container);
        if let Some(name) = persistent {
            container.docker_labels.insert(format!("{PERSISTENT_LABEL_PREFIX}{}", volume.name()), name);
        }
        container.mount_points.push(ecs::MountPoint {
            source_volume: volume.name.clone(),
            container_path: Some(path),
            read_only: Some(mount.is_read_only || binds.is_write_protected(&source)),
        });
        volumes.insert(volume.name.clone(), volume);
    }

    if !is_global {
        for (source, path) in &bound {
            for volume in binds.attach_nested(source, path, container) {
                volumes.entry(volume.name.clone()).or_insert(volume);
            }
        }
    }
    for archive in volumes.values().filter_map(|volume| binds.archive(volume.name())) {
        container.docker_options.get_or_insert_default().archives.push(archive);
    }
    volumes.into_values().collect()
}

fn check_mounts(scope: &mut Scope<'_>) {
    for given in items(&scope.value["volumes"]).iter().filter(|given| given["type"] != "tmpfs") {
        if given["type"] != "bind" && given["type"] != "volume" {
            scope.error(format!("a volume of type {} is not supported", given["type"]));
            continue;
        }
        if !text(&given["target"]).starts_with('/') {
            scope.error(format!("the mount target {} must be an absolute path", given["target"]));
        }
        scope.check_keys(
            "volumes.",
            given,
            &["type", "source", "target", "read_only", "bind", "volume", "consistency"],
            &[],
        );
        extension::check_volume(scope, "volumes.", given);
        scope.check_keys("volumes.bind.", &given["bind"], &["create_host_path"], &["selinux", "propagation"]);
        scope.check_keys("volumes.volume.", &given["volume"], &[], &["nocopy", "labels"]);
        if given["bind"]["create_host_path"] == false {
            scope.note("`volumes.bind.create_host_path: false` has no effect");
        }
    }

    for from in items(&scope.value["volumes_from"]).iter().map(text) {
        if scope.services().get(from.split(':').next().unwrap_or_default()).is_none() {
            scope.error(format!("`volumes_from: {from}` is not supported: name a service of the project"));
        }
        scope.note("`volumes_from` shares the mounts in the file, not the volumes that an image declares");
    }
}

/// Returns the mounts of a service, keyed by container path, including mounts inherited through `volumes_from`.
fn mounts<'a>(
    services: &'a Value,
    key: &'a str,
    visited: &mut BTreeSet<&'a str>,
) -> BTreeMap<String, Mount<'a>> {
    let mut all = BTreeMap::new();
    if !visited.insert(key) {
        return all;
    }
    for from in items(&services[key]["volumes_from"]).iter().filter_map(Value::as_str) {
        let (other, mode) = from.split_once(':').unwrap_or((from, ""));
        for (path, mount) in mounts(services, other, visited) {
            all.insert(path, Mount { is_read_only: mount.is_read_only || mode == "ro", ..mount });
        }
    }
    for given in items(&services[key]["volumes"]) {
        all.insert(
            text(&given["target"]),
            Mount { owner: key, given, is_read_only: given["read_only"] == true },
        );
    }
    all
}

/// Returns the name of a service's anonymous volume at `path`.
pub(super) fn anonymous_name(project: &str, service: &str, path: &str) -> String {
    docker_name(&format!("{project}_{service}_{}", &checksum(path)[..8]))
}

/// Returns an anonymous volume, and its name as a persistent volume if it is one.
pub(super) fn anonymous(scope: &mut Scope<'_>, owner: &str, path: &str) -> (ecs::Volume, Option<String>) {
    let name = anonymous_name(&scope.project.name, owner, path);
    if replicas(&scope.services()[owner]) > Some(1) {
        scope.note(format!(
            "each replica has its own anonymous volume at {path}, which is deleted with its task"
        ));
        return (ecs::Volume { name: Some(name), ..Default::default() }, None);
    }
    (shared(name.clone(), &Value::Null), Some(name))
}

/// Returns a top-level volume, and its name as a persistent volume unless every host can reach its data.
fn named(scope: &Scope<'_>, key: &str) -> (ecs::Volume, Option<String>) {
    let given = &scope.project.model["volumes"][key];
    let default = format!("{}_{key}", scope.project.name);
    let name = given["name"].as_str().unwrap_or(&default);
    let is_bare = name == default && scope.target.bare_volumes.contains(key);

    let options = &given["driver_opts"];
    let is_on_disk = ["", "local"].contains(&text(&given["driver"]).as_str())
        && !["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"].contains(&text(&options["type"]).as_str())
        && !text(&options["o"]).contains("addr=");

    let volume_name = if is_bare { key.to_owned() } else { docker_name(name) };
    (shared(volume_name, given), is_on_disk.then(|| name.to_owned()))
}

pub(super) fn shared(name: String, given: &Value) -> ecs::Volume {
    let map = |key: &str| entries(&given[key]).map(|(name, value)| (name.to_owned(), text(value))).collect();
    let docker = ecs::DockerVolumeConfiguration {
        scope: Some(ecs::Scope::Shared.into()),
        autoprovision: Some(given["external"] != true),
        driver: given["driver"].as_str().map(str::to_owned),
        driver_opts: map("driver_opts"),
        labels: map("labels"),
    };
    ecs::Volume { name: Some(name), docker_volume_configuration: Some(docker), ..Default::default() }
}

/// Converts a volume name to one that ECS accepts. A changed name gets a checksum suffix, so that different names do
/// not collide.
pub(super) fn docker_name(name: &str) -> String {
    if plain(name) == name { name.to_owned() } else { format!("{}-{}", plain(name), &checksum(name)[..8]) }
}

pub(super) fn plain(name: &str) -> String {
    name.chars()
        .map(|letter| if letter.is_ascii_alphanumeric() || letter == '_' { letter } else { '-' })
        .collect()
}
