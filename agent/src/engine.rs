//! The task engine of one instance: a single event loop that owns all its tasks and makes every change to them.
//!
//! The loop receives runtime events, operation results and requests from the session, and starts operations. Operations
//! never block the loop, so a slow stop or pull delays no other task. The engine stores no plans: after every change it
//! computes the task's next actions, so the same code handles launching, adopting and stopping a task.
//!
//! ```text
//!  session ─ follow, confirm, acknowledge ─┐                ┌─ operations (pull, create, start, stop, record)
//!  runtime ─ events ───────────────────────┼─► tasks ─ next ┤
//!  operations ─ results ───────────────────┘                └─► ledger, then outbox ─► session
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as wire;
use berth_types::ecs::task::step::Action;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;

use crate::autonomy::Autonomy;
use crate::health::Health;
use crate::ledger::{self, Ledger};
use crate::limits;
use crate::manifest::{self, DesiredSet, DesiredTask};
use crate::metrics::Metrics;
use crate::report::Outbox;
use crate::task::{ManifestStatus, Outage, Task};

mod admission;
mod adoption;
mod events;
mod handle;
mod launches;
mod operation;
mod parts;
mod pause;
mod ports;
mod restore;
mod resync;

pub use handle::{ActiveTasks, ContainerRef, Engine, Handle, TaskSnapshot};
pub use parts::{Options, Parts};

use handle::Message;
use operation::{Cause, CreatedContainer, Failure, Operator, Outcome};

/// The state of the task engine's event loop.
struct EventLoop {
    options: Options,
    ledger: Arc<Ledger>,
    outbox: Arc<Outbox>,
    clock: Clock,
    metrics: Arc<Metrics>,
    health: Arc<Health>,
    autonomy: Arc<Autonomy>,
    operator: Arc<Operator>,
    tasks: BTreeMap<String, Task>,
    /// The task id and container index of every existing container, by runtime id.
    by_runtime_id: HashMap<String, (String, usize)>,
    generation: u64,
    /// The ids of the tasks that wait for resources.
    waiting: BTreeSet<String>,
    /// Timers for re-evaluating tasks, as the due time in Unix milliseconds and the task id.
    timers: BTreeSet<(i64, String)>,
    /// The ids of the tasks that may have a new report.
    dirty: BTreeSet<String>,
    /// Whether a write of reports to the ledger is in progress.
    is_recording: bool,
    launches: launches::Launches,
    resync: resync::State,
    /// For each task that this agent does not know, the version of the outdated report that the controllers hold, by
    /// task id. Taken from `Welcome.stale_reports`.
    stale_reports: BTreeMap<String, u64>,
    operations: FuturesUnordered<BoxFuture<'static, Outcome>>,
}

/// A fatal error of the task engine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A write to the agent's task database failed. The engine must not take actions that it cannot record.
    #[error(transparent)]
    Ledger(#[from] ledger::Error),
}

// === impl EventLoop ===

impl EventLoop {
    fn new(options: Options, parts: Parts) -> Self {
        let metrics = parts.metrics.clone();
        let operator = Operator::new(&options, &parts);
        Self {
            options,
            ledger: parts.ledger,
            outbox: parts.outbox,
            clock: parts.clock,
            metrics,
            health: parts.health,
            autonomy: parts.autonomy,
            operator,
            tasks: BTreeMap::new(),
            by_runtime_id: HashMap::new(),
            generation: 0,
            waiting: BTreeSet::new(),
            timers: BTreeSet::new(),
            dirty: BTreeSet::new(),
            is_recording: false,
            launches: launches::Launches::default(),
            resync: resync::State::default(),
            stale_reports: BTreeMap::new(),
            operations: FuturesUnordered::new(),
        }
    }

    async fn run(
        mut self,
        mut mailbox: mpsc::Receiver<Message>,
        token: CancellationToken,
    ) -> Result<(), Error> {
        let mut events = self.operator.runtime().events();
        let period = self.options.resync_period.unwrap_or(Duration::MAX);
        let mut resync_at = tokio::time::Instant::now().checked_add(period);
        let clock = self.clock.clone();

        loop {
            self.record();
            let wake = self.timers.first().map(|(at_ms, _)| *at_ms);
            tokio::select! {
                biased;
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => return Ok(()),
                // Cancel-safe: a message that is not received stays in the channel.
                Some(message) = mailbox.recv() => self.receive(message),
                // Cancel-safe: a result that is not taken stays in the set of operations.
                Some(outcome) = self.operations.next() => self.apply_outcome(outcome)?,
                // Cancel-safe: the stream keeps an event that is not taken.
                Some(event) = events.next() => self.on_event(event),
                // Cancel-safe: the wake time is recomputed in every iteration.
                () = sleep_until_ms(&clock, wake) => self.fire_timers(),
                // Cancel-safe: the deadline is stored outside the future.
                () = sleep_until(resync_at) => {
                    resync_at = tokio::time::Instant::now().checked_add(period);
                    self.resync();
                }
            }
        }
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::ApplyManifest(set) => self.apply_manifest(&set),
            Message::Confirm(confirmation) => self.confirm(confirmation),
            Message::Acknowledge(reports) => self.acknowledge(reports),
            Message::Supersede(versions) => self.supersede(versions),
            Message::StopAll => {
                for id in self.active().tasks {
                    self.advance_with(&id, Task::stop_for_shutdown);
                }
            }
            Message::SuspendAll => {
                for id in self.active().tasks {
                    self.advance_with(&id, Task::suspend);
                }
            }
            Message::Snapshot(reply) => {
                // Ignore a failed send, because the caller may have stopped waiting.
                let _ = reply.send(self.tasks.values().map(Task::report).collect());
            }
            Message::Active(reply) => {
                let _ = reply.send(self.active());
            }
            Message::Task(task_id, reply) => {
                let _ = reply.send(self.tasks.get(&task_id).map(TaskSnapshot::of));
            }
            Message::Locate { task_id, container, reply } => {
                let _ = reply.send(self.locate(&task_id, &container));
            }
        }
    }

    fn apply_manifest(&mut self, desired_set: &DesiredSet) {
        self.generation = desired_set.generation;
        self.metrics.manifest_generation(desired_set.generation);
        let difference = manifest::difference(desired_set, self.tasks.keys());

        for id in difference.wanted.iter().chain(&difference.stopped) {
            self.update_task(id, |task, _| task.set_manifest_status(ManifestStatus::InManifest));
        }
        for desired in desired_set.tasks.values() {
            self.redefine(desired);
        }

        for id in difference.stopped {
            self.advance_with(&id, |task, _| task.stop());
        }
        for (id, desired) in desired_set.tasks.iter().filter(|(_, task)| !task.is_standby && !task.stopped) {
            if self.tasks.get(id).is_some_and(|task| task.desired().is_standby) {
                self.advance_with(id, |task, now| task.end_standby(desired.clone(), now));
            }
        }

        for id in difference.removed {
            self.update_task(&id, |task, _| task.set_manifest_status(ManifestStatus::Orphan));
            self.forget_if_finished(&id);
        }
        for desired in difference.added {
            self.add(desired);
        }

        self.offer_candidates();
    }

    fn confirm(&mut self, confirmation: wire::StopConfirmation) {
        if confirmation.generation != self.generation {
            tracing::info!(
                generation = confirmation.generation,
                ours = self.generation,
                "ignoring a stop confirmation for another manifest generation"
            );
            return;
        }

        for id in confirmation.task_ids {
            let is_orphan =
                self.tasks.get(&id).is_some_and(|task| task.manifest_status() == ManifestStatus::Orphan);
            if is_orphan {
                tracing::info!(task = id, "stopping a task that is not on the manifest");
                self.advance_with(&id, |task, _| task.stop());
            }
        }
    }

    fn acknowledge(&mut self, reports: Vec<(String, u64)>) {
        for (id, version) in reports {
            self.update_task(&id, |task, _| task.acknowledge(version));
            if self.tasks.get(&id).is_some_and(Task::has_held_exits) {
                self.advance(&id);
                self.admit_waiting();
            }
            self.forget_if_finished(&id);
        }
    }

    fn forget_if_finished(&mut self, id: &str) {
        if !self.tasks.get(id).is_some_and(Task::can_be_forgotten) {
            return;
        }

        if let Some(task) = self.tasks.remove(id) {
            for runtime_id in task.containers().iter().filter_map(|container| container.runtime_id.as_ref()) {
                self.by_runtime_id.remove(runtime_id);
            }
        }
        self.timers.retain(|(_, task_id)| task_id != id);
        self.operations.push(operation::forget(self.ledger.clone(), id.to_owned()));
    }

    fn add(&mut self, desired: Arc<DesiredTask>) {
        let id = desired.id.clone();
        self.tasks.insert(id.clone(), Task::new(desired, self.clock.unix_ms()));
        self.end_if_forgotten(&id);
        self.advance(&id);
    }

    fn apply_outcome(&mut self, outcome: Outcome) -> Result<(), Error> {
        match outcome {
            Outcome::Pulled { id, at, image } => {
                self.advance_with(&id, |task, now| task.pulled(at, image, now))
            }
            Outcome::Created(created) => self.on_created(created),
            Outcome::Freed(id) => {
                self.update_task(&id, Task::left_network);
                self.dirty.insert(id);
            }
            Outcome::Started { id, at, bindings } => {
                self.advance_with(&id, |task, now| task.started(at, bindings, now));
            }
            Outcome::Listening(id) => self.advance_with(&id, Task::end_port_wait),
            Outcome::Examined { id, at, evidence, is_well } => {
                self.advance_with(&id, |task, _| task.end_examination(at, evidence, is_well));
            }
            Outcome::PortsLost { id, at, runtime_id } => {
                tracing::info!(
                    task = id,
                    runtime_id,
                    "a container's host ports are already in use; choosing others"
                );
                self.by_runtime_id.remove(&runtime_id);
                self.advance_with(&id, |task, _| task.lost_ports(at));
            }
            Outcome::Failed { id, at, action, failure } => self.on_failed(&id, at, action, &failure),
            Outcome::RestartFailed { id, at, reason } => {
                tracing::info!(task = id, reason, "cannot restart a container without the controllers");
                self.advance_with(&id, |task, _| task.restart_failed(at));
            }
            Outcome::Ended { runtime_id, exit } => self.on_exit(&runtime_id, &exit),
            Outcome::Inspected { runtime_id, found } => self.on_inspected(&runtime_id, found.as_ref()),
            Outcome::Listed(listed) => self.on_listed(listed),
            Outcome::Resynced(found) => self.on_resynced(found),
            Outcome::Recorded(reports, result) => {
                result?;
                self.is_recording = false;
                let has_stopped = reports.iter().any(|report| report.stopped_at.is_some());
                self.outbox.put(reports);
                // A task can finish and free its resources without any container exiting, so re-check the waiting
                // tasks.
                if has_stopped {
                    self.admit_waiting();
                }
            }
            Outcome::Forgotten(result) => result?,
        }
        Ok(())
    }

    fn on_failed(&mut self, id: &str, at: usize, action: Action, failure: &Failure) {
        let reason = &failure.reason;
        tracing::info!(task = id, reason, "container failed to start");
        self.metrics.launch_failed();
        if action != Action::Pull {
            match &failure.cause {
                Cause::NetworkSetup(error) => self.health.note_failed_network_setup(error),
                Cause::Runtime | Cause::Timeout | Cause::Other => self.health.note_failed_start(reason),
            }
        }

        self.free_pause(id);
        self.advance_with(id, |task, _| task.failed(at, action, reason));
        self.admit_waiting();
    }

    fn on_created(&mut self, created: CreatedContainer) {
        let CreatedContainer { id, index, runtime_id, address, permit } = created;
        if address.is_some() {
            self.health.note_network_setup();
        }

        self.free_pause(&id);
        self.by_runtime_id.insert(runtime_id.clone(), (id.clone(), index));
        self.update_task(&id, |task, _| {
            task.created(index, runtime_id);
            if let Some(address) = address {
                task.set_address(address);
            }
        });

        // Hand the permit that limits concurrent launches to the operation that starts this container. If no such
        // operation begins, the permit is freed.
        self.advance_holding(&id, permit);
    }

    fn update_task(&mut self, id: &str, change: impl FnOnce(&mut Task, i64)) {
        let now = self.clock.unix_ms();
        if let Some(task) = self.tasks.get_mut(id) {
            change(task, now);
        }
    }

    fn advance_with(&mut self, id: &str, change: impl FnOnce(&mut Task, i64)) {
        self.update_task(id, change);
        self.advance(id);
    }

    fn advance(&mut self, id: &str) {
        self.advance_holding(id, None);
    }

    /// Computes a task's next actions and starts their operations. A start operation takes over the launch `permit`, if
    /// there is one.
    fn advance_holding(&mut self, id: &str, mut permit: Option<OwnedSemaphorePermit>) {
        self.admit(id);
        let now = self.clock.unix_ms();
        let Some(task) = self.tasks.get_mut(id) else { return };

        if task.desired().is_fenced && self.operator.lease.has_lapsed() {
            task.blame(Outage::Lease);
        }
        let mut next = task.next(now);
        if task.has_held_exits() {
            next = task.next_alone(self.autonomy.contact(), now);
        }

        let wake = next.wake_at_ms.map(|at| (at, id.to_owned()));
        let taken_ports = self.taken_ports(id, &next.begin);
        for (at, action) in next.begin {
            let Some(task) = self.tasks.get(id) else { return };
            let held = if action == Action::Start { permit.take() } else { None };
            let parent = self.launches.parent(task, action, now);
            if let Some(operation) = self.operator.begin(task, at, action, &taken_ports, held, parent) {
                self.operations.push(operation);
            }
        }

        self.await_ports(id);
        self.examine(id);
        if let Some(timer) = wake {
            self.timers.insert(timer);
        }
        self.free_pause(id);
        self.dirty.insert(id.to_owned());
    }

    fn fire_timers(&mut self) {
        let now = self.clock.unix_ms();
        while let Some((at_ms, id)) = self.timers.first().cloned() {
            if at_ms > now {
                break;
            }
            self.timers.pop_first();
            self.advance(&id);
        }
    }

    /// Writes the reports of changed tasks to the agent's database. They are queued for sending only once they are
    /// durable. Changes made during a write are batched into the next write.
    fn record(&mut self) {
        if self.is_recording {
            return;
        }

        let mut reports = Vec::new();
        while reports.len() < limits::REPORTS_PER_MESSAGE {
            let Some(id) = self.dirty.pop_first() else { break };
            let Some(task) = self.tasks.get_mut(&id) else { continue };
            let Some(report) = task.take_report() else { continue };
            self.launches.observe(task, &report, self.clock.unix_ms());
            reports.push(Arc::new(report));
        }

        if reports.is_empty() {
            return;
        }
        self.is_recording = true;
        self.operations.push(operation::record(self.ledger.clone(), reports));
    }
}

async fn sleep_until_ms(clock: &Clock, wake_at_ms: Option<i64>) {
    match wake_at_ms {
        None => std::future::pending().await,
        Some(at_ms) => {
            let left = at_ms.saturating_sub(clock.unix_ms());
            tokio::time::sleep(Duration::from_millis(u64::try_from(left).unwrap_or(0))).await;
        }
    }
}

async fn sleep_until(at: Option<tokio::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Returns the backoff for retrying calls to an unavailable container runtime.
pub(crate) fn runtime_backoff(entropy: &Entropy) -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5), entropy.clone())
}

#[cfg(test)]
mod tests;
