//! Runs the reconcilers and jobs of all services for as long as this controller is the leader.
//!
//! One period of leadership is called an epoch. It begins once this controller has applied everything that earlier
//! leaders committed, so that no planner sees an older state than the previous leader's planners did. When the
//! leadership ends, all tasks of the epoch are dropped.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use berth_process::reconcile::Status;
use berth_process::shutdown::{OnError, Shutdown};
use berth_raft::Consensus;
use berth_raft::feed::{Event, Feed, FeedClosed};
use parking_lot::Mutex;

use crate::background::Job;
use crate::reconcile::{Context, Reconcilers};
use crate::services;

/// How long the reconcilers and jobs may take to stop when leadership ends. They need no clean-up, so they only have to
/// notice the cancellation.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry delay when the linearizable read at the start of leadership fails.
const RETRY: Duration = Duration::from_millis(50);

/// The shortest time between two wake-ups of the jobs that follow every change of the state.
const JOB_WAKE_PAUSE: Duration = Duration::from_millis(10);

/// The reconcilers and jobs that are running, if this controller is the leader. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveReconcilers(Arc<Mutex<Option<Reconcilers>>>);

/// Runs the reconcilers and jobs whenever this controller is the leader, until Raft shuts down.
pub(crate) async fn run(
    consensus: Consensus,
    (context, job): (Context, Job),
    begin: impl Fn() + Send + Sync,
    active_reconcilers: ActiveReconcilers,
    shutdown: Shutdown,
) {
    let mut leadership = consensus.leadership();
    loop {
        let term = match leadership.wait_for(|now| now.is_leader).await {
            Ok(turn) => turn.term,
            Err(_ended) => return,
        };
        if consensus.linearize().await.is_err() {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        begin();
        tracing::info!(term, controller = %consensus.id(), "leader epoch started");
        let epoch = shutdown.child();
        let planners = services::reconcilers().map(|start| start(&context, &epoch));
        let running = Reconcilers::new(planners.chain(services::jobs().map(|start| start(&job, &epoch))));
        *active_reconcilers.0.lock() = Some(running.clone());
        epoch.spawn("wake-ups", OnError::Shutdown, wake(consensus.feed().clone(), running, epoch.clone()));
        let over = leadership.wait_for(|now| !now.is_leader || now.term != term).await.is_err();
        *active_reconcilers.0.lock() = None;
        tracing::info!(term, controller = %consensus.id(), "leader epoch ended");
        if let Err(error) = epoch.drain(STOP_TIMEOUT).await {
            tracing::error!(%error, "reconcilers of an earlier term have not stopped");
        }
        if over {
            return;
        }
    }
}

// === impl ActiveReconcilers ===

impl ActiveReconcilers {
    /// Returns the status of each reconciler and job, or `None` if this controller is not the leader.
    pub(crate) fn statuses(&self) -> Option<Vec<Status>> {
        let running = self.0.lock().clone();
        running.as_ref().map(Reconcilers::statuses)
    }
}

async fn wake(feed: Feed, reconcilers: Reconcilers, epoch: Shutdown) -> Result<(), Infallible> {
    let (mut views, mut changes) = (feed.views().paced(JOB_WAKE_PAUSE), feed.subscribe().1);
    // Wake all reconcilers, in case something changed between their start and this subscription.
    reconcilers.wake_all();
    reconcilers.view_changed();
    loop {
        tokio::select! {
            biased;
            // Cancel-safe: a cancellation token stays cancelled.
            () = epoch.token().cancelled() => return Ok(()),
            // Cancel-safe: a state change that was not returned is reported by the next call.
            Ok(()) = views.changed() => reconcilers.view_changed(),
            // Cancel-safe: an event that was not returned stays in the channel.
            event = changes.next() => match event {
                Ok(Event::Changed(changes)) => {
                    if catch_unwind(AssertUnwindSafe(|| reconcilers.wake(&feed.view(), &changes))).is_err() {
                        tracing::error!(revision = changes.revision, "waking the reconcilers panicked; waking all keys");
                        reconcilers.wake_all();
                    }
                }
                Ok(Event::Missed { .. }) => reconcilers.wake_all(),
                Err(FeedClosed) => return Ok(()),
            }
        }
    }
}
