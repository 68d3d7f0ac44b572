//! `berth backup`: the state of the cluster as a file.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use berth_process::backup::{self, Header};
use berth_proto::admin::v1::SaveBackupRequest;
use clap::Subcommand;
use serde::Serialize;

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _, from_status};
use crate::time::date_time;

/// Backups: the state of the cluster as a file
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A backup contains the replicated state, including encrypted secrets and access keys, but no container logs,
metrics or volume data. Back up controller.json too: a restore needs it.

Examples:
  berth backup save berth.backup
  berth backup inspect berth.backup

To restore it, start one controller without data:
  berth-controller ... --restore berth.backup")]
pub(crate) enum Backup {
    /// Save a backup of the running cluster
    Save {
        /// Output file; overwritten if it exists
        file: PathBuf,
    },
    /// Verify a backup and summarise its contents
    Inspect {
        /// The backup
        file: PathBuf,
    },
}

/// A backup as `inspect` and `save` show it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    file: &'a Path,
    bytes: usize,
    taken_at: String,
    #[serde(flatten)]
    header: Header,
}

// === impl Backup ===

impl Backup {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (file, bytes) = match &self {
            Self::Save { file } => (file, save(context, file).await?),
            Self::Inspect { file } => {
                (file, fs::read(file).or_usage(|| format!("reading {}", file.display()))?)
            }
        };
        let (header, _state) = backup::read(&bytes).or_usage(|| format!("checking {}", file.display()))?;
        let seconds = header.taken_at_ms.div_euclid(1_000);
        let taken_at = date_time(Some(&prost_types::Timestamp { seconds, nanos: 0 }));
        let report = Report { file, bytes: bytes.len(), taken_at, header };
        context.output.document(&report, || vec![file.display().to_string()], || report.for_people())?;
        Ok(Exit::Success)
    }
}

/// Writes a backup beside the file and puts it in its place once it is whole.
async fn save(context: &Context, file: &Path) -> Result<Vec<u8>, Failure> {
    let mut parts = context.connect()?.client.open(SaveBackupRequest {}).await?;
    let mut bytes = Vec::new();
    while let Some(part) = parts.message().await.map_err(|status| from_status(&status))? {
        bytes.extend_from_slice(&part.data);
    }
    backup::read(&bytes).or_usage(|| "verifying the downloaded backup".to_owned())?;
    let draft = file.with_added_extension("tmp");
    // It has sealed secrets and the names of everything.
    let opened = File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft);
    opened
        .and_then(|mut opened| opened.write_all(&bytes).and_then(|()| opened.sync_all()))
        .and_then(|()| fs::rename(&draft, file))
        .or_usage(|| format!("writing {}", file.display()))?;
    Ok(bytes)
}

// === impl Report ===

impl Report<'_> {
    fn for_people(&self) -> String {
        let Header { cluster_id, region, account, revision, version, .. } = &self.header;
        let Header { clusters, services, running_tasks, instances, .. } = &self.header;
        format!(
            "\
{file} is a valid backup from {taken_at}.
  cluster    {cluster_id}, {region}, account {account}
  contains   {clusters} clusters, {services} services, {running_tasks} running tasks, {instances} instances
  revision   {revision}, by Berth {version}
",
            file = self.file.display(),
            taken_at = self.taken_at,
        )
    }
}
