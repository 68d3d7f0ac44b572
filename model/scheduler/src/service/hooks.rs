//! Runs the lifecycle hooks of a service deployment's stage, one after another.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::CapacitySource;
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::launch::{self, LaunchSettings};
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::core::mask;
use berth_types::ecs::capacity_provider::{self, Distribution};
use berth_types::ecs::command::{AdvanceService, RolloutStep, StartTasks, StopTasks};
use berth_types::ecs::limits::QUEUED_TASKS;
use berth_types::ecs::placement::PlacementRules;
use berth_types::ecs::service::rollout::{HookRun, HookStatus, ServiceDeployment, Stage};
use berth_types::ecs::service::settings::{Hook, HookAction, HookTarget};
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{DesiredStatus, Owner, Queueing, StopCode, Task};
use berth_types::ecs::task_definition::{Facts, TaskDefinition};

use super::start::Template;
use super::{PLACEMENT_RETRY, Planner, advance};
use crate::placement::{CountScope, Placer, Request};

/// Whether the lifecycle hooks of a stage allow the deployment to leave that stage.
pub(super) enum Gate {
    /// All hooks have passed, so the deployment may continue.
    Open,
    /// A hook is still pending, and the deployment can only wait for it.
    Closed,
    /// A hook is still pending, and a command for it was added to the plan.
    Progressing,
    /// A hook failed for the given reason, so the deployment cannot continue.
    Failed(String),
}

/// Returns a command that stops leftover lifecycle hook tasks: those that timed out, or whose service deployment has
/// ended or was superseded.
pub(super) fn stop_orphaned_tasks(view: &State, service: &Service) -> Option<Command> {
    let key = &service.key;
    let open: BTreeSet<TaskId> = service.records.current().map(open_tasks).unwrap_or_default();
    let is_stray = |task: &&Arc<Task>| {
        task.desired == DesiredStatus::Running
            && !task.is_stopped()
            && task.awaited_by().as_ref() == Some(key)
            && !open.contains(&task.id)
    };
    let group = group(service);
    let tasks: Vec<TaskId> =
        view.tasks_in_group(&key.cluster, &group).filter(is_stray).map(|task| task.id).collect();
    if tasks.is_empty() {
        return None;
    }

    Some(Command::StopTasks(StopTasks {
        service: None,
        tasks,
        code: StopCode::ServiceSchedulerInitiated,
        reason: "No service deployment is waiting for this task".to_owned(),
    }))
}

fn open_tasks(record: &ServiceDeployment) -> BTreeSet<TaskId> {
    record.hooks.iter().filter(|run| !run.status.is_terminal()).filter_map(|run| run.task).collect()
}

fn group(service: &Service) -> String {
    format!("hook:{}", service.key.name)
}

// === impl Planner ===

impl Planner<'_, '_> {
    pub(super) fn stop_stray_hooks(&mut self) {
        self.plan.commands.extend(stop_orphaned_tasks(self.view, self.service));
    }

    /// Runs the lifecycle hooks of a stage. If several source revisions have tasks, the `ReconcileService` hooks run
    /// before the `PreScaleUp` hooks.
    pub(super) fn run_hooks(&mut self, record: &ServiceDeployment, stage: Stage) -> Gate {
        if stage == Stage::PreScaleUp && record.sources.len() > 1 {
            let reconciled = self.run_hooks(record, Stage::ReconcileService);
            if !matches!(reconciled, Gate::Open) {
                return reconciled;
            }
        }

        // A rollback records its release command as skipped before the deployment has been given its share.
        let is_current = |run: &HookRun| stage == Stage::PreScaleUp || run.share == record.shift.share;
        let hooks = &self.service.settings.hooks;
        for (at, hook) in (0..).zip(hooks).filter(|(_, hook)| hook.stages.contains(&stage)) {
            let run = record.hooks_at(stage).find(|run| run.hook == at && is_current(run));
            let Some(run) = run else {
                return self.begin(at, hook, stage, record.shift.share);
            };
            match (run.status, run.on_timeout) {
                (HookStatus::Succeeded, _) | (HookStatus::TimedOut, HookAction::Continue) => {}
                (HookStatus::Failed, _) | (HookStatus::TimedOut, HookAction::RollBack) => {
                    return Gate::Failed(failure(run, stage));
                }
                (HookStatus::AwaitingAction | HookStatus::InProgress, _) => {
                    return self.check_hook(run, hook);
                }
            }
        }
        Gate::Open
    }

    fn begin(&mut self, at: u32, hook: &Hook, stage: Stage, share: u32) -> Gate {
        let run = HookRun {
            id: self.ids.hook(),
            hook: at,
            stage,
            share,
            status: match hook.target {
                HookTarget::Pause => HookStatus::AwaitingAction,
                HookTarget::Webhook(_) | HookTarget::Task { .. } => HookStatus::InProgress,
            },
            reason: String::new(),
            task: match hook.target {
                HookTarget::Task { .. } => Some(self.ids.task()),
                HookTarget::Pause | HookTarget::Webhook(_) => None,
            },
            began_at: self.now,
            expires_at: self.now.plus(hook.timeout),
            on_timeout: hook.on_timeout,
            target_arn: mask::url(&hook.target_arn),
        };
        self.step(RolloutStep::BeginHook(run))
    }

    fn check_hook(&mut self, run: &HookRun, hook: &Hook) -> Gate {
        if self.now >= run.expires_at {
            let reason = format!("It took longer than {} minutes.", hook.timeout.as_secs() / 60);
            return self.step(RolloutStep::EndHook { id: run.id, status: HookStatus::TimedOut, reason });
        }
        self.plan.wake_at(run.expires_at);
        match (&hook.target, run.task) {
            (HookTarget::Task { .. }, Some(id)) => self.check_hook_task(run, hook, id),
            (HookTarget::Task { .. } | HookTarget::Pause | HookTarget::Webhook(_), _) => Gate::Closed,
        }
    }

    /// Starts a hook's task under the id chosen earlier, or records the hook's result once the task has stopped.
    fn check_hook_task(&mut self, run: &HookRun, hook: &Hook, id: TaskId) -> Gate {
        let Some(task) = self.view.task(id) else { return self.start_hook(hook, id) };
        if !task.is_stopped() {
            return Gate::Closed;
        }

        let outcome = match self.view.task_definition(&task.definition) {
            Some(definition) => outcome(task, &definition.facts),
            None => Err("its task definition no longer exists".to_owned()),
        };
        let (status, reason) = match outcome {
            Ok(()) => (HookStatus::Succeeded, String::new()),
            Err(reason) => (HookStatus::Failed, format!("task {id}: {reason}")),
        };
        self.step(RolloutStep::EndHook { id: run.id, status, reason })
    }

    fn start_hook(&mut self, hook: &Hook, id: TaskId) -> Gate {
        let key = match &hook.target {
            HookTarget::Task { definition: Some(key), .. } => key,
            HookTarget::Task { definition: None, .. } | HookTarget::Pause | HookTarget::Webhook(_) => {
                &self.target.task_definition
            }
        };
        let Some(definition) = self.view.task_definition(key).cloned() else {
            return Gate::Failed(format!("The task definition {key} of a lifecycle hook no longer exists."));
        };
        if let HookTarget::Task { overrides, .. } = &hook.target
            && let Some(name) = release_command_container(overrides.as_deref())
            && !definition
                .facts
                .containers
                .iter()
                .any(|container| container.name == name && container.essential)
        {
            return Gate::Failed(format!("{key} has no essential container {name} for the release command."));
        }

        let view = self.view;
        let cluster = &self.service.key.cluster;
        let group = group(self.service);
        let launching = LaunchSettings::of(view, self.service, self.target.id);
        let pool = capacity_provider::pool(Distribution::new(launching.strategy, []).add());
        let rules = launching.rules(pool);
        let images = if definition.key == self.target.task_definition {
            Images::of_deployment(view, self.service, self.target)
        } else {
            Images::of_definition(&definition)
        };
        let mut placer = Placer::new(&Request {
            view,
            cluster,
            is_fargate: launching.is_fargate,
            rules: &rules,
            facts: &definition.facts,
            images,
            counted: CountScope::Group(&group),
            zone: None,
            seed: self.ids.short(),
        });

        let mut task = Task { id, ..self.hook_task(hook, &definition, self.target, &group) };
        launch::assign(view, &mut task, pool);
        let can_queue = || {
            let may_get_room = CapacitySource::of(view, cluster, launching.is_fargate, pool).is_some()
                || view.queued_in(cluster).next().is_some();
            may_get_room && view.queued_in(cluster).count() < QUEUED_TASKS
        };
        match placer.decide(&definition.facts.one_off_requirements()) {
            Ok((instance, decision)) => {
                task.instance = instance;
                task.scheduling.decision = Some(Arc::new(decision));
            }
            // Queue the task without a deadline, because the hook's own timeout ends the wait. It claims room at
            // once, or a backlog of jobs would hold the deployment up.
            Err(refusals) if refusals.quota().is_none() && can_queue() => {
                task.scheduling.queue =
                    Some(Queueing { priority: i32::MAX, deadline: None, claimed_at: Some(self.now) });
            }
            Err(refusals) => {
                self.plan.wake_at(self.now.plus(PLACEMENT_RETRY));
                self.plan.notes.push(format!("the task of a hook cannot be placed: {}", refusals.summary()));
                if let Some(excess) = refusals.quota()
                    && self.announce_quota(excess)
                {
                    return Gate::Progressing;
                }
                return Gate::Closed;
            }
        }

        task.scheduling.rules = (*rules != PlacementRules::default()).then(|| Arc::new((*rules).clone()));
        self.plan.commands.push(Command::StartTasks(StartTasks { service: None, tasks: vec![task] }));
        Gate::Progressing
    }

    fn hook_task(&self, hook: &Hook, definition: &TaskDefinition, target: &Deployment, group: &str) -> Task {
        let mut task = Template::new(self.service, target, definition, self.now).into_task();
        task.owner = Owner::Hook { service: self.service.key.name.clone() };
        task.group = Arc::from(group);
        task.scheduling.is_fenced = false;
        task.needs = definition.facts.one_off_requirements();
        task.held = task.needs.clone();
        task.definition = definition.key.clone();
        if definition.key != target.task_definition {
            task.images = None;
        }
        if let HookTarget::Task { overrides, .. } = &hook.target {
            task.overrides.clone_from(overrides);
        }
        task
    }

    fn step(&mut self, step: RolloutStep) -> Gate {
        let advance = AdvanceService { steps: vec![step], ..advance(self.service) };
        self.plan.commands.push(Command::AdvanceService(advance));
        Gate::Progressing
    }
}

fn failure(run: &HookRun, stage: Stage) -> String {
    let verb = if run.status == HookStatus::TimedOut { "timed out" } else { "failed" };
    let stage = stage.as_str();
    let reason = &run.reason;
    let target = if run.target_arn.is_empty() { "PAUSE" } else { &run.target_arn };
    format!("Lifecycle hook {target} {verb} at {stage}: {reason}")
}

/// Returns the container in which a hook runs the service's release command, if it does.
fn release_command_container(overrides: Option<&berth_proto::ecs::v1::TaskOverride>) -> Option<&str> {
    let mut all = overrides?.container_overrides.iter();
    all.find(|container| container.environment.iter().any(|pair| pair.name() == "BERTH_RELEASE"))
        .map(|container| container.name())
}

/// Returns the result of a lifecycle hook's stopped task: `Ok` if its essential containers exited with 0, and otherwise
/// the reason for the failure.
fn outcome(task: &Task, facts: &Facts) -> Result<(), String> {
    let essential = |name: &str| facts.containers.iter().any(|known| known.name == name && known.essential);
    // Only the container of a release command counts, because its sidecars are killed when it exits.
    let release_command = release_command_container(task.overrides.as_deref());
    let counts = |name: &str| essential(name) && release_command.is_none_or(|container| container == name);
    let seen = task.observed.containers.iter().filter(|seen| counts(&seen.name));

    let mut failed = seen.clone().filter(|seen| seen.exit_code != Some(0));
    let ended = task.stop_reason().map(|stop| stop.code) == Some(StopCode::EssentialContainerExited);
    match failed.next() {
        None if ended && seen.count() > 0 => Ok(()),
        None => Err(task.stop_reason().map_or_else(String::new, |stop| stop.reason.to_string())),
        Some(seen) => {
            let reason = task.stop_reason().map(|stop| stop.reason.to_string()).unwrap_or_default();
            let code =
                seen.exit_code.map_or_else(|| "no exit code".to_owned(), |code| format!("exit code {code}"));
            Err(format!("container {} exited with {code}: {reason}", seen.name))
        }
    }
}
