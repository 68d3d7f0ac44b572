//! Starts the audit trail, and stops it after the last API call has ended.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::shutdown::{OnError, Shutdown};
use berth_raft::Consensus;
use berth_types::core::arn::Scope;
use futures::future::join3;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::api::audit::Trail;
use crate::store::audit::sweep;
use crate::store::logs::{Disk, Kind, LogArchive, OpenError, ReplicatedArchive, fill};

/// The running audit trail.
pub(super) struct Audit {
    pub(super) trail: Trail,
    /// The audit trail's storage on disk. `None` in a simulation, which records nothing.
    pub(super) disk: Option<Disk>,
    /// Stops the audit trail when dropped. The audit trail outlives the shutdown signal, so that it records the calls
    /// that are still running.
    _stop: DropGuard,
}

// === impl Audit ===

impl Audit {
    /// Opens the audit trail below `directory`, with a disk budget of `mib` MiB.
    pub(super) fn start(
        (directory, mib): (Option<&Path>, u64),
        identity: &ClusterIdentity,
        consensus: &Consensus,
        entropy: &Entropy,
        shutdown: &Shutdown,
    ) -> Result<Self, OpenError> {
        let (stop, clock) = (CancellationToken::new(), consensus.clock().clone());
        let scope = Scope {
            partition: identity.partition.clone(),
            region: identity.region.clone(),
            account: identity.account.clone(),
        };
        let Some(directory) = directory else {
            let trail = Trail::new(None, scope, clock, entropy.clone());
            return Ok(Self { trail, disk: None, _stop: stop.drop_guard() });
        };
        let (disk, writer) = Disk::open_as(Kind::Audit, directory, mib.saturating_mul(1 << 20))?;
        shutdown.spawn("audit archive", OnError::Shutdown, writer.run(stop.clone(), entropy.clone()));
        let quorum = ReplicatedArchive::new(consensus.clone(), Some(disk.clone()), shutdown.child())
            .with_kind(Kind::Audit);
        let archive: Arc<dyn LogArchive> = Arc::new(quorum.clone());
        let trail = Trail::new(Some(archive), scope, clock, entropy.clone());
        let copies = fill(disk.clone(), quorum, entropy.clone());
        let jobs =
            Box::pin(join3(trail.clone().run(), copies, sweep(disk.clone(), consensus.expiry_clock())));
        let token = stop.clone();
        shutdown.spawn("audit trail", OnError::Shutdown, async move {
            token.run_until_cancelled_owned(jobs).await;
            Ok::<(), Infallible>(())
        });
        Ok(Self { trail, disk: Some(disk), _stop: stop.drop_guard() })
    }

    /// Stores the queued audit events, and stops the audit trail.
    pub(super) async fn stop(self) {
        self.trail.flush().await;
    }
}
