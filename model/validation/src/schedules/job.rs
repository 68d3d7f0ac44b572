//! Validates the requests of Berth's own jobs API.

use berth_proto::ecs::v1::NetworkMode;
use berth_proto::jobs::v1 as pb;
use berth_proto::schedules::v1 as aws;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::schedules::view::{self, Job, Source};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::schedules::limits::{ACTIVE_RUNS, RERUNS};
use berth_types::schedules::run::{History, Overlap, Run, RunPolicy};
use berth_types::schedules::{Command as Change, HistoryUpdate, JobKey, Schedule};
use serde_json::json;

use super::{FirstRun, already_exists, build, command, deletion, invalid};
use crate::{Accepted, Admission, ListResult, MaybeAccepted};

/// The maximum number of jobs in one `ListJobs` response.
const PAGE_SIZE: usize = 500;

/// Returns a page of job keys for a `ListJobs` request.
pub fn list(request: &pb::ListJobsRequest, view: &State) -> ListResult<JobKey> {
    let cluster = Some(&request.cluster)
        .filter(|it| !it.is_empty())
        .map(|it| name::cluster(Some(it), view))
        .transpose()?;
    let is_wanted =
        |job: Job<'_>| cluster.is_none() || job.targets.iter().any(|(_, it)| view::cluster_of(it) == cluster);
    let keys = view::keys(view).into_iter().filter(|key| view::job(key, view).is_some_and(is_wanted));
    Ok(page::parse(Some(&request.next_token), None, PAGE_SIZE)?.paginate(
        keys,
        Order::Ascending,
        JobKey::to_string,
    ))
}

/// Looks up the job for a `DescribeJob` request. A deleted job is found as long as its history is retained.
pub fn describe(request: &pb::DescribeJobRequest, view: &State) -> Result<JobKey, ApiError> {
    let key = view::key_of(&request.name, view);
    if view.schedules.history(&key).is_some() {
        Ok(key)
    } else {
        find(&request.name, view).map(|(key, _)| key)
    }
}

/// Validates a `PutJob` request.
pub fn put(request: &pb::PutJobRequest, view: &State, admission: &mut Admission) -> MaybeAccepted<JobKey> {
    let (group, name) = view::schedule_name(&request.name, view);
    let given = request.policy.clone().unwrap_or_default();
    let policy = policy(&given.overlap, given.timeout_seconds, given.reruns)?;
    let spec = aws::CreateScheduleRequest {
        name: Some(name.to_owned()),
        group_name: Some(group.to_owned()),
        schedule_expression: Some(request.expression.clone()),
        schedule_expression_timezone: text(&request.timezone),
        description: text(&request.description),
        state: Some(state(!request.is_disabled)),
        target: Some(target(request.task.as_ref().ok_or_else(|| invalid("The task is required."))?, view)?),
        flexible_time_window: Some(aws::FlexibleTimeWindow {
            mode: text("OFF"),
            maximum_window_in_minutes: None,
        }),
        ..aws::CreateScheduleRequest::default()
    };
    let known = view.schedules.schedule(group, name);
    let schedule = build(spec, known, FirstRun::AfterOnePeriod, view, admission.now)?;
    let key = schedule.key();
    let has_policy = view.schedules.history(&key).is_some_and(|history| history.policy == policy);
    match known {
        Some(known) if known.spec == schedule.spec && has_policy => Ok((key, None)),
        Some(_) if !request.replace => Err(already_exists(&request.name)),
        _ => Ok((key.clone(), Some(with_policy(Some(schedule), key, policy)))),
    }
}

/// Validates an `UpdateJob` request.
pub fn update(request: &pb::UpdateJobRequest, view: &State, admission: &mut Admission) -> Accepted<JobKey> {
    let (key, job) = find(&request.name, view)?;
    let current = view.schedules.history(&key).map(|history| history.policy).unwrap_or_default();
    let policy = policy(
        request.overlap.as_deref().unwrap_or(current.overlap.as_str()),
        request.timeout_seconds.unwrap_or_else(|| current.timeout_seconds.cast_signed()),
        request.reruns.unwrap_or_else(|| current.reruns.cast_signed()),
    )?;
    let schedule = match (request.is_enabled.filter(|wanted| *wanted != job.is_enabled), job.source) {
        (None, _) => None,
        (Some(_), Source::Rule(_)) => {
            return Err(rule_job_error(&key, "`aws events enable-rule` or `disable-rule`"));
        }
        (Some(is_enabled), Source::Schedule(known)) => {
            let spec = aws::CreateScheduleRequest {
                state: Some(state(is_enabled)),
                ..known.spec.to_owned_message()
            };
            Some(build(spec, Some(known), FirstRun::AfterOnePeriod, view, admission.now)?)
        }
    };
    Ok((key.clone(), with_policy(schedule, key, policy)))
}

/// Validates a `RunJob` request. It only records the run, which the planner then starts.
pub fn run(request: &pb::RunJobRequest, view: &State, admission: &mut Admission) -> Accepted<Run> {
    let ((job, _), empty) = (find(&request.name, view)?, History::default());
    let history = view.schedules.history(&job).unwrap_or(&empty);
    if history.active().count() >= ACTIVE_RUNS {
        return Err(ApiError::new(
            Exception::LimitExceeded,
            format!("{job} already has {ACTIVE_RUNS} active runs."),
        ));
    }
    let run = Run { is_manual: true, ..Run::new(history.next_id(), admission.now) };
    let advance = HistoryUpdate {
        job,
        generation: history.generation,
        fired_through: history.fired_through,
        is_deleted: false,
        runs: vec![run.clone()],
        deliveries: Vec::new(),
    };
    Ok((run, command(Change::Advance(advance))))
}

/// Validates a `DeleteJob` request.
pub fn delete(request: &pb::DeleteJobRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    let (key, job) = find(&request.name, view)?;
    match job.source {
        Source::Schedule(schedule) => Ok(((), deletion(schedule))),
        Source::Rule(_) => Err(rule_job_error(&key, "`aws events remove-targets` and `delete-rule`")),
    }
}

fn find<'a>(reference: &str, view: &'a State) -> Result<(JobKey, Job<'a>), ApiError> {
    let key = view::key_of(reference, view);
    let missing =
        || ApiError::new(Exception::ResourceNotFound, format!("Schedule {reference} does not exist."));
    view::job(&key, view).map(|job| (key, job)).ok_or_else(missing)
}

fn rule_job_error(key: &JobKey, commands: &str) -> ApiError {
    invalid(format!("{key} is an EventBridge rule: use {commands}."))
}

fn with_policy(schedule: Option<Schedule>, key: JobKey, policy: RunPolicy) -> Command {
    let changes = schedule.map(Change::PutSchedule).into_iter().chain([Change::SetPolicy(key, policy)]);
    Command::Together(changes.map(command).collect())
}

fn policy(overlap: &str, timeout_seconds: i32, reruns: i32) -> Result<RunPolicy, ApiError> {
    let overlap = match overlap {
        "" | "allow" => Overlap::Allow,
        "skip" => Overlap::Skip,
        "replace" => Overlap::Replace,
        _ => return Err(invalid("The overlap policy must be allow, skip or replace.")),
    };
    let timeout_seconds =
        u32::try_from(timeout_seconds).map_err(|_| invalid("The timeout cannot be negative."))?;
    let reruns = u32::try_from(reruns).ok().filter(|reruns| *reruns <= RERUNS);
    let reruns =
        reruns.ok_or_else(|| invalid(format!("The number of reruns must be from 0 to {RERUNS}.")))?;
    Ok(RunPolicy { overlap, timeout_seconds, reruns })
}

/// Builds the target of a job. The target has no IAM role to authorise later runs, so it is pinned to the task
/// definition revision that the caller is allowed to run.
fn target(task: &pb::TaskTarget, view: &State) -> Result<aws::Target, ApiError> {
    let cluster = name::active_cluster(Some(task.cluster.as_str()).filter(|it| !it.is_empty()), view)?;
    let definition = name::usable_task_definition(Some(&task.task_definition), view)?;
    if (definition.definition.network_mode() == NetworkMode::Awsvpc) == task.subnets.is_empty() {
        return Err(invalid(
            "A task needs a subnet if its network mode is awsvpc, and cannot have one otherwise.",
        ));
    }
    let network = aws::AwsVpcConfiguration {
        subnets: task.subnets.clone(),
        security_groups: task.security_groups.clone(),
        assign_public_ip: task.assign_public_ip.then(|| "ENABLED".to_owned()),
    };
    let provider = |name| aws::CapacityProviderStrategyItem {
        capacity_provider: Some(name),
        weight: Some(1),
        base: None,
    };
    let ecs = aws::EcsParameters {
        task_definition_arn: Some(view.scope().task_definition(&definition.key)),
        task_count: Some(task.count).filter(|count| *count != 0),
        launch_type: text(&task.launch_type),
        capacity_provider_strategy: text(&task.capacity_provider).map(provider).into_iter().collect(),
        network_configuration: (!task.subnets.is_empty())
            .then_some(aws::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..aws::EcsParameters::default()
    };
    Ok(aws::Target {
        arn: Some(view.scope().cluster(&cluster.name)),
        input: overrides(task, definition)?,
        ecs_parameters: Some(ecs),
        ..aws::Target::default()
    })
}

fn overrides(task: &pb::TaskTarget, definition: &TaskDefinition) -> Result<Option<String>, ApiError> {
    let mut containers = definition.facts.containers.iter();
    let container = containers
        .find(|it| if task.container.is_empty() { it.essential } else { it.name == task.container });
    let container = container
        .ok_or_else(|| invalid(format!("The task definition has no container {}.", task.container)))?;
    let mut change = json!({"name": container.name});
    if !task.command.is_empty() {
        change["command"] = json!(task.command);
    }
    if !task.environment.is_empty() {
        change["environment"] =
            task.environment.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    }
    let has_changes = !task.command.is_empty() || !task.environment.is_empty();
    Ok(has_changes.then(|| json!({"containerOverrides": [change]}).to_string()))
}

fn state(is_enabled: bool) -> String {
    if is_enabled { "ENABLED" } else { "DISABLED" }.to_owned()
}

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
