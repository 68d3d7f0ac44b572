//! The status of the reconcilers and jobs, read here or requested from the leader.

use berth_process::reconcile::Status;
use berth_proto::admin::v1 as admin;
use tokio::time::Instant;
use tonic::async_trait;

use super::PEER_TIMEOUT;
use crate::api;
use crate::error::Unavailable;
use crate::leader::Current;
use crate::raft::Consensus;

/// See the module.
pub(crate) struct Reconciling {
    /// Those that run here, if this controller leads.
    pub(crate) current: Current,
    /// To reach the leader otherwise.
    pub(crate) consensus: Consensus,
}

// === impl Reconciling ===

impl Reconciling {
    /// `None` when this controller does not lead.
    pub(super) fn here(&self) -> Option<Vec<admin::Reconciler>> {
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
            restless_keys: status.restless,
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
impl api::Reconcilers for Reconciling {
    async fn reconcilers(&self) -> Result<Vec<admin::Reconciler>, Unavailable> {
        if let Some(reconcilers) = self.here() {
            return Ok(reconcilers);
        }
        let leader = self.consensus.leadership().borrow().leader.clone();
        let leader = leader.ok_or_else(|| Unavailable("there is no leader".into()))?;
        let mut leader = self.consensus.peer_at(&leader.address);
        let answer =
            tokio::time::timeout(PEER_TIMEOUT, leader.list_reconcilers(admin::ListReconcilersRequest {}))
                .await;
        match answer {
            Ok(Ok(answer)) => Ok(answer.into_inner().reconcilers),
            Ok(Err(status)) => Err(Unavailable(status.message().to_owned())),
            Err(_elapsed) => Err(Unavailable("the leader is not responding".into())),
        }
    }
}
