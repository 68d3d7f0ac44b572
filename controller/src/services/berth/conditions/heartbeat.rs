//! The job that tells an outside monitor that the controllers have a quorum.

use std::time::Duration;

use berth_process::telemetry::chain;
use berth_state::command::Command;
use berth_state::state::View;
use berth_types::condition::{self, SEAL_CONTEXT};
use berth_types::core::time::Timestamp;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::limits::WEBHOOK_TIMEOUT;
use crate::web::Body;

const PERIOD: Duration = Duration::from_secs(60);

pub(crate) struct Heartbeat {
    job: Job,
    sent_at: Mutex<Option<Instant>>,
}

impl Worker for Heartbeat {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), sent_at: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        Settings::new("heartbeat", Duration::from_secs(1))
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<WholeRegion> {
        self.due(view).iter().map(|_| WholeRegion).collect()
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        // This read proves the quorum.
        let view = match self.job.handlers.shared().installation().await {
            Ok(view) => view,
            Err(error) => return Outcome::failed(error),
        };
        let Some(heartbeat) = self.due(&view) else { return Outcome::quiescent("no heartbeat is due") };
        *self.sent_at.lock() = Some(Instant::now());
        let error = Box::pin(self.send(heartbeat)).await.err().unwrap_or_default();
        if heartbeat.error.as_ref() != Some(&error) {
            let command = condition::Command::RecordHeartbeat { set_at: heartbeat.set_at, error };
            if let Err(error) = self.job.proposer.propose(Command::Condition(Box::new(command))).await {
                return Outcome::failed(error);
            }
        }
        Outcome::quiescent("requested the monitor's URL")
    }
}

impl Heartbeat {
    /// A drill must not hide that its original is down. Nor may a leader look alive that no longer checks conditions.
    fn due<'a>(&self, view: &'a View) -> Option<&'a condition::Heartbeat> {
        if view.conditions().checked_at.is_some_and(|at| self.job.now().since(at) > 10 * PERIOD) {
            return None;
        }
        let is_time = self.sent_at.lock().is_none_or(|at| at.elapsed() >= PERIOD);
        view.conditions().heartbeat.as_ref().filter(|it| (is_time || it.error.is_none()) && !view.is_drill())
    }

    async fn send(&self, heartbeat: &condition::Heartbeat) -> Result<(), String> {
        let key = self.job.handlers.shared().authenticator.sealing_key();
        let url =
            key.unseal_stored(SEAL_CONTEXT, &heartbeat.sealed_url).ok_or("its URL cannot be decrypted")?;
        let request = crate::services::aws::sns::deliver::post(&url)
            .and_then(|(it, _)| it.method("GET").body(Bytes::new()).ok());
        let response =
            self.job.web.send(request.ok_or("its URL is not valid")?, Body::Ignored, WEBHOOK_TIMEOUT).await;
        let status = response.map_err(|error| chain(&error).to_string())?.status();
        if status.is_success() { Ok(()) } else { Err(format!("it responded with {status}")) }
    }
}
