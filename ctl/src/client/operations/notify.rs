//! The operations of SNS and EventBridge that `berth notify` uses.

use berth_proto::events::v1 as events;
use berth_proto::events::v1::event_bridge_client::EventBridgeClient;
use berth_proto::sns::v1 as sns;
use berth_proto::sns::v1::topics_client::TopicsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { sns, TopicsClient:
    CreateTopicRequest => CreateTopicResponse by create_topic, safe;
    ListTopicsRequest => ListTopicsResponse by list_topics, safe;
    PublishRequest => PublishResponse by publish, never;
    SubscribeRequest => SubscribeResponse by subscribe, safe;
    SetSubscriptionAttributesRequest => SetSubscriptionAttributesResponse by set_subscription_attributes, safe;
    UnsubscribeRequest => UnsubscribeResponse by unsubscribe, safe;
    ListSubscriptionsByTopicRequest => ListSubscriptionsByTopicResponse by list_subscriptions_by_topic, safe;
    GetSubscriptionAttributesRequest => GetSubscriptionAttributesResponse by get_subscription_attributes, safe;
}
described! { "berth.sns.v1", sns:
    CreateTopicRequest, CreateTopicResponse, ListTopicsRequest, ListTopicsResponse, PublishRequest, PublishResponse,
    SubscribeRequest, SubscribeResponse, UnsubscribeRequest, UnsubscribeResponse, ListSubscriptionsByTopicRequest,
    ListSubscriptionsByTopicResponse, GetSubscriptionAttributesRequest, GetSubscriptionAttributesResponse,
    SetSubscriptionAttributesRequest, SetSubscriptionAttributesResponse,
}

operations! { events, EventBridgeClient:
    PutRuleRequest => PutRuleResponse by put_rule, safe;
    DeleteRuleRequest => DeleteRuleResponse by delete_rule, safe;
    PutTargetsRequest => PutTargetsResponse by put_targets, safe;
    RemoveTargetsRequest => RemoveTargetsResponse by remove_targets, safe;
}
described! { "berth.events.v1", events:
    PutRuleRequest, PutRuleResponse, DeleteRuleRequest, DeleteRuleResponse, PutTargetsRequest, PutTargetsResponse,
    RemoveTargetsRequest, RemoveTargetsResponse,
}
