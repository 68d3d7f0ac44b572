//! Reports what only this controller knows about its disk and its files, and asks the others for theirs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_process::compute;
use berth_process::footprint::{Survey, quoted};
use berth_proto::admin::v1::Controller;
use berth_proto::agent::v1::{DiskItem, DiskReport};
use berth_proto::peer::v1::{InspectRequest, Inspection};
use berth_raft::disk_space::DiskSpace;
use berth_raft::{Consensus, ControllerId};
use berth_types::condition::trend::Trend;
use parking_lot::Mutex;
use prost_types::Timestamp;
use tokio::time::{Instant, timeout};

use super::PEER_TIMEOUT;
use crate::config::Config;
use crate::services::aws::acm::parse::{last_not_after, not_after};
use crate::session::usage::DISK_TIMEOUT;
use crate::store::blobs::Blobs;

mod start_failures;

/// How long a controller that Raft calls unreachable is waited for. It responds if only its disk is full.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Inspector {
    /// `None` in a simulation.
    data_dir: Option<PathBuf>,
    blobs: Blobs,
    server_certificate: Option<PathBuf>,
    authorities: Vec<PathBuf>,
    started_at: Instant,
    trend: Mutex<Trend>,
    pub(super) start_failures: start_failures::StartFailures,
}

impl Inspector {
    pub(crate) fn new(config: &Config, has_disk: bool, blobs: Blobs) -> Arc<Self> {
        Arc::new(Self {
            data_dir: has_disk.then(|| config.data_dir.clone()),
            blobs,
            server_certificate: config.aws_tls_certificate.clone(),
            authorities: [&config.webhook_ca, &config.smtp.ca, &config.blob.store_ca]
                .into_iter()
                .flatten()
                .cloned()
                .collect(),
            started_at: Instant::now(),
            trend: Mutex::default(),
            start_failures: Default::default(),
        })
    }

    /// Returns `None` if the controller does not respond, or is too old to know the call.
    pub(super) async fn ask(
        self: &Arc<Self>,
        consensus: &Consensus,
        controller: &Controller,
        request: InspectRequest,
    ) -> Option<Inspection> {
        let patience = if request.measure { DISK_TIMEOUT } else { PEER_TIMEOUT };
        if controller.controller_id.parse::<ControllerId>().is_ok_and(|id| id == consensus.id()) {
            return timeout(patience, self.own(request)).await.ok();
        }
        let patience = if controller.reachable { patience } else { UNREACHABLE_TIMEOUT };
        let mut peer = consensus.peer_at(&controller.address);
        Some(timeout(patience, peer.inspect(request)).await.ok()?.ok()?.into_inner())
    }

    pub(super) async fn own(self: &Arc<Self>, request: InspectRequest) -> Inspection {
        let inspector = Arc::clone(self);
        compute::run_now(move || inspector.inspect(request)).await
    }

    fn inspect(&self, request: InspectRequest) -> Inspection {
        let Some(data_dir) = &self.data_dir else { return Inspection::default() };
        let (mut room, missing_blobs) = self.blobs.inspect(request.prune);
        if let Some(room) = &mut room {
            room.full_in_seconds = self.trend.lock().observe(room.left_bytes, self.started_at.elapsed());
        }
        let expiry = |path: &PathBuf, parse: fn(&str) -> Option<Timestamp>| {
            Some((path.display().to_string(), parse(&fs::read_to_string(path).ok()?)?.seconds))
        };
        let own = self.server_certificate.as_ref().and_then(|path| expiry(path, not_after));
        let mut entries: Vec<PathBuf> =
            fs::read_dir(data_dir).into_iter().flatten().flatten().map(|it| it.path()).collect();
        entries.sort();
        let is_full = DiskSpace::of(data_dir).is_ok_and(DiskSpace::is_full);
        Inspection {
            full_directory: if is_full { data_dir.display().to_string() } else { String::new() },
            start_failures: self.start_failures.recent(),
            room,
            missing_blobs,
            kept_copies: entries
                .iter()
                .filter(|path| is_kept_copy(path))
                .map(|path| path.display().to_string())
                .collect(),
            certificate_files: self
                .authorities
                .iter()
                .filter_map(|path| expiry(path, last_not_after))
                .chain(own)
                .collect(),
            disks: request.measure.then(|| measure(data_dir, &entries)),
        }
    }
}

fn is_kept_copy(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // A restore onto a blank host has nothing to set aside, but creates the folder.
    (name.starts_with("set-aside") || name.starts_with("before-restore.") || name.contains(".damaged"))
        && !std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

fn measure(data_dir: &Path, entries: &[PathBuf]) -> DiskReport {
    let (mut survey, mut items, mut rest) = (Survey::start(), Vec::new(), 0);
    for path in entries {
        let found = survey.measure(path);
        let item = |name: &str| DiskItem { name: name.to_owned(), bytes: found.bytes, ..DiskItem::default() };
        match &*path.file_name().unwrap_or_default().to_string_lossy() {
            name if is_kept_copy(path) => items.push(DiskItem {
                removal: format!("rm -r {}", quoted(&path.to_string_lossy())),
                kept_since: Some(Timestamp { seconds: found.modified_s, nanos: 0 }),
                ..item(name)
            }),
            "blobs" => items.push(item("images and objects")),
            "logs" => items.push(item("log archive")),
            "audit" => items.push(item("audit trail")),
            "metrics" => items.push(item("metrics")),
            _ => rest += found.bytes,
        }
    }
    items.push(DiskItem { name: "state".to_owned(), bytes: rest, ..DiskItem::default() });
    let (total_bytes, available_bytes) =
        DiskSpace::of(data_dir).map(|it| (it.total, it.free)).unwrap_or_default();
    DiskReport { owner: String::new(), total_bytes, available_bytes, items, error: survey.finish() }
}
