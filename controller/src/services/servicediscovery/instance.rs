//! The handlers for Cloud Map instances, the endpoints that are registered with a service.

use berth_model::servicediscovery::validate::instance as validate;
use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::instances_server::Instances;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

impl Instances for Handlers {
    async fn register_instance(
        &self,
        request: Request<pb::RegisterInstanceRequest>,
    ) -> Answer<pb::RegisterInstanceResponse> {
        let answer = self.change(request, validate::register, |id, _| {
            Ok(pb::RegisterInstanceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn deregister_instance(
        &self,
        request: Request<pb::DeregisterInstanceRequest>,
    ) -> Answer<pb::DeregisterInstanceResponse> {
        let answer = self.change(request, validate::deregister, |id, _| {
            Ok(pb::DeregisterInstanceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn get_instance(
        &self,
        request: Request<pb::GetInstanceRequest>,
    ) -> Answer<pb::GetInstanceResponse> {
        self.read(request, |request, view| validate::get(request, view)).await
    }

    async fn list_instances(
        &self,
        request: Request<pb::ListInstancesRequest>,
    ) -> Answer<pb::ListInstancesResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListInstancesResponse {
                resource_owner: Some(view.scope().account.clone()),
                instances: page.items,
                next_token: page.next_token,
            })
        });
        answer.await
    }

    async fn get_instances_health_status(
        &self,
        request: Request<pb::GetInstancesHealthStatusRequest>,
    ) -> Answer<pb::GetInstancesHealthStatusResponse> {
        self.read(request, |request, view| validate::health(request, view)).await
    }

    async fn update_instance_custom_health_status(
        &self,
        request: Request<pb::UpdateInstanceCustomHealthStatusRequest>,
    ) -> Answer<pb::UpdateInstanceCustomHealthStatusResponse> {
        let set = |request: &_, view: &_, _: &mut _| validate::set_health(request, view);
        self.decide(request, set, |_| Ok(pb::UpdateInstanceCustomHealthStatusResponse {})).await
    }

    async fn discover_instances(
        &self,
        request: Request<pb::DiscoverInstancesRequest>,
    ) -> Answer<pb::DiscoverInstancesResponse> {
        self.read(request, |request, view| validate::discover(request, view)).await
    }

    async fn discover_instances_revision(
        &self,
        request: Request<pb::DiscoverInstancesRevisionRequest>,
    ) -> Answer<pb::DiscoverInstancesRevisionResponse> {
        let answer = self.read(request, |request, view| {
            let revision = validate::revision(request, view)?;
            Ok(pb::DiscoverInstancesRevisionResponse { instances_revision: Some(revision) })
        });
        answer.await
    }
}
