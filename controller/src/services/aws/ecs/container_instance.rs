//! The handlers of container instances and their attributes.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::container_instances_server::ContainerInstances;
use berth_state::ecs::view::name;
use berth_types::core::enums;
use berth_validation::ecs::container_instance as validate;
use tonic::Request;

use super::render::container_instance::{self as render, Include};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the container instance");

impl ContainerInstances for Handlers {
    async fn register_container_instance(
        &self,
        request: Request<pb::RegisterContainerInstanceRequest>,
    ) -> RpcResult<pb::RegisterContainerInstanceResponse> {
        let own = self.own_instance(&request);
        let register =
            |request: &_, view: &_, admission: &mut _| own(validate::register(request, view, admission));
        self.change(request, register, |id, view| {
            let instance = render::instance(view.instance(id).ok_or(DELETED_ERROR)?, view, Include::ECHO);
            Ok(pb::RegisterContainerInstanceResponse { container_instance: Some(instance) })
        })
        .await
    }

    fn describe_container_instances(
        &self,
        request: Request<pb::DescribeContainerInstancesRequest>,
    ) -> Reply<'_, pb::DescribeContainerInstancesResponse> {
        self.read(request, |request, view| {
            let (found, failures) = validate::describe(request, view)?;
            let include = Include::new(&enums::members("include", &request.include)?);
            let container_instances =
                found.into_iter().map(|instance| render::instance(instance, view, include)).collect();
            Ok(pb::DescribeContainerInstancesResponse { container_instances, failures })
        })
    }

    fn list_container_instances(
        &self,
        request: Request<pb::ListContainerInstancesRequest>,
    ) -> Reply<'_, pb::ListContainerInstancesResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let cluster = name::cluster(request.cluster.as_deref(), view)?;
            let arns = page.items.iter().map(|id| view.scope().container_instance(&cluster, *id)).collect();
            Ok(pb::ListContainerInstancesResponse {
                container_instance_arns: arns,
                next_token: page.next_token,
            })
        })
    }

    fn update_container_instances_state(
        &self,
        request: Request<pb::UpdateContainerInstancesStateRequest>,
    ) -> Reply<'_, pb::UpdateContainerInstancesStateResponse> {
        self.decide(
            request,
            |request, view, admission| {
                let update = validate::update_state(request, view)?;
                let (now, level) = (admission.now, admission.installation.level());
                let command = update
                    .command
                    .map(|it| berth_scheduler::room::with_drain(it, view, now, level, &mut admission.ids));
                Ok(((update.ids, update.failures), command))
            },
            |done| {
                let (ids, failures) = done.subject;
                let found = ids.iter().filter_map(|id| done.view.instance(*id));
                let container_instances =
                    found.map(|instance| render::instance(instance, &done.view, Include::ECHO)).collect();
                Ok(pb::UpdateContainerInstancesStateResponse { container_instances, failures })
            },
        )
    }

    fn update_container_agent(
        &self,
        request: Request<pb::UpdateContainerAgentRequest>,
    ) -> Reply<'_, pb::UpdateContainerAgentResponse> {
        self.read(request, |request, view| Err(validate::agent_update_error(request, view)))
    }

    async fn deregister_container_instance(
        &self,
        request: Request<pb::DeregisterContainerInstanceRequest>,
    ) -> RpcResult<pb::DeregisterContainerInstanceResponse> {
        let own = self.own_instance(&request);
        self.change(
            request,
            |request, view, _| own(validate::deregister(request, view)),
            |id, view| {
                let instance = render::instance(view.instance(id).ok_or(DELETED_ERROR)?, view, Include::ECHO);
                Ok(pb::DeregisterContainerInstanceResponse { container_instance: Some(instance) })
            },
        )
        .await
    }

    fn put_attributes(
        &self,
        request: Request<pb::PutAttributesRequest>,
    ) -> Reply<'_, pb::PutAttributesResponse> {
        self.change(
            request,
            |request, view, _| validate::put_attributes(request, view),
            |attributes, _| Ok(pb::PutAttributesResponse { attributes }),
        )
    }

    fn list_attributes(
        &self,
        request: Request<pb::ListAttributesRequest>,
    ) -> Reply<'_, pb::ListAttributesResponse> {
        self.read(request, |request, view| {
            let page = validate::list_attributes(request, view)?;
            Ok(pb::ListAttributesResponse { attributes: page.items, next_token: page.next_token })
        })
    }

    fn delete_attributes(
        &self,
        request: Request<pb::DeleteAttributesRequest>,
    ) -> Reply<'_, pb::DeleteAttributesResponse> {
        self.change(
            request,
            |request, view, _| validate::delete_attributes(request, view),
            |attributes, _| Ok(pb::DeleteAttributesResponse { attributes }),
        )
    }
}
