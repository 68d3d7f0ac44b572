//! Explains task placement: whether each instance can run a task, according to the same placer that would place it.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::scheduler::v1::{ExplainRequest, explain_request};
use berth_state::ecs::view::capacity_provider::{CapacitySource, rules_of, strategy_hint};
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::launch::LaunchSettings;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::ecs::view::{fargate, name};
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::{Distribution, pool};
use berth_types::ecs::placement::rejection::{InstanceRejection, PlacementFailure};
use berth_types::ecs::placement::{Decision, PlacementRules};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Owner, Task, TaskStatus};
use berth_types::ecs::task_definition::Facts;
use berth_validation::Admission;
use berth_validation::placement::cluster;

use crate::placement::{CountScope, Placer, Rejections, Request};
use crate::queue::{self, Position};

mod holders;
mod priorities;

/// An explanation of why a task was placed on its instance, or why it cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The cluster whose instances were checked.
    pub cluster: ClusterName,
    /// The service that is explained, if the subject is one.
    pub service: Option<ServiceKey>,
    /// A summary in one or two sentences.
    pub summary: String,
    /// The instance on which the next identical task would be placed, if any.
    pub chosen: Option<InstanceId>,
    /// The placement result for every instance. An instance that could run the task has no rejection reason.
    pub instance_results: Vec<InstanceRejection>,
    /// The number of rejected instances for each reason.
    pub groups: Vec<(String, u32)>,
    /// The stored record of the service's last failed placement attempt.
    pub recorded: Option<PlacementFailure>,
    /// Why the task was placed where it is.
    pub decision: Option<Arc<Decision>>,
    /// The task's position in the queue, if it is queued.
    pub position: Option<Position>,
}

/// Explains the placement of the task, service or `RunTask` request that an `Explain` request names.
pub fn explain(
    request: &ExplainRequest,
    view: &State,
    admission: &mut Admission,
) -> Result<Explanation, ApiError> {
    let cluster = cluster(&request.cluster, view)?;
    match &request.subject {
        None => Err(ApiError::invalid("Explain needs a task, a service or a run to explain.")),
        Some(explain_request::Subject::Service(reference)) => {
            let key = name::service(reference, &cluster, view)?;
            let service = view.service(&key).ok_or_else(ApiError::service_not_found)?;
            Ok(Explanation { service: Some(key), ..of_service(view, service, admission.now)? })
        }
        Some(explain_request::Subject::Task(reference)) => {
            let id = name::task(reference, &cluster, view)?;
            let not_found = || ApiError::invalid("The referenced task was not found.");
            let task = view.task(id).filter(|task| task.cluster == cluster).ok_or_else(not_found)?;
            of_task(view, task, admission.now)
        }
        Some(explain_request::Subject::Run(run)) => {
            crate::run_task::with_placement(run, view, admission, |placing, needs| {
                let response = try_placement(placing, needs);
                let summary = match response.chosen {
                    Some(instance) => format!("A task would be placed on {instance}."),
                    None => format!("No instance can run a task: {}.", response.text()),
                };
                Ok(response.explanation(placing.cluster, summary, None))
            })
        }
    }
}

fn of_service(view: &State, service: &Service, now: Timestamp) -> Result<Explanation, ApiError> {
    let (Some(primary), ServiceStatus::Active) = (service.primary(), service.status) else {
        return Err(ApiError::service_not_active());
    };
    let gone = || ApiError::client("TaskDefinition not found.");
    let facts = &view.task_definition(&primary.task_definition).ok_or_else(gone)?.facts;
    let launching = LaunchSettings::of(view, service, primary.id);

    let tasks =
        view.tasks_of(&service.key).map(AsRef::as_ref).filter(|task| task.is_running() || task.is_pending());
    let tasks: Vec<&Task> = tasks.filter(|task| task.deployment() == Some(primary.id)).collect();
    let queued: Vec<&Task> = tasks.iter().copied().filter(|task| task.is_queued()).collect();
    let next = || pool(Distribution::new(launching.strategy, tasks.iter().copied()).add());
    let pool = queued.first().map_or_else(next, |task| task.pool());

    let rules = launching.rules(pool);
    let mut response =
        for_service(view, service, launching.is_fargate, &rules, facts, &facts.requirements(), None);
    if service.refused.is_some() && response.chosen.is_none() {
        let hosts = Vec::from_iter(holders::closest(&response.instance_results).map(|host| host.instance));
        response.holders.push_str(&priorities::describe(view, service, &hosts, now));
    }

    let TaskCounts { running, pending, lost } = task_count::of_service(view, service).into_values().sum();
    let mut summary =
        format!("{running} of {} tasks are running and {pending} are pending. ", service.desired_count);
    if lost > 0 {
        summary.push_str(&format!("{lost} are on lost instances. "));
    }
    let standbys = tasks.iter().filter(|task| task.is_standing_by()).count();
    if standbys > 0 {
        summary.push_str(&format!(
            "{standbys} are being prepared, and start once the tasks that they replace have stopped. "
        ));
    }
    if let Some(at) = primary.trouble.next_attempt_at.filter(|at| *at > now) {
        let failures = primary.crashes;
        let seconds = at.since(now).as_secs();
        summary.push_str(&format!(
            "Its tasks failed {failures} times in a row, and its backoff ends in {seconds} s. "
        ));
    }

    summary.push_str(&match (&service.refused, service.is_daemon(), response.chosen) {
        _ if !queued.is_empty() => {
            let count = queued.len();
            let supply = describe_capacity(view, queued[0]);
            format!("{count} of them are waiting for an instance: {}.{supply}", response.text())
        }
        (Some(refused), _, _) => {
            let is_over_quota = response.instance_results.quota().is_some();
            let why = if refused.groups.is_empty() || is_over_quota {
                response.text()
            } else {
                PlacementFailure::text(&refused.groups)
            };
            let could_use_provider =
                !is_over_quota && pool.is_none() && !launching.is_fargate && !service.is_daemon();
            let hint = if could_use_provider { strategy_hint(view, &service.key.cluster) } else { None };
            format!("{} could not be placed: {why}.{}", refused.unplaced, spaced(hint))
        }
        (None, true, _) => "It runs one task on every instance that matches.".to_owned(),
        (None, false, Some(instance)) => {
            format!("No task is waiting for placement; the next would go to {instance}.")
        }
        // A release command may be waiting for the quota, although no task of the service is.
        (None, false, None) if response.instance_results.quota().is_some() => {
            format!("No further task can start: {}.", response.text())
        }
        (None, false, None) => {
            format!("No task is waiting for placement; the next could not be placed: {}.", response.text())
        }
    });
    Ok(response.explanation(&service.key.cluster, summary, service.refused.clone()))
}

fn of_task(view: &State, task: &Task, now: Timestamp) -> Result<Explanation, ApiError> {
    let decision = task.scheduling.decision.clone();
    let Some(definition) = view.task_definition(&task.definition) else {
        // The task definition was deleted, so no identical task can be placed. Explain only this task's placement.
        let response =
            TrialPlacement { chosen: None, instance_results: Rejections::default(), holders: String::new() };
        return Ok(Explanation {
            service: None,
            decision,
            ..response.explanation(&task.cluster, describe_placement(view, task), None)
        });
    };

    let facts = &definition.facts;
    let service = task.service().and_then(|key| view.service(&key));
    let response = match (&task.owner, service) {
        (Owner::Service { .. }, Some(service)) => {
            let is_fargate = fargate::is_fargate_task(task);
            for_service(view, service, is_fargate, &rules_of(task, view), facts, &task.needs, Some(task.id))
        }
        _ => {
            let none = PlacementRules::default();
            let request = Request {
                view,
                cluster: &task.cluster,
                is_fargate: fargate::is_fargate_task(task),
                rules: task.scheduling.rules.as_deref().unwrap_or(&none),
                facts,
                images: Images::of_task(view, task),
                counted: CountScope::Group(&task.group),
                zone: None,
                seed: 0,
            };
            try_placement(&request, &task.needs)
        }
    };

    let position = queue::position(view, task, now);
    let summary = if task.is_queued() {
        describe_queued(view, task, position, &response, now)
    } else {
        format!("{} {}", describe_placement(view, task), response.next_task_text())
    };
    Ok(Explanation { decision, position, ..response.explanation(&task.cluster, summary, None) })
}

/// Describes a queued task's position in the queue and what it is waiting for.
fn describe_queued(
    view: &State,
    task: &Task,
    position: Option<Position>,
    response: &TrialPlacement,
    now: Timestamp,
) -> String {
    let queueing = task.scheduling.queue;
    let priority = queueing.map_or(0, |queueing| queueing.priority);
    let place = position.map(|Position { before, waiting, .. }| {
        format!(": {before} of {waiting} tasks in the queue are ahead of it, and its priority is {priority}")
    });
    let status = task.observed.last_status.as_str();
    let mut text = format!("The task is {status} and is waiting for capacity{}. ", place.unwrap_or_default());

    for failure in &task.scheduling.failed_starts {
        text.push_str(&format!("It failed to start on {} ({}). ", failure.host, failure.reason));
    }
    text.push_str(&match response.chosen {
        Some(_) if !task.scheduling.failed_starts.is_empty() => "It waits for another instance.".to_owned(),
        Some(instance) => format!("It fits on {instance}."),
        None => format!("No instance can run it now: {}.", response.text()),
    });
    text.push_str(&describe_capacity(view, task));

    if let Some(position) = position.filter(|position| position.reserved_instances > 0) {
        text.push_str(&format!(
            " Other tasks have overtaken it: {} instances are reserved for it.",
            position.reserved_instances
        ));
    }
    if let Some(deadline) = queueing.and_then(|queueing| queueing.deadline) {
        text.push_str(&format!(" It times out in {} s.", deadline.since(now).as_secs()));
    }
    text
}

/// Describes where new instances for a queued task would come from. The text is empty or starts with a space.
fn describe_capacity(view: &State, task: &Task) -> String {
    match CapacitySource::of_task(view, task) {
        _ if view.budget(&task.cluster).excess(&task.needs).is_some() => String::new(),
        Some(supply) => {
            format!(
                " New instances come from the {}.{}",
                supply.name(),
                supply.blocked_reason(view, &task.cluster)
            )
        }
        None if task.pool().is_some() || fargate::is_fargate_task(task) => String::new(),
        None => spaced(strategy_hint(view, &task.cluster)),
    }
}

fn spaced(sentence: Option<String>) -> String {
    sentence.map(|sentence| format!(" {sentence}")).unwrap_or_default()
}

/// Describes where a task was placed, why it was placed there, and what it is waiting for.
fn describe_placement(view: &State, task: &Task) -> String {
    let why = task.scheduling.decision.as_ref().map(|decision| format!(" {}", decision.text()));
    let mut text = location(view, task);
    text.push_str(&why.unwrap_or_default());
    text
}

fn location(view: &State, task: &Task) -> String {
    let instance = view.instance(task.instance);
    let zone = instance.map(|instance| instance.zone()).filter(|zone| !zone.is_empty());
    let zone = zone.map(|zone| format!(" in zone {zone}")).unwrap_or_default();
    let is_connected = instance.is_some_and(|instance| instance.has_agent());
    let status = task.observed.last_status;
    let mut text = match task.is_placed() {
        true => format!("The task was placed on {}{zone} and is {}", task.instance, status.as_str()),
        false => format!("The task was never placed and is {}", status.as_str()),
    };

    let waits = match status {
        TaskStatus::Stopped => task.stop_reason().map(|stop| stop.reason.to_string()),
        _ if !is_connected => Some("the instance's agent is not connected".to_owned()),
        _ if instance.is_some_and(|instance| instance.health.checks.is_runtime_impaired) => {
            Some("the container runtime of the instance is not responding".to_owned())
        }
        _ if task.desired == DesiredStatus::Stopped => {
            task.stop_reason().map(|stop| format!("stopping: {}", stop.reason))
        }
        _ if task.is_prepared() => {
            Some("prepared, and waiting for the task that it replaces to stop".to_owned())
        }
        _ if task.is_standing_by() => {
            Some("pulling its images while the task that it replaces runs".to_owned())
        }
        TaskStatus::Pending if task.observed.report_version == 0 => {
            Some("the instance's agent has not reported it yet".to_owned())
        }
        TaskStatus::Provisioning
        | TaskStatus::Pending
        | TaskStatus::Activating
        | TaskStatus::Deactivating
        | TaskStatus::Stopping
        | TaskStatus::Deprovisioning => {
            let containers = &task.observed.containers;
            let reasons = containers.iter().filter(|container| !container.reason.is_empty());
            let reasons: Vec<&str> = reasons.map(|container| container.reason.as_str()).collect();
            (!reasons.is_empty()).then(|| reasons.join("; "))
        }
        TaskStatus::Running => None,
    };
    match waits {
        Some(waits) => text.push_str(&format!(" ({waits}).")),
        None => text.push('.'),
    }
    text
}

/// The result of a trial placement: the chosen instance, and the result for every instance.
struct TrialPlacement {
    chosen: Option<InstanceId>,
    instance_results: Rejections,
    /// Who holds the room that the task lacks. Empty, or starts with a space.
    holders: String,
}

fn for_service(
    view: &State,
    service: &Service,
    is_fargate: bool,
    rules: &PlacementRules,
    facts: &Facts,
    needs: &Requirements,
    leaving: Option<TaskId>,
) -> TrialPlacement {
    let leaving: BTreeSet<TaskId> = leaving.into_iter().collect();
    let request = Request {
        view,
        cluster: &service.key.cluster,
        is_fargate,
        rules,
        facts,
        images: Images::of_service(view, service),
        counted: CountScope::Service { key: &service.key, leaving: &leaving },
        zone: None,
        seed: 0,
    };
    try_placement(&request, needs)
}

fn try_placement(request: &Request<'_>, needs: &Requirements) -> TrialPlacement {
    let mut placer = Placer::new(request);
    let instance_results = placer.reasons_by_instance(needs);
    let chosen = placer.place(needs).ok();
    let holders = if chosen.is_some() {
        String::new()
    } else {
        holders::describe(request, placer.claims(), &instance_results)
    };
    TrialPlacement { chosen, instance_results, holders }
}

// === impl TrialPlacement ===

impl TrialPlacement {
    fn text(&self) -> String {
        if let Some(excess) = self.instance_results.quota() {
            return excess.detail();
        }
        let groups = self.instance_results.groups();
        if groups.is_empty() {
            format!("the {} has no container instances", self.instance_results.scope())
        } else {
            PlacementFailure::text(&groups)
        }
    }

    fn next_task_text(&self) -> String {
        match self.chosen {
            Some(instance) => format!("An identical task would go to {instance}."),
            None => format!("An identical task could not be placed: {}.", self.text()),
        }
    }

    fn explanation(
        self,
        cluster: &ClusterName,
        summary: String,
        recorded: Option<PlacementFailure>,
    ) -> Explanation {
        Explanation {
            service: None,
            cluster: cluster.clone(),
            summary: summary + &self.holders,
            chosen: self.chosen,
            groups: self.instance_results.groups(),
            instance_results: self.instance_results.iter().cloned().collect(),
            recorded,
            decision: None,
            position: None,
        }
    }
}
