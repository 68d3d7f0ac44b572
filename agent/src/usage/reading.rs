//! Parses Docker's stats of a container into a reading of its cumulative usage counters.

use serde_json::Value;

/// One reading of a container's usage counters, which are cumulative since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reading {
    /// The container runtime's id for the container that was read.
    pub(super) runtime_id: String,
    /// The time of the reading, in Unix milliseconds.
    pub(super) at_ms: i64,
    /// The CPU time used, in nanoseconds.
    pub(super) cpu_ns: u64,
    /// The current memory usage, excluding cache that the kernel can reclaim immediately.
    pub(super) memory_bytes: u64,
    /// The bytes received on all interfaces.
    pub(super) network_received: u64,
    /// The bytes sent on all interfaces.
    pub(super) network_sent: u64,
    /// The bytes read from all block devices.
    pub(super) block_read: u64,
    /// The bytes written to all block devices.
    pub(super) block_written: u64,
}

// === impl Reading ===

impl Reading {
    /// Parses Docker's stats response. Missing values are 0.
    pub(super) fn new(runtime_id: String, stats: &Value, at_ms: i64) -> Self {
        let memory = &stats["memory_stats"];
        // Subtract the inactive file cache, as `docker stats` does. cgroup v1 calls it `total_inactive_file`.
        let cache = &memory["stats"];
        let cache = cache["inactive_file"].as_u64().or_else(|| cache["total_inactive_file"].as_u64());
        let used = memory["usage"].as_u64().unwrap_or(0);
        Self {
            runtime_id,
            at_ms,
            cpu_ns: stats["cpu_stats"]["cpu_usage"]["total_usage"].as_u64().unwrap_or(0),
            memory_bytes: used.saturating_sub(cache.unwrap_or(0)),
            network_received: sum_networks(stats, "rx_bytes"),
            network_sent: sum_networks(stats, "tx_bytes"),
            block_read: sum_devices(stats, "read"),
            block_written: sum_devices(stats, "write"),
        }
    }

    /// Divides the CPU, memory and block I/O counters equally among `sharers` containers.
    pub(super) fn split_among(self, sharers: usize) -> Self {
        let part = |all: u64| all / u64::try_from(sharers).unwrap_or(1).max(1);
        Self {
            cpu_ns: part(self.cpu_ns),
            memory_bytes: part(self.memory_bytes),
            block_read: part(self.block_read),
            block_written: part(self.block_written),
            ..self
        }
    }

    /// Divides the network counters equally among `sharers` containers.
    pub(super) fn split_network_among(self, sharers: usize) -> Self {
        let part = |bytes: u64| bytes / u64::try_from(sharers).unwrap_or(1).max(1);
        Self { network_received: part(self.network_received), network_sent: part(self.network_sent), ..self }
    }
}

/// Returns the sum of a counter over all network interfaces of a container.
pub(crate) fn sum_networks(stats: &Value, name: &str) -> u64 {
    let networks = stats["networks"].as_object().into_iter().flat_map(serde_json::Map::values);
    networks.filter_map(|network| network[name].as_u64()).sum()
}

fn sum_devices(stats: &Value, operation: &str) -> u64 {
    let entries = stats["blkio_stats"]["io_service_bytes_recursive"].as_array().into_iter().flatten();
    let ours =
        entries.filter(|entry| entry["op"].as_str().is_some_and(|name| name.eq_ignore_ascii_case(operation)));
    ours.filter_map(|entry| entry["value"].as_u64()).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn docker_stats_are_summed_over_interfaces_and_devices() {
        let device = |op: &str, value: u64| json!({"major": 8, "minor": 0, "op": op, "value": value});
        let stats = json!({
            "cpu_stats": {"cpu_usage": {"total_usage": 7}},
            "memory_stats": {"usage": 1_000, "stats": {"inactive_file": 300}},
            "networks": {"eth0": {"rx_bytes": 1, "tx_bytes": 2}, "eth1": {"rx_bytes": 10, "tx_bytes": 20}},
            "blkio_stats": {
                "io_service_bytes_recursive": [device("read", 5), device("Write", 6), device("write", 1)],
            },
        });
        let expected = Reading {
            runtime_id: "r".to_owned(),
            at_ms: 9,
            cpu_ns: 7,
            memory_bytes: 700,
            network_received: 11,
            network_sent: 22,
            block_read: 5,
            block_written: 7,
        };
        assert_eq!(Reading::new("r".to_owned(), &stats, 9), expected);
        assert_eq!(Reading::new(String::new(), &json!({}), 0), Reading::default());
    }
}
