//! The `ECS/Hosts` metrics: the disks, memory and load of each host, and of all hosts of a cluster together. Unlike
//! those of Container Insights, they need no setting.

use std::collections::BTreeMap;

use berth_proto::agent::v1::HostSample;
use berth_state::state::State;
use berth_types::cloudwatch::metric::Stats;
use berth_types::ecs::cluster::Cluster;

use super::clusters::cluster_dimensions;
use super::points::{Points, metric};
use super::usage::{Minute, number};

const HOSTS: &str = "ECS/Hosts";

/// Reads one figure from a sample. Returns `None` if the agent does not measure it.
type Selector = fn(&HostSample) -> Option<f64>;

/// The name, unit and source of each metric. With 1,000 hosts, they take 6% of the quota of built-in metrics.
const METRICS: [(&str, &str, Selector); 7] = [
    ("DiskUtilization", "Percent", |host| Some(host.disk)),
    ("DiskAvailable", "Bytes", |host| host.disk_available_bytes.map(number)),
    ("AgentDiskUtilization", "Percent", |host| host.agent_disk),
    ("AgentDiskAvailable", "Bytes", |host| host.agent_disk_available_bytes.map(number)),
    ("MemoryUtilization", "Percent", |host| Some(host.memory)),
    ("CPUUtilization", "Percent", |host| Some(host.cpu)),
    ("LoadAverage", "None", |host| host.load),
];

// === impl Points ===

impl Points {
    pub(super) fn add_host_usage(&mut self, view: &State, cluster: &Cluster, ended: &Minute) {
        // Keyed by host name, metric and unit; `None` is the whole cluster. Hosts with the same name share a series.
        let mut all: BTreeMap<(Option<&str>, &str, &str), Stats> = BTreeMap::new();
        for instance in view.instances_in(&cluster.name) {
            let Some(sample) = ended.of_host(instance.id) else { continue };
            let host = instance.spec.ec2_instance_id.as_deref().filter(|name| is_dimension(name));
            for (name, unit, select) in METRICS {
                let Some(value) = select(sample).filter(|value| value.is_finite()) else { continue };
                let stats = Stats::of(value, 1.0);
                for of in std::iter::once(None).chain(host.map(Some)) {
                    all.entry((of, name, unit)).and_modify(|sum| *sum = sum.merge(stats)).or_insert(stats);
                }
            }
        }
        for ((host, name, unit), stats) in all {
            let host = host.map(|host| ("HostName", host.to_owned()));
            let dimensions: Vec<_> = cluster_dimensions(cluster).into_iter().chain(host).collect();
            self.add(metric((HOSTS, dimensions.as_slice()), name), unit, stats);
        }
    }
}

/// Returns whether a host's name can be stored as a dimension. The agent chooses it, and keys are separated by NUL.
fn is_dimension(name: &str) -> bool {
    name.len() <= 255 && !name.contains(char::is_control)
}
