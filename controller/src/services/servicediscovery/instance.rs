//! The handlers for Cloud Map instances, the endpoints that are registered with a service.

use berth_model::servicediscovery::validate::instance as validate;
use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::instances_server::Instances;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl Instances for Handlers {
    async fn register_instance(
        &self,
        request: Request<pb::RegisterInstanceRequest>,
    ) -> RpcResult<pb::RegisterInstanceResponse> {
        let response = self.change(request, validate::register, |id, _| {
            Ok(pb::RegisterInstanceResponse { operation_id: Some(id) })
        });
        response.await
    }

    async fn deregister_instance(
        &self,
        request: Request<pb::DeregisterInstanceRequest>,
    ) -> RpcResult<pb::DeregisterInstanceResponse> {
        let response = self.change(request, validate::deregister, |id, _| {
            Ok(pb::DeregisterInstanceResponse { operation_id: Some(id) })
        });
        response.await
    }

    async fn get_instance(
        &self,
        request: Request<pb::GetInstanceRequest>,
    ) -> RpcResult<pb::GetInstanceResponse> {
        self.read(request, |request, view| validate::get(request, view)).await
    }

    async fn list_instances(
        &self,
        request: Request<pb::ListInstancesRequest>,
    ) -> RpcResult<pb::ListInstancesResponse> {
        let response = self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListInstancesResponse {
                resource_owner: Some(view.scope().account.clone()),
                instances: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    async fn get_instances_health_status(
        &self,
        request: Request<pb::GetInstancesHealthStatusRequest>,
    ) -> RpcResult<pb::GetInstancesHealthStatusResponse> {
        self.read(request, |request, view| validate::health(request, view)).await
    }

    async fn update_instance_custom_health_status(
        &self,
        request: Request<pb::UpdateInstanceCustomHealthStatusRequest>,
    ) -> RpcResult<pb::UpdateInstanceCustomHealthStatusResponse> {
        let set = |request: &_, view: &_, _: &mut _| validate::set_health(request, view);
        self.decide(request, set, |_| Ok(pb::UpdateInstanceCustomHealthStatusResponse {})).await
    }

    async fn discover_instances(
        &self,
        request: Request<pb::DiscoverInstancesRequest>,
    ) -> RpcResult<pb::DiscoverInstancesResponse> {
        self.read(request, |request, view| validate::discover(request, view)).await
    }

    async fn discover_instances_revision(
        &self,
        request: Request<pb::DiscoverInstancesRevisionRequest>,
    ) -> RpcResult<pb::DiscoverInstancesRevisionResponse> {
        let response = self.read(request, |request, view| {
            let revision = validate::revision(request, view)?;
            Ok(pb::DiscoverInstancesRevisionResponse { instances_revision: Some(revision) })
        });
        response.await
    }
}
