//! The handlers of the capacity API, which lists groups, machines and drivers for `berth capacity` and the console.

use berth_proto::capacity::v1 as pb;
use berth_proto::capacity::v1::capacity_server::Capacity;
use berth_state::ecs::view::name;
use tonic::{Request, Response, Status};

use crate::api::handlers::{Handlers, Reply, RpcResult};

pub(crate) mod definition;
mod permissions;
mod render;

impl Capacity for Handlers {
    fn describe_machine_drivers(
        &self,
        request: Request<pb::DescribeMachineDriversRequest>,
    ) -> Reply<'_, pb::DescribeMachineDriversResponse> {
        self.read(request, |_, deployment| {
            let drivers = deployment.asg().drivers.values().map(|driver| render::driver(driver)).collect();
            Ok(pb::DescribeMachineDriversResponse { drivers })
        })
    }

    async fn list_capacity_groups(
        &self,
        request: Request<pb::ListCapacityGroupsRequest>,
    ) -> RpcResult<pb::ListCapacityGroupsResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let cluster = match request.cluster.as_str() {
                "" => None,
                reference => Some(name::cluster(Some(reference), view)?),
            };
            let drivers = self.drivers();
            let groups = view
                .asg()
                .groups()
                .filter(|group| cluster.is_none() || render::cluster_of(group, view, &drivers) == cluster)
                .map(|group| render::group(group, view, &drivers, now));
            Ok(pb::ListCapacityGroupsResponse { groups: groups.collect() })
        })
        .await
    }

    async fn describe_capacity_group(
        &self,
        request: Request<pb::DescribeCapacityGroupRequest>,
    ) -> RpcResult<pb::DescribeCapacityGroupResponse> {
        let found =
            self.read(request, |request, view| Ok((view.asg().group(&request.name).cloned(), view.clone())));
        let (Some(group), view) = found.await?.into_inner() else {
            return Ok(Response::new(pb::DescribeCapacityGroupResponse::default()));
        };
        let (drivers, now) = (self.drivers(), self.shared().now());
        // Use a blocking thread, because describing the group bin-packs every waiting task, which can take a second.
        let described =
            tokio::task::spawn_blocking(move || render::description(&group, &view, &drivers, now));
        described.await.map(Response::new).map_err(|_| Status::internal("The group could not be described."))
    }
}
