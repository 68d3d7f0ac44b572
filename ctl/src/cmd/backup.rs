//! `berth backup`: saves the cluster state to a file, and inspects backup files.

use std::fs::{self, File};
use std::io::{BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use berth_process::backup::{self, Header};
use berth_proto::admin::v1::SaveBackupRequest;
use clap::Subcommand;
use serde::Serialize;

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _, from_status};
use crate::time::date_time;

/// Back up the cluster state
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A backup contains the replicated state, including encrypted secrets and access keys, but no container logs,
metrics or volume data. It contains images and S3 objects only with --images. Back up controller.json too:
a restore needs it.

Examples:
  berth backup save berth.backup
  berth backup save --images berth.backup
  berth backup inspect berth.backup

To restore it, start one controller without data:
  berth-controller ... --restore berth.backup")]
pub(crate) enum Backup {
    /// Save a backup of the running cluster
    Save {
        /// Output file; overwritten if it exists
        file: PathBuf,
        /// Include the content of images and S3 objects
        #[arg(long)]
        images: bool,
    },
    /// Verify a backup and summarise its contents
    Inspect {
        /// The backup
        file: PathBuf,
    },
}

/// The summary of a backup that `inspect` and `save` print.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    file: &'a Path,
    bytes: u64,
    taken_at: String,
    #[serde(flatten)]
    header: Header,
    /// The number of blobs in the backup file. Less than the header's `blobs` if some were missing from the blob store.
    included_blobs: u64,
}

// === impl Backup ===

impl Backup {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let report = match &self {
            Self::Save { file, images } => save(context, file, *images).await?,
            Self::Inspect { file } => inspect(file)?,
        };
        let file = report.file.display().to_string();
        context.output.document(&report, || vec![file.clone()], || report.to_text())?;
        Ok(Exit::Success)
    }
}

/// Downloads a backup to a temporary file, verifies it, and then renames it to `file`.
async fn save<'a>(context: &Context, file: &'a Path, images: bool) -> Result<Report<'a>, Failure> {
    let draft = file.with_added_extension("tmp");
    let saved = async {
        download(context, &draft, images).await?;
        let Report { bytes, taken_at, header, included_blobs, .. } = inspect(&draft)?;
        if images && !header.includes_images {
            let too_old = std::io::Error::other("the controller's version cannot include images");
            return Err(too_old).or_usage(|| "saving a backup with --images".to_owned());
        }
        fs::rename(&draft, file).or_usage(|| format!("writing {}", file.display()))?;
        Ok(Report { file, bytes, taken_at, header, included_blobs })
    };
    saved.await.inspect_err(|_| drop(fs::remove_file(&draft)))
}

async fn download(context: &Context, to: &Path, include_images: bool) -> Result<(), Failure> {
    let mut parts = context.connect()?.client.open(SaveBackupRequest { include_images }).await?;
    let writing = || format!("writing {}", to.display());
    // Only the owner may read the file, because a backup contains encrypted secrets and the names of all resources.
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(to).or_usage(writing)?;
    while let Some(part) = parts.message().await.map_err(|status| from_status(&status))? {
        file.write_all(&part.data).or_usage(writing)?;
    }
    file.sync_all().or_usage(writing)
}

fn inspect(file: &Path) -> Result<Report<'_>, Failure> {
    let (reading, checking) =
        (|| format!("reading {}", file.display()), || format!("checking {}", file.display()));
    let input = File::open(file).or_usage(reading)?;
    let bytes = input.metadata().or_usage(reading)?.len();
    let (header, _state, blobs) = backup::open(BufReader::new(input)).or_usage(checking)?;
    let included_blobs = blobs.verify().or_usage(checking)?;
    let seconds = header.taken_at_ms.div_euclid(1_000);
    let taken_at = date_time(Some(&prost_types::Timestamp { seconds, nanos: 0 }));
    Ok(Report { file, bytes, taken_at, header, included_blobs })
}

// === impl Report ===

impl Report<'_> {
    fn to_text(&self) -> String {
        let Header { cluster_id, region, account, revision, version, .. } = &self.header;
        let Header { clusters, services, running_tasks, instances, .. } = &self.header;
        format!(
            "\
{file} is a valid backup from {taken_at}.
  cluster    {cluster_id}, {region}, account {account}
  contains   {clusters} clusters, {services} services, {running_tasks} running tasks, {instances} instances
  images     {images}
  revision   {revision}, by Berth {version}
",
            file = self.file.display(),
            taken_at = self.taken_at,
            images = self.images(),
        )
    }

    fn images(&self) -> String {
        let Header { blobs, blob_bytes, includes_images, .. } = self.header;
        let amount = format!("{blobs} blobs of images and S3 objects, {} MiB", blob_bytes.div_ceil(1 << 20));
        match (includes_images, blobs.saturating_sub(self.included_blobs)) {
            _ if blobs == 0 => "none in the cluster".to_owned(),
            (false, _) => format!("not included: {amount}; `berth backup save --images` includes them"),
            (true, 0) => format!("included: {amount}"),
            (true, missing) => format!("included: {amount}, except {missing} that the cluster has lost"),
        }
    }
}
