//! A simulated agent and host. It runs the tasks in its manifest, reports them while connected, and keeps them running
//! while disconnected.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::fixture::SeededRng;
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskDefinitionKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::task::{
    ContainerObservation, ContainerStatus, DesiredStatus, Health, Observed, PortBinding, Stop, StopCode,
    TaskStatus,
};

const SLOW_PULL: Duration = Duration::from_secs(30);
const LATE_LISTEN: Duration = Duration::from_secs(20);

/// The simulated behaviour of the tasks of a task definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Healthy,
    SlowStart,
    FailsToStart,
    Crashes,
    NeverHealthy,
    /// Runs briefly and exits with this code.
    Exits(i32),
    /// Healthy, but a host's first pull of the image takes [`SLOW_PULL`].
    SlowPull,
    /// Runs at once, but answers only after [`LATE_LISTEN`].
    ListensLate,
    /// Runs for this many seconds.
    Job(u64),
}

/// A simulated host, with its agent and its tasks.
pub(crate) struct Agent {
    pub(crate) offer: ContainerInstance,
    /// The host is partitioned from the controllers until this time.
    pub(crate) partitioned_until: Timestamp,
    /// The host is powered off until this time.
    pub(crate) off_until: Timestamp,
    pub(crate) tasks: BTreeMap<TaskId, LocalTask>,
    /// The next dynamic host port that the simulated container runtime assigns.
    next_port: u16,
    /// When each slow image is, or will be, on the host.
    pulled_at: BTreeMap<TaskDefinitionKey, Timestamp>,
    /// Whether the host lacks the login for the images of jobs.
    pub(crate) fails_jobs: bool,
}

/// The agent's local state of a task.
pub(crate) struct LocalTask {
    pub(crate) observed: Observed,
    pub(crate) definition: TaskDefinitionKey,
    pub(crate) memory_mib: u32,
    behaviour: Behaviour,
    /// Whether the task is only being prepared.
    pub(crate) is_standby: bool,
    is_checked: bool,
    pulled_at: Timestamp,
    /// When the task next changes status spontaneously, if it will.
    next_at: Option<Timestamp>,
    /// Whether the task has a change that has not been reported yet.
    is_unreported: bool,
}

// === impl Agent ===

impl Agent {
    pub(crate) fn new(mut offer: ContainerInstance) -> Self {
        offer.attributes.put(berth_types::ecs::room::STANDBY_CAPABILITY, None);
        let never = Timestamp::from_unix_ms(0);
        Self {
            offer,
            partitioned_until: never,
            off_until: never,
            tasks: BTreeMap::new(),
            next_port: 32_768,
            pulled_at: BTreeMap::new(),
            fails_jobs: false,
        }
    }

    pub(crate) fn id(&self) -> InstanceId {
        self.offer.id
    }

    pub(crate) fn is_on(&self, now: Timestamp) -> bool {
        self.off_until <= now
    }

    pub(crate) fn is_connected(&self, now: Timestamp) -> bool {
        self.is_on(now) && self.partitioned_until <= now
    }

    /// Powers the host off until `until`, which stops all its containers.
    pub(crate) fn power_off(&mut self, now: Timestamp, until: Timestamp) {
        self.off_until = until;
        for local in self.tasks.values_mut().filter(|local| local.observed.last_status < TaskStatus::Stopped)
        {
            let reason = berth_types::ecs::task::host_fault::HOST_RESTARTED.into();
            local.observed.stop = Some(Stop { code: StopCode::EssentialContainerExited, reason, at: now });
            local.stop(now);
        }
    }

    /// Reconciles the agent's tasks with its manifest: starts missing tasks and stops unwanted ones.
    pub(crate) fn accept_manifest(
        &mut self,
        state: &State,
        now: Timestamp,
        fates: &BTreeMap<TaskDefinitionKey, Behaviour>,
        seeded_rng: &mut SeededRng,
    ) {
        for task in state.tasks_on(self.offer.id).filter(|task| task.is_on_manifest()) {
            let should_run = task.desired_for_agent() == DesiredStatus::Running;
            let local = self.tasks.entry(task.id).or_insert_with(|| {
                let facts = state.task_definition(&task.definition).map(|definition| &definition.facts);
                let behaviour = match (task.awaited_by(), fates.get(&task.definition)) {
                    (Some(_), _) => Behaviour::Exits(i32::from(seeded_rng.percent(20))),
                    (None, Some(Behaviour::Job(_))) if self.fails_jobs => Behaviour::FailsToStart,
                    (None, fate) => fate.copied().unwrap_or(Behaviour::Healthy),
                };
                let pulled_at = match behaviour {
                    Behaviour::SlowPull => now.max(
                        *self.pulled_at.entry(task.definition.clone()).or_insert_with(|| now.plus(SLOW_PULL)),
                    ),
                    _ => now,
                };
                LocalTask {
                    observed: Observed {
                        last_status: task.observed.last_status.min(TaskStatus::Pending),
                        ..Observed::default()
                    },
                    is_standby: task.scheduling.is_standby,
                    definition: task.definition.clone(),
                    memory_mib: task.needs.memory_mib,
                    behaviour,
                    pulled_at,
                    is_checked: facts.is_some_and(|facts| facts.has_health_check()),
                    next_at: Some(pulled_at.plus(Duration::from_millis(200 + seeded_rng.below(2500)))),
                    is_unreported: false,
                }
            });
            if local.is_standby && !task.scheduling.is_standby {
                local.is_standby = false;
                local.observed.last_status = local.observed.last_status.max(TaskStatus::Pending);
                local.next_at.get_or_insert_with(|| now.plus(Duration::from_millis(500)));
            }
            match local.observed.last_status {
                TaskStatus::Stopped | TaskStatus::Stopping => {}
                TaskStatus::Running if !should_run => {
                    local.change(|observed| observed.last_status = TaskStatus::Stopping);
                    local.next_at = Some(now.plus(Duration::from_millis(seeded_rng.below(4000))));
                }
                _ if !should_run => local.stop(now),
                _ => {}
            }
        }
        let known: Vec<TaskId> = self.tasks.keys().copied().collect();
        for id in known.into_iter().filter(|id| state.task(*id).is_none_or(|it| it.instance != self.offer.id))
        {
            self.tasks.remove(&id);
        }
    }

    /// Advances each task whose next status change is due. Does nothing while the host is off.
    pub(crate) fn advance_tasks(&mut self, now: Timestamp, seeded_rng: &mut SeededRng) {
        if !self.is_on(now) {
            return;
        }
        for local in self.tasks.values_mut() {
            if local.next_at.is_some_and(|at| at <= now) {
                let port = self.next_port;
                self.next_port = 32_768 + (self.next_port - 32_767) % 64;
                local.advance(now, port, seeded_rng);
            }
        }
    }

    /// Returns reports for the tasks that changed since the last call.
    pub(crate) fn reports(&mut self) -> Vec<TaskReport> {
        let news = self.tasks.iter_mut().filter(|(_, local)| local.is_unreported);
        let reports = news.map(|(task, local)| {
            local.is_unreported = false;
            TaskReport { task: *task, observed: local.observed.clone() }
        });
        reports.collect()
    }
}

// === impl LocalTask ===

impl LocalTask {
    pub(crate) fn has_image(&self, now: Timestamp) -> bool {
        self.behaviour != Behaviour::FailsToStart && self.pulled_at <= now
    }

    pub(crate) fn answers(&self, now: Timestamp) -> bool {
        let delay = if self.behaviour == Behaviour::ListensLate { LATE_LISTEN } else { Duration::ZERO };
        self.observed.started_at.is_some_and(|at| now.since(at) >= delay)
    }

    fn change(&mut self, change: impl FnOnce(&mut Observed)) {
        change(&mut self.observed);
        self.observed.report_version += 1;
        self.is_unreported = true;
        self.next_at = None;
    }

    pub(crate) fn stop(&mut self, now: Timestamp) {
        self.change(|observed| {
            observed.last_status = TaskStatus::Stopped;
            observed.stopped_at = Some(now);
            observed
                .containers
                .iter_mut()
                .for_each(|container| container.last_status = ContainerStatus::Stopped);
        });
    }

    fn advance(&mut self, now: Timestamp, port: u16, seeded_rng: &mut SeededRng) {
        let after = |ms: u64| Some(now.plus(Duration::from_millis(ms)));
        match (self.observed.last_status, self.behaviour) {
            (TaskStatus::Pending, Behaviour::SlowStart) => {
                self.change(|observed| observed.last_status = TaskStatus::Activating);
                self.next_at = after(5_000 + seeded_rng.below(15_000));
            }
            (TaskStatus::Provisioning | TaskStatus::Pending, Behaviour::FailsToStart) => {
                let reason = "CannotPullContainerError: no such image".into();
                let stop = Stop { code: StopCode::TaskFailedToStart, reason, at: now };
                self.change(|observed| observed.stop = Some(stop));
                self.stop(now);
            }
            (TaskStatus::Provisioning, _) => {
                self.change(|observed| observed.last_status = TaskStatus::Pending)
            }
            (TaskStatus::Pending | TaskStatus::Activating, fate) => {
                self.change(|observed| {
                    observed.last_status = TaskStatus::Running;
                    observed.started_at = Some(now);
                    observed.containers = vec![container(port)];
                });
                self.next_at = match fate {
                    Behaviour::Crashes => after(500 + seeded_rng.below(8000)),
                    Behaviour::Exits(_) => after(200 + seeded_rng.below(2000)),
                    Behaviour::Job(seconds) => after(1000 * seconds),
                    Behaviour::ListensLate if self.is_checked => Some(now.plus(LATE_LISTEN)),
                    _ if self.is_checked => after(1000 + seeded_rng.below(2000)),
                    _ => None,
                };
            }
            (TaskStatus::Running, Behaviour::Exits(code)) => {
                let reason = "Essential container in task exited".into();
                let stop = Stop { code: StopCode::EssentialContainerExited, reason, at: now };
                self.change(|observed| {
                    observed.stop = Some(stop);
                    observed.containers.iter_mut().for_each(|container| container.exit_code = Some(code));
                });
                self.stop(now);
            }
            (TaskStatus::Running, Behaviour::NeverHealthy) if self.is_checked => {
                self.change(|observed| observed.health = Health::Unhealthy);
            }
            (
                TaskStatus::Running,
                Behaviour::Healthy | Behaviour::SlowStart | Behaviour::SlowPull | Behaviour::ListensLate,
            ) if self.is_checked => {
                self.change(|observed| observed.health = Health::Healthy);
            }
            (TaskStatus::Running | TaskStatus::Stopping, _) => self.stop(now),
            (TaskStatus::Deactivating | TaskStatus::Deprovisioning | TaskStatus::Stopped, _) => {
                self.next_at = None
            }
        }
    }
}

fn container(port: u16) -> ContainerObservation {
    let binding = PortBinding {
        bind_ip: "0.0.0.0".into(),
        container_port: 8080,
        host_port: port,
        udp: false,
        further: 0,
    };
    ContainerObservation {
        name: "app".into(),
        runtime_id: format!("container-{port}"),
        image_digest: String::new(),
        last_status: ContainerStatus::Running,
        exit_code: None,
        reason: String::new(),
        bindings: vec![binding],
        health: Health::Unknown,
        last_log_lines: Vec::new(),
        evidence: None,
    }
}
