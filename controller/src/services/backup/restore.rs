//! The leader's jobs that start recoveries, and restore volumes from their repositories.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use berth_backup::protocol;
use berth_backup::repository::Point;
use berth_model::backup::validate::recovery::{self, Uptime};
use berth_model::backup::{Command, Subject, Work, view};
use berth_model::core::id::Ids;
use berth_model::core::time::Timestamp;
use berth_model::state::View;
use berth_model::volume::{Method, Operation, Phase, Step, Volume};
use berth_proto::agent::v1::volume_access::Action;
use parking_lot::Mutex;

use super::relay::{Relay, out_of_turn};
use super::vault::Vault;
use super::{one_line, point};
use crate::api::handlers::Shared;
use crate::job::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::services::volume::access::{self, Failure};
use crate::services::volume::operation::{self, retry};
use crate::services::volume::worker::{Operations, Runner};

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
        for command in crate::threads::compute::run(move || recovery::plan(&whole, uptime, &mut ids)).await {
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
    job.await_stop().await?;
    let chosen = choose(job).await?;
    job.progress.lock().total_bytes = chosen.iter().map(|(_, point)| point.summary.bytes).sum();
    let oldest =
        Timestamp::from_unix_ms(chosen.iter().map(|(_, point)| point.at_ms).min().unwrap_or_default());
    let age = job.shared.now().since(oldest).as_secs();
    let mut notes =
        vec![format!("The data is from {}, {} min {} s ago.", oldest.to_message(), age / 60, age % 60)];
    for (volume, (vault, point)) in job.volumes.iter().zip(&chosen) {
        if volume.active_operation().is_some_and(|operation| operation.phase < Phase::Verified) {
            let unpacked = retry(|| unpack(job, volume, vault, point)).await;
            notes.extend(job.record_kept(volume).await?);
            unpacked?;
            job.record_for(std::slice::from_ref(volume), Step::Verify(point.id.clone())).await?;
        }
    }
    let is_back =
        job.operation.from.is_some_and(|host| job.view().instance(host).is_some_and(|it| it.connected));
    if job.operation.method == Method::Recovery && is_back {
        return Err(Failure::Permanent(
            "Its host has returned, so the newer data there stays in use.".to_owned(),
        ));
    }
    notes.push(job.bind_restored().await?);
    notes.push(supersede_backups(job).await);
    notes.retain(|note| !note.is_empty());
    Ok(notes.join(" "))
}

/// Makes the data that an operator has restored the volume's newest backup. Otherwise the next recovery or rebuild would
/// bring back the data that was replaced. Returns a warning if that is not done yet.
async fn supersede_backups(job: &operation::Job) -> String {
    let Method::Backup { of, id, .. } = &job.operation.method else { return String::new() };
    let (whole, volume) = (job.shared.parts.consensus.view(), &job.volumes[0]);
    let Some(entry) = view::entry(&whole, &view::subject(&job.view(), volume)) else { return String::new() };
    // The data of another volume is in another repository, so only a backup can save it in this one.
    if *of == volume.name {
        match record_again(&job.shared, &entry.subject, id, entry.status.backup.served).await {
            Ok(()) => return String::new(),
            Err(error) => {
                tracing::info!(%error, subject = %entry.subject, "a restore was not recorded as a backup")
            }
        }
    }
    if entry.status.latest.is_none() || entry.interval().is_none() {
        return String::new();
    }
    // If the request is lost, the next scheduled backup does the same.
    let request = Command::Request { subjects: vec![entry.subject], work: Work::Backup, repairs: false };
    let _ = job.shared.commit(request.into()).await;
    "Until its next backup, the volume's newest backup has the data that was replaced.".to_owned()
}

/// Records the files of the backup `id` as a backup of this instant. No data is copied.
async fn record_again(shared: &Shared, subject: &Subject, id: &str, served: u64) -> io::Result<()> {
    let vault = Vault::open(shared, subject)?;
    vault.check_owner().await?;
    let restored = vault.points().await?.into_iter().find(|point| point.id == id);
    let restored = restored.ok_or_else(|| io::Error::other("the restored backup has expired"))?;
    let summary = protocol::Summary { method: protocol::Method::Stopped, added_bytes: 0, ..restored.summary };
    let again = Point { at_ms: shared.now().unix_ms(), summary, ..Point::default() };
    let point = Some(point(&vault.with(|repository| repository.record(again)).await?));
    let (subject, url) = (subject.clone(), vault.plan.url);
    let report = Command::Report { subject, work: Work::Backup, url, served, point, error: String::new() };
    shared.commit(report.into()).await.map(drop).map_err(io::Error::other)
}

async fn unpack(job: &operation::Job, volume: &Volume, vault: &Vault, point: &Point) -> Result<(), Failure> {
    if job.is_enclosed(volume) {
        return job.adopt(volume).await.map(drop);
    }
    let (task, request) =
        (protocol::Job::Restore { tree: point.summary.tree.clone() }, job.replacing(volume, Action::Restore));
    let mut relay = Relay::start(vault, &task, |input| {
        access::open_request(&job.shared, job.operation.to, request, input)
    })?;
    relay
        .next(&|bytes| job.progress.lock().copied_bytes += bytes as u64)
        .await?
        .map_or(Ok(()), |_| Err(out_of_turn()))
}

/// Finds the backup for each volume of the operation.
async fn choose(job: &operation::Job) -> Result<Vec<(Vault, Point)>, Failure> {
    let (mut vaults, mut lists) = (Vec::new(), Vec::new());
    let until_ms = job.shared.now().plus(Duration::from_secs(3_600)).unix_ms();
    for volume in &job.volumes {
        let named =
            if let Method::Backup { of, id, .. } = &job.operation.method { Some((of, id)) } else { None };
        let of = named.map_or(&volume.name, |(of, _)| of).clone();
        let vault = Vault::open(
            &job.shared,
            &Subject::Volume(job.view().region().cloned(), volume.cluster.clone(), of),
        )?;
        let mut points = vault.points().await?;
        // Earlier backups belong to a deleted volume of the same name, and later ones were dated by a wrong clock.
        let own = volume.created_at.unix_ms()..until_ms;
        points.retain(|point| named.map_or_else(|| own.contains(&point.at_ms), |(_, id)| point.id == *id));
        if named.is_none()
            && points.last().is_some_and(|point| point.summary.method == protocol::Method::Dump)
        {
            return Err(Failure::Permanent(format!(
                "The newest backup of volume {} is a dump.",
                volume.name
            )));
        }
        vaults.push(vault);
        lists.push((volume.name.as_str(), points));
    }
    Ok(vaults.into_iter().zip(newest_together(&lists)?).collect())
}

/// Returns the newest backup of each volume, but none whose partner from the same instant is missing. That happens if the
/// leader was lost while it recorded them.
fn newest_together(lists: &[(&str, Vec<Point>)]) -> Result<Vec<Point>, Failure> {
    let is_whole = |point: &&Point| {
        let mut partners = lists.iter().filter(|(name, _)| point.together.iter().any(|other| other == name));
        partners.all(|(_, points)| points.iter().any(|other| other.at_ms == point.at_ms))
    };
    let missing = |name| Failure::Permanent(format!("The store has no such backup of volume {name}."));
    lists
        .iter()
        .map(|(name, points)| points.iter().rfind(is_whole).cloned().ok_or_else(|| missing(name)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_that_were_saved_together_are_restored_from_one_instant() {
        let at = |at_ms| Point { at_ms, together: vec!["log".into(), "tables".into()], ..Point::default() };
        let lists = [("log", vec![at(1), at(2)]), ("tables", vec![at(1)])];
        assert_eq!(newest_together(&lists).unwrap(), [at(1), at(1)]);
    }
}
