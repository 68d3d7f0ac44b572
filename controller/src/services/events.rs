//! The handlers of EventBridge, and the leader's two jobs that match events and deliver them.

use berth_model::core::error::ApiError;
use berth_model::core::mask::SEALED_URL_LEVEL;
use berth_model::events::validate::connection::Sealer;
use berth_model::events::validate::{bus, connection, destination, event, rule, target};
use berth_proto::events::v1 as pb;
use berth_proto::events::v1::event_bridge_server::EventBridge;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::api::tagging::tag_handlers;

mod attempt;
pub(super) mod definition;
mod dispatcher;
mod limiter;
mod limits;
mod permissions;
mod render;
mod router;
mod webhook;

impl Sealer for Shared {
    fn seal(&self, subject: &str, value: &str) -> Vec<u8> {
        Self::seal(self, subject, value)
    }

    fn unseal(&self, subject: &str, sealed: &[u8]) -> Result<String, ApiError> {
        Self::unseal(self, subject, sealed)
    }
}

impl EventBridge for Handlers {
    async fn create_event_bus(
        &self,
        request: Request<pb::CreateEventBusRequest>,
    ) -> RpcResult<pb::CreateEventBusResponse> {
        self.change(request, bus::create, |response, _| Ok(response)).await
    }

    async fn describe_event_bus(
        &self,
        request: Request<pb::DescribeEventBusRequest>,
    ) -> RpcResult<pb::DescribeEventBusResponse> {
        self.read(request, |request, view| bus::describe(request, view)).await
    }

    async fn update_event_bus(
        &self,
        request: Request<pb::UpdateEventBusRequest>,
    ) -> RpcResult<pb::UpdateEventBusResponse> {
        self.change(request, bus::update, |response, _| Ok(response)).await
    }

    async fn list_event_buses(
        &self,
        request: Request<pb::ListEventBusesRequest>,
    ) -> RpcResult<pb::ListEventBusesResponse> {
        self.read(request, |request, view| bus::list(request, view)).await
    }

    async fn delete_event_bus(
        &self,
        request: Request<pb::DeleteEventBusRequest>,
    ) -> RpcResult<pb::DeleteEventBusResponse> {
        self.change(request, bus::delete, |response, _| Ok(response)).await
    }

    async fn put_rule(&self, request: Request<pb::PutRuleRequest>) -> RpcResult<pb::PutRuleResponse> {
        self.change(request, rule::put, |response, _| Ok(response)).await
    }

    async fn describe_rule(
        &self,
        request: Request<pb::DescribeRuleRequest>,
    ) -> RpcResult<pb::DescribeRuleResponse> {
        self.read(request, |request, view| rule::describe(request, view)).await
    }

    async fn list_rules(&self, request: Request<pb::ListRulesRequest>) -> RpcResult<pb::ListRulesResponse> {
        self.read(request, |request, view| rule::list(request, view)).await
    }

    async fn enable_rule(
        &self,
        request: Request<pb::EnableRuleRequest>,
    ) -> RpcResult<pb::EnableRuleResponse> {
        self.change(request, rule::enable, |response, _| Ok(response)).await
    }

    async fn disable_rule(
        &self,
        request: Request<pb::DisableRuleRequest>,
    ) -> RpcResult<pb::DisableRuleResponse> {
        self.change(request, rule::disable, |response, _| Ok(response)).await
    }

    async fn delete_rule(
        &self,
        request: Request<pb::DeleteRuleRequest>,
    ) -> RpcResult<pb::DeleteRuleResponse> {
        self.change(request, rule::delete, |response, _| Ok(response)).await
    }

    async fn put_targets(
        &self,
        request: Request<pb::PutTargetsRequest>,
    ) -> RpcResult<pb::PutTargetsResponse> {
        self.change(request, target::put, |response, _| Ok(response)).await
    }

    async fn remove_targets(
        &self,
        request: Request<pb::RemoveTargetsRequest>,
    ) -> RpcResult<pb::RemoveTargetsResponse> {
        self.change(request, target::remove, |response, _| Ok(response)).await
    }

    async fn list_targets_by_rule(
        &self,
        request: Request<pb::ListTargetsByRuleRequest>,
    ) -> RpcResult<pb::ListTargetsByRuleResponse> {
        self.read(request, |request, view| target::list(request, view)).await
    }

    async fn list_rule_names_by_target(
        &self,
        request: Request<pb::ListRuleNamesByTargetRequest>,
    ) -> RpcResult<pb::ListRuleNamesByTargetResponse> {
        self.read(request, |request, view| rule::list_by_target(request, view)).await
    }

    async fn put_events(&self, request: Request<pb::PutEventsRequest>) -> RpcResult<pb::PutEventsResponse> {
        self.decide(request, event::put, |done| Ok(done.subject)).await
    }

    async fn test_event_pattern(
        &self,
        request: Request<pb::TestEventPatternRequest>,
    ) -> RpcResult<pb::TestEventPatternResponse> {
        self.read(request, |request, view| event::test(request, view)).await
    }

    tag_handlers!(bus::change_tags, bus::tags_of);

    async fn create_connection(
        &self,
        request: Request<pb::CreateConnectionRequest>,
    ) -> RpcResult<pb::CreateConnectionResponse> {
        self.change(
            request,
            |request, view, admission| connection::create(request, &**self.shared(), view, admission),
            |response, _| Ok(response),
        )
        .await
    }

    async fn update_connection(
        &self,
        request: Request<pb::UpdateConnectionRequest>,
    ) -> RpcResult<pb::UpdateConnectionResponse> {
        self.change(
            request,
            |request, view, admission| connection::update(request, &**self.shared(), view, admission),
            |response, _| Ok(response),
        )
        .await
    }

    async fn describe_connection(
        &self,
        request: Request<pb::DescribeConnectionRequest>,
    ) -> RpcResult<pb::DescribeConnectionResponse> {
        self.read(request, |request, view| connection::describe(request, view)).await
    }

    async fn list_connections(
        &self,
        request: Request<pb::ListConnectionsRequest>,
    ) -> RpcResult<pb::ListConnectionsResponse> {
        self.read(request, |request, view| connection::list(request, view)).await
    }

    async fn delete_connection(
        &self,
        request: Request<pb::DeleteConnectionRequest>,
    ) -> RpcResult<pb::DeleteConnectionResponse> {
        self.change(request, connection::delete, |response, _| Ok(response)).await
    }

    async fn create_api_destination(
        &self,
        request: Request<pb::CreateApiDestinationRequest>,
    ) -> RpcResult<pb::CreateApiDestinationResponse> {
        self.change(
            request,
            |request, view, admission| {
                destination::create(request, url_sealer(self.shared()), view, admission)
            },
            |response, _| Ok(response),
        )
        .await
    }

    async fn update_api_destination(
        &self,
        request: Request<pb::UpdateApiDestinationRequest>,
    ) -> RpcResult<pb::UpdateApiDestinationResponse> {
        self.change(
            request,
            |request, view, admission| {
                destination::update(request, url_sealer(self.shared()), view, admission)
            },
            |response, _| Ok(response),
        )
        .await
    }

    async fn describe_api_destination(
        &self,
        request: Request<pb::DescribeApiDestinationRequest>,
    ) -> RpcResult<pb::DescribeApiDestinationResponse> {
        self.read(request, |request, view| destination::describe(request, &**self.shared(), view)).await
    }

    async fn list_api_destinations(
        &self,
        request: Request<pb::ListApiDestinationsRequest>,
    ) -> RpcResult<pb::ListApiDestinationsResponse> {
        self.read(request, |request, view| destination::list(request, &**self.shared(), view)).await
    }

    async fn delete_api_destination(
        &self,
        request: Request<pb::DeleteApiDestinationRequest>,
    ) -> RpcResult<pb::DeleteApiDestinationResponse> {
        self.change(request, destination::delete, |response, _| Ok(response)).await
    }
}

/// Returns the sealer for a URL, once every controller can read an encrypted one.
fn url_sealer(shared: &Shared) -> Option<&dyn Sealer> {
    if shared.parts.consensus.view().level() >= SEALED_URL_LEVEL { Some(shared) } else { None }
}
