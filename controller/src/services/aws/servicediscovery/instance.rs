//! The handlers for Cloud Map instances, the endpoints that are registered with a service.

use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::instances_server::Instances;
use berth_validation::servicediscovery::instance as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Instances for Handlers {
    fn register_instance(
        &self,
        request: Request<pb::RegisterInstanceRequest>,
    ) -> Reply<'_, pb::RegisterInstanceResponse> {
        self.change(request, validate::register, |id, _| {
            Ok(pb::RegisterInstanceResponse { operation_id: Some(id) })
        })
    }

    fn deregister_instance(
        &self,
        request: Request<pb::DeregisterInstanceRequest>,
    ) -> Reply<'_, pb::DeregisterInstanceResponse> {
        self.change(request, validate::deregister, |id, _| {
            Ok(pb::DeregisterInstanceResponse { operation_id: Some(id) })
        })
    }

    fn get_instance(&self, request: Request<pb::GetInstanceRequest>) -> Reply<'_, pb::GetInstanceResponse> {
        self.read(request, |request, view| validate::get(request, view))
    }

    fn list_instances(
        &self,
        request: Request<pb::ListInstancesRequest>,
    ) -> Reply<'_, pb::ListInstancesResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListInstancesResponse {
                resource_owner: Some(view.scope().account.clone()),
                instances: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn get_instances_health_status(
        &self,
        request: Request<pb::GetInstancesHealthStatusRequest>,
    ) -> Reply<'_, pb::GetInstancesHealthStatusResponse> {
        self.read(request, |request, view| validate::health(request, view))
    }

    fn update_instance_custom_health_status(
        &self,
        request: Request<pb::UpdateInstanceCustomHealthStatusRequest>,
    ) -> Reply<'_, pb::UpdateInstanceCustomHealthStatusResponse> {
        let set = |request: &_, view: &_, _: &mut _| validate::set_health(request, view);
        self.decide(request, set, |_| Ok(pb::UpdateInstanceCustomHealthStatusResponse {}))
    }

    fn discover_instances(
        &self,
        request: Request<pb::DiscoverInstancesRequest>,
    ) -> Reply<'_, pb::DiscoverInstancesResponse> {
        self.read(request, |request, view| validate::discover(request, view))
    }

    fn discover_instances_revision(
        &self,
        request: Request<pb::DiscoverInstancesRevisionRequest>,
    ) -> Reply<'_, pb::DiscoverInstancesRevisionResponse> {
        self.read(request, |request, view| {
            let revision = validate::revision(request, view)?;
            Ok(pb::DiscoverInstancesRevisionResponse { instances_revision: Some(revision) })
        })
    }
}
