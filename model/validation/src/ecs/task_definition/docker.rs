//! Validates `dockerOptions`, Berth's extension of a container definition.

use core::net::IpAddr;
use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_types::archive;
use berth_types::archive::limits::{ARCHIVE_BYTES, ARCHIVES_PER_DEFINITION};
use berth_types::core::error::ApiError;

use super::container::is_valid_file_path;
use super::invalid_setting;

/// The maximum number of secrets that one container's files may refer to. At 64 KiB each, they fit into one gRPC
/// message to the agent.
const FILE_SECRETS: usize = 48;
/// The maximum length of a host name: Linux's `HOST_NAME_MAX`.
const HOSTNAME_LENGTH: usize = 64;

/// The kernel's shortest CPU quota is 1 ms in 100, and a task in ECS has at most 192 CPUs.
const MIN_CPU_LIMIT: i32 = 11;
const MAX_CPU_LIMIT: i32 = 192 * 1_024;

pub(super) fn check(definition: &pb::TaskDefinition) -> Result<(), ApiError> {
    let mut with_names = 0;
    for container in &definition.container_definitions {
        let Some(options) = &container.docker_options else { continue };
        with_names += usize::from(options.names.is_some());
        check_ranges(options)
            .and_then(|()| check_health(container, options))
            .and_then(|()| check_mounts(container, options))
            .and_then(|()| options.names.as_ref().map_or(Ok(()), check_names))
            .map_err(|problem| invalid_setting(container.name(), format!("dockerOptions: {problem}")))?;
    }
    if with_names > 1 && definition.network_mode() == pb::NetworkMode::Awsvpc {
        return Err(ApiError::client(
            "Only one container can have dockerOptions.names when networkMode=awsvpc.",
        ));
    }
    check_archives(definition)
        .map_err(|problem| ApiError::client(format!("dockerOptions.archives: {problem}.")))
}

fn check_archives(definition: &pb::TaskDefinition) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for archive in archive::named_by(definition) {
        let name = archive.volume();
        let is_suitable = |it: &pb::Volume| {
            *it == pb::Volume { name: Some(name.to_owned()), host: it.host.clone(), ..Default::default() }
        };
        if !definition.volumes.iter().any(is_suitable) || !seen.insert(name) {
            return Err(format!(
                "'{name}' must be a host path or a volume without configuration, and have one archive"
            ));
        }
        // Expiry finds the users of an archive by name, within one region.
        if archive.secret_id().is_empty() || archive.secret_id().contains(':') {
            return Err("'secretId' must be the name of a secret".to_owned());
        }
        if !u64::try_from(archive.size_bytes()).is_ok_and(|size| (1..=ARCHIVE_BYTES).contains(&size)) {
            return Err(format!("'sizeBytes' must be between 1 and {ARCHIVE_BYTES}"));
        }
        if seen.len() > ARCHIVES_PER_DEFINITION {
            return Err(format!("a task can have at most {ARCHIVES_PER_DEFINITION} files and folders"));
        }
    }
    Ok(())
}

fn check_ranges(options: &pb::DockerOptions) -> Result<(), String> {
    let health = options.health_check.unwrap_or_default();
    let mut rows = vec![
        ("cpuShares", options.cpu_shares, 2, 262_144),
        ("cpuLimit", options.cpu_limit.filter(|units| *units != 0), MIN_CPU_LIMIT, MAX_CPU_LIMIT),
        ("pidsLimit", options.pids_limit, -1, i32::MAX),
        ("oomScoreAdj", options.oom_score_adj, -1_000, 1_000),
        ("swappiness", options.swappiness, 0, 100),
        ("intervalMs", health.interval_ms, 1, i32::MAX),
        ("timeoutMs", health.timeout_ms, 1, i32::MAX),
        ("startPeriodMs", health.start_period_ms, 1, i32::MAX),
        ("startIntervalMs", health.start_interval_ms, 1, i32::MAX),
        ("retries", health.retries, 1, i32::MAX),
    ];
    for file in &options.files {
        rows.extend([
            ("mode", file.mode, 0, 0o777),
            ("uid", file.uid, 0, i32::MAX),
            ("gid", file.gid, 0, i32::MAX),
        ]);
    }
    for (name, value, least, most) in rows {
        if value.is_some_and(|value| !(least..=most).contains(&value)) {
            return Err(format!("'{name}' must be between {least} and {most}."));
        }
    }
    Ok(())
}

fn check_health(container: &pb::ContainerDefinition, options: &pb::DockerOptions) -> Result<(), String> {
    match (options.health_check, &container.health_check) {
        (Some(_), None) => Err("'healthCheck' requires a health check on the container.".to_owned()),
        (Some(extended), Some(check)) if extended.from_image() && !check.command.is_empty() => {
            Err("'fromImage' cannot be combined with a health check command.".to_owned())
        }
        _ => Ok(()),
    }
}

fn check_mounts(container: &pb::ContainerDefinition, options: &pb::DockerOptions) -> Result<(), String> {
    if options.files.iter().map(|file| file.secret_ids.len()).sum::<usize>() > FILE_SECRETS {
        return Err(format!("'files' can refer to at most {FILE_SECRETS} secrets."));
    }
    let mut seen: BTreeSet<&str> = container.secrets.iter().map(pb::Secret::name).collect();
    for path in options.files.iter().map(pb::DockerFile::path).chain(options.tmpfs.keys().map(String::as_str))
    {
        if !is_valid_file_path(path) {
            return Err(format!("'{path}' is not a normalized absolute path."));
        }
        if !seen.insert(path) {
            return Err(format!("'{path}' is mounted twice."));
        }
    }
    Ok(())
}

/// Validates host names and DNS settings. They are written to /etc/hosts and /etc/resolv.conf, where white space would
/// start another entry.
fn check_names(names: &pb::DockerNames) -> Result<(), String> {
    let is_word = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
    let is_host = |entry: &str| {
        entry.split_once(':').is_some_and(|(host, address)| {
            is_word(host) && (address == "host-gateway" || is_address(address))
        })
    };
    let own = names.hostname.iter().chain(&names.domain_name);
    let mut invalid = own
        .filter(|name| !is_word(name) || name.len() > HOSTNAME_LENGTH)
        .chain(names.dns_search_domains.iter().chain(&names.dns_options).filter(|text| !is_word(text)))
        .chain(names.dns_servers.iter().filter(|server| !is_address(server)))
        .chain(names.extra_hosts.iter().filter(|entry| !is_host(entry)));
    invalid.next().map_or(Ok(()), |text| Err(format!("{text:?} is not valid in 'names'.")))
}
