//! Prometheus metrics for Raft.

use std::fmt;

use openraft::ServerState;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::consensus::Consensus;

/// A collector that reads the Raft gauges at each scrape.
struct Gauges(Consensus);

// === impl Consensus ===

impl Consensus {
    /// Registers this controller's Raft metrics, with the prefix `berth_raft_`.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("berth_raft");
        if let Some(seconds) = self.sync_seconds() {
            registry.register("log_sync_seconds", "Time to sync log entries to disk", seconds);
        }
        registry.register_collector(Box::new(Gauges(self.clone())));
    }
}

// === impl Gauges ===

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for (name, help, value) in self.values() {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}

impl Gauges {
    fn values(&self) -> Vec<(&'static str, &'static str, i64)> {
        let metrics = self.0.raft().metrics().borrow().clone();
        let leads = metrics.state == ServerState::Leader;
        let silence = metrics.millis_since_quorum_ack;
        let others = metrics.membership_config.nodes().filter(|(id, _)| leads && **id != self.0.id());
        let silent = count(others.filter(|(id, _)| !self.0.is_reachable(**id)).count());
        let mut values = vec![
            ("term", "Current Raft term", number(metrics.current_term)),
            ("is_leader", "Whether this controller is the leader", i64::from(leads)),
            (
                "has_leader",
                "Whether a leader is known",
                i64::from(self.0.leadership().borrow().leader.is_some()),
            ),
            ("members", "Controllers in the cluster", count(metrics.membership_config.nodes().count())),
            ("voters", "Voting controllers", count(metrics.membership_config.voter_ids().count())),
            ("silent_members", "Controllers that the leader cannot reach; 0 on followers", silent),
            (
                "last_log_index",
                "Index of this controller's last log entry",
                number(metrics.last_log_index.unwrap_or(0)),
            ),
            ("applied_index", "Revision of this controller's state", index(metrics.last_applied)),
            (
                "snapshot_index",
                "Index of the last entry in this controller's snapshot",
                index(metrics.snapshot),
            ),
            (
                "purged_index",
                "Index of the last entry purged from this controller's log",
                index(metrics.purged),
            ),
            ("proposals_in_flight", "Pending proposals", count(self.0.submitter().in_flight())),
            (
                "clock_offset_seconds",
                "How far the host's clock is ahead of cluster time",
                self.0.clock_offset_ms() / 1_000,
            ),
            (
                "clock_skew_seconds",
                "Largest difference between the host's clock and another controller's",
                self.0.comparison().max_skew_ms() / 1_000,
            ),
            (
                "expiry_hold_seconds",
                "How much longer deletions for age ignore a jump of the clock",
                number(self.0.bounded_clock().expiry().hold_ms / 1_000),
            ),
            (
                "diverged_members",
                "Controllers whose state differs from this one's",
                count(self.0.comparison().digests.differences().values().filter(|differs| **differs).count()),
            ),
        ];
        values.extend(
            silence.map(|ms| {
                ("quorum_silence_ms", "Time since a quorum last responded to the leader", number(ms))
            }),
        );
        values
            .extend(self.0.disk_bytes().map(|bytes| ("disk_bytes", "Size of the log files", number(bytes))));
        values
    }
}

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gauges")
    }
}

fn index(log_id: Option<crate::LogId>) -> i64 {
    number(log_id.map_or(0, |log_id| log_id.index))
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn count(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
