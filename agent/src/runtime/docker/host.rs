//! Reads the host's resources from Docker, and the capabilities that task definitions can require.

use std::path::PathBuf;

use berth_types::ecs::isolation::SANDBOX;
use bollard::Docker as Client;
use bollard::models::SystemInfo;

use crate::disk::{DiskUsage, of_path};
use crate::runtime::Host;
use crate::sandbox;

/// The minor versions of the Docker API that task definitions may require, as the ECS agent lists them.
const API_MINORS: std::ops::RangeInclusive<usize> = 17..=32;
/// The log drivers that task definitions may use and that need nothing but Docker.
const LOG_DRIVERS: [&str; 7] = ["json-file", "local", "syslog", "journald", "gelf", "fluentd", "splunk"];

/// Describes the host and its Docker daemon. The disk size is known only if Docker runs on this host.
pub(super) async fn describe(client: &Client, about: &SystemInfo, is_local: bool) -> Host {
    let components = client.version().await.ok().and_then(|version| version.components).unwrap_or_default();
    if components.iter().any(|component| component.name.starts_with("Podman")) {
        tracing::warn!(
            "Podman is not supported: tasks in network mode awsvpc and Fargate tasks fail to start; use Docker Engine"
        );
    }
    let minor = client.client_version().minor_version;
    let disk = if is_local { disk_usage(client).await } else { None };
    Host { disk_mib: disk.map(|disk| disk.total_bytes >> 20), ..from_info(about, minor) }
}

/// Describes the host, except for its disk. `minor` is the minor version of the API.
pub(super) fn from_info(about: &SystemInfo, minor: usize) -> Host {
    Host {
        cpus: about.ncpu.and_then(|cpus| u32::try_from(cpus).ok()).unwrap_or(0),
        memory_mib: about.mem_total.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0) >> 20,
        disk_mib: None,
        os_type: about.os_type.clone().unwrap_or_else(|| "linux".to_owned()),
        cpu_architecture: architecture(about.architecture.as_deref().unwrap_or_default()),
        version: about.server_version.clone().unwrap_or_default(),
        log_drivers: log_drivers(about),
        volume_drivers: about.plugins.as_ref().and_then(|plugins| plugins.volume.clone()).unwrap_or_default(),
        capabilities: capabilities(about, minor),
        live_restore: about.live_restore_enabled,
    }
}

/// Returns the usage of the file system that stores images. Works only if Docker runs on this host.
pub(super) async fn disk_usage(client: &Client) -> Option<DiskUsage> {
    let about = client.info().await.ok()?;
    let places = image_directories(&about);
    let look = move || places.iter().filter_map(|place| of_path(place)).max_by_key(DiskUsage::percent);
    tokio::task::spawn_blocking(look).await.ok()?
}

/// Returns whether Docker uses the containerd image store, the default for new installations since Docker 29. Source:
/// Docker's manual, "containerd image store".
pub(super) fn has_containerd_images(about: &SystemInfo) -> bool {
    let is_snapshotter = |pair: &Vec<String>| matches!(pair.as_slice(), [name, value] if name == "driver-type" && value.starts_with("io.containerd.snapshotter"));
    about.driver_status.iter().flatten().any(is_snapshotter)
}

/// Returns the directories that may store images: Docker's root directory, and containerd's if Docker uses the
/// containerd image store.
pub(super) fn image_directories(about: &SystemInfo) -> Vec<PathBuf> {
    let mut places: Vec<PathBuf> = about.docker_root_dir.iter().map(PathBuf::from).collect();
    if has_containerd_images(about) {
        places.push(PathBuf::from("/var/lib/containerd"));
    }
    places
}

pub(super) fn architecture(name: &str) -> String {
    match name {
        "aarch64" | "arm64" => "arm64",
        "amd64" => "x86_64",
        other => other,
    }
    .to_owned()
}

fn log_drivers(about: &SystemInfo) -> Vec<String> {
    let known = about.plugins.as_ref().and_then(|plugins| plugins.log.clone()).unwrap_or_default();
    LOG_DRIVERS
        .iter()
        .filter(|driver| known.iter().any(|known| known == *driver))
        .map(|name| (*name).to_owned())
        .collect()
}

fn capabilities(about: &SystemInfo, api_minor: usize) -> Vec<String> {
    let of_api = API_MINORS
        .filter(|minor| *minor <= api_minor)
        .map(|minor| format!("com.amazonaws.ecs.capability.docker-remote-api.1.{minor}"));
    let always = [
        "com.amazonaws.ecs.capability.privileged-container",
        "ecs.capability.pid-ipc-namespace-sharing",
        // Pulls from Amazon ECR use the host's own credentials, as ECS does on hosts outside AWS.
        "com.amazonaws.ecs.capability.ecr-auth",
        "ecs.capability.execution-role-ecr-pull",
        "ecs.capability.efs",
        "ecs.capability.efsAuth",
        "ecs.capability.container-ordering",
        "ecs.capability.container-health-check",
        "ecs.capability.container-restart-policy",
        "ecs.capability.task-cpu-mem-limit",
        "ecs.capability.increased-task-cpu-limit",
        "ecs.capability.network.container-port-range",
    ];
    let options = about.security_options.clone().unwrap_or_default();
    let security = ["apparmor", "selinux"]
        .into_iter()
        .filter(move |name| options.iter().any(|option| option.contains(&format!("name={name}"))))
        .map(|name| format!("com.amazonaws.ecs.capability.{name}"));
    let has_sandboxes = about.runtimes.iter().flatten().any(|(name, _)| name == sandbox::RUNTIME);
    let sandboxes = has_sandboxes.then(|| SANDBOX.to_owned());
    of_api.chain(always.map(str::to_owned)).chain(security).chain(sandboxes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_containerd_image_store_is_outside_dockers_root_directory() {
        let about = |kind: &str| SystemInfo {
            docker_root_dir: Some("/data/docker".to_owned()),
            driver_status: Some(vec![vec!["driver-type".to_owned(), kind.to_owned()]]),
            ..SystemInfo::default()
        };
        let own = about("overlay2");
        assert_eq!((has_containerd_images(&own), image_directories(&own).len()), (false, 1));
        let shared = about("io.containerd.snapshotter.v1");
        assert!(has_containerd_images(&shared));
        assert_eq!(image_directories(&shared)[1], PathBuf::from("/var/lib/containerd"));
    }
}
