//! The storage of the audit trail: a second instance of the log archive, with its own directory, disk budget and peer RPCs.
//!
//! The Logs API holds no handle to it, and container logs never share its slices. It has three fixed groups.

use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_process::clock::Clock;
use berth_proto::peer::v1 as pb;
use serde::{Deserialize, Serialize};
use tonic::{Status, async_trait};

use super::logs::Disk;
use crate::raft::sessions::AuditStore;

/// The group of events. Each region has two streams: see [`event_stream`].
pub(crate) const EVENTS: u64 = 1;
/// The group of allowed [`Activity`], with a stream for each principal.
pub(crate) const ALLOWED: u64 = 2;
/// The same for what policies did not allow.
pub(crate) const NOT_ALLOWED: u64 = 3;

/// How long records are retained. Source: CloudTrail's event history.
pub(crate) const RETENTION_DAYS: u32 = 90;
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// One sweep removes up to 20,000 records.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// The first call of an action on a resource in a day or an hour. An empty action marks that a limit was reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    pub(crate) action: String,
    pub(crate) resource: String,
    pub(crate) verdict: String,
    pub(crate) reason: String,
}

/// Denials have their own stream, so that listing them reads nothing else.
pub(crate) fn event_stream(region: &str, is_denial: bool) -> String {
    format!("{region}/{}", if is_denial { "denied" } else { "other" })
}

/// Removes expired records until it is dropped.
pub(crate) async fn sweep(disk: Disk, clock: Clock) {
    loop {
        tokio::time::sleep(SWEEP_PERIOD).await;
        // One more day, because allowed activity is filed under the start of its day.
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
