//! `berth volume`: persistent volumes.

use std::path::PathBuf;
use std::time::Duration;

use berth_proto::volume::v1 as pb;
use clap::Subcommand;
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::names::short;
use crate::progress::Progress;
use crate::time::parse_duration;
use crate::wait::POLL;
use crate::{api, view};

mod label;
mod transfer;

const DELETE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Manage persistent volumes
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A persistent volume lives on one container instance, and its tasks run there. Berth does not replicate it.

Examples:
  berth volume backup shop_db db.tar
  berth volume move shop_db --to 3f2a91c0b7e4
  berth volume restore shop_db db.tar")]
pub(crate) enum Volume {
    /// List volumes
    #[command(visible_alias = "ls")]
    List,
    /// Show a volume's instance, writers and last operation
    Describe {
        /// Volume names
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Move a volume to another instance; its tasks stop for the last changes
    Move {
        /// Volume name
        name: String,
        /// Target instance; by default the one with the most free memory that fits
        #[arg(long, value_name = "INSTANCE")]
        to: Option<String>,
        /// How long to wait; the move continues after a timeout
        #[arg(long, value_parser = parse_duration, default_value = "24h", value_name = "TIME")]
        timeout: Duration,
    },
    /// Save a volume as a tar archive with checksums; its tasks stop during the copy
    Backup {
        /// Volume name
        name: String,
        /// File to write
        file: PathBuf,
        /// Keep the tasks running; not safe for databases
        #[arg(long)]
        live: bool,
    },
    /// Replace a volume's content with an archive, and keep the old content; its tasks stop meanwhile
    Restore {
        /// Volume name
        name: String,
        /// File written by `berth volume backup`
        file: PathBuf,
        /// Restore to this instance and bind the volume there, for example after its host was lost
        #[arg(long, value_name = "INSTANCE")]
        to: Option<String>,
        /// Accept the backup of another volume
        #[arg(long)]
        force: bool,
    },
    /// Keep the data of a volume whose host's disk was rolled back, and resume its backups
    Accept {
        /// Volume name
        name: String,
    },
    /// Cancel a move, backup or restore
    Cancel {
        /// Volume name
        name: String,
    },
    /// Unbind a volume from its instance, so that its tasks can start elsewhere WITHOUT the data
    Release {
        /// Volume name
        name: String,
        /// Bind it to the data that this instance has
        #[arg(long, value_name = "INSTANCE")]
        to: Option<String>,
        /// Accept an instance that has no data for it, or is not connected
        #[arg(long)]
        force: bool,
    },
    /// Delete an unused volume and its data; files under a host path are kept
    #[command(visible_alias = "rm")]
    Delete {
        /// Volume name
        name: String,
    },
}

/// Returns the names of the persistent volumes on the given container instances.
pub(crate) async fn on_instances(session: &Session, instances: &[String]) -> Result<Vec<String>, Failure> {
    let volumes = describe(session, Vec::new()).await?.volumes.into_iter();
    let there = volumes
        .filter(|volume| instances.iter().any(|id| short(id) == short(&volume.container_instance_arn)));
    Ok(there.map(|volume| volume.name).collect())
}

/// Splits the named volumes into those that are on `instances` and are not being moved, and the others.
pub(crate) async fn split_unmoved(
    session: &Session,
    names: Vec<String>,
    instances: &[String],
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let mut volumes = describe(session, Vec::new()).await?.volumes;
    volumes.retain(|volume| {
        let is_moving =
            volume.operation.as_ref().is_some_and(|it| it.r#type == "MOVE" && it.status != "SUCCEEDED");
        !is_moving && instances.iter().any(|id| short(id) == short(&volume.container_instance_arn))
    });
    Ok(names.into_iter().partition(|name| volumes.iter().any(|volume| volume.name == *name)))
}

/// Shows the progress of the operations on the named volumes until all have ended. Returns an error if an operation
/// failed.
pub(crate) async fn wait(
    context: &Context,
    session: &Session,
    names: &[String],
    timeout: Duration,
) -> Result<pb::VolumesResponse, Failure> {
    if names.is_empty() {
        return Ok(pb::VolumesResponse::default());
    }
    let (session, deadline) = (session.for_waits(), Instant::now() + timeout);
    let mut progress = Progress::start(&context.output, &format!("waiting for {}", names.join(", ")));
    loop {
        // List all volumes, because describing a deleted volume by name would be an error.
        let mut response = describe(&session, Vec::new()).await?;
        response.volumes.retain(|volume| names.contains(&volume.name));
        let operations: Vec<_> =
            response.volumes.iter().filter_map(|it| Some((&it.name, it.operation.as_ref()?))).collect();
        let lines: Vec<_> = operations.iter().map(|(name, it)| progress_line(name, it)).collect();
        if response.volumes.iter().all(|volume| volume.status != "BUSY") {
            if let Some((name, failed)) =
                operations.iter().find(|(_, operation)| operation.status == "FAILED")
            {
                return Err(Failure::wait_failed(format!(
                    "the {} of {name} failed: {}",
                    failed.r#type.to_lowercase(),
                    failed.message
                )));
            }
            for (line, (_, operation)) in lines.iter().zip(&operations) {
                let checksum = if operation.checksum.is_empty() { "" } else { ", SHA-256 " };
                progress.print_above(
                    format!("{line}{checksum}{}. {}", operation.checksum, operation.message).trim_end(),
                );
            }
            return Ok(response);
        }
        progress.update_all(&lines);
        if Instant::now() >= deadline {
            let failure =
                Failure::timed_out(format!("still in progress after {timeout:?}: {}", lines.join("; ")));
            return Err(failure.hint("it continues; see `berth volume describe` and `berth volume cancel`"));
        }
        tokio::time::sleep(POLL).await;
    }
}

// === impl Volume ===

impl Volume {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = &context.connect()?;
        let (client, cluster, output) = (&session.client, session.cluster.clone(), &context.output);
        let response = match self {
            Self::List => describe(session, Vec::new()).await?,
            Self::Describe { names: wanted } => {
                let response = describe(session, wanted).await?;
                let details: Vec<_> = response.volumes.iter().map(view::volume::details).collect();
                output.result(
                    &response,
                    || names(&response),
                    || render_all(&details, output.render_options()),
                )?;
                return Ok(Exit::Success);
            }
            Self::Move { name, to, timeout } => {
                let container_instance = instance(session, to).await?;
                let moving = client.call(pb::MoveVolumeRequest { cluster, name, container_instance }).await?;
                wait(context, session, &names(&moving), timeout).await?
            }
            Self::Backup { name, file, live } => {
                transfer::backup(context, session, pb::BackupVolumeRequest { cluster, name, live }, &file)
                    .await?;
                return Ok(Exit::Success);
            }
            Self::Restore { name, file, to, force } => {
                if !force {
                    label::check(&file, &name)?;
                }
                let container_instance = instance(session, to).await?;
                let request =
                    pb::RestoreVolumeRequest { cluster, name, container_instance, data: Vec::new() };
                transfer::restore(context, session, request, &file).await?
            }
            Self::Accept { name } => client.call(pb::AcceptVolumeRequest { cluster, name }).await?,
            Self::Cancel { name } => client.call(pb::CancelVolumeOperationRequest { cluster, name }).await?,
            Self::Release { name, to, force } => {
                let container_instance = instance(session, to).await?;
                let is_checked = !force && !container_instance.is_empty();
                let request = pb::ReleaseVolumeRequest { cluster, name, container_instance, force };
                let released = client.for_transfers().call(request).await?;
                output.note(if is_checked {
                    "No data was copied or deleted. The next task uses what that instance has."
                } else {
                    "No data was copied or deleted. The next task uses what its instance has, or an empty volume."
                });
                output.note(
                    "A machine of a group that no longer has a volume can be deleted, with the old copy.",
                );
                released
            }
            Self::Delete { name } => {
                let deleting = client
                    .call(pb::DeleteVolumeRequest { cluster, name: name.clone(), data_folder: true })
                    .await?;
                wait(context, session, &names(&deleting), DELETE_TIMEOUT).await?;
                output.note(&format!("Deleted volume {name}."));
                return Ok(Exit::Success);
            }
        };
        let table = view::volume::table(&response.volumes, context.now_unix_ms());
        output.result(
            &response,
            || names(&response),
            || output.table(&table, "The cluster has no persistent volumes."),
        )?;
        Ok(Exit::Success)
    }
}

fn progress_line(name: &str, operation: &pb::VolumeOperation) -> String {
    // A deletion passes through the phases of a copy, but copies nothing.
    if operation.r#type == "DELETE" {
        format!("{name}: deleting")
    } else {
        format!("{name}: {}", view::volume::operation(operation))
    }
}

async fn describe(session: &Session, names: Vec<String>) -> Result<pb::VolumesResponse, Failure> {
    session
        .client
        .call(pb::DescribeVolumesRequest { cluster: session.cluster.clone(), names, ..Default::default() })
        .await
}

async fn instance(session: &Session, given: Option<String>) -> Result<String, Failure> {
    Ok(api::expand_instance_ids(session, given.as_slice()).await?.pop().unwrap_or_default())
}

fn names(response: &pb::VolumesResponse) -> Vec<String> {
    response.volumes.iter().map(|volume| volume.name.clone()).collect()
}
