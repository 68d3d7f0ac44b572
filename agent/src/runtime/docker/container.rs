//! Converts a [`ContainerSpec`] into the body of Docker's request to create a container.

use std::collections::HashMap;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::image_health;
use bollard::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, HealthConfig, HostConfig, HostConfigLogConfig,
    Mount as BindMount, MountType, ResourcesUlimits,
};

use super::health_check;
use super::network;
use super::port_ranges::PublishedRange;
use crate::runtime::{ContainerSpec, label};
use crate::sandbox;

const BYTES_PER_MIB: i64 = 1 << 20;
const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// The period over which a container's CPU quota applies, in microseconds. This is the kernel's default.
pub(super) const CPU_PERIOD_US: i64 = 100_000;
const CPU_UNITS_PER_CORE: i64 = 1_024;

/// Builds the request that creates the container, with the port ranges in `published`. The disk limit is included only
/// if `limits_disk` is true.
pub(super) fn body(
    container_spec: &ContainerSpec,
    published: &[PublishedRange],
    limits_disk: bool,
) -> ContainerCreateBody {
    let container = &container_spec.definition;
    let sandbox = container_spec.sandbox.as_ref().map(|of| format!("{}={of}", sandbox::VARIABLE));
    ContainerCreateBody {
        image: container.image.clone(),
        hostname: container.hostname.clone(),
        user: container.user.clone(),
        env: Some(container.environment.iter().map(environment).chain(sandbox).collect()),
        cmd: non_empty(&container.command),
        entrypoint: non_empty(&container.entry_point),
        working_dir: container.working_directory.clone(),
        labels: Some(labels(container_spec, published)),
        healthcheck: (!image_health::is_inherited(container))
            .then(|| health_check(container.health_check.as_ref())),
        stop_timeout: i64::try_from(container_spec.stop_timeout.as_secs()).ok(),
        tty: container.pseudo_terminal,
        open_stdin: container.interactive,
        // `berth compose run` sets this label, so that its command sees the end of the attached input.
        stdin_once: container.docker_labels.contains_key("berth-compose.stdin-once").then_some(true),
        network_disabled: container.disable_networking,
        exposed_ports: Some(network::exposed_ports(container_spec, published)),
        host_config: Some(HostConfig {
            storage_opt: container_spec.disk_limit_mib.filter(|_| limits_disk).map(storage),
            ..host_config(container_spec, published)
        }),
        ..Default::default()
    }
}

fn labels(container_spec: &ContainerSpec, published: &[PublishedRange]) -> HashMap<String, String> {
    let ranges =
        (!published.is_empty()).then(|| (label::PORT_RANGES.to_owned(), PublishedRange::to_label(published)));
    container_spec.labels.clone().into_iter().chain(ranges).collect()
}

fn host_config(container_spec: &ContainerSpec, published: &[PublishedRange]) -> HostConfig {
    let container = &container_spec.definition;
    let linux = container.linux_parameters.clone().unwrap_or_default();
    let capabilities = linux.capabilities.clone().unwrap_or_default();
    HostConfig {
        runtime: container_spec.sandbox.is_some().then(|| sandbox::RUNTIME.to_owned()),
        cgroup_parent: container_spec.limited_by.clone(),
        cpu_shares: Some(container_spec.cpu_shares),
        cpu_period: container_spec.cpu_limit_units.map(|_| CPU_PERIOD_US),
        cpu_quota: container_spec.cpu_limit_units.map(cpu_quota),
        memory: container_spec.memory_limit_mib.map(|mib| i64::from(mib) * BYTES_PER_MIB),
        memory_reservation: container.memory_reservation.map(|mib| i64::from(mib) * BYTES_PER_MIB),
        memory_swap: memory_swap(container_spec, &linux),
        memory_swappiness: linux.max_swap.and(linux.swappiness).map(i64::from),
        network_mode: Some(network::mode(container_spec)),
        port_bindings: Some(network::port_bindings(container_spec, published)),
        links: non_empty(&container_spec.links),
        pid_mode: pid_mode(container_spec),
        ipc_mode: ipc_mode(container_spec),
        binds: Some(container_spec.mounts.iter().map(bind).collect()),
        mounts: Some(container_spec.files.iter().map(file).collect()),
        volumes_from: non_empty(&container_spec.volumes_from),
        log_config: container.log_configuration.as_ref().map(log_config),
        privileged: container.privileged,
        readonly_rootfs: container.readonly_root_filesystem,
        dns: non_empty(&container.dns_servers),
        dns_search: non_empty(&container.dns_search_domains),
        extra_hosts: Some(container.extra_hosts.iter().map(extra_host).collect()),
        security_opt: non_empty(&container.docker_security_options),
        ulimits: Some(container.ulimits.iter().map(ulimit).collect()),
        sysctls: Some(container.system_controls.iter().map(sysctl).collect()),
        cap_add: non_empty(&capabilities.add),
        cap_drop: non_empty(&capabilities.drop),
        devices: Some(linux.devices.iter().map(device).collect()),
        device_requests: gpus(&container_spec.gpu_ids),
        init: linux.init_process_enabled,
        shm_size: linux.shared_memory_size.map(|mib| i64::from(mib) * BYTES_PER_MIB),
        tmpfs: Some(linux.tmpfs.iter().map(tmpfs).collect()),
        ..Default::default()
    }
}

fn storage(limit_mib: u32) -> HashMap<String, String> {
    HashMap::from([("size".to_owned(), format!("{limit_mib}M"))])
}

fn non_empty(list: &[String]) -> Option<Vec<String>> {
    (!list.is_empty()).then(|| list.to_vec())
}

fn environment(pair: &ecs::KeyValuePair) -> String {
    format!("{}={}", pair.name(), pair.value())
}

/// Converts CPU units into microseconds of CPU time per period. Docker's `NanoCpus` is equivalent, but cannot exceed
/// the host's CPU count, and an operator may register more CPU than the host has.
pub(super) fn cpu_quota(units: u32) -> i64 {
    i64::from(units) * CPU_PERIOD_US / CPU_UNITS_PER_CORE
}

/// Returns the limit on memory plus swap, in bytes. As in ECS, a `maxSwap` of 0 disables swap, and the host's default
/// applies without `maxSwap`.
fn memory_swap(container_spec: &ContainerSpec, linux: &ecs::LinuxParameters) -> Option<i64> {
    let memory = i64::from(container_spec.memory_limit_mib?);
    linux.max_swap.map(|swap| (memory + i64::from(swap)) * BYTES_PER_MIB)
}

/// Returns Docker's PID mode. In `task` mode, containers join the PID namespace of the task's pause container.
fn pid_mode(container_spec: &ContainerSpec) -> Option<String> {
    match container_spec.pid_mode {
        ecs::PidMode::Host => Some("host".to_owned()),
        ecs::PidMode::Task => {
            container_spec.namespaces_of.as_ref().map(|holder| format!("container:{holder}"))
        }
        ecs::PidMode::Unspecified => None,
    }
}

/// Returns Docker's IPC mode. In `task` mode, the pause container makes its IPC namespace shareable and the other
/// containers join it.
fn ipc_mode(container_spec: &ContainerSpec) -> Option<String> {
    match (container_spec.ipc_mode, &container_spec.namespaces_of) {
        (ecs::IpcMode::Host, _) => Some("host".to_owned()),
        (ecs::IpcMode::None, _) => Some("none".to_owned()),
        (ecs::IpcMode::Task, Some(holder)) => Some(format!("container:{holder}")),
        (ecs::IpcMode::Task, None) => Some("shareable".to_owned()),
        (ecs::IpcMode::Unspecified, _) => None,
    }
}

/// Converts the task definition's health check. As in ECS, a container without one does not run its image's.
fn health_check(check: Option<&ecs::HealthCheck>) -> HealthConfig {
    let Some(check) = check.filter(|check| !check.command.is_empty()) else {
        return HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() };
    };
    let nanos =
        |seconds: Option<i32>, default: i32| Some(i64::from(seconds.unwrap_or(default)) * NANOS_PER_SECOND);
    HealthConfig {
        test: Some(health_check::test(&check.command)),
        interval: nanos(check.interval, 30),
        timeout: nanos(check.timeout, 5),
        retries: Some(i64::from(check.retries.unwrap_or(3))),
        start_period: nanos(check.start_period, 0),
        start_interval: None,
    }
}

fn bind(mount: &crate::runtime::Mount) -> String {
    let mode = if mount.read_only { ":ro" } else { "" };
    format!("{}:{}{mode}", mount.source, mount.container_path)
}

/// Returns a bind mount for a file. Unlike with [`bind`], Docker does not create the source if it is missing.
fn file(file: &crate::runtime::Mount) -> BindMount {
    BindMount {
        typ: Some(MountType::BIND),
        source: Some(file.source.clone()),
        target: Some(file.container_path.clone()),
        read_only: Some(file.read_only),
        ..Default::default()
    }
}

fn log_config(log: &ecs::LogConfiguration) -> HostConfigLogConfig {
    HostConfigLogConfig {
        typ: Some(log.log_driver().aws_name().to_owned()),
        config: Some(log.options.clone().into_iter().collect()),
    }
}

/// Switches the container's log to non-blocking mode, with a buffer that holds several seconds of disk writes. This is
/// a fallback: Docker rejects blocking mode if the daemon's configuration sets a buffer size for all containers.
/// Returns false if the mode did not change.
pub(super) fn buffer_log(body: &mut ContainerCreateBody) -> bool {
    let log = body.host_config.as_mut().and_then(|host| host.log_config.as_mut());
    let Some(options) = log.and_then(|log| log.config.as_mut()) else { return false };
    options.insert("max-buffer-size".to_owned(), "64m".to_owned());
    options.insert("mode".to_owned(), "non-blocking".to_owned()).as_deref() != Some("non-blocking")
}

fn extra_host(entry: &ecs::HostEntry) -> String {
    format!("{}:{}", entry.hostname(), entry.ip_address())
}

fn ulimit(limit: &ecs::Ulimit) -> ResourcesUlimits {
    ResourcesUlimits {
        name: Some(limit.name().aws_name().to_owned()),
        soft: Some(limit.soft_limit().into()),
        hard: Some(limit.hard_limit().into()),
    }
}

fn sysctl(control: &ecs::SystemControl) -> (String, String) {
    (control.namespace().to_owned(), control.value().to_owned())
}

fn gpus(ids: &[String]) -> Option<Vec<DeviceRequest>> {
    let ids = non_empty(ids)?;
    let request = DeviceRequest {
        driver: Some("nvidia".to_owned()),
        device_ids: Some(ids),
        capabilities: Some(vec![vec!["gpu".to_owned()]]),
        ..Default::default()
    };
    Some(vec![request])
}

fn device(device: &ecs::Device) -> DeviceMapping {
    let letter = |permission| match permission {
        ecs::DeviceCgroupPermission::Read => "r",
        ecs::DeviceCgroupPermission::Write => "w",
        ecs::DeviceCgroupPermission::Mknod => "m",
        ecs::DeviceCgroupPermission::Unspecified => "",
    };
    let permissions: String = device.permissions().map(letter).collect();
    let given = Some(device.container_path()).filter(|path| !path.is_empty());
    let inside = given.unwrap_or_else(|| device.host_path());
    DeviceMapping {
        path_on_host: device.host_path.clone(),
        path_in_container: Some(inside.to_owned()),
        cgroup_permissions: Some(if permissions.is_empty() { "rwm".to_owned() } else { permissions }),
    }
}

fn tmpfs(tmpfs: &ecs::Tmpfs) -> (String, String) {
    let size = format!("size={}m", tmpfs.size());
    let options = std::iter::once(size).chain(tmpfs.mount_options.iter().cloned());
    (tmpfs.container_path().to_owned(), options.collect::<Vec<_>>().join(","))
}

/// Docker's port bindings: the host ports for each container port.
pub(super) type Ports = HashMap<String, Option<Vec<bollard::models::PortBinding>>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_health_check_is_disabled_by_default() {
        assert_eq!(health_check(None).test, Some(vec!["NONE".to_owned()]));
    }

    #[test]
    fn health_check_seconds_become_nanoseconds() {
        let check =
            ecs::HealthCheck { command: vec!["true".to_owned()], interval: Some(7), ..Default::default() };
        let config = health_check(Some(&check));
        assert_eq!(config.interval, Some(7_000_000_000));
        assert_eq!((config.timeout, config.retries), (Some(5_000_000_000), Some(3)));
    }

    #[test]
    fn task_pid_and_ipc_modes_use_the_pause_container() {
        let holder = ContainerSpec { ipc_mode: ecs::IpcMode::Task, ..Default::default() };
        let member = ContainerSpec {
            pid_mode: ecs::PidMode::Task,
            namespaces_of: Some("pause".to_owned()),
            ..holder.clone()
        };
        assert_eq!((pid_mode(&holder), ipc_mode(&holder).as_deref()), (None, Some("shareable")));
        assert_eq!(pid_mode(&member).as_deref(), Some("container:pause"));
        assert_eq!(ipc_mode(&member).as_deref(), Some("container:pause"));
        assert_eq!((pid_mode(&ContainerSpec::default()), ipc_mode(&ContainerSpec::default())), (None, None));
    }

    #[test]
    fn a_device_without_a_container_path_uses_its_host_path() {
        let at = |container_path: Option<&str>| {
            let host_path = Some("/dev/null".to_owned());
            let container_path = container_path.map(str::to_owned);
            device(&ecs::Device { host_path, container_path, ..Default::default() }).path_in_container
        };
        assert_eq!(at(None).as_deref(), Some("/dev/null"));
        assert_eq!(
            at(Some("")).as_deref(),
            Some("/dev/null"),
            "tools send an empty text for what is not given"
        );
        assert_eq!(at(Some("/dev/zilch")).as_deref(), Some("/dev/zilch"));
    }

    #[test]
    fn memory_and_cpu_are_converted_to_docker_units() {
        let definition = ecs::ContainerDefinition { memory_reservation: Some(64), ..Default::default() };
        let launch = ContainerSpec {
            definition,
            cpu_shares: 256,
            cpu_limit_units: Some(512),
            memory_limit_mib: Some(128),
            gpu_ids: vec!["GPU-1".to_owned()],
            ..Default::default()
        };
        let host = host_config(&launch, &[]);
        assert_eq!(host.cpu_shares, Some(256));
        assert_eq!((host.cpu_quota, host.cpu_period), (Some(50_000), Some(100_000)));
        assert_eq!(host.memory, Some(128 << 20));
        assert_eq!(host.memory_reservation, Some(64 << 20));
        let requests = host.device_requests.expect("the launch has a GPU");
        assert_eq!(requests[0].device_ids.as_deref(), Some(["GPU-1".to_owned()].as_slice()));
        assert_eq!(host_config(&ContainerSpec::default(), &[]).device_requests, None);
    }
}
