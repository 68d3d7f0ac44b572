//! `berth backup`: saves the state to a file, and inspects such files. `scheduled` has the other subcommands.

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

pub(crate) mod passphrase;
pub(crate) mod scheduled;
pub(crate) mod store;

/// Back up and restore volumes and the whole installation
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Scheduled backups hold the volumes, state, keys, images, objects and audit trail, in restic's format.
`berth install --restore URL` rebuilds the installation from them.

Examples:
  berth backup enable https://s3.example.com/bucket/berth
  berth backup list
  berth backup restore shop_db --at 2h
  berth backup save --images berth.backup")]
pub(crate) enum Backup {
    #[command(flatten)]
    Scheduled(Box<scheduled::Scheduled>),
    /// Save the replicated state to a file
    #[command(after_help = "\
The file has encrypted secrets and access keys, but no container logs, metrics or volume data. Back up
controller.json too: a restore needs it.

To restore it, start one controller without data:
  berth-controller ... --restore berth.backup")]
    Save {
        /// Output file; replaced only by a complete backup
        file: PathBuf,
        /// Include the content of images and S3 objects
        #[arg(long)]
        images: bool,
    },
    /// Verify a file of `save` and summarise its contents
    Inspect {
        /// The backup
        file: PathBuf,
    },
}

/// The summary of a backup that `inspect` and `save` print.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    file: PathBuf,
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
            Self::Scheduled(command) => return Box::pin(command.run(context)).await,
            Self::Save { file, images } => save(context, file, *images).await?,
            Self::Inspect { file } => inspect(file)?,
        };
        let file = report.file.display().to_string();
        context.output.document(&report, || vec![file.clone()], || report.to_text())?;
        match report.missing_blobs() {
            0 => Ok(Exit::Success),
            missing => {
                Err(Failure::rejected(format!("the backup {file} is incomplete: it lacks {missing} blobs"))
                    .hint(
                        "`berth controller lost-content` names the images and objects; upload or delete them",
                    ))
            }
        }
    }
}

/// Saves a backup without images, as `berth backup save` does, and returns its path.
pub(crate) async fn save_state(context: &Context, file: &Path) -> Result<PathBuf, Failure> {
    Ok(save(context, file, false).await?.file)
}

/// Downloads a backup to a temporary file, verifies it, and then gives it its name.
async fn save(context: &Context, file: &Path, images: bool) -> Result<Report, Failure> {
    let draft = file.with_added_extension("tmp");
    let saved = async {
        download(context, &draft, images).await?;
        let report = inspect(&draft)?;
        if images && !report.header.includes_images {
            let too_old = std::io::Error::other("the controller's version cannot include images");
            return Err(too_old).or_usage(|| "saving a backup with --images".to_owned());
        }
        let (file, kept) = destinations(file, &report);
        if let Some(kept) = kept {
            fs::rename(&file, &kept).or_usage(|| format!("writing {}", kept.display()))?;
            let kept = kept.display();
            context
                .output
                .note(&format!("The earlier backup has content that this one lacks. It is now {kept}."));
        }
        fs::rename(&draft, &file).or_usage(|| format!("writing {}", file.display()))?;
        Ok(Report { file, ..report })
    };
    saved.await.inspect_err(|_| drop(fs::remove_file(&draft)))
}

/// Returns the path for a new backup that was requested as `file`, and where to move the backup that is there if it may
/// have the only copy of something. The names repeat, so that a nightly job does not fill the disk.
fn destinations(file: &Path, new: &Report) -> (PathBuf, Option<PathBuf>) {
    if new.missing_blobs() > 0 {
        return (file.with_added_extension(format!("incomplete-{}", new.missing_blobs())), None);
    }
    let suffix = backup::summarize(file).ok().and_then(|earlier| {
        let (old, new) = (earlier.header, &new.header);
        if old.cluster_id != new.cluster_id {
            Some(format!("of-{}", old.cluster_id.replace(|it: char| !it.is_ascii_alphanumeric(), "-")))
        } else if old.generation != new.generation {
            Some(format!("generation-{}", old.generation))
        } else {
            (old.includes_images && old.blobs > 0 && !new.includes_images).then(|| "with-images".to_owned())
        }
    });
    (file.to_owned(), suffix.map(|suffix| file.with_added_extension(suffix)))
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

fn inspect(file: &Path) -> Result<Report, Failure> {
    let (reading, checking) =
        (|| format!("reading {}", file.display()), || format!("checking {}", file.display()));
    let input = File::open(file).or_usage(reading)?;
    let bytes = input.metadata().or_usage(reading)?.len();
    let (header, _state, blobs) = backup::open(BufReader::new(input)).or_usage(checking)?;
    let included_blobs = blobs.verify().or_usage(checking)?;
    let seconds = header.taken_at_ms.div_euclid(1_000);
    let taken_at = date_time(Some(&prost_types::Timestamp { seconds, nanos: 0 }));
    Ok(Report { file: file.to_owned(), bytes, taken_at, header, included_blobs })
}

// === impl Report ===

impl Report {
    /// Returns how many blobs the backup should have included, but lacks.
    fn missing_blobs(&self) -> u64 {
        if self.header.includes_images { self.header.blobs.saturating_sub(self.included_blobs) } else { 0 }
    }

    fn to_text(&self) -> String {
        let Header { cluster_id, region, account, revision, version, .. } = &self.header;
        let Header { clusters, services, running_tasks, instances, .. } = &self.header;
        format!(
            "\
{file} is {verdict} backup from {taken_at}.
  cluster    {cluster_id}, {region}, account {account}
  contains   {clusters} clusters, {services} services, {running_tasks} running tasks, {instances} instances
  images     {images}
  revision   {revision}, by Berth {version}
",
            file = self.file.display(),
            verdict = if self.missing_blobs() == 0 { "a valid" } else { "an incomplete" },
            taken_at = self.taken_at,
            images = self.images(),
        )
    }

    fn images(&self) -> String {
        let Header { blobs, blob_bytes, includes_images, .. } = self.header;
        let amount = format!("{blobs} blobs of images and S3 objects, {} MiB", blob_bytes.div_ceil(1 << 20));
        match (includes_images, self.missing_blobs()) {
            _ if blobs == 0 => "none in the cluster".to_owned(),
            (false, _) => format!("not included: {amount}; `berth backup save --images` includes them"),
            (true, 0) => format!("included: {amount}"),
            (true, missing) => format!("included: {amount}, except {missing} that the cluster has lost"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_does_not_overwrite_one_that_has_more() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("b");
        let full =
            || Header { cluster_id: "a/1".into(), blobs: 2, includes_images: true, ..Header::default() };
        fs::write(&file, [backup::head(full(), b""), backup::end(2)].concat()).unwrap();
        for (header, included_blobs, written, kept) in [
            (full(), 2, "b", None),
            (full(), 1, "b.incomplete-1", None),
            (Header { includes_images: false, ..full() }, 0, "b", Some("b.with-images")),
            (Header { generation: 1, ..full() }, 2, "b", Some("b.generation-0")),
            (Header { cluster_id: "other".into(), ..full() }, 2, "b", Some("b.of-a-1")),
        ] {
            let new =
                Report { file: PathBuf::new(), bytes: 0, taken_at: String::new(), header, included_blobs };
            let expected = (dir.path().join(written), kept.map(|name| dir.path().join(name)));
            assert_eq!(destinations(&file, &new), expected);
        }
    }
}
