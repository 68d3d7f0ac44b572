//! Validates RunTask and StartTask, and places their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::convention::phrase;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::{CapacitySource, is_pinned};
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::{fargate, name};
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, TaskId};
use berth_types::ecs::capacity_provider;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::limits::TASKS_PER_RUN;
use berth_types::ecs::placement::{Decision, DecisionMethod, PlacementRules};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::Task;
use berth_validation::ecs::launch::Launch;
use berth_validation::ecs::task::template::{TaskParams, Template};
use berth_validation::ecs::task::token;
use berth_validation::{Admission, check_names};

use crate::gpu;
use crate::placement::{CountScope, Failure, Placer, Request};

mod queue;

/// The maximum lengths of `startedBy`. Source: ECS API, `RunTask.startedBy` and `StartTask.startedBy`.
const RUN_STARTED_BY_LENGTH: usize = 128;
const START_STARTED_BY_LENGTH: usize = 36;

/// The result of validating RunTask or StartTask.
#[derive(Clone, Debug, PartialEq)]
pub struct Start {
    pub cluster: ClusterName,
    /// The command to propose. `None` if no task could be placed, or if an earlier call with the same client token
    /// already started the tasks.
    pub command: Option<Command>,
    /// The tasks for the response: those in `command`, or those that an earlier call with the same client token
    /// started. Tasks that are rejected when the command is applied are never created: see
    /// [`berth_validation::ecs::task::placement_failures`].
    pub tasks: Vec<TaskId>,
    /// The reasons why the remaining tasks could not be placed.
    pub failures: Vec<pb::Failure>,
}

/// Validates RunTask, and places or queues its tasks.
pub fn run(request: &pb::RunTaskRequest, view: &State, admission: &mut Admission) -> Result<Start, ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?;
    let count = task_count(request)?;
    let template = run_task_params(request, cluster).template(&cluster.name, view, admission)?;
    let cluster = &cluster.name;

    let token = token::IdempotencyKey::of(request, cluster, view, &admission.installation)?;
    if let Some(call) = token {
        let started = call.started_tasks(view, cluster)?;
        if !started.is_empty() {
            return Ok(Start {
                cluster: cluster.clone(),
                command: None,
                tasks: started,
                failures: Vec::new(),
            });
        }
    }
    if let Some(queueing) = queue::parse(request.queue.as_ref(), admission.now)? {
        let id = |place| token.map_or_else(|| admission.ids.task(), |call| call.id(place));
        return Ok(queue::start(&template, queueing, (0..count).map(id), view));
    }

    let mut division = template.division();
    let mut by_pool: BTreeMap<Option<&str>, Vec<Option<&str>>> = BTreeMap::new();
    for provider in (0..count).map(|_| division.add()) {
        by_pool.entry(capacity_provider::pool(provider)).or_default().push(provider);
    }
    let may_wait = |pool| {
        CapacitySource::of(view, cluster, template.is_fargate, pool).is_some()
            && !is_pinned(view, cluster, None, &template.facts)
    };
    if fargate::hosts(view, cluster, template.is_fargate).next().is_none()
        && !by_pool.keys().copied().any(may_wait)
    {
        return Err(ApiError::invalid(format!("{} were found in your cluster.", phrase::NO_INSTANCES)));
    }

    let seed = admission.ids.short();
    let mut start = PlacementResult::default();
    for (pool, providers) in by_pool {
        let rules = template.rules_in(pool);
        let mut placer = Placer::new(&request_of(&template, &rules, view, seed));
        // Give queue settings even to a task that was placed, so that it can wait in the queue if a concurrent request
        // takes its capacity first.
        let queue = may_wait(pool).then(|| capacity_provider::queueing(admission.now));
        for provider in providers {
            let (instance, decision) = match placer.decide(&template.needs) {
                Ok((instance, decision)) => (instance, Some(Arc::new(decision))),
                Err(refusals) if queue.is_some() && refusals.quota().is_none() => {
                    (InstanceId::UNPLACED, None)
                }
                // The remaining tasks of this capacity provider are identical, so they would fail for the same reasons.
                Err(refusals) => {
                    start.failures.extend(refusals.failures());
                    break;
                }
            };

            let id = token.map_or_else(|| admission.ids.task(), |call| call.id(start.tasks.len()));
            let mut task = Task { instance, ..template.unplaced(id, provider, view) };
            task.scheduling.decision = decision;
            task.scheduling.queue = queue;
            start.tasks.push(task);
        }
    }
    Ok(start.finish(&template, view))
}

/// Validates a RunTask request without starting tasks, and calls `ask` with the inputs that the placer would receive.
pub(crate) fn with_placement<T>(
    request: &pb::RunTaskRequest,
    view: &State,
    admission: &mut Admission,
    ask: impl FnOnce(&Request<'_>, &Requirements) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?;
    let template = run_task_params(request, cluster).template(&cluster.name, view, admission)?;
    let seed = admission.ids.short();
    let rules = template.rules_in(capacity_provider::pool(template.division().add()));
    ask(&request_of(&template, &rules, view, seed), &template.needs)
}

/// Validates StartTask, which starts a task on each of the named instances.
pub fn start(
    request: &pb::StartTaskRequest,
    view: &State,
    admission: &mut Admission,
) -> Result<Start, ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?;
    check_names("Container instances", &request.container_instances, TASKS_PER_RUN)?;
    let template = start_task_params(request, cluster).template(&cluster.name, view, admission)?;
    let cluster = &cluster.name;

    let placing = request_of(&template, &template.rules, view, 0);
    let mut placer = Placer::new(&placing);
    let mut start = PlacementResult::default();
    for reference in &request.container_instances {
        let instance = name::instance(reference, cluster, view)?;
        match placer.place_on(instance, &template.needs) {
            Ok(()) => {
                let zone = view.instance(instance).map_or("", |instance| instance.zone());
                let decision = Decision::predetermined(DecisionMethod::Named, zone);
                start.tasks.push(template.task(admission.ids.task(), instance, Some(decision)));
            }
            Err(rejection) => start.failures.push(rejection.failure()),
        }
    }
    Ok(start.finish(&template, view))
}

fn task_count(request: &pb::RunTaskRequest) -> Result<usize, ApiError> {
    let count = request.count.unwrap_or(1);
    usize::try_from(count)
        .ok()
        .filter(|count| (1..=TASKS_PER_RUN).contains(count))
        .ok_or_else(|| ApiError::invalid(format!("count must be between 1 and {TASKS_PER_RUN}, is {count}.")))
}

fn request_of<'a>(
    template: &'a Template<'_>,
    rules: &'a PlacementRules,
    view: &'a State,
    seed: u64,
) -> Request<'a> {
    Request {
        view,
        cluster: template.cluster,
        is_fargate: template.is_fargate,
        rules,
        facts: &template.facts,
        images: Images::of_definition(template.definition),
        counted: CountScope::Group(&template.group),
        zone: None,
        seed,
    }
}

fn run_task_params<'a>(request: &'a pb::RunTaskRequest, cluster: &'a Cluster) -> TaskParams<'a> {
    TaskParams {
        task_definition: request.task_definition.as_deref(),
        launch: Launch {
            launch_type: request.launch_type,
            strategy: &request.capacity_provider_strategy,
            cluster,
            platform_version: request.platform_version.as_deref(),
            network: request.network_configuration.as_ref(),
        },
        group: request.group.as_deref(),
        started_by: request.started_by.as_deref(),
        started_by_length: RUN_STARTED_BY_LENGTH,
        reference_id: request.reference_id.as_deref(),
        overrides: request.overrides.as_ref(),
        tags: &request.tags,
        propagate_tags: request.propagate_tags,
        managed_tags: request.enable_ecs_managed_tags,
        execute_command: request.enable_execute_command,
        volumes: &request.volume_configurations,
        constraints: &request.placement_constraints,
        strategy: &request.placement_strategy,
    }
}

fn start_task_params<'a>(request: &'a pb::StartTaskRequest, cluster: &'a Cluster) -> TaskParams<'a> {
    TaskParams {
        task_definition: request.task_definition.as_deref(),
        launch: Launch {
            // StartTask names the container instances to use, so the launch type is always EC2.
            launch_type: Some(pb::LaunchType::Ec2.into()),
            strategy: &[],
            cluster,
            platform_version: None,
            network: request.network_configuration.as_ref(),
        },
        group: request.group.as_deref(),
        started_by: request.started_by.as_deref(),
        started_by_length: START_STARTED_BY_LENGTH,
        reference_id: request.reference_id.as_deref(),
        overrides: request.overrides.as_ref(),
        tags: &request.tags,
        propagate_tags: request.propagate_tags,
        managed_tags: request.enable_ecs_managed_tags,
        execute_command: request.enable_execute_command,
        volumes: &request.volume_configurations,
        constraints: &[],
        strategy: &[],
    }
}

/// The result of placement: the placed tasks, and the failures for tasks that could not be placed.
#[derive(Default)]
struct PlacementResult {
    tasks: Vec<Task>,
    failures: Vec<Failure>,
}

// === impl PlacementResult ===

impl PlacementResult {
    fn finish(mut self, template: &Template<'_>, view: &State) -> Start {
        gpu::assign(view, &mut self.tasks);
        let arn = |id| view.instance_arn(id, template.cluster);
        let render = |failure: Failure| pb::Failure {
            arn: failure.instance.map(arn),
            reason: Some(failure.reason),
            detail: Some(failure.detail),
        };
        Start {
            cluster: template.cluster.clone(),
            tasks: self.tasks.iter().map(|task| task.id).collect(),
            failures: self.failures.into_iter().map(render).collect(),
            command: (!self.tasks.is_empty())
                .then_some(Command::StartTasks(StartTasks { service: None, tasks: self.tasks })),
        }
    }
}
