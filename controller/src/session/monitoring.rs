//! Runtime Monitoring in one agent session: what the agent was told, and what it has reported.
//!
//! A session has one write in flight, and waits between writes. That includes its first, so an agent gains nothing by
//! reconnecting. Task reports do not wait for these writes.

use std::time::Duration;

use berth_proto::agent::v1 as pb;
use berth_state::guardduty::view;
use berth_state::state::State;
use berth_types::core::id::{Ids, InstanceId, Region};
use berth_types::guardduty::SensorStatus;
use berth_types::guardduty::finding::{SCRIPT_VOLUME, SCRIPT_VOLUME_LEVEL};
use berth_types::guardduty::limits::REPORT_INTERVAL;
use berth_validation::guardduty::report;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Sessions;

/// An agent that sends no status within this many heartbeats has no sensor.
const SILENT_HEARTBEATS: u32 = 10;
/// A sensor that is still starting after this many heartbeats is a gap in coverage.
const STARTING_HEARTBEATS: u32 = 60;
/// How long a sensor stays on after another cluster's last monitored task, so that its last detections arrive.
const LINGER: Duration = Duration::from_secs(60);

/// The monitoring state of one session.
pub(super) struct Monitoring {
    /// What the agent was last told.
    is_enabled: Option<bool>,
    /// When the sensor was last needed only for the tasks of other clusters.
    lent_at: Option<Instant>,
    reported: Reported,
    /// The heartbeats since monitoring was enabled or the sensor last ran.
    heartbeats: u32,
    batch: Option<pb::Detections>,
    written_at: Instant,
    /// The write in flight. It returns the acknowledgement for the agent, if one is due.
    pub(super) write: Option<BoxFuture<'static, Option<pb::DetectionsAck>>>,
}

enum Reported {
    Nothing,
    Starting,
    Status(SensorStatus),
}

// === impl Monitoring ===

impl Monitoring {
    pub(super) fn new() -> Self {
        Self {
            is_enabled: None,
            lent_at: None,
            reported: Reported::Nothing,
            heartbeats: 0,
            batch: None,
            written_at: Instant::now(),
            write: None,
        }
    }

    /// Returns the message that switches the agent's sensor, unless the agent is up to date.
    pub(super) fn next_update(&mut self, state: &State, instance: InstanceId) -> Option<pb::Monitoring> {
        let is_needed = view::needs_sensor(state, instance);
        if state.guardduty().monitoring().is_none() {
            self.lent_at = None;
        } else if is_needed {
            let is_own =
                state.instance(instance).is_some_and(|host| view::is_monitored(state, &host.cluster));
            self.lent_at = (!is_own).then(Instant::now);
        }

        let enabled = is_needed || self.lent_at.is_some_and(|at| at.elapsed() < LINGER);
        if self.is_enabled.replace(enabled) == Some(enabled) {
            return None;
        }
        self.reported = Reported::Nothing;
        self.heartbeats = 0;
        Some(pb::Monitoring { enabled })
    }

    pub(super) fn note_heartbeat(&mut self) {
        let has_status = matches!(self.reported, Reported::Status(_));
        self.heartbeats = if has_status { 0 } else { self.heartbeats.saturating_add(1) };
    }

    pub(super) fn set_status(&mut self, status: &pb::SensorStatus) {
        self.reported = report::status(status).map_or(Reported::Starting, Reported::Status);
    }

    /// Keeps only the latest batch, because an agent resends one until it is acknowledged.
    pub(super) fn set_batch(&mut self, batch: pb::Detections) {
        self.batch = Some(batch);
    }

    /// Starts a write if none is in flight and the agent has reported something new.
    pub(super) fn start_write(&mut self, sessions: &Sessions, region: Option<&Region>, instance: InstanceId) {
        if self.write.is_some() {
            return;
        }

        let state = sessions.view(region);
        let stored = state.guardduty().sensor_status(instance);
        let status = self.status(stored);
        if self.batch.is_none() && status.as_ref() == stored {
            return;
        }

        let due = self.written_at + REPORT_INTERVAL;
        let sessions = sessions.clone();
        let region = region.cloned();
        let mut batch = self.batch.take();
        let write = async move {
            tokio::time::sleep_until(due).await;
            let ack = batch
                .as_ref()
                .map(|batch| pb::DetectionsAck { stream: batch.stream, sequence: batch.sequence });
            // A stale replica could lack the detector, the tag or a filter, and discarding is final.
            let whole = sessions.consensus.linearize().await.ok()?;
            for detection in batch.iter_mut().flat_map(|batch| &mut batch.detections) {
                detection
                    .context
                    .retain(|key, _| key != SCRIPT_VOLUME || whole.level() >= SCRIPT_VOLUME_LEVEL);
            }

            let state = whole.in_region(region.as_ref());
            let now = sessions.proposer.now();
            let mut ids = Ids::from_seed(sessions.entropy.u128());
            let command = berth_process::compute::run_for_request(move || {
                report::command(instance, status, batch.as_ref(), &state, (now, &mut ids))
                    .map(|command| state.addressed(command))
            });
            let Some(command) = command.await else { return ack };
            if let Err(error) = sessions.proposer.propose(command).await {
                tracing::info!(container_instance = %instance, %error, "cannot commit a sensor's report");
                return None;
            }
            ack
        };
        self.write = Some(write.boxed());
    }

    pub(super) fn finish_write(&mut self) {
        self.write = None;
        self.written_at = Instant::now();
    }

    /// Returns the status that the state should have. The stored one stays until the agent has had time to report.
    fn status(&self, stored: Option<&SensorStatus>) -> Option<SensorStatus> {
        let failed =
            |text: &str| Some(SensorStatus { failure: Some(text.to_owned()), ..SensorStatus::default() });
        match &self.reported {
            _ if self.is_enabled == Some(false) => None,
            Reported::Status(status) => Some(status.clone()),
            Reported::Starting if self.heartbeats < STARTING_HEARTBEATS => None,
            Reported::Starting => failed("The sensor does not start. See the agent's log."),
            Reported::Nothing if self.is_enabled.is_none() || self.heartbeats < SILENT_HEARTBEATS => {
                stored.cloned()
            }
            Reported::Nothing => failed("The agent has no sensor. Upgrade it."),
        }
    }
}
