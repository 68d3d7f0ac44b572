//! The storage of the audit trail: a second instance of the log archive, with its own directory, disk budget and peer
//! RPCs.
//!
//! The Logs API cannot access this archive, and container logs never share its storage. It has three fixed log groups.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::peer::v1 as pb;
use berth_raft::sessions::AuditStore;
use berth_types::core::time::Timestamp;
use serde::{Deserialize, Serialize};
use tonic::{Status, async_trait};

use super::logs::Disk;

/// The id of the log group for audit events. Each region has two streams: see [`event_stream`].
pub(crate) const EVENTS: u64 = 1;
/// The id of the log group that records the [`Activity`] allowed by IAM policies. It has one stream for each principal.
pub(crate) const ALLOWED: u64 = 2;
/// The id of the log group for [`Activity`] that policies did not allow, with a stream for each principal.
pub(crate) const NOT_ALLOWED: u64 = 3;

/// How long audit records are retained. Source: CloudTrail's event history.
pub(crate) const RETENTION_DAYS: u32 = 90;
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The interval between deletions of expired audit records. Each pass removes up to 20,000 records.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// A record that a principal used an action on a resource. It is stored at most once a day if the action was allowed,
/// and once an hour otherwise. An empty `action` means that the limit on records was reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    pub(crate) action: String,
    pub(crate) resource: String,
    pub(crate) verdict: String,
    pub(crate) reason: String,
}

/// Returns the name of a region's audit event stream. Denials have their own stream, so that listing them reads nothing
/// else.
pub(crate) fn event_stream(region: &str, is_denial: bool) -> String {
    format!("{region}/{}", if is_denial { "denied" } else { "other" })
}

/// Periodically removes expired audit records, until the future is dropped.
pub(crate) async fn sweep(disk: Disk, clock: Clock) {
    loop {
        tokio::time::sleep(SWEEP_PERIOD).await;
        // Retain one extra day, because allowed activity is timestamped with the start of its day.
        let before = Timestamp::from_unix_ms(clock.unix_ms()).minus(DAY * (RETENTION_DAYS + 1));
        disk.expire([EVENTS, ALLOWED, NOT_ALLOWED].map(|group| (group, Some(before)))).await;
    }
}

// === impl Disk ===

#[async_trait]
impl AuditStore for Disk {
    async fn store_audit(&self, request: pb::StoreLogsRequest) -> Result<(), Status> {
        self.store(request).await.map_err(unavailable)
    }

    async fn read_audit(
        &self,
        request: pb::ReadLogEventsRequest,
    ) -> Result<pb::ReadLogEventsResponse, Status> {
        self.read(request).await.map_err(unavailable)
    }

    async fn copy_audit(&self, request: pb::CopyLogsRequest) -> Result<pb::CopyLogsResponse, Status> {
        self.page(request).await.map_err(unavailable)
    }
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
