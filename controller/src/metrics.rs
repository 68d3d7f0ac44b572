//! The Prometheus gauges of the state and the agent sessions. Raft and the API register their metrics separately.

use berth_raft::feed::Feed;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::state::State;
use berth_types::ecs::task::TaskStatus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::session::Sessions;
use crate::session::registry::Registry as LiveSessions;
use crate::store::logs::Disk;

mod backups;
pub(crate) mod conditions;
pub(crate) mod reconcilers;

/// Computes the gauges from the current view on each scrape.
#[derive(Debug)]
struct StateCollector {
    feed: Feed,
    sessions: LiveSessions,
    /// The log archive on this controller's disk. `None` in a simulation.
    disk: Option<Disk>,
    audit: Option<Disk>,
}

/// Registers the Prometheus gauges that report on the controller's state.
pub(crate) fn register(
    registry: &mut Registry,
    sessions: &Sessions,
    feed: &Feed,
    [disk, audit]: [Option<Disk>; 2],
) {
    let collector = StateCollector { feed: feed.clone(), sessions: sessions.registry().clone(), disk, audit };
    registry.register_collector(Box::new(collector));
}

// === impl StateCollector ===

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let view = self.feed.view();
        let tallies = view.every_region().map(|region| task_count::of_instances(region, region.instances()));
        let TaskCounts { running, pending, lost } = tallies.sum();
        let instances = view.every_region().flat_map(State::instances);
        let connected = instances.filter(|instance| instance.connected).count();
        let tasks = view.every_region().flat_map(State::tasks);
        let stopped = tasks.filter(|task| task.observed.last_status == TaskStatus::Stopped).count();
        let unreachable = view.every_region().flat_map(berth_state::volume::view::unreachable).count();
        let whole = self.disk.as_ref().is_none_or(Disk::is_current);
        let gauges = [
            ("berth_revision", "Revision of the state", count(view.revision())),
            ("berth_tasks_running", "Running tasks; a lost task counts until it is replaced", running.into()),
            ("berth_tasks_pending", "Tasks that are starting", pending.into()),
            ("berth_tasks_lost", "Tasks on lost instances, whose status is unknown", lost.into()),
            ("berth_tasks_stopped", "STOPPED tasks that are still retained", count(stopped)),
            (
                "berth_container_instances_connected",
                "Container instances that are not lost",
                count(connected),
            ),
            (
                "berth_volumes_unreachable",
                "Persistent volumes whose host has no connected agent",
                count(unreachable),
            ),
            ("berth_agent_sessions", "Agent sessions on this controller", count(self.sessions.len())),
            (
                "berth_log_archive_whole",
                "1 while this controller has all logs, also those that it had to copy",
                whole.into(),
            ),
            (
                "berth_log_archive_bytes",
                "Disk space used by the log archive on this controller",
                count(self.disk.as_ref().map_or(0, Disk::bytes)),
            ),
            (
                "berth_audit_whole",
                "1 while this controller has all audit events, also those that it had to copy",
                self.audit.as_ref().is_none_or(Disk::is_current).into(),
            ),
            (
                "berth_audit_bytes",
                "Disk space of the audit trail",
                count(self.audit.as_ref().map_or(0, Disk::bytes)),
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        backups::encode(&view, &mut encoder)
    }
}

fn count(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
