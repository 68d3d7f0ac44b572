//! The service definition of EventBridge.

use berth_proto::events::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.events.v1",
    aws: Some(AwsService {
        signing_name: "events",
        target_prefix: "AWSEvents",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::event_bridge_server::EventBridgeServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[background::start::<super::router::Router>, background::start::<super::dispatcher::Dispatcher>],
};

request_scope! {
    region:
    CreateApiDestinationRequest,
    CreateConnectionRequest,
    CreateEventBusRequest,
    DeleteApiDestinationRequest,
    DeleteConnectionRequest,
    DeleteEventBusRequest,
    DeleteRuleRequest,
    DescribeApiDestinationRequest,
    DescribeConnectionRequest,
    DescribeEventBusRequest,
    DescribeRuleRequest,
    DisableRuleRequest,
    EnableRuleRequest,
    ListApiDestinationsRequest,
    ListConnectionsRequest,
    ListEventBusesRequest,
    ListRuleNamesByTargetRequest,
    ListRulesRequest,
    ListTagsForResourceRequest,
    ListTargetsByRuleRequest,
    PutEventsRequest,
    PutRuleRequest,
    PutTargetsRequest,
    RemoveTargetsRequest,
    TagResourceRequest,
    TestEventPatternRequest,
    UntagResourceRequest,
    UpdateApiDestinationRequest,
    UpdateConnectionRequest,
    UpdateEventBusRequest,
}
