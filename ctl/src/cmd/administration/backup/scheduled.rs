//! The subcommands of `berth backup` for scheduled backups.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::backup::v1 as pb;
use clap::{Args, Subcommand};
use prost_types::Timestamp;
use tokio::time::Instant;

use super::passphrase::{self, SetPassphrase};
use super::store::StoreOptions;
use crate::cmd::monitoring::notify;
use crate::cmd::storage::volume;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::progress::Progress;
use crate::time::{date_time, parse_duration};
use crate::view::backup as view;
use crate::wait::POLL;
use crate::{api, input};

#[derive(Debug, Subcommand)]
pub(crate) enum Scheduled {
    /// Turn on scheduled backups, or change their settings
    Enable(Enable),
    /// Stop scheduled backups; nothing is deleted
    Disable,
    /// Replace the passphrase of all backups; the old one is not needed
    SetPassphrase(SetPassphrase),
    /// Show the newest backup of everything, or all backups of a volume
    #[command(visible_alias = "ls")]
    List {
        /// Volume name; the volume may have been deleted
        volume: Option<String>,
        /// List the backups of the state, keys, images, objects and audit trail
        #[arg(long, conflicts_with = "volume")]
        installation: bool,
    },
    /// Make backups now, and wait for them
    Run(Selection),
    /// Read backups back from the store, and check them
    Verify {
        #[command(flatten)]
        selection: Selection,
        /// Set damaged files aside, with the backups that need them, and start a new backup
        #[arg(long)]
        repair: bool,
    },
    /// Restore a volume and those saved with it; their tasks stop meanwhile, and the replaced data is kept as another volume
    Restore(Restore),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Without a passphrase, one is generated. Keep it outside the installation: no backup can be read without it.
Settings that are not given stay as they are.")]
pub(crate) struct Enable {
    /// https://HOST/BUCKET/PREFIX, s3://BUCKET/PREFIX for Amazon S3, or a folder that all controllers have mounted
    url: Option<String>,
    /// Time between backups, at least 5m [default: 1h]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    every: Option<Duration>,
    /// Time between verifications [default: 7d]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    verify_every: Option<Duration>,
    /// Days of which the last backup is kept [default: 7]
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Weeks of which the last backup is kept [default: 4]
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Months of which the last backup is kept [default: 6]
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Claim a store that another copy of this installation owns, whose backups then fail; also ends a drill
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Volume names [default: all volumes of all clusters, and the installation]
    volumes: Vec<String>,
    /// The state, keys, images, objects and audit trail
    #[arg(long)]
    installation: bool,
    /// How long to wait; the work continues after a timeout
    #[arg(long, value_parser = parse_duration, default_value = "24h", value_name = "TIME")]
    timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The volume whose backup is restored
    volume: String,
    /// ID of the backup [default: the newest that is not damaged]
    #[arg(conflicts_with = "at")]
    id: Option<String>,
    /// Take the last backup up to this time, such as 2026-03-01T12:00:00Z, or this long ago, such as 2h
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Restore as a new volume, and leave the original alone
    #[arg(long = "as", value_name = "NAME", conflicts_with = "into")]
    new: Option<String>,
    /// Replace the data of this other volume
    #[arg(long, value_name = "NAME")]
    into: Option<String>,
    /// Restore to this instance and bind the volume there, for example after its host was lost
    #[arg(long, value_name = "INSTANCE")]
    to: Option<String>,
    /// Do not restore the volumes that were saved at the same instant
    #[arg(long)]
    alone: bool,
    /// Delete the replaced data, for example if the disk has no room for it
    #[arg(long)]
    discard_current: bool,
    /// How long to wait; the restore continues after a timeout
    #[arg(long, value_parser = parse_duration, default_value = "24h", value_name = "TIME")]
    timeout: Duration,
}

// === impl Scheduled ===

impl Scheduled {
    pub(super) async fn run(&self, context: &Context) -> Result<Exit, Failure> {
        let (session, output) = (&context.connect()?, &context.output);
        match self {
            Self::Enable(enable) => show(context, &Box::pin(enable.run(context, session)).await?),
            Self::Disable => show(context, &session.client.call(pb::DisableBackupsRequest {}).await?),
            Self::SetPassphrase(set) => Box::pin(set.run(context, session)).await,
            Self::List { volume: None, installation: false } => {
                show(context, &session.client.call(pb::DescribeBackupsRequest {}).await?)
            }
            Self::List { volume, .. } => {
                let request = pb::ListRecoveryPointsRequest {
                    cluster: session.cluster.clone(),
                    volume: volume.clone().unwrap_or_default(),
                };
                let found = session.client.call(request).await?;
                let ids = || found.recovery_points.iter().map(|point| point.id.clone()).collect();
                let table = view::points(&found.recovery_points, context.now_unix_ms());
                output.result(&found, ids, || output.table(&table, "The store has no backup of it."))
            }
            Self::Run(selection) => Box::pin(selection.run(context, session, Default::default())).await,
            Self::Verify { selection, repair } => {
                let work = pb::StartBackupJobsRequest { verify: true, repair: *repair, ..Default::default() };
                Box::pin(selection.run(context, session, work)).await
            }
            Self::Restore(restore) => Box::pin(restore.run(context, session)).await,
        }
        .map(|()| Exit::Success)
    }
}

// === impl Enable ===

impl Enable {
    async fn run(&self, context: &Context, session: &Session) -> Result<pb::BackupsResponse, Failure> {
        let (mut store, mut generated) = (self.store.read(self.url.as_deref())?, None);
        let before = session.client.call(pb::DescribeBackupsRequest {}).await?.plan;
        let keeps_passphrase = store.passphrase.is_none()
            && before
                .as_ref()
                .zip(self.url.as_ref())
                .is_some_and(|(plan, url)| plan.url != url.trim_end_matches('/'));
        if before.is_none() {
            if self.url.is_none() {
                return Err(Failure::usage("name the store: `berth backup enable URL`"));
            }
            if store.passphrase.is_none() {
                store.passphrase = Some(input::value_of(
                    None,
                    Some(generated.insert(passphrase::generate(&passphrase::path(context)?)?)),
                )?);
            }
        }
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let request = pb::EnableBackupsRequest {
            store: Some(store),
            interval_seconds: self.every.map(seconds),
            verify_interval_seconds: self.verify_every.map(seconds),
            keep_daily: self.keep_daily,
            keep_weekly: self.keep_weekly,
            keep_monthly: self.keep_monthly,
            take_over: self.take_over,
        };
        let enabled = session.client.call(request).await?;
        if let Some(file) = generated {
            context.output.note(&format!(
                "The passphrase is in {file}. Copy it to a safe place: no backup can be read without it."
            ));
        }
        if keeps_passphrase {
            context.output.note("The passphrase stays the same. `berth backup set-passphrase` changes it.");
        }
        if self.take_over {
            context.output.note(
                "This installation has the store now. Backups that have failed are being repeated, and are listed as \
                 failed until then.",
            );
        }
        notify::offer(context, &session.client, "failed backups").await;
        Ok(enabled)
    }
}

// === impl Selection ===

impl Selection {
    async fn run(
        &self,
        context: &Context,
        session: &Session,
        work: pb::StartBackupJobsRequest,
    ) -> Result<(), Failure> {
        let (verify, deadline) = (work.verify, Instant::now() + self.timeout);
        let (is_all, cluster) = (self.volumes.is_empty() && !self.installation, session.cluster.clone());
        let of_volumes =
            pb::StartBackupJobsRequest { cluster, volumes: self.volumes.clone(), ..work.clone() };
        // The installation comes last, so that its state knows of the volumes' backups.
        let requests = [
            (is_all || !self.volumes.is_empty()).then_some(of_volumes),
            (is_all || self.installation)
                .then_some(pb::StartBackupJobsRequest { installation: true, ..work }),
        ];
        let (mut started, mut ended) = (BTreeSet::new(), pb::BackupsResponse::default());
        for request in requests.into_iter().flatten() {
            started.extend(session.client.call(request).await?.backups.into_iter().map(|it| it.repository));
            ended = wait(context, &session.for_waits(), &started, verify, deadline).await?;
        }
        show(context, &ended)?;
        let failure = |it: &pb::BackupStatus| {
            let (noun, error) =
                if verify { ("verification", &it.verify_error) } else { ("backup", &it.error) };
            (!error.is_empty()).then(|| format!("the {noun} of {} failed: {error}", view::name(it)))
        };
        let failures: Vec<String> = ended.backups.iter().filter_map(failure).collect();
        if failures.is_empty() { Ok(()) } else { Err(Failure::wait_failed(failures.join("\n"))) }
    }
}

// === impl Restore ===

impl Restore {
    async fn run(&self, context: &Context, session: &Session) -> Result<(), Failure> {
        if self.new.as_ref() == Some(&self.volume) {
            return Err(Failure::usage("--as needs another name; leave it out to restore in place"));
        }
        let request = pb::StartRestoreJobRequest {
            cluster: session.cluster.clone(),
            volume: self.volume.clone(),
            recovery_point_id: self.id.clone().unwrap_or_default(),
            at: self.at.as_deref().map(|text| instant(text, context.now_unix_ms())).transpose()?,
            target_volume: self.new.as_ref().or(self.into.as_ref()).cloned().unwrap_or_default(),
            overwrite: self.into.is_some(),
            container_instance: api::expand_instance_ids(session, self.to.as_slice())
                .await?
                .pop()
                .unwrap_or_default(),
            discard_current: self.discard_current,
            together: !self.alone,
        };
        let mut started = session.client.call(request).await?;
        let names = [std::slice::from_ref(&started.volume), &started.other_volumes].concat();
        let ended = volume::wait(context, session, &names, self.timeout).await?.volumes;
        let restored = ended.into_iter().find(|it| it.name == started.volume).and_then(|it| it.operation);
        // A damaged backup gives way to an earlier one.
        let is_other = |id: &String| started.recovery_point.as_ref().is_some_and(|point| point.id != *id);
        if let Some(id) = restored.map(|operation| operation.checksum).filter(is_other) {
            let request = pb::ListRecoveryPointsRequest {
                cluster: session.cluster.clone(),
                volume: self.volume.clone(),
            };
            started.recovery_point =
                session.client.call(request).await?.recovery_points.into_iter().find(|it| it.id == id);
        }
        let time = date_time(started.recovery_point.as_ref().and_then(|point| point.created_at.as_ref()));
        let line = |name| format!("Volume {name} now has the data of {time}.");
        context.output.result(
            &started,
            || vec![started.volume.clone()],
            || Vec::from_iter(names.iter().map(line)).join("\n"),
        )
    }
}

fn show(context: &Context, response: &pb::BackupsResponse) -> Result<(), Failure> {
    let names = || response.backups.iter().map(|status| status.repository.clone()).collect();
    context
        .output
        .result(response, names, || view::overview(response, &context.output, context.now_unix_ms()))
}

/// Waits until the requested work on these repositories has ended, and returns their status.
async fn wait(
    context: &Context,
    session: &Session,
    repositories: &BTreeSet<String>,
    verify: bool,
    deadline: Instant,
) -> Result<pb::BackupsResponse, Failure> {
    let doing = if verify { "verifying" } else { "backing up" };
    let mut progress = Progress::start(&context.output, doing);
    loop {
        let mut response = session.client.call(pb::DescribeBackupsRequest {}).await?;
        response.backups.retain(|status| repositories.contains(&status.repository));
        let pending =
            response.backups.iter().filter(|it| if verify { it.verify_pending } else { it.backup_pending });
        let lines: Vec<String> =
            pending.take(10).map(|status| format!("{doing} {}", view::name(status))).collect();
        if lines.is_empty() {
            return Ok(response);
        }
        if !verify && response.plan.is_none_or(|plan| !plan.enabled) {
            return Err(Failure::wait_failed("backups were disabled meanwhile"));
        }
        if Instant::now() >= deadline {
            return Err(Failure::timed_out(format!("still {}", lines.join(", ")))
                .hint("it continues; see `berth backup list`"));
        }
        progress.update_all(&lines);
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the end of the second that `text` names, because lists show times without their fractions.
pub(crate) fn instant(text: &str, now_unix_ms: i64) -> Result<Timestamp, Failure> {
    let ago =
        parse_duration(text).ok().and_then(|ago| (now_unix_ms / 1_000).checked_sub_unsigned(ago.as_secs()));
    let time = ago.map(|seconds| Timestamp { seconds, nanos: 0 }).or_else(|| text.parse().ok());
    let time = time.ok_or_else(|| {
        Failure::usage("--at needs a time such as 2026-03-01T12:00:00Z, or an age such as 2h")
    })?;
    Ok(if time.nanos == 0 { Timestamp { nanos: 999_000_000, ..time } } else { time })
}
