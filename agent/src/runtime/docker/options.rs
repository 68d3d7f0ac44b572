//! Applies a container's `dockerOptions` on top of the settings from its standard ECS fields.

use berth_proto::ecs::v1 as ecs;
use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, HealthConfig, HostConfig, HostConfigCgroupnsModeEnum};

use super::error::to_runtime_error;
use crate::runtime::{ContainerSpec, Error};

pub(super) fn apply(container_spec: &ContainerSpec, body: &mut ContainerCreateBody) {
    let Some(options) = &container_spec.definition.docker_options else { return };
    body.stop_signal.clone_from(&options.stop_signal);
    if options.clear_entry_point() {
        body.entrypoint = Some(Vec::new());
    }
    if let Some(check) = options.health_check {
        let nanos = |ms: Option<i32>| ms.map(|ms| i64::from(ms) * 1_000_000);
        body.healthcheck = Some(HealthConfig {
            test: body.healthcheck.take().filter(|_| !check.from_image()).and_then(|config| config.test),
            interval: nanos(check.interval_ms),
            timeout: nanos(check.timeout_ms),
            start_period: nanos(check.start_period_ms),
            start_interval: nanos(check.start_interval_ms),
            retries: check.retries.map(i64::from),
        });
    }
    apply_host(options, body.host_config.get_or_insert_default());
    // In awsvpc mode the hostname and DNS settings belong to the pause container. Docker rejects them on containers
    // that join its network.
    if let Some(names) =
        options.names.as_ref().filter(|_| container_spec.network_mode != ecs::NetworkMode::Awsvpc)
    {
        apply_names(names, body);
    }
}

/// Fails if the container relies on a HEALTHCHECK that its image lacks: it would never become healthy.
pub(super) async fn check_image(client: &Client, container_spec: &ContainerSpec) -> Result<(), Error> {
    let check = container_spec.definition.docker_options.as_ref().and_then(|options| options.health_check);
    if !check.is_some_and(|check| check.from_image()) {
        return Ok(());
    }
    let image = container_spec.definition.image();
    let found = super::image::inspect(client, image).await.map_err(to_runtime_error)?;
    // An image that Docker cannot describe has no `root_fs`. It is accepted, because it may still have a HEALTHCHECK.
    if found.root_fs.is_some() && !super::image::has_health_check(&found) {
        return Err(Error::Rejected(format!(
            "the image {image} has no HEALTHCHECK; set a health check command"
        )));
    }
    Ok(())
}

fn apply_host(options: &ecs::DockerOptions, host: &mut HostConfig) {
    append(&mut host.group_add, &options.group_add);
    append(&mut host.cap_add, &options.cap_add);
    append(&mut host.cap_drop, &options.cap_drop);
    append(&mut host.security_opt, &options.security_options);
    append(&mut host.device_cgroup_rules, &options.device_cgroup_rules);
    host.tmpfs.get_or_insert_default().extend(options.tmpfs.clone());
    host.cpu_shares = options.cpu_shares.map(i64::from).or(host.cpu_shares);
    host.cpuset_cpus.clone_from(&options.cpuset);
    host.pids_limit = options.pids_limit.map(i64::from);
    host.oom_score_adj = options.oom_score_adj.map(i64::from);
    host.oom_kill_disable = options.oom_kill_disable;
    host.memory_swap = options.unlimited_swap().then_some(-1).or(host.memory_swap);
    host.memory_swappiness = options.swappiness.map(i64::from).or(host.memory_swappiness);
    host.uts_mode = options.host_uts().then(|| "host".to_owned());
    host.userns_mode = options.host_users().then(|| "host".to_owned());
    host.cgroupns_mode = options.host_cgroups.map(|is_host| {
        if is_host { HostConfigCgroupnsModeEnum::HOST } else { HostConfigCgroupnsModeEnum::PRIVATE }
    });
}

fn apply_names(names: &ecs::DockerNames, body: &mut ContainerCreateBody) {
    body.hostname = names.hostname.clone().or_else(|| body.hostname.take());
    body.domainname.clone_from(&names.domain_name);
    let host = body.host_config.get_or_insert_default();
    if !names.dns_servers.is_empty() {
        host.dns = Some(names.dns_servers.clone());
    }
    append(&mut host.dns_search, &names.dns_search_domains);
    append(&mut host.dns_options, &names.dns_options);
    append(&mut host.extra_hosts, &names.extra_hosts);
}

fn append(list: &mut Option<Vec<String>>, more: &[String]) {
    if !more.is_empty() {
        list.get_or_insert_default().extend_from_slice(more);
    }
}
