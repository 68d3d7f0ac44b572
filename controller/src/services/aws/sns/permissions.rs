//! The IAM permissions that each SNS operation requires.

use berth_proto::sns::v1 as pb;
use berth_state::state::State;
use berth_types::sns::{Subscription, topic_arn};

use crate::api::authorization::{Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("sns");
    operations.any_resource(&["ListTopics", "ListSubscriptions"]);
    declare!(operations, CreateTopicRequest, |request, needs| {
        let new = topic(&topic_arn(needs.view.scope(), request.name()), needs.view);
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(new.clone());
        if !request.tags.is_empty() {
            needs.also("sns:TagResource", new);
        }
    });
    declare!(
        operations,
        DeleteTopicRequest
            | GetTopicAttributesRequest
            | SetTopicAttributesRequest
            | ListSubscriptionsByTopicRequest,
        |request, needs| needs.on(topic(request.topic_arn(), needs.view))
    );
    declare!(operations, PublishRequest, |request, needs| {
        let arn = if request.topic_arn().is_empty() { request.target_arn() } else { request.topic_arn() };
        needs.on(topic(arn, needs.view));
    });
    declare!(operations, SubscribeRequest, |request, needs| {
        needs.key("sns:Protocol", request.protocol().to_ascii_lowercase());
        needs.key("sns:Endpoint", request.endpoint());
        needs.on(topic(request.topic_arn(), needs.view));
    });
    declare!(operations, UnsubscribeRequest | SetSubscriptionAttributesRequest, |request, needs| {
        needs.on(topic_of(request.subscription_arn(), needs.view));
    });
    declare!(operations, GetSubscriptionAttributesRequest, |request, needs| {
        let (arn, view) = (request.subscription_arn(), needs.view);
        needs.on(topic_of(arn, view));
        // The response contains the endpoint's password, which read-only users must not see.
        if view.sns().subscription(arn).is_some_and(Subscription::has_password) {
            needs.also("sns:SetSubscriptionAttributes", topic_of(arn, view));
        }
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(topic(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(topic(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| needs
        .on(topic(request.resource_arn(), needs.view)));
}

/// Returns the IAM resource of a topic, with its tags and its resource policy.
pub(super) fn topic(arn: &str, view: &State) -> Resource {
    match view.sns().topic(arn, view.scope()) {
        Some(topic) => Resource::new(arn).tags(&topic.tags).policy(Some(&topic.policy)),
        None => Resource::new(arn),
    }
}

fn topic_of(subscription_arn: &str, view: &State) -> Resource {
    topic(subscription_arn.rsplit_once(':').map_or("*", |(topic, _)| topic), view)
}
