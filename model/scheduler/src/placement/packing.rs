//! The default choice among hosts that keep a service's replicas equally far apart: spread while that is free, and pack
//! when room is short (ADR 100).

use std::collections::BTreeMap;

use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::resource::{Capacity, Requirements};

use super::{CountScope, Request, scarcity};

/// A whole host, in the unit of shares.
const WHOLE: u64 = 1_000_000;

/// Larger than any load or sum of squared shares, so that it separates the tiers of the order.
const TIER: u64 = 1 << 56;

/// Larger than any sum of squared shares, so that the scarcity of a host's GPUs counts before the fit.
const SCARCITY_STEP: u64 = 1 << 42;

/// What Compose services and `berth run` reserve for a container unless told otherwise. It says nothing about real use.
const DEFAULT_RESERVATION_MIB: usize = 128;

/// A job cannot be moved later. From this many hosts, jobs therefore always pack, which leaves hosts empty for sizes that
/// the cluster has not seen yet.
const HOSTS_FOR_PACKED_JOBS: usize = 10;

/// Bounds the search for the largest task.
const SIZES: usize = 256;

pub(super) struct Packing {
    is_short: bool,
    /// The MiB and CPU units of the cluster's task with the most memory, and of that with the most CPU.
    largest: [(u32, u32); 2],
    default_mib: usize,
    /// Empty unless the task needs GPUs.
    scarcity: BTreeMap<InstanceId, u64>,
}

/// Returns the reserved share of a host's CPU or of its memory, whichever is higher, in parts per million.
pub(crate) fn load_ppm(capacity: &Capacity, held: &Requirements) -> u64 {
    share(held.cpu_units, capacity.cpu_units).max(share(held.memory_mib, capacity.memory_mib))
}

// === impl Packing ===

impl Packing {
    pub(super) fn new<'a>(
        request: &Request<'_>,
        hosts: impl Iterator<Item = &'a ContainerInstance> + Clone,
    ) -> Self {
        let mut scarcity = BTreeMap::new();
        if request.facts.containers.iter().any(|container| container.gpus > 0) {
            let with_gpus = hosts.clone().filter(|host| host.connected && host.capacity.gpus() > 0);
            scarcity = scarcity::of_hosts(request.view, &Vec::from_iter(with_gpus));
        }
        let (mut count, mut spare, mut most) = (0, (0, 0), (0, 0));
        for ContainerInstance { capacity, held, .. } in
            hosts.filter(|host| host.connected && host.drain.is_none())
        {
            count += 1;
            spare.0 += i64::from(capacity.memory_mib) - 2 * i64::from(held.memory_mib);
            spare.1 += i64::from(capacity.cpu_units) - 2 * i64::from(held.cpu_units);
            most = (capacity.memory_mib.max(most.0), capacity.cpu_units.max(most.1));
        }
        let sizes = || {
            request.view.task_sizes(request.cluster).take(SIZES).filter(|it| it.0 <= most.0 && it.1 <= most.1)
        };
        let is_job = matches!(request.counted, CountScope::Group(_));
        Self {
            is_short: spare.0 < 0 || spare.1 < 0 || (is_job && count >= HOSTS_FOR_PACKED_JOBS),
            largest: [sizes().next(), sizes().max_by_key(|(_, cpu)| *cpu)].map(Option::unwrap_or_default),
            default_mib: DEFAULT_RESERVATION_MIB * request.facts.containers.len(),
            scarcity,
        }
    }

    /// Returns whether the task would leave a host's free GPUs with less than half of their part of its CPU or memory,
    /// and the host's place in the order, lowest first.
    pub(super) fn rank(
        &self,
        host: &ContainerInstance,
        held: &Requirements,
        needs: &Requirements,
    ) -> (bool, u64) {
        let capacity = &host.capacity;
        let free = (
            capacity.memory_mib.saturating_sub(held.memory_mib),
            capacity.cpu_units.saturating_sub(held.cpu_units),
        );
        let left = (free.0.saturating_sub(needs.memory_mib), free.1.saturating_sub(needs.cpu_units));
        let gpus_left = capacity.gpus().saturating_sub(held.gpus.saturating_add(needs.gpus));
        let holds = |room: (u32, u32), size: &(u32, u32)| room.0 >= size.0 && room.1 >= size.1;
        let is_unsized = needs.cpu_units == 0 && needs.memory_mib as usize <= self.default_mib;
        let is_free = || !self.is_short && self.largest.iter().all(|it| holds(left, it) || !holds(free, it));
        if needs.gpus == 0 && gpus_left == 0 && (is_unsized || is_free()) {
            return (false, load_ppm(capacity, held));
        }
        let (memory, cpu) = (share(left.0, capacity.memory_mib), share(left.1, capacity.cpu_units));
        let gpus = share(gpus_left, capacity.gpus());
        let order = if needs.gpus == 0 && gpus_left > 0 {
            2 * TIER + WHOLE + gpus - memory.min(cpu)
        } else {
            let scarcity = self.scarcity.get(&host.id).copied().unwrap_or(0);
            TIER + scarcity * SCARCITY_STEP + memory * memory + cpu * cpu + gpus * gpus
        };
        (2 * memory.min(cpu) < gpus, order)
    }
}

fn share(part: u32, whole: u32) -> u64 {
    u64::from(part) * WHOLE / u64::from(whole).max(1)
}
