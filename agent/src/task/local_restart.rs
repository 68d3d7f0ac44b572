//! Restarts a service's task in place when the controllers cannot replace it (docs/design/agents.md).
//!
//! An exit ends such a task only after the controllers have shown that they can commit. The agent *holds* the exit: it
//! repeats the task's last report with a new version, and waits for the acknowledgement. If none comes, it starts the same
//! containers again. A task that was reported as stopping is never restarted, so a replacement cannot run beside it.

use std::time::Duration;

use berth_process::backoff::exponential;
use berth_proto::agent::v1::LocalRestart;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task::step::{self, Action, DesiredStatus, Health, ObservedContainer, Stage};
use berth_types::volume::Source;

use super::container::Exit;
use super::{Container, ManifestStatus, NextActions, Outage, Task};
use crate::autonomy::Contact;

/// The delay before a restart, which doubles while the containers keep exiting or cannot be started.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(30);
/// A container that has run this long starts again with the first delay. Source: Moby, `restartmanager`.
const STABLE_RUN_MS: i64 = 10_000;
/// How long a controller that keeps its session may take to acknowledge a report.
const ACKNOWLEDGEMENT_WAIT_MS: i64 = 15_000;
/// How often a task looks whether the agent has lost the controllers.
const POLL_MS: i64 = 250;

/// The wait of a task whose containers have exited.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The version of the report whose acknowledgement ends the wait.
    version: u64,
    /// When the wait began, or the last restart was tried.
    since_ms: Option<i64>,
    outage: Option<Outage>,
    has_lost_pause: bool,
    /// Whether the host is shutting down without the controllers. The next agent decides about the task.
    is_suspended: bool,
}

// === impl Task ===

impl Task {
    /// Records that the task's pause container has exited. The other containers cannot stay without its namespaces.
    pub fn on_pause_exit(&mut self, now_ms: i64) {
        if self.hold.is_some() || self.may_restart_locally() {
            self.begin_hold().has_lost_pause = true;
        } else {
            self.stop_without_pause(now_ms);
        }
    }

    /// Stops the task's containers for a shutdown of the host, so that they can start again after it.
    pub(crate) fn suspend(&mut self, now_ms: i64) {
        if self.may_restart_locally() {
            self.begin_hold().is_suspended = true;
        } else {
            self.stop_for_shutdown(now_ms);
        }
    }

    /// Returns whether the task is suspended, and none of its containers runs.
    pub(crate) fn is_suspended(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.is_suspended) && !self.containers.iter().any(is_alive)
    }

    pub(crate) fn has_held_exits(&self) -> bool {
        self.hold.is_some()
    }

    pub(crate) fn is_restarting(&self, at: usize) -> bool {
        self.containers.get(at).is_some_and(is_restarting)
    }

    /// Returns the actions of a task whose exits are held, and records them as started. Call it after [`Self::next`].
    pub(crate) fn next_alone(&mut self, contact: Contact, now_ms: i64) -> NextActions {
        let delay = exponential(FIRST_DELAY, LONGEST_DELAY, self.quick_restarts);
        let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        let Some(hold) = &mut self.hold else { return NextActions::default() };

        // The clock may have been set back.
        let since_ms = hold.since_ms.unwrap_or(now_ms).min(now_ms);
        hold.since_ms = Some(since_ms);
        let waited_ms = now_ms - since_ms;
        let is_due = match contact {
            Contact::Expected => waited_ms >= delay_ms.max(ACKNOWLEDGEMENT_WAIT_MS),
            Contact::Lost => waited_ms >= delay_ms,
            Contact::Barred => false,
        };

        let is_busy = self.containers.iter().any(is_restarting);
        let must_stop = hold.is_suspended || (is_due && hold.has_lost_pause);
        let begin = if must_stop && self.containers.iter().any(is_alive) {
            self.stop_survivors()
        } else if is_due && !is_busy && !hold.is_suspended {
            self.begin_restarts(now_ms)
        } else {
            Vec::new()
        };
        NextActions { begin, wake_at_ms: Some((now_ms / POLL_MS + 1) * POLL_MS) }
    }

    /// Records that a container could not be restarted. Its exit stays held, and the restart is tried again.
    pub(crate) fn restart_failed(&mut self, at: usize) {
        self.update(at, |container| {
            container.observed.busy = None;
            container.early_exit = None;
        });
    }

    /// Holds an exit if the agent may have to restart the container, and returns whether it has dealt with the exit.
    pub(super) fn hold_exit(&mut self, at: usize, exit: &Exit) -> bool {
        let Some(container) = self.containers.get(at) else { return false };
        if container.observed.stage != Stage::Running || container.is_earlier_run(exit) {
            return false;
        }
        if self.hold.is_none() && !(self.ends_task(at, exit) && self.restarts_after(exit)) {
            return false;
        }

        let has_run_long =
            container.observed.started_at_ms.is_some_and(|started| exit.at_ms - started >= STABLE_RUN_MS);
        if has_run_long && container.held_exit.is_none() {
            self.quick_restarts = 0;
        }
        self.begin_hold();
        self.update(at, |container| hold(container, exit));
        true
    }

    /// Holds the exits that a restarted agent has found, if they would end the task. Otherwise records them. Call it after
    /// [`Self::blame`].
    pub(crate) fn settle_found_exits(&mut self) {
        let exits = &std::mem::take(&mut self.found_exits);
        let is_essential =
            |at: usize| self.desired.definition.order.get(at).is_some_and(|order| order.essential);
        if exits.iter().any(|(at, exit)| is_essential(*at) && self.restarts_after(exit)) {
            self.begin_hold();
        }
        for (at, exit) in exits {
            self.exited(*at, exit);
        }
    }

    /// Ends the hold once it is decided, and returns whether it goes on.
    pub(super) fn is_holding(&mut self, now_ms: i64) -> bool {
        let is_wanted = self.may_restart_locally();
        let Some(hold) = &mut self.hold else { return false };
        hold.outage = hold.outage.or(self.outage);
        self.outage = None;

        if self.containers.iter().any(is_restarting) {
            return true;
        }

        // Another host can have attached such a volume while this one was off.
        let is_shared = |volume| matches!(Source::from_message(volume), Some(Source::Driver(_)));
        let may_have_moved = hold.outage == Some(Outage::Host) && self.desired.volumes.iter().any(is_shared);
        let is_answered = self.acknowledged >= hold.version && !hold.is_suspended;
        let mut held_exits = self.containers.iter().filter_map(|container| container.held_exit.as_ref());
        let has_vanished = held_exits.clone().any(|exit| exit.code.is_none());
        let is_needed = hold.has_lost_pause || hold.is_suspended || held_exits.next().is_some();

        if !is_needed {
            self.outage = hold.outage;
            self.hold = None;
        } else if !is_wanted || is_answered || may_have_moved || has_vanished {
            self.record_held_exits(now_ms);
        }
        self.hold.is_some()
    }

    /// Records that a container runs again, by a local restart or by its own restart policy.
    pub(super) fn restarted(&mut self, at: usize, bindings: Vec<ecs::NetworkBinding>, now_ms: i64) {
        let Some(container) = self.containers.get_mut(at) else { return };
        if let Some(exit) = container.held_exit.take() {
            container.last_exit_ms = Some(exit.at_ms);
            container.last_exit_code = exit.code;
            container.restarts = container.restarts.saturating_add(1);
            container.observed.health = Health::Unknown;
        }
        // It may have exited again already, and that exit may have to be held too.
        let early_exit = container.early_exit.take();
        container.started(bindings, now_ms);
        if let Some(exit) = early_exit {
            self.exited(at, &exit);
        }
    }

    fn may_restart_locally(&self) -> bool {
        let is_service = match self.desired.local_restart.0 {
            LocalRestart::Unspecified => self.desired.group.starts_with("service:"),
            LocalRestart::Always | LocalRestart::OnFailure => true,
            LocalRestart::Never => false,
        };
        let mut containers = self.desired.definition.order.iter().zip(&self.containers);
        let has_ended = containers.any(|(order, container)| {
            let seen = &container.observed;
            order.essential && seen.stage == Stage::Stopped && !step::restarts(order, seen)
        });

        is_service
            && !has_ended
            && !self.desired.is_fenced
            && self.manifest_status == ManifestStatus::InManifest
            && self.desired_status == DesiredStatus::Running
            && self.times.started.is_some()
            && self.stopping.is_none()
    }

    fn restarts_after(&self, exit: &Exit) -> bool {
        // A program that a shutdown stops usually exits with 0, although it has not completed.
        let has_completed = exit.code == Some(0)
            && self.desired.local_restart.0 == LocalRestart::OnFailure
            && self.outage != Some(Outage::Host);
        self.may_restart_locally() && exit.code.is_some() && !has_completed
    }

    /// Returns whether the container is essential, and its own restart policy does not cover the exit.
    fn ends_task(&self, at: usize, exit: &Exit) -> bool {
        let after = ObservedContainer {
            stage: Stage::Stopped,
            exit_code: exit.code,
            exited_at_ms: Some(exit.at_ms),
            ..self.containers[at].observed.clone()
        };
        let order = &self.desired.definition.order[at];
        order.essential && !step::restarts(order, &after)
    }

    fn begin_hold(&mut self) -> &mut Hold {
        self.is_dirty |= self.hold.is_none();
        let version = self.version + 1;
        self.hold.get_or_insert_with(|| Hold { version, ..Hold::default() })
    }

    /// Stops the containers that still run, those that others depend on last.
    fn stop_survivors(&mut self) -> Vec<(usize, Action)> {
        let order = &self.desired.definition.order;
        let is_needed = |at: usize| {
            let mut alive = order.iter().zip(&self.containers).filter(|(_, container)| is_alive(container));
            alive.any(|(order, _)| order.depends_on.iter().any(|edge| edge.on == at))
        };
        let is_next = |at: &usize| {
            let container = &self.containers[*at];
            is_alive(container) && container.observed.busy.is_none() && !is_needed(*at)
        };

        let next: Vec<usize> = (0..self.containers.len()).filter(is_next).collect();
        for at in &next {
            self.containers[*at].observed.busy = Some(Action::Stop);
        }
        next.into_iter().map(|at| (at, Action::Stop)).collect()
    }

    fn begin_restarts(&mut self, now_ms: i64) -> Vec<(usize, Action)> {
        self.quick_restarts = self.quick_restarts.saturating_add(1);
        if let Some(hold) = &mut self.hold {
            hold.since_ms = Some(now_ms);
            hold.has_lost_pause = false;
        }

        let mut begin = Vec::new();
        for (at, container) in self.containers.iter_mut().enumerate() {
            if container.held_exit.is_some() {
                container.observed.busy = Some(Action::Start);
                begin.push((at, Action::Start));
            }
        }
        begin
    }

    /// Records the held exits, so that the task stops as it would have without the hold.
    fn record_held_exits(&mut self, now_ms: i64) {
        let Some(hold) = self.hold.take() else { return };
        self.outage = hold.outage;
        self.is_dirty = true;

        for container in &mut self.containers {
            if let Some(exit) = container.held_exit.take() {
                container.exited(&exit);
            }
        }
        if hold.has_lost_pause {
            self.stop_without_pause(now_ms);
        }
    }
}

fn hold(container: &mut Container, exit: &Exit) {
    let is_restarting = is_restarting(container);
    match &mut container.held_exit {
        Some(held) if is_restarting && exit.at_ms > held.at_ms => container.early_exit = Some(exit.clone()),
        // The runtime tells of one exit in several ways, with slightly different times.
        Some(held) => held.at_ms = held.at_ms.max(exit.at_ms),
        None => {
            container.held_exit = Some(exit.clone());
            container.observed.busy = None;
        }
    }
}

fn is_alive(container: &Container) -> bool {
    container.observed.stage == Stage::Running && container.held_exit.is_none()
}

fn is_restarting(container: &Container) -> bool {
    container.held_exit.is_some() && container.observed.busy == Some(Action::Start)
}
