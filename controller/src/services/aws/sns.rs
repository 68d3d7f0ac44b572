//! The SNS handlers.

use berth_proto::sns::v1 as pb;
use berth_proto::sns::v1::topics_server::Topics;
use berth_types::core::arn::region_of;
use berth_types::core::id::Region;
use berth_types::sns::{Protocol, Secrets, Subscription};
use berth_validation::sns as validate;
use berth_validation::sns::subscription::{self, Vault};
use subtle::ConstantTimeEq as _;
use tonic::{Request, Response};

use crate::api::error::IntoStatus;
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};
use crate::api::tagging::tag_handlers;

pub(crate) mod definition;
pub(crate) mod deliver;
mod permissions;

pub(crate) use deliver::{publish, send};

impl Topics for Handlers {
    fn create_topic(&self, request: Request<pb::CreateTopicRequest>) -> Reply<'_, pb::CreateTopicResponse> {
        self.decide(request, validate::create, |done| {
            Ok(pb::CreateTopicResponse { topic_arn: Some(done.subject) })
        })
    }

    fn delete_topic(&self, request: Request<pb::DeleteTopicRequest>) -> Reply<'_, pb::DeleteTopicResponse> {
        self.decide(request, validate::delete, |_| Ok(pb::DeleteTopicResponse {}))
    }

    fn list_topics(&self, request: Request<pb::ListTopicsRequest>) -> Reply<'_, pb::ListTopicsResponse> {
        self.read(request, |request, view| validate::list(request, view))
    }

    fn get_topic_attributes(
        &self,
        request: Request<pb::GetTopicAttributesRequest>,
    ) -> Reply<'_, pb::GetTopicAttributesResponse> {
        self.read(request, |request, view| validate::attributes(request, view))
    }

    fn set_topic_attributes(
        &self,
        request: Request<pb::SetTopicAttributesRequest>,
    ) -> Reply<'_, pb::SetTopicAttributesResponse> {
        self.change(request, validate::set_attribute, |(), _| Ok(pb::SetTopicAttributesResponse {}))
    }

    tag_handlers!(validate::change_tags, validate::tags_of);

    fn publish(&self, request: Request<pb::PublishRequest>) -> Reply<'_, pb::PublishResponse> {
        self.decide(request, validate::publish, |done| {
            Ok(pb::PublishResponse { message_id: Some(done.subject) })
        })
    }

    async fn subscribe(&self, request: Request<pb::SubscribeRequest>) -> RpcResult<pb::SubscribeResponse> {
        check_endpoint(request.get_ref()).map_err(|text| validate::invalid(text).into_status())?;
        self.decide(
            request,
            |request, view, admission| subscription::subscribe(request, &**self.shared(), view, admission),
            |done| Ok(pb::SubscribeResponse { subscription_arn: Some(done.subject) }),
        )
        .await
    }

    /// Needs no authentication, because the confirmation token authorises the call. Without a signature to name the
    /// region, the region comes from the topic's ARN.
    async fn confirm_subscription(
        &self,
        request: Request<pb::ConfirmSubscriptionRequest>,
    ) -> RpcResult<pb::ConfirmSubscriptionResponse> {
        let (shared, request) = (self.shared(), request.into_inner());
        let view = shared.linearized_view(region_of(request.topic_arn()).map(Region::new).as_ref()).await?;
        let has_token = |open: Secrets| bool::from(open.token.as_bytes().ct_eq(request.token().as_bytes()));
        let found = view
            .sns()
            .subscriptions_of(request.topic_arn())
            .find(|it| shared.open(it).is_some_and(has_token));
        let found =
            found.ok_or_else(|| validate::invalid("The token is not valid for this topic.").into_status())?;
        if let Some(command) = subscription::confirm(found) {
            shared.parts.consensus.propose(view.addressed(command)).await.map_err(IntoStatus::into_status)?;
        }
        Ok(Response::new(pb::ConfirmSubscriptionResponse { subscription_arn: Some(found.arn.clone()) }))
    }

    fn unsubscribe(&self, request: Request<pb::UnsubscribeRequest>) -> Reply<'_, pb::UnsubscribeResponse> {
        self.decide(request, subscription::unsubscribe, |_| Ok(pb::UnsubscribeResponse {}))
    }

    fn list_subscriptions(
        &self,
        request: Request<pb::ListSubscriptionsRequest>,
    ) -> Reply<'_, pb::ListSubscriptionsResponse> {
        self.read(request, |request, view| subscription::list(request, view))
    }

    fn list_subscriptions_by_topic(
        &self,
        request: Request<pb::ListSubscriptionsByTopicRequest>,
    ) -> Reply<'_, pb::ListSubscriptionsByTopicResponse> {
        self.read(request, |request, view| subscription::list_by_topic(request, view))
    }

    fn get_subscription_attributes(
        &self,
        request: Request<pb::GetSubscriptionAttributesRequest>,
    ) -> Reply<'_, pb::GetSubscriptionAttributesResponse> {
        self.read(request, |request, view| subscription::attributes(request, &**self.shared(), view))
    }

    fn set_subscription_attributes(
        &self,
        request: Request<pb::SetSubscriptionAttributesRequest>,
    ) -> Reply<'_, pb::SetSubscriptionAttributesResponse> {
        self.change(request, subscription::set_attribute, |(), _| {
            Ok(pb::SetSubscriptionAttributesResponse {})
        })
    }
}

impl Vault for Shared {
    fn seal(&self, arn: &str, endpoint: &str) -> Vec<u8> {
        let entropy = &self.parts.entropy;
        let token = format!("{:032x}{:032x}", entropy.u128(), entropy.u128());
        self.authenticator.seal(arn, &Secrets { token, endpoint: endpoint.to_owned() }.encode(), entropy)
    }

    fn open(&self, subscription: &Subscription) -> Option<Secrets> {
        Secrets::decode(&self.authenticator.unseal(&subscription.arn, &subscription.sealed)?)
    }
}

/// Validates a subscription's endpoint with the same parser that deliveries use.
fn check_endpoint(request: &pb::SubscribeRequest) -> Result<(), &'static str> {
    match Protocol::named(request.protocol()) {
        Some(Protocol::Email | Protocol::EmailJson)
            if request.endpoint().parse::<lettre::Address>().is_err() =>
        {
            Err("The endpoint is not an email address.")
        }
        Some(Protocol::Http | Protocol::Https | Protocol::Chat)
            if deliver::post(request.endpoint()).is_none() =>
        {
            Err("The endpoint is not an http or https URL.")
        }
        _ => Ok(()),
    }
}
