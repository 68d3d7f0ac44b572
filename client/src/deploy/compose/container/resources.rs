//! Maps a Compose service's limits and reservations of CPU, memory, processes and GPUs to its task definition.

use berth_proto::ecs::v1 as ecs;

use super::load::{items, text};
use super::mapping::{Mapping, owned};

/// The memory reserved for a container that has neither a memory limit nor a reservation.
const DEFAULT_MEMORY_MIB: i32 = 128;
/// The minimum container memory in both Docker and ECS.
const MIN_MEMORY_MIB: i32 = 6;
/// The range of a CPU limit. Docker's minimum is 0.01 CPUs, and the maximum is that of a task in ECS.
const MIN_CPU_UNITS: i32 = 11;
const MAX_CPUS: f64 = 192.0;
/// Docker's default CPU shares and CPU period.
const CPU_SHARES: i32 = 1_024;
const CPU_PERIOD_US: i32 = 100_000;

pub(super) fn map(mapping: &mut Mapping<'_>) {
    for (path, known) in [
        ("deploy.resources", &["limits", "reservations"][..]),
        ("deploy.resources.limits", &["cpus", "memory", "pids"]),
        ("deploy.resources.reservations", &["cpus", "memory", "devices"]),
    ] {
        mapping.allow_only(path, mapping.at(path), known);
    }
    cpu(mapping);
    memory(mapping);
    gpus(mapping);
    let pids = either(mapping, "pids_limit", "deploy.resources.limits.pids");
    mapping.docker.pids_limit = mapping.integer(pids, -1..=i32::MAX);
}

/// Returns whichever of two synonymous keys to read: `long` if it is set, otherwise `short`.
fn either(mapping: &Mapping<'_>, short: &'static str, long: &'static str) -> &'static str {
    if mapping.at(long).is_null() { short } else { long }
}

fn cpu(mapping: &mut Mapping<'_>) {
    let mut path = either(mapping, "cpus", "deploy.resources.limits.cpus");
    let mut cpus = mapping.at(path).as_f64();
    let period = mapping.integer("cpu_period", 1_000..=1_000_000).unwrap_or(CPU_PERIOD_US);
    if period != CPU_PERIOD_US {
        mapping.note("cpu_period", "is always 100000, and `cpu_quota` is scaled to match");
    }
    if let Some(quota) = mapping.integer("cpu_quota", -1..=i32::MAX).filter(|quota| *quota > 0) {
        if cpus.is_some() {
            mapping.reject("cpu_quota", &format!("cannot be combined with `{path}`"));
        }
        path = "cpu_quota";
        cpus = Some(f64::from(quota) / f64::from(period));
    }

    let limit = cpus.and_then(|cpus| units(mapping, path, cpus));
    // As in Docker, 0 means no limit.
    let is_limited = limit.is_some_and(|limit| limit > 0);
    if is_limited && limit < Some(MIN_CPU_UNITS) {
        mapping.note(path, "is raised to the minimum of 0.01 CPUs");
    }
    // The limit is a Docker option, because the `cpu` of a task would also be reserved.
    mapping.docker.cpu_limit = limit.map(|limit| if is_limited { limit.max(MIN_CPU_UNITS) } else { 0 });

    let path = "deploy.resources.reservations.cpus";
    mapping.container.cpu = mapping.at(path).as_f64().and_then(|cpus| units(mapping, path, cpus));
    if is_limited && mapping.container.cpu > limit {
        mapping.reject(path, "must not exceed the CPU limit");
    }

    // CPU shares are relative, so if any other service sets `cpu_shares`, set this service's shares explicitly, falling
    // back to Docker's default.
    let default = mapping.others().any(|other| !other["cpu_shares"].is_null()).then_some(CPU_SHARES);
    mapping.docker.cpu_shares = mapping.integer("cpu_shares", 2..=262_144).or(default);

    mapping.docker.cpuset = owned(&mapping.service["cpuset"]);
    if let Some(set) = &mapping.docker.cpuset
        && set.split([',', '-']).any(|cpu| cpu.parse::<u16>().is_err())
    {
        mapping.reject("cpuset", "must be a list such as 0-3,6");
    }
}

fn units(mapping: &mut Mapping<'_>, path: &str, cpus: f64) -> Option<i32> {
    if !(0.0..=MAX_CPUS).contains(&cpus) {
        mapping.reject(path, &format!("must be between 0 and {MAX_CPUS} CPUs"));
        return None;
    }
    Some((cpus * 1_024.0).ceil() as i32)
}

fn memory(mapping: &mut Mapping<'_>) {
    let limit = mib(mapping, either(mapping, "mem_limit", "deploy.resources.limits.memory"), MIN_MEMORY_MIB);
    let path = either(mapping, "mem_reservation", "deploy.resources.reservations.memory");
    let reserved = mib(mapping, path, MIN_MEMORY_MIB);
    if limit.is_some() && reserved > limit {
        mapping.reject(path, "must not exceed the memory limit");
    }
    mapping.container.memory = limit;
    mapping.container.memory_reservation = reserved.or_else(|| limit.is_none().then_some(DEFAULT_MEMORY_MIB));

    // Docker's `memswap_limit` is memory and swap together, and ECS's `maxSwap` is only the swap.
    match (text(&mapping.service["memswap_limit"]), limit) {
        ("", _) | ("-1", None) => {}
        ("-1", Some(_)) => mapping.docker.unlimited_swap = Some(true),
        (_, Some(limit)) => {
            mapping.linux.max_swap = mib(mapping, "memswap_limit", limit).map(|total| total - limit)
        }
        (_, None) => mapping.reject("memswap_limit", "needs a memory limit"),
    }

    mapping.linux.shared_memory_size = mib(mapping, "shm_size", 1);
    mapping.docker.swappiness = mapping.integer("mem_swappiness", -1..=100).filter(|value| *value >= 0);
    mapping.docker.oom_score_adj = mapping.integer("oom_score_adj", -1_000..=1_000);
    mapping.docker.oom_kill_disable = mapping.service["oom_kill_disable"].as_bool();
}

/// Returns the size at `path`, rounded up to MiB.
fn mib(mapping: &mut Mapping<'_>, path: &str, least: i32) -> Option<i32> {
    let bytes = mapping.at(path).as_str()?.parse::<u64>().ok();
    let mib = bytes.and_then(|bytes| i32::try_from(bytes.div_ceil(1 << 20)).ok()).filter(|mib| *mib >= least);
    if mib.is_none() {
        mapping.reject(path, &format!("must be at least {least} MiB and less than 2 PiB"));
    }
    mib
}

fn gpus(mapping: &mut Mapping<'_>) {
    let mut total = 0_i32;
    for path in ["gpus", "deploy.resources.reservations.devices"] {
        for request in items(mapping.at(path)) {
            mapping.allow_only(path, request, &["driver", "count", "capabilities"]);
            let is_nvidia = matches!(text(&request["driver"]), "" | "nvidia");
            let has_known_capabilities = items(&request["capabilities"])
                .all(|name| matches!(text(name), "gpu" | "compute" | "utility"));
            if !is_nvidia || !has_known_capabilities {
                mapping.reject(
                    path,
                    "supports only the driver nvidia with the capabilities gpu, compute and utility",
                );
            }

            let count =
                mapping.number_in_range(&format!("{path}.count"), &request["count"], -1..=64).unwrap_or(0);
            if count == -1 {
                mapping.note(path, "reserves one GPU for each task instead of all; set `count` for more");
            }
            total = total.saturating_add(count.abs());
        }
    }

    if total > 0 {
        mapping.container.resource_requirements.push(ecs::ResourceRequirement {
            r#type: Some(ecs::ResourceType::Gpu.into()),
            value: Some(total.to_string()),
            ..Default::default()
        });
    }
}
