//! Downloading and uploading volume backups.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use berth_process::volume_archive;
use berth_proto::volume::v1 as pb;
use indicatif::HumanBytes;
use tokio::time::Instant;

use super::label;
use crate::context::{Context, Session};
use crate::exec_stream::CHUNK_BYTES;
use crate::failure::{Failure, OrUsage as _, from_status};
use crate::progress::Progress;

/// A progress display of the bytes copied, updated once a second.
struct Meter {
    progress: Progress,
    bytes: u64,
    total: String,
    shown_at: Instant,
}

/// Downloads a backup. An existing file is replaced only by a complete, verified one.
pub(super) async fn backup(
    context: &Context,
    session: &Session,
    request: pb::BackupVolumeRequest,
    file: &Path,
) -> Result<(), Failure> {
    let writing = || format!("writing {}", file.display());
    if file.exists() && !file.is_file() {
        return Err(Failure::usage(format!("{} is not a regular file", file.display())));
    }
    let mut draft = tempfile::NamedTempFile::new_in(file.with_file_name(".")).or_usage(writing)?;
    let mut chunks = session.client.open(request.clone()).await?;
    let mut meter = Meter::new(context, &format!("backing up {}", request.name), None);
    let named = label::blocks(&request.name).or_usage(writing)?;
    draft.write_all(&named).or_usage(writing)?;
    meter.add(named.len());
    let download = async {
        while let Some(chunk) = chunks.message().await.map_err(|status| from_status(&status))? {
            draft.write_all(&chunk.data).or_usage(writing)?;
            meter.add(chunk.data.len());
        }
        Ok(())
    };
    or_cancel(session, (!request.live).then_some(&request.name), download).await?;
    let checksum =
        label::seal(draft.as_file(), &named).or_usage(|| format!("verifying {}", file.display()))?.checksum();
    draft.as_file().sync_all().or_usage(writing)?;
    draft.persist(file).map_err(|error| error.error).or_usage(writing)?;
    meter.progress.clear();
    let (name, path, bytes) = (&request.name, file.display().to_string(), meter.bytes);
    let report = serde_json::json!({"volume": name, "file": path, "bytes": bytes, "checksum": checksum});
    let text = || format!("Saved {name} to {path}: {}, SHA-256 {checksum}", HumanBytes(bytes));
    context.output.document(&report, || vec![path.clone()], text)
}

/// Uploads a volume backup. The file is verified first, so that no task is stopped for a damaged file.
pub(super) async fn restore(
    context: &Context,
    session: &Session,
    request: pb::RestoreVolumeRequest,
    file: &Path,
) -> Result<pb::VolumesResponse, Failure> {
    let reading = || format!("reading {}", file.display());
    let mut archive = File::open(file).or_usage(reading)?;
    let size = archive.metadata().or_usage(reading)?.len();
    let mut meter = Meter::new(context, &format!("verifying {}", file.display()), Some(size));
    let checksum = verify(file)?;
    let (sender, mut responses) = session.client.restore_volume(request.clone()).await?;
    meter.progress.update(&format!("restoring {}", request.name));
    let upload = async {
        let sender = sender;
        loop {
            let mut data = vec![0; CHUNK_BYTES];
            let read = archive.read(&mut data).or_usage(reading)?;
            data.truncate(read);
            // If the controller stops reading, its response contains the error.
            if read == 0
                || sender.send(pb::RestoreVolumeRequest { data, ..Default::default() }).await.is_err()
            {
                return Ok(());
            }
            meter.add(read);
        }
    };
    let response = async {
        let response = responses.message().await.map_err(|status| from_status(&status))?;
        response.ok_or_else(|| Failure::unreachable("the connection closed before the restore was complete"))
    };
    let ((), response) =
        or_cancel(session, Some(&request.name), futures::future::try_join(upload, response)).await?;
    meter.progress.done(&format!("restored {}, SHA-256 {checksum}", request.name));
    Ok(response)
}

fn verify(file: &Path) -> Result<String, Failure> {
    let trailer = File::open(file).and_then(|file| volume_archive::verify(file, io::sink()));
    Ok(trailer.or_usage(|| format!("verifying {}", file.display()))?.checksum())
}

/// Runs a transfer. On Ctrl-C it cancels the volume's operation, so that the tasks start again at once.
async fn or_cancel<T>(
    session: &Session,
    volume: Option<&String>,
    transfer: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        // The transfer is not cancel-safe, which is fine: the command ends whichever branch completes first.
        ended = transfer => return ended,
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
    if let Some(name) = volume.cloned() {
        session
            .client
            .call(pb::CancelVolumeOperationRequest { cluster: session.cluster.clone(), name })
            .await?;
    }
    Err(Failure::rejected("interrupted"))
}

// === impl Meter ===

impl Meter {
    fn new(context: &Context, message: &str, total: Option<u64>) -> Self {
        let total = total.map(|total| format!(" of {}", HumanBytes(total))).unwrap_or_default();
        Self {
            progress: Progress::start(&context.output, message),
            bytes: 0,
            total,
            shown_at: Instant::now(),
        }
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.shown_at.elapsed() >= Duration::from_secs(1) {
            self.progress.update(&format!("copied {}{}", HumanBytes(self.bytes), self.total));
            self.shown_at = Instant::now();
        }
    }
}
