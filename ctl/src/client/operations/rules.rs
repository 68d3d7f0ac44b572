//! The operations that show EventBridge's rules.

use berth_proto::events::v1 as events;
use berth_proto::events::v1::event_bridge_client::EventBridgeClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, safe};
use crate::json::HasDescriptor;

operations! { events, EventBridgeClient:
    ListRulesRequest => ListRulesResponse by list_rules, safe;
    ListTargetsByRuleRequest => ListTargetsByRuleResponse by list_targets_by_rule, safe;
}
described! { "berth.events.v1", events:
    ListRulesRequest, ListRulesResponse, ListTargetsByRuleRequest, ListTargetsByRuleResponse,
}
