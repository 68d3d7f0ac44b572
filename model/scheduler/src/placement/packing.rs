//! The default choice among hosts that keep a service's replicas equally far apart: spread while that is free, and pack
//! when room is short (docs/design/placement.md).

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
    /// Whether more than half of the CPU or memory is reserved, or the tasks are jobs that always pack.
    is_short: bool,
    /// The sizes of the cluster's task with the most memory, and of that with the most CPU. Zero if there is no task.
    largest: [Size; 2],
    default_mib: usize,
    /// Empty unless the task needs GPUs.
    scarcity: BTreeMap<InstanceId, u64>,
}

/// The size of a task, or of the room for one.
#[derive(Clone, Copy, Default)]
struct Size {
    memory_mib: u32,
    cpu_units: u32,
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

        // What is spare counts up to half of each host's capacity.
        let mut spare_memory = 0;
        let mut spare_cpu = 0;
        let mut host_count = 0;
        let mut largest_host = Size::default();
        for ContainerInstance { capacity, held, .. } in
            hosts.filter(|host| host.connected && host.drain.is_none())
        {
            host_count += 1;
            spare_memory += i64::from(capacity.memory_mib) - 2 * i64::from(held.memory_mib);
            spare_cpu += i64::from(capacity.cpu_units) - 2 * i64::from(held.cpu_units);
            largest_host.memory_mib = largest_host.memory_mib.max(capacity.memory_mib);
            largest_host.cpu_units = largest_host.cpu_units.max(capacity.cpu_units);
        }

        let sizes = || {
            let sizes = request.view.task_sizes(request.cluster).take(SIZES);
            sizes
                .map(|(memory_mib, cpu_units)| Size { memory_mib, cpu_units })
                .filter(|size| largest_host.holds(*size))
        };
        let is_job = matches!(request.counted, CountScope::Group(_));
        Self {
            is_short: spare_memory < 0 || spare_cpu < 0 || (is_job && host_count >= HOSTS_FOR_PACKED_JOBS),
            largest: [sizes().next(), sizes().max_by_key(|size| size.cpu_units)]
                .map(Option::unwrap_or_default),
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
        let free = Size { memory_mib: capacity.memory_mib, cpu_units: capacity.cpu_units }.minus(held);
        let left = free.minus(needs);
        let gpus_left = capacity.gpus().saturating_sub(held.gpus.saturating_add(needs.gpus));

        let is_unsized = needs.cpu_units == 0 && needs.memory_mib as usize <= self.default_mib;
        // Spreading is free if the host can still take each of the largest tasks that it can take now.
        let is_free =
            || !self.is_short && self.largest.iter().all(|size| left.holds(*size) || !free.holds(*size));
        if needs.gpus == 0 && gpus_left == 0 && (is_unsized || is_free()) {
            return (false, load_ppm(capacity, held));
        }

        let memory = share(left.memory_mib, capacity.memory_mib);
        let cpu = share(left.cpu_units, capacity.cpu_units);
        let gpus = share(gpus_left, capacity.gpus());
        let order = if needs.gpus == 0 && gpus_left > 0 {
            // A task that needs no GPU goes to a host with free GPUs last.
            2 * TIER + WHOLE + gpus - memory.min(cpu)
        } else {
            let scarcity = self.scarcity.get(&host.id).copied().unwrap_or(0);
            TIER + scarcity * SCARCITY_STEP + memory * memory + cpu * cpu + gpus * gpus
        };
        (2 * memory.min(cpu) < gpus, order)
    }
}

// === impl Size ===

impl Size {
    fn holds(self, other: Self) -> bool {
        self.memory_mib >= other.memory_mib && self.cpu_units >= other.cpu_units
    }

    fn minus(self, taken: &Requirements) -> Self {
        Self {
            memory_mib: self.memory_mib.saturating_sub(taken.memory_mib),
            cpu_units: self.cpu_units.saturating_sub(taken.cpu_units),
        }
    }
}

fn share(part: u32, whole: u32) -> u64 {
    u64::from(part) * WHOLE / u64::from(whole).max(1)
}
