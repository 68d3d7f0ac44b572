//! The `AWS/ECS` metrics of all services and clusters. Source of names, dimensions and units: ECS developer guide,
//! "Amazon ECS CloudWatch metrics". `ECS/Services` is Berth's own.

use berth_state::state::State;
use berth_types::cloudwatch::metric::Stats;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;

use super::points::{Points, metric};
use super::usage::{Minute, ShareSelector, Tally, total_share};

const ECS: &str = "AWS/ECS";
const SERVICES: &str = "ECS/Services";

/// The utilisation metrics, each with the function that selects its resource (CPU or memory) from a task's usage
/// totals.
const KINDS: [(&str, ShareSelector); 2] =
    [("CPUUtilization", |tally| tally.cpu), ("MemoryUtilization", |tally| tally.memory)];

/// The names and units of what one task uses. Unlike a percentage, an amount needs no reservation, and keeps its meaning
/// when the reservation changes.
const AMOUNTS: [(&str, &str, ShareSelector); 2] =
    [("CpuUtilized", "None", |tally| tally.cpu), ("MemoryUtilized", "Megabytes", |tally| tally.memory)];

// === impl Points ===

impl Points {
    pub(super) fn add_clusters(&mut self, view: &State, ended: &Minute) {
        for cluster in view.clusters() {
            for service in view.services_in(&cluster.name) {
                self.add_service(service, &ended.of_service(&self.region, &service.key));
            }
            let tasks = ended.of_cluster(&self.region, &cluster.name);
            let tasks: Vec<&Tally> = tasks.into_iter().map(|(_, tally)| tally).collect();
            self.add_instances(view, cluster, &tasks);
            self.add_host_usage(view, cluster, ended);
        }
    }

    fn add_service(&mut self, service: &Service, tasks: &[&Tally]) {
        let dimensions = service_dimensions(service);
        for (name, unit, share) in AMOUNTS {
            let amounts = tasks.iter().map(|tally| Stats::of(total_share(&[tally], share).used, 1.0));
            if let Some(stats) = amounts.reduce(Stats::merge) {
                self.add(metric((SERVICES, &dimensions), name), unit, stats);
            }
        }
        for (utilization, share) in &KINDS {
            let percents = tasks.iter().filter_map(|tally| share(tally).percent());
            let stats = percents.map(|percent| Stats::of(percent, 1.0)).reduce(Stats::merge);
            // A service's average is the total usage of its tasks divided by their total reservation.
            if let Some((stats, percent)) = stats.zip(total_share(tasks, *share).percent()) {
                let stats = Stats { sum: percent * stats.count, ..stats };
                self.add(metric((ECS, &dimensions), utilization), "Percent", stats);
            }
        }
    }

    /// Adds a cluster's utilisation and reservation metrics, as percentages of the capacity of its connected instances.
    fn add_instances(&mut self, view: &State, cluster: &Cluster, tasks: &[&Tally]) {
        let instances = || view.instances_in(&cluster.name).filter(|instance| instance.connected);
        let sum = |part: fn(&ContainerInstance) -> u32| -> f64 {
            instances().map(|instance| f64::from(part(instance))).sum()
        };
        let kinds = [
            (
                "CPUUtilization",
                "CPUReservation",
                total_share(tasks, |tally| tally.cpu).used,
                sum(|instance| instance.held.cpu_units),
                sum(|instance| instance.capacity.cpu_units),
            ),
            (
                "MemoryUtilization",
                "MemoryReservation",
                total_share(tasks, |tally| tally.memory).used,
                sum(|instance| instance.held.memory_mib),
                sum(|instance| instance.capacity.memory_mib),
            ),
        ];
        let own = cluster_dimensions(cluster);
        for (utilization, reservation, used, held, capacity) in kinds {
            if capacity > 0.0 {
                self.one((ECS, &own), utilization, "Percent", 100.0 * used / capacity);
                self.one((ECS, &own), reservation, "Percent", 100.0 * held / capacity);
            }
        }
        let gpus = sum(|instance| instance.capacity.gpus());
        if gpus > 0.0 {
            let held = sum(|instance| instance.held.gpus);
            self.one((ECS, &own), "GPUReservation", "Percent", 100.0 * held / gpus);
        }
    }
}

pub(super) fn cluster_dimensions(cluster: &Cluster) -> [(&'static str, String); 1] {
    [("ClusterName", cluster.name.to_string())]
}

pub(super) fn service_dimensions(service: &Service) -> [(&'static str, String); 2] {
    [("ClusterName", service.key.cluster.to_string()), ("ServiceName", service.key.name.to_string())]
}
