//! What one session has exchanged about monitoring, and so what it must send next.

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agent_message::Message as Up;
use tokio::time::Instant;

use super::Monitor;
use crate::limits;

pub(crate) struct Link<'a> {
    monitor: &'a Monitor,
    /// `None` until the controller says, which an older one never does.
    is_enabled: Option<bool>,
    sent_status: Option<(wire::SensorStatus, Instant)>,
    sent_batch: Option<((u64, u64), Instant)>,
}

// === impl Link ===

impl<'a> Link<'a> {
    pub(crate) fn new(monitor: &'a Monitor) -> Self {
        Self { monitor, is_enabled: None, sent_status: None, sent_batch: None }
    }

    pub(crate) fn configure(&mut self, monitoring: wire::Monitoring) {
        (self.is_enabled, self.sent_status) = (Some(monitoring.enabled), None);
        self.monitor.set_enabled(monitoring.enabled);
    }

    pub(crate) fn acknowledge(&self, ack: wire::DetectionsAck) {
        self.monitor.outbox.acknowledge(ack);
    }

    /// Waits until there may be a new batch. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.monitor.outbox.sendable.notified().await;
    }

    /// Returns the next message, which then counts as sent.
    pub(crate) fn next_message(&mut self) -> Option<Up> {
        if self.is_enabled?
            && let Some(status) = self.changed_status()
        {
            self.sent_status = Some((status.clone(), Instant::now()));
            return Some(Up::SensorStatus(status));
        }
        let batch = self.monitor.outbox.batch()?;
        let id = (batch.stream, batch.sequence);
        if self
            .sent_batch
            .is_some_and(|(sent, at)| sent == id && at.elapsed() < limits::REPEATED_DETECTIONS_PERIOD)
        {
            return None;
        }
        self.sent_batch = Some((id, Instant::now()));
        Some(Up::Detections(batch))
    }

    fn changed_status(&self) -> Option<wire::SensorStatus> {
        let status = self.monitor.status();
        // A status enters the Raft log, so only a new state is sent at once.
        let is_due = self.sent_status.as_ref().is_none_or(|(sent, at)| {
            sent.state != status.state
                || (*sent != status && at.elapsed() >= limits::REPEATED_DETECTIONS_PERIOD)
        });
        is_due.then_some(status)
    }
}
