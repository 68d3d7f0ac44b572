//! The service definition of SNS.

use berth_proto::sns::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.sns.v1",
    aws: Some(AwsService {
        signing_name: "sns",
        target_prefix: "",
        query_version: "2010-03-31",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::topics_server::TopicsServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateTopicRequest,
    DeleteTopicRequest,
    ListTopicsRequest,
    GetTopicAttributesRequest,
    SetTopicAttributesRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    PublishRequest,
    SubscribeRequest,
    UnsubscribeRequest,
    ListSubscriptionsRequest,
    ListSubscriptionsByTopicRequest,
    GetSubscriptionAttributesRequest,
    SetSubscriptionAttributesRequest,
}
