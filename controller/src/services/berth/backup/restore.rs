//! The leader's jobs that start recoveries, and restore volumes from their repositories.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use berth_backup::protocol::{self, Request};
use berth_backup::repository::Point;
use berth_proto::agent::v1::volume_access::Action;
use berth_state::backup::view;
use berth_state::state::View;
use berth_types::backup::{Command, Subject, Work};
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::volume::{Method, Operation, Phase, Progress, Step, Volume};
use berth_validation::backup::recovery::{self, Uptime};
use futures::future::try_join_all;
use parking_lot::Mutex;

use super::choice::Choice;
use super::relay::{Relay, out_of_turn};
use super::vault::Vault;
use super::{ask_store, one_line, point};
use crate::api::handlers::Shared;
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::services::berth::volume::access;
use crate::services::berth::volume::access::Failure;
use crate::services::berth::volume::operation;
use crate::services::berth::volume::operation::retry;
use crate::services::berth::volume::worker::{Operations, Runner};

const PERIOD: Duration = Duration::from_secs(2);

/// Starts recoveries, and reports overdue backups. It is a job and not a planner, because it reads all regions.
pub(super) struct Recoveries {
    shared: Arc<Shared>,
    uptime: Mutex<Uptime>,
}

pub(super) type Restores = Operations<FromRepository>;
pub(super) struct FromRepository;

impl Worker for Recoveries {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { shared: Arc::clone(job.handlers.shared()), uptime: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        // A long backoff would look like a time without a quorum, and postpone every recovery.
        Settings { backoff: (PERIOD, PERIOD), ..Settings::new("volume-recovery", PERIOD) }
    }

    fn keys(&self, whole: &View, _: Timestamp) -> Vec<WholeRegion> {
        whole.backup_plan().iter().map(|_| WholeRegion).collect()
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        let Ok(whole) = self.shared.installation().await else {
            return Outcome::quiescent("there is no quorum");
        };
        self.uptime.lock().observe(self.shared.now());
        let (uptime, mut ids) = (*self.uptime.lock(), Ids::from_seed(self.shared.parts.entropy.u128()));
        let mut outcome = Outcome::quiescent("no recovery is due");
        for command in berth_process::compute::run(move || recovery::plan(&whole, uptime, &mut ids)).await {
            if let Err(error) = self.shared.commit(command).await {
                outcome = Outcome::failed(error);
            }
        }
        outcome
    }
}

impl Runner for FromRepository {
    const NAME: &'static str = "volume-restore";

    fn is_due(operation: &Operation, _: Timestamp) -> bool {
        operation.method.reads_repository()
    }

    async fn run(job: &operation::Job) -> Result<(), Failure> {
        job.supervise(Box::pin(async {
            let ended = restore(job).await.map_err(|failure| Failure::Permanent(one_line(&failure)));
            if job.operation.method == Method::Recovery {
                let message = ended.as_ref().map_or_else(ToString::to_string, Clone::clone);
                let subject = view::subject(&job.view(), &job.volumes[0]);
                // The operation's own event has the same text, so a lost notification must not fail it.
                let _ = job
                    .shared
                    .commit(Command::Recovered { subject, has_succeeded: ended.is_ok(), message }.into())
                    .await;
            }
            ended
        }))
        .await
    }
}

/// Returns what the operator should know about the result.
async fn restore(job: &operation::Job) -> Result<String, Failure> {
    if job.operation.phase == Phase::CleaningUp {
        return Ok(supersede_backups(job).await);
    }
    let vaults = job.volumes.iter().map(|volume| Vault::open(&job.shared, &source(job, volume)));
    let vaults = vaults.collect::<io::Result<Vec<Vault>>>()?;
    job.await_stop().await?;
    let (mut choice, mut notes) = (Choice::of(job, &vaults).await?, Vec::new());
    let chosen = loop {
        let chosen = choice.points()?;
        *job.progress.lock() =
            Progress { copied_bytes: 0, total_bytes: chosen.iter().map(|it| it.summary.bytes).sum() };
        let unpacked = retry(|| Box::pin(unpack(job, &vaults, &chosen))).await;
        if !matches!(unpacked, Ok(Some(_))) {
            for volume in &job.volumes {
                notes.extend(job.record_kept(volume).await?);
            }
        }
        let Some((index, cause)) = unpacked? else { break chosen };
        let subject = source(job, &job.volumes[index]);
        if view::entry(&job.shared.parts.consensus.view(), &subject)
            .is_some_and(|it| it.status.verify.failures == 0)
        {
            // The verification reports the damage until it is repaired. If the request is lost, a scheduled one does.
            let request = Command::Request { subjects: vec![subject], work: Work::Verify, repairs: false };
            let _ = job.shared.commit(request.into()).await;
        }
        choice.skip(index, &chosen[index], &cause)?;
    };
    for (volume, point) in job.volumes.iter().zip(&chosen) {
        job.record_for(std::slice::from_ref(volume), Step::Verify(point.id.clone())).await?;
    }
    let oldest = Timestamp::from_unix_ms(chosen.iter().map(|point| point.at_ms).min().unwrap_or_default());
    notes.insert(0, format!("The data is from {}.", oldest.to_message()));
    notes.insert(1, choice.warning());
    let is_back =
        job.operation.from.is_some_and(|host| job.view().instance(host).is_some_and(|it| it.connected));
    if job.operation.method == Method::Recovery && is_back {
        return Err(Failure::Permanent(
            "Its host has returned, so the newer data there stays in use.".to_owned(),
        ));
    }
    let is_own = |volume: &Volume| source(job, volume) == view::subject(&job.view(), volume);
    notes.push(job.bind_restored(job.volumes.iter().all(is_own).then_some(oldest)).await?);
    notes.push(supersede_backups(job).await);
    notes.retain(|note| !note.is_empty());
    Ok(notes.join(" "))
}

/// Returns the subject whose backup a volume gets.
fn source(job: &operation::Job, volume: &Volume) -> Subject {
    let name = match &job.operation.method {
        Method::Backup { of, .. } if job.volumes.len() == 1 => of,
        _ => &volume.name,
    };
    Subject::Volume(job.view().region().cloned(), volume.cluster.clone(), name.clone())
}

/// Replaces the files of all volumes, once all backups are unpacked beside them. If a backup is damaged, it replaces none,
/// and returns the index of that volume and the cause.
async fn unpack(
    job: &operation::Job,
    vaults: &[Vault],
    points: &[Point],
) -> Result<Option<(usize, String)>, Failure> {
    let mut relays = Vec::new();
    for (index, (volume, point)) in job.volumes.iter().zip(points).enumerate() {
        // An earlier leader may have restored the volume.
        if job.is_enclosed(volume) || volume.active_operation().is_some_and(|it| it.checksum == point.id) {
            continue;
        }
        let task = protocol::Job::Restore {
            tree: point.summary.tree.clone(),
            is_concurrent: true,
            concurrent_reads: Some(protocol::CONCURRENT_READS),
        };
        let open = |input| {
            access::open_request(&job.shared, job.operation.to, job.replacing(volume, Action::Restore), input)
        };
        relays.push((index, Relay::start(&vaults[index], &task, open)?));
    }
    let (count, mut staged) = (|bytes| job.progress.lock().copied_bytes += bytes as u64, Vec::new());
    for (index, mut relay) in relays {
        match relay.next(&count).await? {
            Some(Request::Staged) => staged.push(relay),
            Some(Request::Damaged(cause)) => {
                // The host removes what it has unpacked before it ends, and must not do so during the next attempt.
                for mut ending in staged.into_iter().chain([relay]) {
                    ending.end_input();
                    let _ = ending.next(&drop).await;
                }
                return Ok(Some((index, one_line(&cause))));
            }
            Some(_) => return Err(out_of_turn()),
            // An agent of version 0.4 replaces the files without asking.
            None => {}
        }
    }
    try_join_all(staged.iter_mut().map(async |relay| {
        relay.respond(None)?;
        relay.next(&drop).await?.map_or(Ok(()), |_| Err(out_of_turn()))
    }))
    .await?;
    for volume in job.volumes.iter().filter(|volume| job.is_enclosed(volume)) {
        job.adopt(volume).await?;
    }
    Ok(None)
}

/// Makes the restored data the head of each volume's history. Otherwise the next recovery or rebuild would bring back the
/// data that was replaced or skipped. Returns a warning if that is not done yet.
async fn supersede_backups(job: &operation::Job) -> String {
    let (whole, region, now) = (job.shared.parts.consensus.view(), job.view(), job.shared.now());
    let mut outdated = Vec::new();
    for volume in &job.volumes {
        let Some(entry) = view::entry(&whole, &view::subject(&region, volume)) else { continue };
        // The data of another volume is in another repository, so only a backup can save it in this one.
        if source(job, volume) == entry.subject {
            match ask_store(Box::pin(record_again(job, &entry, now))).await {
                Ok(()) => continue,
                Err(status) => {
                    tracing::info!(error = status.message(), subject = %entry.subject, "a restore was not recorded as a backup")
                }
            }
        }
        outdated.push(entry);
    }
    job.replace_backups(outdated).await
}

/// Records the files that a volume has got as a backup of the instant `now`. No data is copied.
async fn record_again(job: &operation::Job, entry: &view::Entry<'_>, now: Timestamp) -> io::Result<()> {
    let vault = Vault::open(&job.shared, &entry.subject)?;
    let id = entry.volume.and_then(|(_, volume)| volume.active_operation()).map(|it| it.checksum.clone());
    let mut points = vault.points().await?;
    if job.operation.method == Method::Recovery && points.last().map(|newest| &newest.id) == id.as_ref() {
        return Ok(());
    }
    points.retain(|point| Some(&point.id) == id.as_ref());
    let mut restored = points.pop().ok_or_else(|| io::Error::other("the restored backup has expired"))?;
    restored.together.retain(|name| job.volumes.iter().any(|volume| volume.name == *name));
    let summary = protocol::Summary { method: protocol::Method::Stopped, added_bytes: 0, ..restored.summary };
    let again = Point { at_ms: now.unix_ms(), summary, together: restored.together, ..Point::default() };
    let point = Some(point(&vault.record(&job.shared, again, id).await?));
    let (subject, url, served) = (entry.subject.clone(), vault.plan.url, entry.status.backup.served);
    let report = Command::Report { subject, work: Work::Backup, url, served, point, error: String::new() };
    job.shared.commit(report.into()).await.map(drop).map_err(io::Error::other)
}
