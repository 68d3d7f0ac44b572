//! The leader's job that makes, verifies and expires backups. A new leader starts unfinished ones again, and reuses the
//! data that is already in the repository's index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use berth_backup::repository::{self, Chunking, Point, Retention};
use berth_raft::proposer::Proposer;
use berth_state::backup::view;
use berth_state::state::View;
use berth_types::backup::{Command, Status, Subject, Work};
use berth_types::core::time::Timestamp;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep};

use super::vault::Vault;
use super::volumes::{self, Member};
use super::{installation, one_line, point, witness};
use crate::api::handlers::Shared;
use crate::api::keyed_lock::KeyedLock;
use crate::background;
use crate::background::{Job, Outcome, Settings, Worker};
use crate::services::berth::volume::access::Failure;
use crate::services::berth::volume::operation::retry;

const PERIOD: Duration = Duration::from_secs(1);
/// Each backup holds about two packs in memory.
const CONCURRENCY: usize = 8;
/// The verifications that are started at a time, so that they leave room for backups.
const VERIFICATIONS: usize = 2;
/// A scheduled verification downloads one of this many parts, in turn, because stores charge for downloads.
const VERIFIED_PARTS: u32 = 8;
const PRUNE_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// Retention waits while the clock for deletions is this far behind, as it is after a jump.
const CLOCK_LAG: Duration = Duration::from_secs(600);

pub(super) struct Backups {
    shared: Arc<Shared>,
    proposer: Proposer,
    /// Backups and verifications share a repository. Retention and repair need it alone. The value is when it was pruned.
    locks: Mutex<BTreeMap<Subject, Lock>>,
    /// Held throughout the backup of a subject. A deployment can split a group, whose members then get keys of their own.
    running: KeyedLock,
}

type Lock = Arc<RwLock<Option<Instant>>>;

/// For a backup, the subject is the first of its group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(Work, Subject);

/// A subject, and its status when the work began.
type DueSubject = (Subject, Arc<Status>);

// === impl Backups ===

impl Worker for Backups {
    type Key = Key;

    fn new(job: &Job) -> Self {
        Self {
            shared: Arc::clone(job.handlers.shared()),
            proposer: job.proposer.clone(),
            locks: Mutex::default(),
            running: KeyedLock::default(),
        }
    }

    fn settings(&self) -> Settings {
        Settings { concurrency: CONCURRENCY, on_change: Some(PERIOD / 4), ..Settings::new("backup", PERIOD) }
    }

    fn keys(&self, whole: &View, now: Timestamp) -> Vec<Key> {
        if whole.backup_plan().is_none() {
            return Vec::new();
        }
        let due = |work| view::entries(whole).filter(move |entry| entry.is_due(work, now));
        let mut keys: BTreeSet<Key> = due(Work::Backup)
            .map(|it| Key(Work::Backup, view::group(whole, it).swap_remove(0).subject))
            .collect();
        keys.extend(due(Work::Verify).take(VERIFICATIONS).map(|entry| Key(Work::Verify, entry.subject)));
        keys.into_iter().collect()
    }

    async fn round(&self, Key(work, subject): Key, now: Timestamp) -> Outcome {
        let whole = self.shared.parts.consensus.view();
        let entries = match view::entry(&whole, &subject) {
            Some(entry) if work == Work::Backup => view::group(&whole, entry),
            entry => Vec::from_iter(entry),
        };
        let Some(plan) = whole.backup_plan().filter(|_| entries.iter().any(|entry| entry.is_due(work, now)))
        else {
            return Outcome::quiescent("nothing is due");
        };
        let (url, subjects): (_, Vec<DueSubject>) =
            (plan.url.clone(), entries.into_iter().map(|entry| (entry.subject, entry.status)).collect());
        drop(whole);
        let locks = subjects
            .iter()
            .map(|(subject, _)| self.running.lock(format!("{work:?} {subject}")).now_or_never());
        let Some(_locks) = locks.collect::<Option<Vec<_>>>() else {
            return Outcome::quiescent("it is in progress");
        };
        let results = match work {
            Work::Backup => Box::pin(self.back_up(&subjects)).await,
            Work::Verify => vec![match Box::pin(self.verify(&subjects[0])).await {
                Ok(newest) => (newest, None),
                Err(error) => (None, Some(one_line(&error))),
            }],
        };
        for ((subject, status), (backup, error)) in subjects.into_iter().zip(results) {
            if let Some(error) = &error {
                tracing::warn!(%subject, ?work, error = berth_types::backup::public_error(error), "a backup job failed");
            }
            let (served, point) = (status.attempts(work).requested, backup.as_ref().map(point));
            let report = Command::Report {
                subject,
                work,
                url: url.clone(),
                served,
                point,
                error: error.unwrap_or_default(),
            };
            if let Err(error) = self.shared.commit(report.into()).await {
                return Outcome::failed(error);
            }
        }
        Outcome::quiescent("the job has ended")
    }
}

impl Backups {
    /// Returns the backup and the error of each subject, or nothing if the backup gave way to a volume operation.
    async fn back_up(&self, subjects: &[DueSubject]) -> Vec<(Option<Point>, Option<String>)> {
        let mut guards = Vec::new();
        for (subject, _) in subjects {
            guards.push(background::without_timeout(self.lock(subject).read_owned()).await);
        }
        let saved = tokio::select! {
            biased;
            // Both are safe to cancel: data that no snapshot refers to is pruned later.
            () = self.await_operation(subjects) => return Vec::new(),
            saved = retry(|| Box::pin(self.save(subjects))) => saved,
        };
        drop(guards);
        let mut results = Vec::new();
        for (index, (subject, _)) in subjects.iter().enumerate() {
            results.push(match saved.as_ref().map(|points| points[index].clone()) {
                Err(failure) => (None, Some(one_line(failure))),
                Ok(backup) if !backup.lacks.is_empty() => {
                    (None, Some(one_line(&format!("it is incomplete: {}", backup.lacks))))
                }
                Ok(backup) => {
                    let error = self.expire(subject).await.err();
                    let text = error
                        .map(|error| format!("it was saved, but old backups could not be deleted: {error}"));
                    (Some(backup), text.map(|text| one_line(&text)))
                }
            });
        }
        results
    }

    async fn save(&self, subjects: &[DueSubject]) -> Result<Vec<Point>, Failure> {
        if let [(Subject::Installation, status)] = subjects {
            return Ok(vec![
                installation::back_up(&self.shared, status.latest.as_ref().map(|it| it.id.clone())).await?,
            ]);
        }
        let whole = self.shared.parts.consensus.view();
        let member = |(subject, _): &DueSubject| {
            Member::of(
                &self.shared,
                &view::entry(&whole, subject).ok_or_else(|| io::Error::other("it was deleted"))?,
            )
        };
        let members = subjects.iter().map(member).collect::<Result<Vec<_>, _>>()?;
        drop(whole);
        volumes::back_up(&self.shared, &members).await
    }

    /// Returns when one of the volumes is being moved, restored or deleted, or has been bound to other data.
    async fn await_operation(&self, subjects: &[DueSubject]) {
        let idle_epochs = || {
            let whole = self.shared.parts.consensus.view();
            let volumes =
                subjects.iter().filter_map(|(subject, _)| Some(view::entry(&whole, subject)?.volume?.1));
            volumes
                .map(|it| it.active_operation().is_none().then_some((it.epoch, it.rollback)))
                .collect::<Option<Vec<_>>>()
        };
        let first = idle_epochs();
        while first.is_some() && idle_epochs() == first {
            sleep(PERIOD / 4).await;
        }
    }

    /// Applies retention, unless the backups are being verified or may be damaged.
    async fn expire(&self, subject: &Subject) -> io::Result<()> {
        let Ok(mut pruned_at) = self.lock(subject).try_write_owned() else { return Ok(()) };
        let Some((status, created_at)) = view::entry(&self.shared.parts.consensus.view(), subject)
            .map(|it| (it.status, it.volume.map(|(_, volume)| volume.created_at).unwrap_or_default()))
        else {
            return Ok(());
        };
        let (vault, now) = (Vault::open(&self.shared, subject)?, self.proposer.now());
        if status.verify.failures > 0 || now.since(self.proposer.expiry_time()) > CLOCK_LAG {
            return Ok(());
        }
        let plan = &vault.plan;
        let retention =
            Retention { daily: plan.keep_daily, weekly: plan.keep_weekly, monthly: plan.keep_monthly };
        let is_due = pruned_at.is_none_or(|at| at.elapsed() >= PRUNE_INTERVAL);
        let testimony = witness::testimony(&vault.root).await?.unwrap_or_default();
        let history = self.shared.parts.consensus.view().backup_history();
        if !testimony.register.admits(&history) {
            return Ok(());
        }
        let expired = vault.with(move |it| {
            if !is_due && !it.has_many_index_files()? {
                return Ok(false);
            }
            let verified = status.verified.as_ref().map_or("", |(_, id)| id);
            let lifetime_ms = created_at.unix_ms()..=now.unix_ms();
            let mut points = it.points()?;
            // The backups of another history may be the last copy of their data, also those that both share.
            points.retain(|point| {
                let at = Timestamp::from_unix_ms(point.at_ms);
                history.has(point.owner, at) && !testimony.is_in_open_rival(point.owner, at, now)
            });
            it.forget(&repository::expired(&points, retention, verified, lifetime_ms)?)?;
            it.prune().map(|()| true)
        });
        if expired.await? {
            *pruned_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns the newest complete backup that was verified.
    async fn verify(&self, (subject, status): &DueSubject) -> io::Result<Option<Point>> {
        let (vault, lock) = (Vault::open(&self.shared, subject)?, self.lock(subject));
        if status.repairs {
            let _alone = background::without_timeout(lock.write()).await;
            witness::check(&self.shared, &vault).await?;
            vault.with(|repository| repository.repair()).await?;
            // This replaces a key file that was set aside.
            vault.prepare(&self.shared, Chunking::Fixed, None).await?;
        }
        let _shared = background::without_timeout(lock.read()).await;
        let mut points = vault.points().await?;
        points.retain(|point| vault.has_in_history(point));
        // After a failure, only reading everything shows that the damage is gone.
        let parts = if status.verify.is_pending() || status.verify.failures > 0 { 1 } else { VERIFIED_PARTS };
        let age = self.proposer.now().since(status.first_backup_at.unwrap_or_default()).as_secs();
        let part = age / u64::from(vault.plan.verify_interval_seconds.max(1)) % u64::from(parts);
        vault.with(move |repository| repository.verify_part(part as u32, parts)).await?;
        if let Some(latest) = status
            .latest
            .as_ref()
            .filter(|it| !status.repairs && points.iter().all(|one| one.at_ms < it.at.unix_ms()))
        {
            return Err(io::Error::other(format!(
                "the newest backup, {:.8}, is missing from the store",
                latest.id
            )));
        }
        points.retain(|point| point.lacks.is_empty());
        Ok(points.pop())
    }

    fn lock(&self, subject: &Subject) -> Lock {
        Arc::clone(self.locks.lock().entry(subject.clone()).or_default())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", if self.0 == Work::Backup { "back up" } else { "verify" }, self.1)
    }
}
