//! The two kinds of archive on a controller, container logs and the audit trail, and how they differ.

use berth_proto::peer::v1 as pb;
use berth_raft::PeerClient;
use berth_raft::disk_space::DiskSpace;
use tonic::{Code, Request, Response, Status};

/// The kind of data that an archive stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Container logs.
    Logs,
    /// The audit trail.
    Audit,
}

// === impl Kind ===

impl Kind {
    /// Returns the archive's name, which is used for its subdirectory of the data directory and in log messages.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Logs => "logs",
            Self::Audit => "audit",
        }
    }

    /// Returns how many bytes of the file system this archive must leave free.
    pub(super) fn min_free_bytes(self, disk_space: DiskSpace) -> u64 {
        match self {
            Self::Logs => disk_space.reserve() + disk_space.audit_headroom(),
            Self::Audit => disk_space.reserve(),
        }
    }

    /// Returns how many bytes this archive may use, given its current size `used` and its configured maximum `most`.
    pub(super) fn allowance(self, disk_space: DiskSpace, used: u64, most: u64) -> u64 {
        match self {
            Self::Logs => {
                disk_space.allowance(used, u64::MAX).saturating_sub(disk_space.audit_headroom()).min(most)
            }
            Self::Audit => disk_space.allowance(used, most.min(disk_space.audit_share())),
        }
    }

    /// Stores events on another controller. Returns `false` if that controller's version does not support this kind of
    /// archive.
    pub(super) async fn store(
        self,
        mut peer: PeerClient,
        request: Request<pb::StoreLogsRequest>,
    ) -> Result<bool, Status> {
        match self {
            Self::Logs => peer.store_logs(request).await.map(|_| true),
            Self::Audit => if_supported(peer.store_audit(request).await).map(|stored| stored.is_some()),
        }
    }

    /// Reads events from another controller. A controller that does not support this kind of archive yields an empty
    /// result that is marked incomplete.
    pub(super) async fn read(
        self,
        mut peer: PeerClient,
        request: pb::ReadLogEventsRequest,
    ) -> Result<pb::ReadLogEventsResponse, Status> {
        let nothing = || pb::ReadLogEventsResponse { mark: Some(Default::default()), ..Default::default() };
        match self {
            Self::Logs => peer.read_log_events(request).await.map(Response::into_inner),
            Self::Audit => Ok(if_supported(peer.read_audit(request).await)?.unwrap_or_else(nothing)),
        }
    }

    /// Fetches a page of another controller's archive. A controller that does not support this kind of archive yields
    /// an empty page.
    pub(super) async fn page(
        self,
        mut peer: PeerClient,
        request: pb::CopyLogsRequest,
    ) -> Result<pb::CopyLogsResponse, Status> {
        match self {
            Self::Logs => peer.copy_logs(request).await.map(Response::into_inner),
            Self::Audit => Ok(if_supported(peer.copy_audit(request).await)?.unwrap_or_default()),
        }
    }
}

fn if_supported<T>(response: Result<Response<T>, Status>) -> Result<Option<T>, Status> {
    match response {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn container_logs_give_way_to_the_audit_trail() {
        let (total, most) = (100 * GIB, u64::MAX);
        let empty = DiskSpace { total, free: total };
        // Container logs first use their whole allowance. Then the audit trail grows step by step, and the logs shrink.
        let (mut logs, mut audit) = (Kind::Logs.allowance(empty, 0, most), 0);
        for _ in 0..100 {
            let space = |logs, audit| DiskSpace { total, free: total - logs - audit };
            let allowed = Kind::Audit.allowance(space(logs, audit), audit, 2 * GIB);
            assert!(allowed >= audit, "the trail never has to shrink");
            audit = allowed;
            logs = Kind::Logs.allowance(space(logs, audit), logs, most);
            assert!(space(logs, audit).free >= empty.reserve());
        }
        assert_eq!(audit, 2 * GIB);
        assert_eq!(Kind::Audit.allowance(empty, 0, most), 10 * GIB, "at most a tenth of the disk");
    }
}
