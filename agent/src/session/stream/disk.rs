//! The messages of a session that need the disk. A disk that hangs must not hold up the session, which has to report it.

use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::controller_message::Message as Down;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Error, Parts, Stream};
use crate::ledger::{self, Verdict};
use crate::limits::SESSION_WRITE_TIMEOUT;

type Write = BoxFuture<'static, Result<Verdict, ledger::Error>>;

/// The write of a manifest that is overdue, if there is one. It outlives its session: if it were cancelled, the ledger's
/// memory and its disk could differ.
#[derive(Default)]
pub(in crate::session) struct OverdueWrite {
    write: Mutex<Option<Write>>,
    has_skipped: bool,
}

/// Fails while a broken disk keeps the host from renewing a lease that its tasks need. They have been stopped, and the
/// controllers start them elsewhere, or recover their volumes, only once the host is lost.
pub(in crate::session) fn require_lease_file(parts: &Parts) -> Result<(), Error> {
    let needs_lease = || parts.ledger.manifest().tasks.values().any(|task| task.is_fenced);
    let is_useless = parts.health.is_disk_reported() && parts.lease.is_expired() && needs_lease();
    if is_useless { Err(Error::BrokenDisk) } else { Ok(()) }
}

// === impl OverdueWrite ===

impl OverdueWrite {
    /// Returns whether a message must be skipped, because it would overtake the manifest that is being written.
    pub(super) fn skips(&mut self, message: &Down) -> bool {
        let is_repeated = matches!(message, Down::Lease(_));
        let is_sent_once =
            matches!(message, Down::Manifest(_) | Down::ManifestDelta(_) | Down::StopConfirmation(_));
        let is_writing = self.write.get_mut().is_some();
        self.has_skipped |= is_writing && is_sent_once;
        is_writing && (is_repeated || is_sent_once)
    }

    pub(super) async fn ended(&mut self) -> Result<Verdict, ledger::Error> {
        let Some(write) = self.write.get_mut() else { return std::future::pending().await };
        let result = write.await;
        *self.write.get_mut() = None;
        result
    }
}

// === impl Stream ===

impl Stream<'_> {
    pub(super) async fn store_manifest(&mut self, write: Write) -> Result<(), Error> {
        *self.retained.overdue.write.get_mut() = Some(write);
        match timeout(SESSION_WRITE_TIMEOUT, self.retained.overdue.ended()).await {
            Ok(verdict) => self.apply_verdict(verdict?).await,
            Err(_) => Ok(()),
        }
    }

    /// Applies the result of an overdue write. Fails if messages were skipped meanwhile, so that a new session brings
    /// them.
    pub(super) async fn catch_up(&mut self, verdict: Verdict) -> Result<(), Error> {
        self.apply_verdict(verdict).await?;
        if std::mem::take(&mut self.retained.overdue.has_skipped) { Err(Error::SlowDisk) } else { Ok(()) }
    }

    pub(super) async fn renew_lease(&self, lease: wire::Lease) {
        let renewal = self.parts.lease.renew(Duration::from_millis(lease.requested_at_ms));
        if let Ok(Err(error)) = timeout(SESSION_WRITE_TIMEOUT, renewal).await {
            tracing::warn!(%error, "cannot renew the host's lease");
        }
    }
}
