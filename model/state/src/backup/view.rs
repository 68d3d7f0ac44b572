//! Which backups are due or overdue, and which volumes are saved together.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use berth_types::backup::history::History;
use berth_types::backup::{Plan, Status, Subject, Work};
use berth_types::core::backoff::exponential;
use berth_types::core::time::Timestamp;
use berth_types::volume::Volume;
use berth_types::volume::label::Interval;

use crate::state::{Installation, State};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// A scheduled backup lets a new task run this long first, because Docker ends a health check's start period at a pause.
const START_PERIOD: Duration = Duration::from_secs(120);
/// The longest that it waits for such tasks, so that a service that keeps restarting is still backed up.
const LONGEST_DELAY: Duration = Duration::from_secs(300);

/// A subject with its settings and its status.
pub struct Entry<'a> {
    pub subject: Subject,
    pub volume: Option<(&'a State, &'a Volume)>,
    pub status: Arc<Status>,
    plan: Option<&'a Plan>,
}

// === impl Installation ===

impl Installation {
    /// Returns the settings of backups, also while they are disabled.
    pub fn backup_plan(&self) -> Option<&Plan> {
        self.backups.plan.as_deref()
    }

    /// Returns the backups that the data descends from. It is empty if backups have never been enabled.
    pub fn backup_history(&self) -> History {
        let stored = self.backups.history.as_deref().cloned();
        stored.or_else(|| self.backup_plan().map(History::of)).unwrap_or_default()
    }

    /// Returns whether this is a rehearsal of a rebuild. It must leave alone what the original may still use.
    pub fn is_drill(&self) -> bool {
        self.backup_plan().is_some_and(|plan| plan.is_drill)
    }
}

pub fn subject(region: &State, volume: &Volume) -> Subject {
    Subject::Volume(region.region().cloned(), volume.cluster.clone(), volume.name.clone())
}

/// Returns the path of a subject's repository in the store. It is part of the stored format.
pub fn repository(view: &Installation, subject: &Subject) -> String {
    let Subject::Volume(region, cluster, name) = subject else { return "installation".to_owned() };
    let region = region.as_ref().map_or_else(|| view.scope().region.clone(), ToString::to_string);
    // `.` and `..` are valid names of volumes.
    let guard = if name.len() <= 2 && name.starts_with('.') { "=" } else { "" };
    format!("volumes/{region}/{cluster}/{guard}{name}")
}

pub(crate) fn volumes(view: &Installation) -> impl Iterator<Item = (Subject, &State, &Volume)> {
    view.every_region().flat_map(|region| region.volumes().map(move |it| (subject(region, it), region, it)))
}

/// Returns the installation, and then all volumes.
pub fn entries(view: &Installation) -> impl Iterator<Item = Entry<'_>> {
    let volumes = volumes(view).map(|(_, region, volume)| Entry::of_volume(view, region, volume));
    std::iter::once(Entry::new(view, Subject::Installation, None)).chain(volumes)
}

/// Returns `None` if the subject is a volume that does not exist.
pub fn entry<'a>(view: &'a Installation, subject: &Subject) -> Option<Entry<'a>> {
    let Subject::Volume(region, cluster, name) = subject else {
        return Some(Entry::new(view, subject.clone(), None));
    };
    let region = view.every_region().find(|one| one.region() == region.as_ref())?;
    Some(Entry::of_volume(view, region, region.volume(cluster, name)?))
}

/// Returns the subjects that are saved at the same instant as `entry`, sorted and including it. A database may keep its
/// tables and its log on two volumes, so these are all volumes that running tasks write to together.
pub fn group<'a>(view: &'a Installation, entry: Entry<'a>) -> Vec<Entry<'a>> {
    let Some((region, first)) = entry.volume.filter(|_| !entry.is_held()) else { return vec![entry] };
    let (mut names, mut all, mut next) = (BTreeSet::from([&first.name]), vec![entry], 0);
    while let Some((_, volume)) = all.get(next).and_then(|entry| entry.volume) {
        let writers = crate::volume::view::users(region, volume).filter(|(_, claim)| claim.is_writable);
        let claims = writers.flat_map(|(task, _)| &task.scheduling.volumes).map(|it| &it.claim);
        let new = claims.filter(|claim| claim.is_writable && names.insert(&claim.name));
        let found = new
            .filter_map(|claim| region.volume(&first.cluster, &claim.name))
            .filter(|it| it.host == first.host);
        let entries = found.map(|other| Entry::of_volume(view, region, other)).filter(|it| !it.is_held());
        all.extend(entries.filter(|other| other.interval().is_some() || other.status.backup.is_pending()));
        next += 1;
    }
    all.sort_by(|one, other| one.subject.cmp(&other.subject));
    all
}

// === impl Entry ===

impl<'a> Entry<'a> {
    pub fn of_volume(view: &'a Installation, region: &'a State, volume: &'a Volume) -> Self {
        Self::new(view, subject(region, volume), Some((region, volume)))
    }

    fn new(view: &'a Installation, subject: Subject, volume: Option<(&'a State, &'a Volume)>) -> Self {
        let status = view.backups.statuses.get(&subject).cloned().unwrap_or_default();
        Self { subject, volume, status, plan: view.backup_plan() }
    }

    pub fn has_opted_out(&self) -> bool {
        self.volume.is_some_and(|(_, volume)| matches!(volume.backup_interval, Some((Interval::Off, _))))
    }

    /// Returns the time between scheduled backups, or `None` if there are none.
    pub fn interval(&self) -> Option<Duration> {
        let default = self.plan.filter(|plan| plan.enabled_at.is_some())?.interval_seconds;
        match self.volume.and_then(|(_, volume)| volume.backup_interval.as_ref()) {
            Some((Interval::Off, _)) => None,
            Some((Interval::Seconds(own), _)) => Some(Duration::from_secs((*own).into())),
            None => Some(Duration::from_secs(default.into())),
        }
    }

    /// Whether there is anything to back up. A released volume has no data, nor has one that no task has used.
    pub fn has_data(&self) -> bool {
        self.volume.is_none_or(|(_, volume)| volume.has_data && volume.host.is_some()) && !self.is_abandoned()
    }

    /// Whether a rebuild cannot restore the volume, and no service needs it.
    pub fn is_abandoned(&self) -> bool {
        self.awaits_restore()
            && (self.status.latest.is_none() || self.has_opted_out())
            && self.volume.is_some_and(|(region, it)| {
                crate::volume::view::mounting_services(region, it).next().is_none()
            })
    }

    pub fn awaits_restore(&self) -> bool {
        self.volume.is_some_and(|(_, volume)| volume.host.is_some() && volume.host == self.status.former_host)
    }

    /// Whether the volume was rolled back after its newest backup. Another backup would then take the place of what may be
    /// the last copy of the lost writes, and let retention delete it.
    pub fn is_held(&self) -> bool {
        let rollback = self.volume.and_then(|(_, volume)| volume.rollback);
        rollback
            .zip(self.status.latest.as_ref())
            .is_some_and(|(it, newest)| !newest.is_special && newest.at <= it.noticed_at)
    }

    pub fn is_due(&self, work: Work, now: Timestamp) -> bool {
        let Some(plan) = self.plan else { return false };
        let attempts = self.status.attempts(work);
        let is_busy = self.volume.is_some_and(|(_, volume)| volume.active_operation().is_some());
        if work == Work::Backup && (is_busy || plan.enabled_at.is_none()) {
            return false;
        }
        if attempts.is_pending() {
            return true;
        }
        let Some(interval) = self.interval() else { return false };
        let (interval, first_retry, last) = match work {
            Work::Backup if !self.has_data() || self.awaits_restore() || self.is_held() => return false,
            Work::Backup => (interval, MINUTE, self.status.latest.as_ref().map(|point| point.at)),
            Work::Verify if self.status.latest.is_none() => return false,
            Work::Verify => (
                Duration::from_secs(plan.verify_interval_seconds.into()),
                HOUR,
                attempts.ended_at.or(self.status.first_backup_at),
            ),
        };
        let host = self
            .volume
            .and_then(|(region, volume)| region.instance(volume.host?))
            .filter(|host| host.connected);
        let returned_at = host.map(|host| host.connected_at).filter(|at| *at <= now);
        let (last, wait) = match attempts.failures {
            0 => (last, interval),
            // The backoff may have grown to the whole interval while the host was away.
            _ if work == Work::Backup && returned_at > attempts.ended_at => (returned_at, first_retry),
            failures => (attempts.ended_at, exponential(first_retry, interval, failures - 1)),
        };
        // A time in the future was recorded by a wrong clock.
        let due = last
            .filter(|last| *last <= now.plus(MINUTE))
            .map_or_else(|| self.since().min(now), |last| last.plus(wait));
        now >= due && (work == Work::Verify || now.since(due) >= LONGEST_DELAY || !self.is_starting(now))
    }

    /// Whether the backup is late by its interval, but at least by 10 minutes and at most by 6 hours.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let Some(interval) = self.interval().filter(|_| self.has_data()) else { return false };
        let due = self.status.latest.as_ref().map(|point| point.at.plus(interval)).unwrap_or_default();
        now.since(due.max(self.since())) > interval.clamp(MINUTE * 10, HOUR * 6)
    }

    /// Returns since when the subject is to be backed up.
    fn since(&self) -> Timestamp {
        let created = self.volume.map(|(_, volume)| volume.created_at);
        self.plan.and_then(|plan| plan.enabled_at).max(created).unwrap_or_default()
    }

    fn is_starting(&self, now: Timestamp) -> bool {
        let mut users =
            self.volume.into_iter().flat_map(|(region, it)| crate::volume::view::users(region, it));
        users.any(|(task, _)| {
            task.observed.started_at.is_none_or(|at| now.since(at).max(at.since(now)) < START_PERIOD)
        })
    }
}
