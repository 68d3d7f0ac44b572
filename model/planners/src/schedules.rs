//! Starts the runs of one scheduled job when they are due, and follows them until they end.
//!
//! A run, the job's newest fire time and the run's deliveries are written in one log entry, which is rejected if the
//! history has changed since planning. So no leader can skip a fire time or record it twice.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::schedules::view::{self, Job, Source};
use berth_state::state::State;
use berth_types::core::arn::fnv128;
use berth_types::core::time::Timestamp;
use berth_types::events::outbox::{Delivery, Origin};
use berth_types::schedules::limits::{
    ACTIVE_RUNS, ALWAYS_RUNS_WITHIN, CATCHES_UP_WITHIN, DELETED_JOB_RETENTION, DELETED_JOBS,
};
use berth_types::schedules::run::{History, Overlap, Run, Status};
use berth_types::schedules::{Command as Change, HistoryUpdate, JobKey};

use crate::Plan;

pub mod follow;
pub mod invoke;

/// The maximum number of fire times that one call of the planner processes.
pub const FIRE_TIMES_PER_ROUND: usize = 500;
/// The maximum number of run attempts that one call of the planner starts, so that their deliveries fit into a log
/// entry.
pub const STARTS_PER_ROUND: usize = 4;
pub const MISSED: &str = "No leader was available at the fire time, or the cluster was restored afterwards.";
pub const PAST: &str = "The fire time had passed when the schedule was created or enabled.";

/// Why a fire time was missed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Miss {
    NoLeader,
    Past,
}

impl Miss {
    const fn text(self) -> &'static str {
        match self {
            Self::NoLeader => MISSED,
            Self::Past => PAST,
        }
    }

    /// Returns why a run was missed. Its reason has to tell, because a stored run has no field for that.
    fn of(run: &Run) -> Option<Self> {
        if run.status != Status::Missed {
            return None;
        }
        [Self::NoLeader, Self::Past].into_iter().find(|miss| run.reason.ends_with(miss.text()))
    }
}

/// The working state of one call of the planner for one job.
pub struct Round<'a> {
    view: &'a State,
    history: &'a History,
    now: Timestamp,
    fired_through: Option<Timestamp>,
    /// The scheduled job's active runs, including those just planned, by id.
    runs: BTreeMap<u64, Run>,
    deliveries: Vec<(Origin, Delivery)>,
    plan: Plan,
}

/// Plans the commands that start one job's due runs and update its active runs.
pub fn plan(view: &State, key: &JobKey, now: Timestamp) -> Plan {
    plan_job(view, key, view::job(key, view), now)
}

/// Like [`plan`], but as if the job were disabled, so that only runs which somebody requests start.
pub fn plan_paused(view: &State, key: &JobKey, now: Timestamp) -> Plan {
    plan_job(view, key, view::job(key, view).map(|job| Job { is_enabled: false, ..job }), now)
}

pub fn plan_job(view: &State, key: &JobKey, job: Option<Job<'_>>, now: Timestamp) -> Plan {
    let empty = History::default();
    let history = match view.schedules().history(key) {
        Some(history) => history,
        None if job.is_some() => &empty,
        None => return Plan::default(),
    };
    let runs = history.active().map(|run| (run.id, run.clone())).collect();
    let (fired_through, plan) = (history.fired_through, Plan::default());
    let mut round = Round { view, history, now, fired_through, runs, deliveries: Vec::new(), plan };
    let has_more = job.as_ref().is_some_and(|job| !job.is_enabled || round.fire(job));
    for run in round.runs.values_mut().filter(|run| run.attempts > 0) {
        invoke::fail_if_dropped(run, job.as_ref(), view);
        follow::follow(run, history.policy, view, now, &mut round.plan);
    }
    round.start_due(job.as_ref());
    let Round { fired_through, runs, deliveries, mut plan, .. } = round;
    let is_changed = |run: &Run| history.runs.get(&run.id).is_none_or(|stored| **stored != *run);
    let runs: Vec<Run> = runs.into_values().filter(is_changed).collect();
    let is_deleted = job.is_none();
    if !runs.is_empty() || is_deleted != history.deleted_at.is_some() {
        let (job, generation) = (key.clone(), history.generation);
        let advance = HistoryUpdate { job, generation, fired_through, is_deleted, runs, deliveries };
        // Record the runs before stopping their tasks, so that a new leader knows why the tasks were stopped.
        plan.commands.insert(0, Command::Schedules(Box::new(Change::Advance(advance))));
    } else if !has_more && history.active().next().is_none() {
        clean_up(view, key, job.as_ref(), history, now, &mut plan);
    }
    plan
}

/// Deletes a completed schedule whose `ActionAfterCompletion` is `DELETE`, and the expired history of a deleted job.
pub fn clean_up(
    view: &State,
    key: &JobKey,
    job: Option<&Job<'_>>,
    history: &History,
    now: Timestamp,
    plan: &mut Plan,
) {
    let change = match (job.map(|job| &job.source), history.deleted_at) {
        (Some(Source::Schedule(schedule)), _) if schedule.deletes_itself() => {
            let (group, name) = (schedule.group.clone(), schedule.name.clone());
            Change::DeleteSchedule { group, name, generation: schedule.generation }
        }
        (None, Some(deleted_at)) => {
            let deleted = view.schedules().histories.values().filter_map(|history| history.deleted_at);
            let is_surplus = deleted.filter(|other| *other >= deleted_at).nth(DELETED_JOBS).is_some();
            if now < deleted_at.plus(DELETED_JOB_RETENTION) && !history.runs.is_empty() && !is_surplus {
                return;
            }
            Change::DeleteHistory { job: key.clone(), generation: history.generation }
        }
        _ => return,
    };
    plan.commands.push(Command::Schedules(Box::new(change)));
}

// === impl Round ===

impl Round<'_> {
    /// Records a run for every fire time up to now. Returns whether the job has later fire times.
    fn fire(&mut self, job: &Job<'_>) -> bool {
        let mut times = match job.timing.times(self.fired_through) {
            Ok(times) => times.peekable(),
            Err(error) => {
                self.plan.notes.push(error.to_string());
                return true;
            }
        };
        let now = self.now;
        for _ in 0..FIRE_TIMES_PER_ROUND {
            let Some(time) = times.next_if(|time| *time <= now) else { break };
            let is_newest = times.peek().is_none_or(|next| *next > now);
            let limit = if is_newest { CATCHES_UP_WITHIN } else { ALWAYS_RUNS_WITHIN };
            // Start no run for a fire time from before a restore, because the installation that was backed up may
            // already have started that run.
            let is_before_restore = self.view.restored_at().is_some_and(|restored_at| time <= restored_at);
            if now.since(time) > limit || is_before_restore {
                self.record_missed(time, if time <= job.timing.since { Miss::Past } else { Miss::NoLeader });
            } else {
                self.add(job, time);
            }
            self.fired_through = Some(time);
        }
        times.next().inspect(|next| self.plan.wake_at(*next)).is_some()
    }

    fn next_id(&self) -> u64 {
        self.runs.keys().next_back().map_or(0, |id| id + 1).max(self.history.next_id())
    }

    /// Records a missed fire time. Consecutive missed fire times share one entry in the history.
    fn record_missed(&mut self, time: Timestamp, miss: Miss) {
        let id = self.next_id();
        let previous =
            self.runs.get(&(id - 1)).or_else(|| self.history.runs.get(&(id - 1)).map(AsRef::as_ref));
        let mut run = match previous.filter(|run| Miss::of(run) == Some(miss)) {
            Some(previous) => Run { fire_times: previous.fire_times + 1, ..previous.clone() },
            None => Run::new(id, time),
        };
        let cause = miss.text();
        let reason = match run.fire_times {
            1 => cause.to_owned(),
            count => format!("{count} fire times, until {}. {cause}", time.to_message()),
        };
        run.end(Status::Missed, &reason, self.now);
        self.runs.insert(run.id, run);
    }

    fn add(&mut self, job: &Job<'_>, time: Timestamp) {
        let mut run = Run::new(self.next_id(), time);
        let spread = fnv128(format!("{time} {}", job.arn).as_bytes()) % job.window.as_millis().max(1);
        run.due_at = time.plus(Duration::from_millis(u64::try_from(spread).unwrap_or(0)));
        if self.runs.values().filter(|run| run.is_active()).count() >= ACTIVE_RUNS {
            run.end(Status::Overlap, &format!("{ACTIVE_RUNS} runs were already active."), self.now);
        }
        self.runs.insert(run.id, run);
    }

    /// Starts the job's waiting runs whose next attempt is due, oldest first.
    fn start_due(&mut self, job: Option<&Job<'_>>) {
        let waiting: Vec<Run> =
            self.runs.values().filter(|run| run.status == Status::Waiting).cloned().collect();
        let mut starts = 0;
        for mut run in waiting {
            match job {
                // Skip a run that a newer run has just replaced.
                _ if self.runs.get(&run.id).is_some_and(|current| current.verdict.is_some()) => continue,
                None if run.attempts > 0 => run.end(Status::Failed, &run.reason.clone(), self.now),
                None => run.end(Status::Missed, "The schedule was deleted before the run started.", self.now),
                Some(job) if !job.is_enabled && !run.is_manual && run.attempts == 0 => {
                    run.end(Status::Missed, "The schedule was disabled before the run started.", self.now);
                }
                Some(_) if run.due_at > self.now || starts == STARTS_PER_ROUND => {
                    self.plan.wake_at(run.due_at)
                }
                Some(job) => {
                    if run.attempts > 0 || self.admit(&mut run) {
                        self.deliveries.extend(invoke::start(job, &mut run, self.view, self.now));
                        starts += 1;
                    }
                }
            }
            self.runs.insert(run.id, run);
        }
    }

    /// Applies the overlap policy to a run's first attempt. Returns whether the run may start now.
    fn admit(&mut self, run: &mut Run) -> bool {
        let now = self.now;
        let is_due = |other: &&Run| other.status == Status::Waiting && other.due_at <= now;
        let newer = self.runs.range(run.id + 1..).map(|(_, other)| other).rfind(is_due).map(|other| other.id);
        let mut busy: Vec<&mut Run> =
            self.runs.values_mut().filter(|other| other.is_active() && other.attempts > 0).collect();
        let Some(first) = busy.first().map(|other| other.id) else { return true };
        // A run in the `Starting` status may have a `RunTask` call in flight. Its task is not known yet, and so cannot
        // be stopped.
        let is_starting = busy.iter().any(|other| other.status == Status::Starting);
        match (self.history.policy.overlap, newer) {
            (Overlap::Allow, _) => return true,
            (Overlap::Skip, _) => run.end(Status::Overlap, &format!("Run {first} was still active."), now),
            (Overlap::Replace, _) if is_starting => {
                run.end(Status::Overlap, &format!("Run {first} was still starting."), now);
            }
            (Overlap::Replace, Some(newer)) => {
                run.end(Status::Replaced, &format!("Replaced by run {newer}."), now)
            }
            (Overlap::Replace, None) => {
                for other in &mut busy {
                    if !matches!(other.verdict, Some((Status::TimedOut | Status::Replaced, _))) {
                        other.verdict = Some((Status::Replaced, format!("Replaced by run {}.", run.id)));
                    }
                }
                run.reason = format!("Waiting for run {first} to stop.");
            }
        }
        false
    }
}
