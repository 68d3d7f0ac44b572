//! The status of the reconcilers and jobs, read locally on the leader or requested from it.

use berth_process::reconcile::Status;
use berth_proto::admin::v1 as admin;
use berth_raft::Consensus;
use berth_raft::unavailable::Unavailable;
use tokio::time::Instant;
use tonic::async_trait;

use super::PEER_TIMEOUT;
use crate::api;
use crate::wiring::leader::ActiveReconcilers;

/// Provides the status of the reconcilers and background jobs to the API.
pub(crate) struct ReconcilerStatuses {
    /// The reconcilers and jobs that run on this controller while it is the leader.
    pub(crate) current: ActiveReconcilers,
    /// Used to call the leader when this controller is a follower.
    pub(crate) consensus: Consensus,
}

// === impl ReconcilerStatuses ===

impl ReconcilerStatuses {
    /// Returns the status of the local reconcilers and jobs, or `None` if this controller is not the leader.
    pub(super) fn local(&self) -> Option<Vec<admin::Reconciler>> {
        Some(self.current.statuses()?.into_iter().map(|status| self.render(status)).collect())
    }

    fn render(&self, status: Status) -> admin::Reconciler {
        let time = |at: Instant| self.consensus.now().minus(at.elapsed()).to_message();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let mut shown = admin::Reconciler {
            name: status.name.to_owned(),
            rounds: status.rounds,
            commands: status.commands,
            queued: count(status.queue_length),
            running: count(status.in_flight),
            restless_keys: status.unconverged,
            quarantined_keys: status.quarantined,
            failing_keys: status.failing,
            ..Default::default()
        };
        if let Some(round) = status.last {
            (shown.last_key, shown.last_reason) = (round.key, round.reason);
            shown.last_run_at = Some(time(round.ended));
            shown.last_duration_us = u64::try_from(round.duration.as_micros()).unwrap_or(u64::MAX);
        }
        if let Some(failure) = status.last_failure {
            (shown.last_error_key, shown.last_error) = (failure.key, failure.message);
            shown.last_error_at = Some(time(failure.at));
        }
        shown
    }
}

#[async_trait]
impl api::Reconcilers for ReconcilerStatuses {
    async fn reconcilers(&self) -> Result<Vec<admin::Reconciler>, Unavailable> {
        if let Some(reconcilers) = self.local() {
            return Ok(reconcilers);
        }
        let leader = self.consensus.leadership().borrow().leader.clone();
        let leader = leader.ok_or_else(|| Unavailable("there is no leader".into()))?;
        let mut leader = self.consensus.peer_at(&leader.address);
        let response =
            tokio::time::timeout(PEER_TIMEOUT, leader.list_reconcilers(admin::ListReconcilersRequest {}))
                .await;
        match response {
            Ok(Ok(response)) => Ok(response.into_inner().reconcilers),
            Ok(Err(status)) => Err(Unavailable(status.message().to_owned())),
            Err(_elapsed) => Err(Unavailable("the leader is not responding".into())),
        }
    }
}
