//! Validates requests for ECS tasks.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::{Command, RejectedTask};
use berth_state::ecs::view::name;
use berth_state::state::{State, TaskSet};
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, TaskId};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::core::{enums, page};
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::placement::rejection::InstanceRejection;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

use crate::{Accepted, DescribeResult, ListResult, check_names};

mod overrides;
pub mod template;
pub mod token;

/// The maximum length of a stop reason, which must fit into an event. Source: ECS API, `StopTask.reason`.
const REASON_LENGTH: usize = 1024;

/// Returns the API `failures` for a task that was rejected when its command was applied, because it no longer fitted on
/// the chosen instance.
pub fn placement_failures(cluster: &ClusterName, refused: &RejectedTask, view: &State) -> Vec<pb::Failure> {
    let arn = view.instance_arn(refused.instance, cluster);
    let failure =
        InstanceRejection { instance: refused.instance, reasons: refused.reasons.clone() }.failure();
    vec![crate::failure(arn, failure.reason, Some(&failure.detail))]
}

/// Validates StopTask. Stopping a task that is already stopping or stopped succeeds and changes nothing.
pub fn stop(request: &pb::StopTaskRequest, view: &State) -> Accepted<TaskId> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let id = name::task(request.task(), cluster, view)?;
    let found = view.task(id).filter(|task| task.cluster == *cluster);
    let task = found.ok_or_else(|| ApiError::invalid("The referenced task was not found."))?;
    let reason = request.reason.as_deref().filter(|text| !text.is_empty()).unwrap_or("Task stopped by user");
    if reason.chars().count() > REASON_LENGTH {
        return Err(ApiError::invalid(format!("reason must have at most {REASON_LENGTH} characters.")));
    }
    let command = StopTasks {
        service: None,
        // A task that is already stopping keeps its original stop reason.
        tasks: Vec::from_iter((task.shown_desired() == DesiredStatus::Running).then_some(id)),
        code: StopCode::UserInitiated,
        reason: reason.to_owned(),
    };
    Ok((id, Command::StopTasks(command)))
}

/// Serves DescribeTasks.
pub fn describe<'a>(request: &pb::DescribeTasksRequest, view: &'a State) -> DescribeResult<'a, Arc<Task>> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    enums::members::<pb::TaskField>("include", &request.include)?;
    check_names("Tasks", &request.tasks, NAMES_PER_DESCRIBE)?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for reference in &request.tasks {
        let id = name::task(reference, cluster, view)?;
        match view.task(id).filter(|task| task.cluster == *cluster) {
            Some(task) => found.push(task),
            None => failures.push(crate::failure(view.scope().task(cluster, id), "MISSING", None)),
        }
    }
    Ok((found, failures))
}

/// Serves ListTasks. Without a `desiredStatus` filter, returns the tasks whose desired status is RUNNING.
pub fn list(request: &pb::ListTasksRequest, view: &State) -> ListResult<TaskId> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let filter = Filter::parse(request, cluster, view)?;
    let tasks = view.tasks_after(filter.smallest_set(cluster), bounds.after()?);
    let ids = tasks.filter(|task| task.cluster == *cluster && filter.matches(task)).map(|task| task.id);
    Ok(bounds.take(ids, TaskId::to_string))
}

/// Returns the key of the service that backs the managed daemon `name`.
fn daemon(
    name: &str,
    cluster: &ClusterName,
    view: &State,
) -> Result<berth_types::core::id::ServiceKey, ApiError> {
    let key = berth_state::ecs::view::daemon::key_of(cluster.as_str(), name);
    key.filter(|key| view.service(key).is_some())
        .ok_or_else(|| ApiError::invalid(format!("Daemon not found: {name}.")))
}

/// Returns a task's launch type, which is EC2 if none is stored.
fn launch_type(task: &Task) -> pb::LaunchType {
    let said = task.spec.as_ref().and_then(|spec| spec.to_owned_message().launch_type);
    said.and_then(|kind| pb::LaunchType::try_from(kind).ok()).unwrap_or(pb::LaunchType::Ec2)
}

/// The filters of a ListTasks request.
struct Filter<'a> {
    /// The desired status to match. `None` matches no task, because the request is for PENDING, which is never a
    /// desired status.
    desired: Option<DesiredStatus>,
    instance: Option<berth_types::core::id::InstanceId>,
    service: Option<berth_types::core::id::ServiceKey>,
    family: Option<&'a str>,
    started_by: Option<&'a str>,
    launch_type: Option<pb::LaunchType>,
    excludes_stopped: bool,
}

// === impl Filter ===

impl<'a> Filter<'a> {
    fn parse(
        request: &'a pb::ListTasksRequest,
        cluster: &ClusterName,
        view: &State,
    ) -> Result<Self, ApiError> {
        fn given(text: Option<&String>) -> Option<&str> {
            text.map(String::as_str).filter(|text| !text.is_empty())
        }
        let desired = match enums::member("desiredStatus", request.desired_status)? {
            None | Some(pb::DesiredStatus::Running | pb::DesiredStatus::Unspecified) => {
                Some(DesiredStatus::Running)
            }
            Some(pb::DesiredStatus::Stopped) => Some(DesiredStatus::Stopped),
            Some(pb::DesiredStatus::Pending) => None,
        };
        let launch_type = enums::member::<pb::LaunchType>("launchType", request.launch_type)?;
        let instance = given(request.container_instance.as_ref());
        let instance = instance.map(|reference| name::instance(reference, cluster, view)).transpose()?;
        let service = given(request.service_name.as_ref());
        let service = service.map(|reference| name::service(reference, cluster, view)).transpose()?;
        if service.as_ref().is_some_and(|key| view.service(key).is_none()) {
            return Err(ApiError::service_not_found());
        }
        let daemon =
            given(request.daemon_name.as_ref()).map(|name| daemon(name, cluster, view)).transpose()?;
        if daemon.is_some() && service.is_some() {
            return Err(ApiError::invalid("daemonName cannot be used together with serviceName."));
        }
        let filter = Self {
            desired,
            instance,
            service: service.or(daemon),
            family: given(request.family.as_ref()),
            started_by: given(request.started_by.as_ref()),
            launch_type,
            excludes_stopped: request.exclude_stopped(),
        };
        let others = filter.instance.is_some() || filter.service.is_some() || filter.family.is_some();
        if filter.started_by.is_some() && others {
            let message = "startedBy cannot be used together with containerInstance, family or serviceName.";
            return Err(ApiError::invalid(message));
        }
        Ok(filter)
    }

    /// Returns the candidate tasks from the most selective index that covers all tasks matching the filters.
    fn smallest_set<'b>(&'b self, cluster: &'b ClusterName) -> TaskSet<'b> {
        match (&self.service, self.instance) {
            (Some(service), _) => TaskSet::Service(service),
            (None, Some(instance)) => TaskSet::Instance(instance),
            (None, None) => TaskSet::Cluster(cluster),
        }
    }

    fn matches(&self, task: &Task) -> bool {
        self.launch_type.is_none_or(|kind| kind == launch_type(task))
            && self.desired == Some(task.shown_desired())
            && !(self.excludes_stopped && task.is_stopped())
            && self.instance.is_none_or(|instance| task.instance == instance)
            && self.family.is_none_or(|family| task.definition.family.as_str() == family)
            && self.started_by.is_none_or(|started_by| task.started_by.as_deref() == Some(started_by))
    }
}
