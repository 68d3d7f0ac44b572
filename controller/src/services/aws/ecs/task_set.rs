//! The handlers of ECS task sets.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::task_sets_server::TaskSets;
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_validation::ecs::task_set as validate;
use tonic::Request;

use super::render::{Tags, service as render};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the task set");

impl TaskSets for Handlers {
    fn create_task_set(
        &self,
        request: Request<pb::CreateTaskSetRequest>,
    ) -> Reply<'_, pb::CreateTaskSetResponse> {
        self.decide(request, validate::create, |done| {
            Ok(pb::CreateTaskSetResponse { task_set: Some(rendered(&done.subject, &done.view)?) })
        })
    }

    fn describe_task_sets(
        &self,
        request: Request<pb::DescribeTaskSetsRequest>,
    ) -> Reply<'_, pb::DescribeTaskSetsResponse> {
        self.read(request, |request, view| {
            let (service, found, failures) = validate::describe(request, view)?;
            let tags = Tags::if_included(&request.include, pb::TaskSetField::Tags)?;
            let task_sets = found.into_iter().map(|set| render::task_set(service, set, view, tags)).collect();
            Ok(pb::DescribeTaskSetsResponse { task_sets, failures })
        })
    }

    fn update_task_set(
        &self,
        request: Request<pb::UpdateTaskSetRequest>,
    ) -> Reply<'_, pb::UpdateTaskSetResponse> {
        self.change(
            request,
            |request, view, _| validate::update(request, view),
            |subject, view| Ok(pb::UpdateTaskSetResponse { task_set: Some(rendered(&subject, view)?) }),
        )
    }

    fn update_service_primary_task_set(
        &self,
        request: Request<pb::UpdateServicePrimaryTaskSetRequest>,
    ) -> Reply<'_, pb::UpdateServicePrimaryTaskSetResponse> {
        self.change(
            request,
            |request, view, _| validate::promote(request, view),
            |subject, view| {
                Ok(pb::UpdateServicePrimaryTaskSetResponse { task_set: Some(rendered(&subject, view)?) })
            },
        )
    }

    fn delete_task_set(
        &self,
        request: Request<pb::DeleteTaskSetRequest>,
    ) -> Reply<'_, pb::DeleteTaskSetResponse> {
        let validate = |request: &_, view: &State, _: &mut _| {
            validate::delete(request, view).map(|(subject, command)| (subject, Some(command)))
        };
        self.decide(request, validate, |done| {
            // A task set with nothing to drain may already have been deleted. In that case, render it from the state as
            // it was before the request.
            let shown =
                rendered(&done.subject, &done.view).or_else(|_| rendered(&done.subject, &done.before));
            let task_set = pb::TaskSet {
                status: Some("DRAINING".to_owned()),
                stability_status: Some(pb::StabilityStatus::Stabilizing.into()),
                computed_desired_count: Some(0),
                ..shown?
            };
            Ok(pb::DeleteTaskSetResponse { task_set: Some(task_set) })
        })
    }
}

fn rendered((key, id): &(ServiceKey, DeploymentId), view: &State) -> Result<pb::TaskSet, Error> {
    let service = view.service(key).ok_or(DELETED_ERROR)?;
    let set = service.task_sets.iter().find(|set| set.id() == *id).ok_or(DELETED_ERROR)?;
    Ok(render::task_set(service, set, view, Tags::Shown))
}
