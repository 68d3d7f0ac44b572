//! `berth install --restore`: the first controller starts from a backup instead of empty. The leader then restores the
//! volumes by itself, so this only waits for them and their services.

use std::time::Duration;

use berth_process::identity::ClusterIdentity;
use berth_proto::backup::v1::{DescribeBackupsRequest, Store};
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::host::Host;
use super::keys::Keys;
use super::plan::Step;
use super::steps::Work;
use crate::cmd::administration::backup::scheduled::instant;
use crate::cmd::administration::backup::store::StoreOptions;
use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::inventory::Inventory;
use crate::profile::Profiles;
use crate::progress::Progress;
use crate::time::{span_ms, unix_ms};
use crate::view::backup;

/// What the first controller gets instead of `--bootstrap`.
pub(super) const FLAG: &str = " --restore /var/lib/berth-controller/state.berth-backup";
/// How long all remaining volumes must be stuck before the command gives up. A host may still be starting.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// How long the command waits for the next service to run, and how long while tasks are starting, which includes pulls.
const NEXT_SERVICE_WITHIN: Duration = Duration::from_secs(120);
const NEXT_START_WITHIN: Duration = Duration::from_secs(900);

#[derive(Debug, Args)]
pub(super) struct RestoreOptions {
    /// Rebuild the installation on these blank hosts, from the store of `berth backup enable`
    #[arg(long, value_name = "URL")]
    restore: Option<String>,
    /// Rehearse the restore: leave the store, schedules, certificates and virtual IPs to the original installation
    #[arg(long, requires = "restore")]
    drill: bool,
    /// Restore the last backups up to this time, such as 2026-03-01T12:00:00Z, or this long ago, such as 2h
    #[arg(long, requires = "restore", value_name = "TIME")]
    at: Option<String>,
    /// The history to restore, if a copy or a rollback has left several; the command lists them
    #[arg(long, requires = "restore", value_name = "ID")]
    history: Option<String>,
    #[command(flatten)]
    store: StoreOptions,
}

pub(super) struct Restore {
    store: Store,
    is_drill: bool,
    at_ms: Option<i64>,
    history: Option<String>,
}

/// What `berth-controller fetch-backup` prints.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fetched {
    keys: ClusterIdentity,
    taken_at_ms: i64,
    lacks: String,
    /// Absent if the controller is older than 0.5.0, and so has ignored `--at`.
    damage: Option<String>,
    /// False if the controller is older than 0.7.0, and so has ignored `--history`.
    #[serde(default)]
    knows_histories: bool,
}

/// Checks that the restore replaces nothing, and forgets the former hosts unless it continues an earlier run.
pub(super) fn begin(hosts: &[Host], is_running: bool, inventory: &mut Inventory) -> Result<(), Failure> {
    match hosts.iter().find(|host| !host.facts.installation.is_empty() || host.facts.controller_data) {
        Some(_) if inventory.restoring => return Ok(()),
        Some(host) => {
            return Err(Failure::rejected(format!("{} already has Berth's data", host.destination())).hint(
                "--restore needs blank hosts. A host that has survived may have newer data than the backup; see \
                 docs/operate/backups.md",
            ));
        }
        None if is_running => {
            return Err(Failure::rejected("the installation of this profile is still running")
                .hint("to rehearse a restore, add --drill and --profile NAME"));
        }
        None => {}
    }
    // The restored state has its own access mode.
    *inventory =
        Inventory { restoring: true, secured: true, ssh: inventory.ssh.clone(), ..Inventory::default() };
    Ok(())
}

/// Waits until every volume is back and every service runs, or the rest needs the operator.
pub(super) async fn finish(
    context: &Context,
    session: &Session,
    inventory: Inventory,
) -> Result<(), Failure> {
    let (mut progress, mut hopeful_at) =
        (Progress::start(&context.output, "restoring the volumes"), Instant::now());
    let (waiting, others) = loop {
        let all = session.client.call(DescribeBackupsRequest {}).await?.backups;
        let (waiting, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|status| status.awaits_restore);
        if let Some(next) = waiting.iter().find(|status| status.recovery_error.is_empty()) {
            progress.update(&format!("restoring {}; volumes left: {}", backup::name(next), waiting.len()));
            hopeful_at = Instant::now();
        } else if waiting.is_empty() || hopeful_at.elapsed() >= STUCK_AFTER {
            break (waiting, others);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    Inventory { restoring: false, ..inventory }.store(context)?;
    if !waiting.is_empty() {
        let lines: Vec<String> = waiting.iter().flat_map(backup::errors).collect();
        return Err(Failure::wait_failed(format!(
            "the installation is restored, but some services wait for their data:\n{}",
            lines.join("\n")
        ))
        .hint("the controllers keep trying. `berth backup list NAME` shows the backups of a volume; see docs/operate/backups.md"));
    }
    progress.done("the volumes are restored");
    // An unused volume without a backup is no failure, but the operator should know that it is gone.
    others.iter().flat_map(backup::errors).for_each(|line| context.output.note(&line));
    Box::pin(await_services(context)).await
}

async fn await_services(context: &Context) -> Result<(), Failure> {
    let mut progress = Progress::start(&context.output, "starting the services");
    let (mut fewest, mut advanced_at) = (usize::MAX, Instant::now());
    loop {
        let (lines, is_starting) = Box::pin(super::unready::services(context)).await?;
        if lines.is_empty() {
            progress.done("the services run");
            return Ok(());
        }
        if lines.len() < fewest {
            (fewest, advanced_at) = (lines.len(), Instant::now());
        }
        if advanced_at.elapsed() >= if is_starting { NEXT_START_WITHIN } else { NEXT_SERVICE_WITHIN } {
            let text =
                format!("the installation is restored, but some services do not run:\n{}", lines.join("\n"));
            return Err(Failure::wait_failed(text)
                .hint("`berth service events NAME` has the details. The controllers keep trying, up to six minutes apart; \
                 `berth service update NAME --force-new-deployment` tries at once"));
        }
        progress.update(&format!("starting the services; left: {}", lines.len()));
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

// === impl RestoreOptions ===

impl RestoreOptions {
    pub(super) fn is_set(&self) -> bool {
        self.restore.is_some()
    }

    pub(super) fn read(&self, inventory: &Inventory, now_unix_ms: i64) -> Result<Option<Restore>, Failure> {
        let store = self.store.read(self.restore.as_deref())?;
        match &self.restore {
            None if inventory.restoring && !inventory.bootstrapped => {
                Err(Failure::usage("an earlier run began a restore").hint("repeat it with --restore URL"))
            }
            None if store != Store::default() => {
                Err(Failure::usage("the options of a backup store need --restore URL"))
            }
            None => Ok(None),
            Some(_) if store.passphrase.is_none() => {
                Err(Failure::usage("--restore needs the passphrase of the backups")
                    .hint("give --passphrase-file FILE, or set BERTH_BACKUP_PASSPHRASE"))
            }
            Some(_) => {
                let at = self.at.as_deref().map(|text| instant(text, now_unix_ms)).transpose()?;
                Ok(Some(Restore {
                    store,
                    is_drill: self.drill,
                    at_ms: at.as_ref().map(unix_ms),
                    history: self.history.clone(),
                }))
            }
        }
    }
}

// === impl Restore ===

impl Restore {
    pub(super) fn preview(&self) -> String {
        format!(
            "The keys, the state and the volumes would come from {}, which a dry run does not read.",
            self.store.url
        )
    }

    /// Downloads the backup to the first controller's host, unless it is there, and stores the keys on this machine.
    pub(super) async fn fetch(
        &self,
        context: &Context,
        work: &[Work<'_>],
        (keys, profile): (&Keys, &str),
        controllers: &[String],
    ) -> Result<(), Failure> {
        let first = work
            .iter()
            .find(|one| one.changes.controller.as_ref().is_some_and(|it| it.step == Step::Bootstrap));
        let Some(host) = first.map(|one| one.host).filter(|host| !host.facts.controller_data) else {
            return Ok(());
        };
        let progress = Progress::start(&context.output, "reading the backup");
        let Store { url, region, ca, access_key_id, secret_access_key, passphrase } = &self.store;
        let order = json!({
            "url": url,
            "access": { "region": region, "ca": ca, "accessKeyId": access_key_id, "secretAccessKey": secret_access_key },
            "passphrase": passphrase,
            "installation": keys.installation,
            "isDrill": self.is_drill,
            "atMs": self.at_ms,
            "history": self.history,
        });
        let printed = host.fetch_backup(order.to_string().as_bytes()).await?;
        let fetched: Fetched = serde_json::from_str(printed.lines().last().unwrap_or_default())
            .map_err(|_| Failure::rejected(format!("{} did not return the keys", host.destination())))?;
        if self.history.is_some() && !fetched.knows_histories {
            return Err(Failure::rejected("--history needs a package of version 0.7.0 or later"));
        }
        match fetched.damage {
            None if self.at_ms.is_some() => {
                return Err(Failure::rejected("--at needs a package of version 0.5.0 or later"));
            }
            Some(damage) if !damage.is_empty() => {
                context.output.note(&format!("An earlier backup is used, because {damage}."))
            }
            _ => {}
        }
        store_keys(keys, fetched.keys, controllers)?;
        let mut profiles = Profiles::load(&context.home)?;
        profiles.profiles.get_mut(profile).into_iter().for_each(|old| old.endpoints.clear());
        profiles.store(&context.home)?;
        progress
            .done(&format!("the state is from {} ago", span_ms(context.now_unix_ms() - fetched.taken_at_ms)));
        if !fetched.lacks.is_empty() {
            context.output.note(&format!("The backup is incomplete: {}", fetched.lacks));
        }
        Ok(())
    }
}

/// Keys on this machine stay if they were rotated after the backup.
fn store_keys(keys: &Keys, saved: ClusterIdentity, controllers: &[String]) -> Result<(), Failure> {
    let writing = || format!("writing the keys into {}", keys.directory.display());
    saved.write_all(&keys.directory).or_usage(writing)?;
    let updated = ClusterIdentity::update(&keys.directory, |own| {
        let newest = if own.history.generation > saved.history.generation { own } else { saved };
        Ok(ClusterIdentity { endpoints: controllers.to_vec(), ..newest })
    });
    updated.or_usage(writing)?.map(drop)
}
