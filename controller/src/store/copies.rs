//! Reports which of this controller's stores outside Raft are incomplete.

use super::blobs::Blobs;
use super::logs::Disk;

/// The names of the stores in `ListControllers`.
pub(crate) const BLOBS: &str = "blobs";
pub(crate) const LOGS: &str = "logs";
pub(crate) const AUDIT: &str = "audit";

/// This controller's stores. A simulation has no archives.
#[derive(Clone)]
pub(crate) struct Copies {
    pub(crate) blobs: Blobs,
    pub(crate) logs: Option<Disk>,
    pub(crate) audit: Option<Disk>,
}

// === impl Copies ===

impl Copies {
    /// Returns the names of the stores that have not finished copying.
    pub(crate) fn copying(&self) -> Vec<String> {
        let lacks = |disk: &Option<Disk>| disk.as_ref().is_some_and(|disk| !disk.is_current());
        let stores =
            [(BLOBS, self.blobs.is_copying()), (LOGS, lacks(&self.logs)), (AUDIT, lacks(&self.audit))];
        stores.into_iter().filter(|(_, is_copying)| *is_copying).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the names of all stores, for a controller whose progress is unknown.
    pub(crate) fn all() -> Vec<String> {
        [BLOBS, LOGS, AUDIT].map(str::to_owned).into()
    }
}
