//! The handlers of EventBridge, and the leader's two jobs that match events and deliver them.

use berth_proto::events::v1 as pb;
use berth_proto::events::v1::event_bridge_server::EventBridge;
use berth_types::core::error::ApiError;
use berth_types::core::mask::SEALED_URL_LEVEL;
use berth_validation::events::connection::Sealer;
use berth_validation::events::{bus, connection, destination, event, rule, target};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply, Shared};
use crate::api::tagging::tag_handlers;

mod attempt;
pub(crate) mod definition;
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
    fn create_event_bus(
        &self,
        request: Request<pb::CreateEventBusRequest>,
    ) -> Reply<'_, pb::CreateEventBusResponse> {
        self.change(request, bus::create, |response, _| Ok(response))
    }

    fn describe_event_bus(
        &self,
        request: Request<pb::DescribeEventBusRequest>,
    ) -> Reply<'_, pb::DescribeEventBusResponse> {
        self.read(request, |request, view| bus::describe(request, view))
    }

    fn update_event_bus(
        &self,
        request: Request<pb::UpdateEventBusRequest>,
    ) -> Reply<'_, pb::UpdateEventBusResponse> {
        self.change(request, bus::update, |response, _| Ok(response))
    }

    fn list_event_buses(
        &self,
        request: Request<pb::ListEventBusesRequest>,
    ) -> Reply<'_, pb::ListEventBusesResponse> {
        self.read(request, |request, view| bus::list(request, view))
    }

    fn delete_event_bus(
        &self,
        request: Request<pb::DeleteEventBusRequest>,
    ) -> Reply<'_, pb::DeleteEventBusResponse> {
        self.change(request, bus::delete, |response, _| Ok(response))
    }

    fn put_rule(&self, request: Request<pb::PutRuleRequest>) -> Reply<'_, pb::PutRuleResponse> {
        rule::objection_of_aws(request.get_ref())
            .into_iter()
            .for_each(crate::store::warning::stricter_on_aws);
        self.change(request, rule::put, |response, _| Ok(response))
    }

    fn describe_rule(
        &self,
        request: Request<pb::DescribeRuleRequest>,
    ) -> Reply<'_, pb::DescribeRuleResponse> {
        self.read(request, |request, view| rule::describe(request, view))
    }

    fn list_rules(&self, request: Request<pb::ListRulesRequest>) -> Reply<'_, pb::ListRulesResponse> {
        self.read(request, |request, view| rule::list(request, view))
    }

    fn enable_rule(&self, request: Request<pb::EnableRuleRequest>) -> Reply<'_, pb::EnableRuleResponse> {
        self.change(request, rule::enable, |response, _| Ok(response))
    }

    fn disable_rule(&self, request: Request<pb::DisableRuleRequest>) -> Reply<'_, pb::DisableRuleResponse> {
        self.change(request, rule::disable, |response, _| Ok(response))
    }

    fn delete_rule(&self, request: Request<pb::DeleteRuleRequest>) -> Reply<'_, pb::DeleteRuleResponse> {
        self.change(request, rule::delete, |response, _| Ok(response))
    }

    fn put_targets(&self, request: Request<pb::PutTargetsRequest>) -> Reply<'_, pb::PutTargetsResponse> {
        self.change(request, target::put, |response, _| Ok(response))
    }

    fn remove_targets(
        &self,
        request: Request<pb::RemoveTargetsRequest>,
    ) -> Reply<'_, pb::RemoveTargetsResponse> {
        self.change(request, target::remove, |response, _| Ok(response))
    }

    fn list_targets_by_rule(
        &self,
        request: Request<pb::ListTargetsByRuleRequest>,
    ) -> Reply<'_, pb::ListTargetsByRuleResponse> {
        self.read(request, |request, view| target::list(request, view))
    }

    fn list_rule_names_by_target(
        &self,
        request: Request<pb::ListRuleNamesByTargetRequest>,
    ) -> Reply<'_, pb::ListRuleNamesByTargetResponse> {
        self.read(request, |request, view| rule::list_by_target(request, view))
    }

    fn put_events(&self, request: Request<pb::PutEventsRequest>) -> Reply<'_, pb::PutEventsResponse> {
        self.decide(request, event::put, |done| Ok(done.subject))
    }

    fn test_event_pattern(
        &self,
        request: Request<pb::TestEventPatternRequest>,
    ) -> Reply<'_, pb::TestEventPatternResponse> {
        self.read(request, |request, view| event::test(request, view))
    }

    tag_handlers!(bus::change_tags, bus::tags_of);

    fn create_connection(
        &self,
        request: Request<pb::CreateConnectionRequest>,
    ) -> Reply<'_, pb::CreateConnectionResponse> {
        self.change(
            request,
            |request, view, admission| connection::create(request, &**self.shared(), view, admission),
            |response, _| Ok(response),
        )
    }

    fn update_connection(
        &self,
        request: Request<pb::UpdateConnectionRequest>,
    ) -> Reply<'_, pb::UpdateConnectionResponse> {
        self.change(
            request,
            |request, view, admission| connection::update(request, &**self.shared(), view, admission),
            |response, _| Ok(response),
        )
    }

    fn describe_connection(
        &self,
        request: Request<pb::DescribeConnectionRequest>,
    ) -> Reply<'_, pb::DescribeConnectionResponse> {
        self.read(request, |request, view| connection::describe(request, view))
    }

    fn list_connections(
        &self,
        request: Request<pb::ListConnectionsRequest>,
    ) -> Reply<'_, pb::ListConnectionsResponse> {
        self.read(request, |request, view| connection::list(request, view))
    }

    fn delete_connection(
        &self,
        request: Request<pb::DeleteConnectionRequest>,
    ) -> Reply<'_, pb::DeleteConnectionResponse> {
        self.change(request, connection::delete, |response, _| Ok(response))
    }

    fn create_api_destination(
        &self,
        request: Request<pb::CreateApiDestinationRequest>,
    ) -> Reply<'_, pb::CreateApiDestinationResponse> {
        self.change(
            request,
            |request, view, admission| {
                destination::create(request, url_sealer(self.shared()), view, admission)
            },
            |response, _| Ok(response),
        )
    }

    fn update_api_destination(
        &self,
        request: Request<pb::UpdateApiDestinationRequest>,
    ) -> Reply<'_, pb::UpdateApiDestinationResponse> {
        self.change(
            request,
            |request, view, admission| {
                destination::update(request, url_sealer(self.shared()), view, admission)
            },
            |response, _| Ok(response),
        )
    }

    fn describe_api_destination(
        &self,
        request: Request<pb::DescribeApiDestinationRequest>,
    ) -> Reply<'_, pb::DescribeApiDestinationResponse> {
        self.read(request, |request, view| destination::describe(request, &**self.shared(), view))
    }

    fn list_api_destinations(
        &self,
        request: Request<pb::ListApiDestinationsRequest>,
    ) -> Reply<'_, pb::ListApiDestinationsResponse> {
        self.read(request, |request, view| destination::list(request, &**self.shared(), view))
    }

    fn delete_api_destination(
        &self,
        request: Request<pb::DeleteApiDestinationRequest>,
    ) -> Reply<'_, pb::DeleteApiDestinationResponse> {
        self.change(request, destination::delete, |response, _| Ok(response))
    }
}

/// Returns the sealer for a URL, once every controller can read an encrypted one.
fn url_sealer(shared: &Shared) -> Option<&dyn Sealer> {
    if shared.parts.consensus.view().level() >= SEALED_URL_LEVEL { Some(shared) } else { None }
}
