//! Maps Compose's `volumes` and `volumes_from` to a container's mounts, and decides which are persistent volumes that
//! bind the task to a host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::checksum;
use super::deploy::{is_global, replicas};
use super::{Scope, entries, items, text};

/// The prefix of the label that makes a volume of a task definition persistent.
const PERSISTENT_LABEL_PREFIX: &str = "berth.volume.";
/// The label that lists the volumes whose names lack the project prefix. Every service has the label, so the list
/// survives the removal of any single mount.
const BARE_VOLUMES_LABEL: &str = "berth-compose.bare-volumes";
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

/// An entry of `volumes`, and the service that declares it.
struct Mount<'a> {
    owner: &'a str,
    given: &'a Value,
    is_read_only: bool,
}

/// Returns the Compose keys of the volumes whose names lack the project prefix in a deployed task definition.
pub(in crate::cmd::apply) fn bare_volumes(definition: &ecs::TaskDefinition) -> Vec<String> {
    match definition.container_definitions.iter().find_map(|one| one.docker_labels.get(BARE_VOLUMES_LABEL)) {
        Some(keys) => keys.split_whitespace().map(str::to_owned).collect(),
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
pub(super) fn mount(scope: &mut Scope<'_>, container: &mut ecs::ContainerDefinition) -> Vec<ecs::Volume> {
    check_mounts(scope);
    let bare: Vec<&str> = scope.target.bare_volumes.iter().map(String::as_str).collect();
    container.docker_labels.insert(BARE_VOLUMES_LABEL.to_owned(), bare.join(" "));
    let mut volumes = BTreeMap::new();
    for (path, mount) in mounts(scope.services(), scope.key, &mut BTreeSet::new()) {
        let source = text(&mount.given["source"]);
        let (volume, persistent) = match mount.given["type"].as_str() {
            Some("bind") => bind(scope.services(), &source),
            Some("volume") if source.is_empty() => anonymous(scope, mount.owner, &path),
            Some("volume") => named(scope, &source),
            _ => continue,
        };
        if let Some(name) = persistent.filter(|_| !is_global(scope.value)) {
            container.docker_labels.insert(format!("{PERSISTENT_LABEL_PREFIX}{}", volume.name()), name);
        }
        container.mount_points.push(ecs::MountPoint {
            source_volume: volume.name.clone(),
            container_path: Some(path),
            read_only: Some(mount.is_read_only),
        });
        volumes.insert(volume.name.clone(), volume);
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

/// Maps a bind mount to an ECS volume. The host path is a persistent volume if any service writes to it.
fn bind(services: &Value, source: &str) -> (ecs::Volume, Option<String>) {
    let path: std::path::PathBuf = Path::new(source).components().collect();
    let last: String = path.file_name().unwrap_or_default().to_string_lossy().chars().take(40).collect();
    let name = format!("bind-{}-{}", plain(&last), &checksum(&path.to_string_lossy())[..12]);
    let mut all =
        entries(services).filter(|(_, one)| !is_global(one)).flat_map(|(_, one)| items(&one["volumes"]));
    let is_written = all.any(|one| {
        one["type"] == "bind" && one["read_only"] != true && Path::new(&text(&one["source"])) == path
    });
    let is_system = path.parent().is_none()
        || path.extension().is_some_and(|end| end == "sock" || end == "socket")
        || (SYSTEM_PATHS.iter().any(|system| path.starts_with(system)) && !path.starts_with("/run/media"));
    let host = Some(ecs::HostVolumeProperties { source_path: Some(source.to_owned()) });
    (
        ecs::Volume { name: Some(name.clone()), host, ..Default::default() },
        (is_written && !is_system).then_some(name),
    )
}

fn anonymous(scope: &mut Scope<'_>, owner: &str, path: &str) -> (ecs::Volume, Option<String>) {
    let name = docker_name(&format!("{}_{owner}_{}", scope.project.name, &checksum(path)[..8]));
    if replicas(&scope.services()[owner]) > Some(1) {
        scope.note(format!(
            "each replica has its own anonymous volume at {path}, which is deleted with its task"
        ));
        return (ecs::Volume { name: Some(name), ..Default::default() }, None);
    }
    (shared(name.clone(), &Value::Null), Some(name))
}

fn named(scope: &Scope<'_>, key: &str) -> (ecs::Volume, Option<String>) {
    let given = &scope.project.model["volumes"][key];
    let default = format!("{}_{key}", scope.project.name);
    let name = given["name"].as_str().unwrap_or(&default);
    let is_bare = name == default && scope.target.bare_volumes.contains(key);
    let options = &given["driver_opts"];
    let is_on_disk = ["", "local"].contains(&text(&given["driver"]).as_str())
        && !["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"].contains(&text(&options["type"]).as_str())
        && !text(&options["o"]).contains("addr=");
    (
        shared(if is_bare { key.to_owned() } else { docker_name(name) }, given),
        is_on_disk.then(|| name.to_owned()),
    )
}

fn shared(name: String, given: &Value) -> ecs::Volume {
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
fn docker_name(name: &str) -> String {
    if plain(name) == name { name.to_owned() } else { format!("{}-{}", plain(name), &checksum(name)[..8]) }
}

fn plain(name: &str) -> String {
    name.chars().map(|one| if one.is_ascii_alphanumeric() || one == '_' { one } else { '-' }).collect()
}
