//! The leader's part in volume operations. It keeps nothing: a new leader resumes each from the state.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_model::volume::Kind;
use berth_process::shutdown::Shutdown;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::operation::Job;
use crate::api::handlers::{Handlers, Shared};

const PERIOD: Duration = Duration::from_millis(500);
/// After this long without a heartbeat a backup or restore is given up, so that its services start again.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// Operations that run at a time. Others wait for their turn.
const JOBS: usize = 16;

/// Runs moves and deletions, and ends abandoned backups and restores.
#[derive(Clone)]
pub(crate) struct Worker(Arc<Shared>);

// === impl Worker ===

impl Worker {
    pub(crate) fn new(handlers: &Handlers) -> Self {
        Self(Arc::clone(handlers.shared()))
    }

    /// Works until this controller's leadership ends.
    pub(crate) async fn run(self, epoch: Shutdown) -> Result<(), Infallible> {
        let (mut running, mut jobs) = (BTreeSet::new(), FuturesUnordered::new());
        let mut ticks = tokio::time::interval(PERIOD);
        loop {
            tokio::select! {
                // Cancel-safe: the token stays cancelled, jobs stay in their set, and a tick stays due.
                () = epoch.token().cancelled() => return Ok(()),
                Some(id) = jobs.next() => {
                    running.remove(&id);
                }
                _ = ticks.tick() => jobs.extend(self.due(&mut running).into_iter().map(|(id, job)| async move {
                    if let Err(error) = job.resume().await {
                        tracing::info!(%error, "a volume operation failed");
                    }
                    id
                })),
            }
        }
    }

    /// The jobs to start, which are added to `running`.
    fn due(&self, running: &mut BTreeSet<u64>) -> Vec<(u64, Job)> {
        let (view, now, mut due) = (self.0.parts.consensus.view(), self.0.now(), Vec::new());
        for region in view.every_region() {
            for volume in region.volumes() {
                let Some(operation) = volume.active_operation() else { continue };
                let is_due = match operation.kind {
                    Kind::Move | Kind::Delete => running.len() < JOBS,
                    Kind::Backup | Kind::Restore => now.since(operation.updated_at) > ABANDONED_AFTER,
                };
                if is_due && running.insert(operation.id) {
                    due.extend(Job::of(&self.0, region, volume).map(|job| (operation.id, job)));
                }
            }
        }
        due
    }
}
