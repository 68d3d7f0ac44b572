//! Accumulates the resource usage of tasks and hosts during the current minute.

use std::collections::BTreeMap;

use berth_proto::agent::v1::{ContainerSample, HostSample, TaskSample, UsageSample};
use berth_state::application_autoscaling::view::full_cpu_units;
use berth_state::state::State;
use berth_types::application_autoscaling::sample::TaskUsage;
use berth_types::core::id::{InstanceId, ServiceKey, ServiceName, TaskId};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::{ContainerFacts, Facts};

use crate::relay::samples::{Samples, in_reservation_units, task_total};

/// The names of the network and storage throughput metrics, in bytes per second.
pub(super) const THROUGHPUT_METRICS: [&str; 4] =
    ["NetworkRxBytes", "NetworkTxBytes", "StorageReadBytes", "StorageWriteBytes"];

/// The usage samples collected during one minute.
#[derive(Default)]
pub(super) struct Minute {
    pub(super) number: u32,
    /// The summed usage samples of tasks, by region and service. Tasks without a service are under an empty service
    /// name.
    services: BTreeMap<(String, ServiceKey), BTreeMap<TaskId, Tally>>,
    hosts: BTreeMap<InstanceId, HostSample>,
    /// The number of samples of each host, and the sums of their CPU and memory percentages.
    host_sums: BTreeMap<InstanceId, [f64; 3]>,
    /// The restart count of each container at the start of this minute, or when it was first sampled.
    restarts: Restarts,
}

type Restarts = BTreeMap<(TaskId, String), u32>;

/// The reservation, usage and throughput of a task or a container, summed over several samples.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) family: String,
    sample_count: f64,
    pub(super) cpu: Share,
    pub(super) memory: Share,
    /// Ephemeral storage, in MiB.
    pub(super) disk: Share,
    throughputs: [f64; THROUGHPUT_METRICS.len()],
    /// The number of container restarts in this minute.
    pub(super) restarts: u32,
    /// The number of restarts since the container was created.
    all_restarts: u32,
    pub(super) containers: BTreeMap<String, Tally>,
}

/// The reserved and used amounts of one resource. In a `Tally` they are summed over its samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    pub(super) reserved: f64,
    /// The amount at which utilisation is 100 percent. A task without a CPU reservation has one too.
    full: f64,
    pub(super) used: f64,
}

/// What a task or a container reserves, and the CPU units at which its utilisation is 100 percent.
#[derive(Clone, Copy)]
struct Size {
    cpu_units: u32,
    full_cpu_units: u32,
    memory_mib: u32,
}

/// Selects one resource, such as CPU or memory, from the summed usage samples in a `Tally`.
pub(super) type ShareSelector = fn(&Tally) -> Share;

/// Returns the sum of the tasks' average reservation and usage of one resource.
pub(super) fn total_share(tasks: &[&Tally], share: ShareSelector) -> Share {
    tasks.iter().fold(Share::default(), |all, tally| {
        let own = share(tally);
        Share {
            reserved: all.reserved + own.reserved / tally.sample_count,
            full: all.full + own.full / tally.sample_count,
            used: all.used + own.used / tally.sample_count,
        }
    })
}

/// Returns the sum of the tasks' average throughput in bytes per second, for the metric at index `at` of [`THROUGHPUT_METRICS`].
pub(super) fn total_throughput(tasks: &[&Tally], at: usize) -> f64 {
    tasks.iter().map(|tally| tally.throughputs[at] / tally.sample_count).sum()
}

// === impl Minute ===

impl Minute {
    /// Returns empty usage totals for minute `number`, carrying over the containers' restart counts.
    pub(super) fn next(&self, number: u32) -> Self {
        let containers = self.services.values().flatten().flat_map(|(id, tally)| {
            tally.containers.iter().map(|(name, container)| ((*id, name.clone()), container.all_restarts))
        });
        Self { number, restarts: containers.collect(), ..Self::default() }
    }

    pub(super) fn sample(&mut self, view: &State, samples: &Samples) {
        for task in view.tasks().filter(|task| task.is_running()) {
            let Some(sample) = samples.latest(task.id) else { continue };
            let none = || ServiceKey { cluster: task.cluster.clone(), name: ServiceName::new("") };
            let key = (view.scope().region.clone(), task.service().unwrap_or_else(none));
            let tally = self.services.entry(key).or_default().entry(task.id).or_default();
            let facts = view.task_definition(&task.definition).map(|definition| &definition.facts);
            tally.add_task(task, facts, Size::of(view, task), &sample, &mut self.restarts);
        }
        for (id, host) in samples.hosts() {
            let [count, cpu, memory] = self.host_sums.entry(id).or_default();
            (*count, *cpu, *memory) = (*count + 1.0, *cpu + host.cpu, *memory + host.memory);
            self.hosts.insert(id, host);
        }
    }

    /// Returns the summed usage samples of each task of a service.
    pub(super) fn of_service(&self, region: &str, key: &ServiceKey) -> Vec<&Tally> {
        let tasks = self.services.get(&(region.to_owned(), key.clone()));
        tasks.into_iter().flat_map(BTreeMap::values).collect()
    }

    /// Returns the summed usage samples of each task of a cluster.
    pub(super) fn of_cluster(
        &self,
        region: &str,
        cluster: &berth_types::core::id::ClusterName,
    ) -> Vec<(TaskId, &Tally)> {
        let first = ServiceKey { cluster: cluster.clone(), name: ServiceName::new("") };
        let from = self.services.range((region.to_owned(), first)..);
        let here = from.take_while(|((of, key), _)| of == region && key.cluster == *cluster);
        here.flat_map(|(_, tasks)| tasks.iter().map(|(id, tally)| (*id, tally))).collect()
    }

    /// The mean percentages of CPU and memory that a host used.
    pub(super) fn mean_of_host(&self, instance: InstanceId) -> Option<[f64; 2]> {
        self.host_sums.get(&instance).map(|[count, cpu, memory]| [cpu / count, memory / count])
    }

    /// Returns a host's latest usage sample in this minute, if there is one.
    pub(super) fn of_host(&self, instance: InstanceId) -> Option<&HostSample> {
        self.hosts.get(&instance)
    }
}

// === impl Tally ===

impl Tally {
    fn add_task(
        &mut self,
        task: &Task,
        facts: Option<&Facts>,
        size: Size,
        sample: &TaskSample,
        restarts: &mut Restarts,
    ) {
        if self.family.is_empty() {
            self.family = task.definition.family.to_string();
        }
        self.add(size, &task_total(sample));
        if let Some(bytes) = sample.disk_bytes {
            // Disk usage is measured rarely, so the latest value stands for all samples of the minute.
            let latest = |mib: f64| mib * self.sample_count;
            let reserved = latest(task.held.disk_mib.into());
            self.disk = Share { reserved, full: reserved, used: latest(mib(bytes)) };
        }
        for ContainerSample { name, used, restart_count } in &sample.containers {
            let Some(used) = used else { continue };
            let own =
                facts.and_then(|facts| facts.containers.iter().find(|container| container.name == *name));
            let reserved = |part: fn(&ContainerFacts) -> u32, all: u32| {
                // If a container has no reservation, its usage is measured against the task's reservation.
                own.map(part).filter(|reserved| *reserved > 0).unwrap_or(all)
            };
            let container = self.containers.entry(name.clone()).or_default();
            let own_size = Size {
                cpu_units: reserved(|own| own.cpu_units, size.cpu_units),
                full_cpu_units: reserved(|own| own.cpu_units, size.full_cpu_units),
                memory_mib: reserved(|own| own.memory_mib, size.memory_mib),
            };
            container.add(own_size, used);
            let before = *restarts.entry((task.id, name.clone())).or_insert(*restart_count);
            container.restarts = restart_count.saturating_sub(before);
            container.all_restarts = *restart_count;
        }
        self.restarts = self.containers.values().map(|container| container.restarts).sum();
    }

    fn add(&mut self, size: Size, sample: &UsageSample) {
        let TaskUsage { cpu_units, memory_mib } = in_reservation_units(sample);
        self.sample_count += 1.0;
        self.cpu.add(size.cpu_units, size.full_cpu_units, cpu_units);
        self.memory.add(size.memory_mib, size.memory_mib, memory_mib);
        let moved = [
            sample.network_received_bytes,
            sample.network_sent_bytes,
            sample.block_read_bytes,
            sample.block_written_bytes,
        ];
        let seconds = f64::from(sample.period_ms.max(1)) / 1_000.0;
        for (flow, bytes) in self.throughputs.iter_mut().zip(moved) {
            *flow += number(bytes) / seconds;
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "byte counts are below 2^53")]
pub(super) fn number(bytes: u64) -> f64 {
    bytes as f64
}

fn mib(bytes: u64) -> f64 {
    number(bytes) / f64::from(1 << 20)
}

// === impl Size ===

impl Size {
    fn of(view: &State, task: &Task) -> Self {
        Self {
            cpu_units: task.held.cpu_units,
            full_cpu_units: full_cpu_units(view, task),
            memory_mib: task.held.memory_mib,
        }
    }
}

// === impl Share ===

impl Share {
    fn add(&mut self, reserved: u32, full: u32, used: f64) {
        self.reserved += f64::from(reserved);
        self.full += f64::from(full);
        self.used += used;
    }

    /// Returns the utilisation in percent, or `None` if there is nothing to measure it against.
    pub(super) fn percent(self) -> Option<f64> {
        (self.full > 0.0).then(|| 100.0 * self.used / self.full)
    }
}
