//! The handlers of the ECS agent operations: endpoint discovery and state change reports.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::state_changes_server::StateChanges;
use berth_raft::unavailable::Unavailable;
use berth_validation::ecs::state_change::{self as validate, ACKNOWLEDGMENT};
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl StateChanges for Handlers {
    /// Returns the endpoint for agent sessions: any controller, preferably one that is known to be reachable.
    async fn discover_poll_endpoint(
        &self,
        request: Request<pb::DiscoverPollEndpointRequest>,
    ) -> RpcResult<pb::DiscoverPollEndpointResponse> {
        let controllers = self.shared().parts.membership.controllers().await.map_err(Error::from)?;
        let reachable = controllers.iter().find(|controller| controller.reachable);
        let chosen = reachable.or_else(|| controllers.first());
        let chosen = chosen.ok_or_else(|| Error::from(Unavailable("no controller is known".into())))?;
        let endpoint = Some(format!("https://{}", chosen.address));
        self.read(request, |request, view| {
            validate::discover(request, view)?;
            Ok(pb::DiscoverPollEndpointResponse {
                telemetry_endpoint: endpoint.clone(),
                service_connect_endpoint: None,
                endpoint,
            })
        })
        .await
    }

    fn submit_task_state_change(
        &self,
        request: Request<pb::SubmitTaskStateChangeRequest>,
    ) -> Reply<'_, pb::SubmitTaskStateChangeResponse> {
        self.read(request, |request, view| {
            validate::task(request, view)?;
            Ok(pb::SubmitTaskStateChangeResponse { acknowledgment: Some(ACKNOWLEDGMENT.into()) })
        })
    }

    fn submit_container_state_change(
        &self,
        request: Request<pb::SubmitContainerStateChangeRequest>,
    ) -> Reply<'_, pb::SubmitContainerStateChangeResponse> {
        self.read(request, |request, view| {
            validate::container(request, view)?;
            Ok(pb::SubmitContainerStateChangeResponse { acknowledgment: Some(ACKNOWLEDGMENT.into()) })
        })
    }

    fn submit_attachment_state_changes(
        &self,
        request: Request<pb::SubmitAttachmentStateChangesRequest>,
    ) -> Reply<'_, pb::SubmitAttachmentStateChangesResponse> {
        self.read(request, |request, view| {
            validate::attachments(request, view)?;
            Ok(pb::SubmitAttachmentStateChangesResponse { acknowledgment: Some(ACKNOWLEDGMENT.into()) })
        })
    }
}
