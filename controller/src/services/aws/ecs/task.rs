//! The handlers of ECS tasks.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::tasks_server::Tasks;
use berth_scheduler::run_task::{self, Start};
use berth_state::command::Outcome;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_validation::MaybeAccepted;
use berth_validation::ecs::task as validate;
use tonic::Request;

use super::diagnosis::Reader;
use super::render::{Tags, task as render};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, WriteResult};

impl Tasks for Handlers {
    fn run_task(&self, request: Request<pb::RunTaskRequest>) -> Reply<'_, pb::RunTaskResponse> {
        self.decide(
            request,
            |request, view, admission| decision(run_task::run(request, view, admission)?),
            |done| {
                let (tasks, failures) = started(&done);
                Ok(pb::RunTaskResponse { tasks, failures })
            },
        )
    }

    fn start_task(&self, request: Request<pb::StartTaskRequest>) -> Reply<'_, pb::StartTaskResponse> {
        self.decide(
            request,
            |request, view, admission| decision(run_task::start(request, view, admission)?),
            |done| {
                let (tasks, failures) = started(&done);
                Ok(pb::StartTaskResponse { tasks, failures })
            },
        )
    }

    fn stop_task(&self, request: Request<pb::StopTaskRequest>) -> Reply<'_, pb::StopTaskResponse> {
        self.change(
            request,
            |request, view, _| validate::stop(request, view),
            |id, view| {
                let task = view.task(id).ok_or(Error::DeletedConcurrently("the task"))?;
                Ok(pb::StopTaskResponse { task: Some(render::task(task, view, Tags::Shown)) })
            },
        )
    }

    fn describe_tasks(
        &self,
        request: Request<pb::DescribeTasksRequest>,
    ) -> Reply<'_, pb::DescribeTasksResponse> {
        let reader = Reader::of(&request);
        self.read(request, move |request, view| {
            let (found, failures) = validate::describe(request, view)?;
            let tags = Tags::if_included(&request.include, pb::TaskField::Tags)?;
            let mut tasks = Vec::new();
            for task in found {
                let mut message = render::task(task, view, tags);
                for container in message.containers.iter_mut().filter(|it| !it.last_log_lines.is_empty()) {
                    if !reader.may_read(&task.cluster, &task.id.to_string(), container.name()) {
                        container.last_log_lines.clear();
                    }
                }
                tasks.push(message);
            }
            Ok(pb::DescribeTasksResponse { tasks, failures })
        })
    }

    fn list_tasks(&self, request: Request<pb::ListTasksRequest>) -> Reply<'_, pb::ListTasksResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let cluster = name::cluster(request.cluster.as_deref(), view)?;
            let task_arns = page.items.iter().map(|id| view.scope().task(&cluster, *id)).collect();
            Ok(pb::ListTasksResponse { task_arns, next_token: page.next_token })
        })
    }
}

fn decision(mut start: Start) -> MaybeAccepted<Start> {
    let command = start.command.take();
    Ok((start, command))
}

/// Returns the started tasks, and a failure for each task that could not be placed or did not fit when the command was
/// applied.
fn started(write_result: &WriteResult<Start>) -> (Vec<pb::Task>, Vec<pb::Failure>) {
    let view: &State = &write_result.view;
    let found = write_result.subject.tasks.iter().filter_map(|id| view.task(*id));
    let tasks = found.map(|task| render::task(task, view, Tags::Shown)).collect();
    let mut failures = write_result.subject.failures.clone();
    if let Outcome::Started { refused } = &write_result.outcome {
        let cluster = &write_result.subject.cluster;
        failures
            .extend(refused.iter().flat_map(|refused| validate::placement_failures(cluster, refused, view)));
    }
    (tasks, failures)
}
