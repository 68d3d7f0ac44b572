//! The handlers of EventBridge, and the leader's two jobs that match events and deliver them.

use berth_model::core::error::ApiError;
use berth_model::events::validate::connection::Sealer;
use berth_model::events::validate::{bus, connection, destination, event, rule, target};
use berth_proto::events::v1 as pb;
use berth_proto::events::v1::event_bridge_server::EventBridge;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers, Shared};
use crate::api::tagging::tag_handlers;

mod attempt;
pub(super) mod definition;
mod dispatcher;
mod gate;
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
    ) -> Answer<pb::CreateEventBusResponse> {
        self.change(request, bus::create, |response, _| Ok(response)).await
    }

    async fn describe_event_bus(
        &self,
        request: Request<pb::DescribeEventBusRequest>,
    ) -> Answer<pb::DescribeEventBusResponse> {
        self.read(request, |request, view| bus::describe(request, view)).await
    }

    async fn update_event_bus(
        &self,
        request: Request<pb::UpdateEventBusRequest>,
    ) -> Answer<pb::UpdateEventBusResponse> {
        self.change(request, bus::update, |response, _| Ok(response)).await
    }

    async fn list_event_buses(
        &self,
        request: Request<pb::ListEventBusesRequest>,
    ) -> Answer<pb::ListEventBusesResponse> {
        self.read(request, |request, view| bus::list(request, view)).await
    }

    async fn delete_event_bus(
        &self,
        request: Request<pb::DeleteEventBusRequest>,
    ) -> Answer<pb::DeleteEventBusResponse> {
        self.change(request, bus::delete, |response, _| Ok(response)).await
    }

    async fn put_rule(&self, request: Request<pb::PutRuleRequest>) -> Answer<pb::PutRuleResponse> {
        self.change(request, rule::put, |response, _| Ok(response)).await
    }

    async fn describe_rule(
        &self,
        request: Request<pb::DescribeRuleRequest>,
    ) -> Answer<pb::DescribeRuleResponse> {
        self.read(request, |request, view| rule::describe(request, view)).await
    }

    async fn list_rules(&self, request: Request<pb::ListRulesRequest>) -> Answer<pb::ListRulesResponse> {
        self.read(request, |request, view| rule::list(request, view)).await
    }

    async fn enable_rule(&self, request: Request<pb::EnableRuleRequest>) -> Answer<pb::EnableRuleResponse> {
        self.change(request, rule::enable, |response, _| Ok(response)).await
    }

    async fn disable_rule(
        &self,
        request: Request<pb::DisableRuleRequest>,
    ) -> Answer<pb::DisableRuleResponse> {
        self.change(request, rule::disable, |response, _| Ok(response)).await
    }

    async fn delete_rule(&self, request: Request<pb::DeleteRuleRequest>) -> Answer<pb::DeleteRuleResponse> {
        self.change(request, rule::delete, |response, _| Ok(response)).await
    }

    async fn put_targets(&self, request: Request<pb::PutTargetsRequest>) -> Answer<pb::PutTargetsResponse> {
        self.change(request, target::put, |response, _| Ok(response)).await
    }

    async fn remove_targets(
        &self,
        request: Request<pb::RemoveTargetsRequest>,
    ) -> Answer<pb::RemoveTargetsResponse> {
        self.change(request, target::remove, |response, _| Ok(response)).await
    }

    async fn list_targets_by_rule(
        &self,
        request: Request<pb::ListTargetsByRuleRequest>,
    ) -> Answer<pb::ListTargetsByRuleResponse> {
        self.read(request, |request, view| target::list(request, view)).await
    }

    async fn list_rule_names_by_target(
        &self,
        request: Request<pb::ListRuleNamesByTargetRequest>,
    ) -> Answer<pb::ListRuleNamesByTargetResponse> {
        self.read(request, |request, view| rule::list_by_target(request, view)).await
    }

    async fn put_events(&self, request: Request<pb::PutEventsRequest>) -> Answer<pb::PutEventsResponse> {
        self.decide(request, event::put, |done| Ok(done.subject)).await
    }

    async fn test_event_pattern(
        &self,
        request: Request<pb::TestEventPatternRequest>,
    ) -> Answer<pb::TestEventPatternResponse> {
        self.read(request, |request, view| event::test(request, view)).await
    }

    tag_handlers!(bus::change_tags, bus::tags_of);

    async fn create_connection(
        &self,
        request: Request<pb::CreateConnectionRequest>,
    ) -> Answer<pb::CreateConnectionResponse> {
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
    ) -> Answer<pb::UpdateConnectionResponse> {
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
    ) -> Answer<pb::DescribeConnectionResponse> {
        self.read(request, |request, view| connection::describe(request, view)).await
    }

    async fn list_connections(
        &self,
        request: Request<pb::ListConnectionsRequest>,
    ) -> Answer<pb::ListConnectionsResponse> {
        self.read(request, |request, view| connection::list(request, view)).await
    }

    async fn delete_connection(
        &self,
        request: Request<pb::DeleteConnectionRequest>,
    ) -> Answer<pb::DeleteConnectionResponse> {
        self.change(request, connection::delete, |response, _| Ok(response)).await
    }

    async fn create_api_destination(
        &self,
        request: Request<pb::CreateApiDestinationRequest>,
    ) -> Answer<pb::CreateApiDestinationResponse> {
        self.change(request, destination::create, |response, _| Ok(response)).await
    }

    async fn update_api_destination(
        &self,
        request: Request<pb::UpdateApiDestinationRequest>,
    ) -> Answer<pb::UpdateApiDestinationResponse> {
        self.change(request, destination::update, |response, _| Ok(response)).await
    }

    async fn describe_api_destination(
        &self,
        request: Request<pb::DescribeApiDestinationRequest>,
    ) -> Answer<pb::DescribeApiDestinationResponse> {
        self.read(request, |request, view| destination::describe(request, view)).await
    }

    async fn list_api_destinations(
        &self,
        request: Request<pb::ListApiDestinationsRequest>,
    ) -> Answer<pb::ListApiDestinationsResponse> {
        self.read(request, |request, view| destination::list(request, view)).await
    }

    async fn delete_api_destination(
        &self,
        request: Request<pb::DeleteApiDestinationRequest>,
    ) -> Answer<pb::DeleteApiDestinationResponse> {
        self.change(request, destination::delete, |response, _| Ok(response)).await
    }
}
