//! Validates SNS requests that operate on subscriptions.

use std::collections::BTreeMap;

use berth_proto::sns::v1 as pb;
use berth_state::command::Command;
use berth_state::sns::view::send;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, SnsError};
use berth_types::core::http_url;
use berth_types::core::page::{Order, Page};
use berth_types::events::outbox::Origin;
use berth_types::events::pattern::Pattern;
use berth_types::sns::chat::Format;
use berth_types::sns::limits::{SETTING_BYTES, SUBSCRIPTIONS, SUBSCRIPTIONS_PER_TOPIC};
use berth_types::sns::message::Message;
use berth_types::sns::{Command as Change, Protocol, Secrets, Subscription};

use super::{bounds, check_arn, command, find as find_topic, invalid, is_object, store};
use crate::{Accepted, Admission, MaybeAccepted};

/// Encrypts and decrypts the secrets of subscriptions. The controller implements this trait.
pub trait Vault {
    /// Encrypts an endpoint and a new, random token for the subscription with this ARN.
    fn seal(&self, arn: &str, endpoint: &str) -> Vec<u8>;

    /// Decrypts the endpoint and confirmation token of a subscription.
    fn open(&self, subscription: &Subscription) -> Option<Secrets>;
}

/// Validates `Subscribe`. If the endpoint is already subscribed but unconfirmed, resends the confirmation request.
pub fn subscribe(
    request: &pb::SubscribeRequest,
    vault: &dyn Vault,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let (topic, endpoint) = (request.topic_arn(), request.endpoint());
    find_topic(topic, view)?;
    let protocol = Protocol::named(request.protocol()).ok_or_else(|| {
        invalid(format!(
            "The protocol {:?} is not supported: use http, https, email, email-json or chat.",
            request.protocol()
        ))
    })?;
    let shown = redacted_endpoint(protocol, endpoint)?;
    let known = view.sns.subscriptions_of(topic).find(|it| {
        it.protocol == protocol
            && it.endpoint == shown
            && vault.open(it).is_some_and(|open| open.endpoint == endpoint)
    });
    let arn = format!("{topic}:{}", uuid(admission.ids.number()));
    let mut subscription = known.cloned().unwrap_or_else(|| Subscription {
        sealed: vault.seal(&arn, endpoint),
        arn,
        protocol,
        endpoint: shown,
        // A chat webhook cannot confirm a subscription, so knowing its secret URL counts as consent.
        is_confirmed: protocol == Protocol::Chat,
        attributes: BTreeMap::new(),
        generation: 1,
    });
    for (name, value) in &request.attributes {
        set(&mut subscription, name, value)?;
    }
    let mut commands = Vec::new();
    match known {
        Some(known) if *known == subscription => {}
        Some(_) => return Err(invalid("The subscription already exists with different attributes.")),
        None => {
            check_subscription_limits(topic, view)?;
            commands.push(command(Change::PutSubscription(subscription.clone())));
        }
    }
    if !subscription.is_confirmed {
        let message = Message {
            is_confirmation: true,
            ..Message::new(admission.ids.number(), String::new(), admission.now)
        };
        commands.push(send(&message, vec![subscription.arn.clone()]));
    }
    let has_arn = subscription.is_confirmed || request.return_subscription_arn();
    let arn = if has_arn { subscription.arn } else { "pending confirmation".to_owned() };
    Ok((arn, (!commands.is_empty()).then_some(Command::Together(commands))))
}

/// Returns the command that confirms a subscription, or `None` if it is already confirmed.
pub fn confirm(subscription: &Subscription) -> Option<Command> {
    (!subscription.is_confirmed).then(|| replace(Subscription { is_confirmed: true, ..subscription.clone() }))
}

/// Validates `Unsubscribe`. Unlike on AWS, an unconfirmed subscription can be deleted too.
pub fn unsubscribe(request: &pb::UnsubscribeRequest, view: &State, _: &mut Admission) -> MaybeAccepted<()> {
    check_arn(request.subscription_arn())?;
    let known = view.sns.subscription(request.subscription_arn());
    Ok(((), known.map(|known| command(Change::Unsubscribe(known.arn.clone())))))
}

/// Returns the response to `ListSubscriptions`.
pub fn list(
    request: &pb::ListSubscriptionsRequest,
    view: &State,
) -> Result<pb::ListSubscriptionsResponse, ApiError> {
    let page = page(view.sns.subscriptions.values().map(AsRef::as_ref), request.next_token(), view)?;
    Ok(pb::ListSubscriptionsResponse { subscriptions: page.items, next_token: page.next_token })
}

/// Returns the response to `ListSubscriptionsByTopic`.
pub fn list_by_topic(
    request: &pb::ListSubscriptionsByTopicRequest,
    view: &State,
) -> Result<pb::ListSubscriptionsByTopicResponse, ApiError> {
    find_topic(request.topic_arn(), view)?;
    let page = page(view.sns.subscriptions_of(request.topic_arn()), request.next_token(), view)?;
    Ok(pb::ListSubscriptionsByTopicResponse { subscriptions: page.items, next_token: page.next_token })
}

/// Returns the response to `GetSubscriptionAttributes`. Attributes whose names start with `Berth` report the delivery
/// status of the subscription's messages.
pub fn attributes(
    request: &pb::GetSubscriptionAttributesRequest,
    vault: &dyn Vault,
    view: &State,
) -> Result<pb::GetSubscriptionAttributesResponse, ApiError> {
    let subscription = find(request.subscription_arn(), view)?;
    // Return the endpoint with its password, because Terraform replaces a subscription whose endpoint reads back
    // differently.
    let secrets = subscription.has_password().then(|| vault.open(subscription)).flatten();
    let origin = Origin::Subscription(subscription.arn.clone());
    let status = view.events.outbox.status(&origin).cloned().unwrap_or_default();
    let mut fixed = vec![
        ("SubscriptionArn", subscription.arn.clone()),
        ("TopicArn", subscription.topic_arn().to_owned()),
        ("Owner", view.scope().account.clone()),
        ("Protocol", subscription.protocol.as_str().to_owned()),
        ("Endpoint", secrets.map_or_else(|| subscription.endpoint.clone(), |open| open.endpoint)),
        ("PendingConfirmation", (!subscription.is_confirmed).to_string()),
        ("ConfirmationWasAuthenticated", "false".to_owned()),
        ("RawMessageDelivery", "false".to_owned()),
        ("FilterPolicyScope", "MessageAttributes".to_owned()),
        ("BerthDelivered", status.delivered.to_string()),
        ("BerthFailed", (status.failed + status.dropped).to_string()),
        ("BerthPending", view.events.outbox.pending(&origin).to_string()),
    ];
    if let Some(open) = (subscription.protocol == Protocol::Chat).then(|| vault.open(subscription)).flatten()
    {
        fixed.push((Format::ATTRIBUTE, Format::of("", &open.endpoint).as_str().to_owned()));
    }
    if let Some((at, problem)) = status.last_problem.filter(|_| status.is_failing) {
        fixed.extend([
            ("BerthLastError", problem.message),
            ("BerthLastErrorTime", at.to_message().to_string()),
        ]);
    }
    let fixed = fixed.into_iter().map(|(name, value)| (name.to_owned(), value));
    let has_filter = subscription.attributes.contains_key("FilterPolicy");
    let all = fixed
        .chain(subscription.attributes.clone())
        .filter(|(name, _)| has_filter || name != "FilterPolicyScope");
    Ok(pb::GetSubscriptionAttributesResponse { attributes: all.collect() })
}

/// Validates `SetSubscriptionAttributes`.
pub fn set_attribute(
    request: &pb::SetSubscriptionAttributesRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<()> {
    let mut subscription = find(request.subscription_arn(), view)?.clone();
    set(&mut subscription, request.attribute_name(), request.attribute_value())?;
    Ok(((), replace(subscription)))
}

fn set(subscription: &mut Subscription, name: &str, value: &str) -> Result<(), ApiError> {
    let is_http = matches!(subscription.protocol, Protocol::Http | Protocol::Https);
    let (value, is_valid) = match (name, value) {
        ("RedrivePolicy" | "ReplayPolicy" | "SubscriptionRoleArn" | "FilterPolicy", "" | "{}")
        | ("RawMessageDelivery", "" | "false") => ("", true),
        ("RedrivePolicy" | "ReplayPolicy" | "SubscriptionRoleArn", _) => {
            return Err(invalid(format!(
                "{name} is not supported: Berth has no SQS, FIFO topics or Firehose."
            )));
        }
        ("RawMessageDelivery", _) => (value, value == "true" && is_http),
        ("FilterPolicy", _) => {
            Pattern::parse(value)
                .map_err(|error| invalid(format!("The FilterPolicy is invalid: {error}")))?;
            (value, true)
        }
        ("FilterPolicyScope", _) => (value, ["", "MessageAttributes", "MessageBody"].contains(&value)),
        (Format::ATTRIBUTE, _) => (
            value,
            subscription.protocol == Protocol::Chat && (value.is_empty() || Format::named(value).is_some()),
        ),
        ("DeliveryPolicy", _) => (value, value.is_empty() || is_object(value)),
        _ => return Err(invalid(format!("{name} is not an attribute of a subscription."))),
    };
    store(&mut subscription.attributes, name, value, is_valid)
}

/// Validates an endpoint and returns it with its secrets redacted. Error messages never contain the endpoint.
fn redacted_endpoint(protocol: Protocol, endpoint: &str) -> Result<String, ApiError> {
    if endpoint.len() > SETTING_BYTES
        || endpoint.contains(|char: char| char.is_whitespace() || char.is_control())
    {
        return Err(invalid(format!(
            "An endpoint can have at most {SETTING_BYTES} bytes, and no white space."
        )));
    }
    if matches!(protocol, Protocol::Email | Protocol::EmailJson) {
        return Ok(endpoint.to_owned());
    }
    let url =
        http_url::parse(endpoint).filter(|url| protocol == Protocol::Chat || url.scheme == protocol.as_str());
    let http_url::Parts { scheme, authority, rest: path } =
        url.ok_or_else(|| invalid("The endpoint must be an http or https URL that matches the protocol."))?;
    let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    Ok(match (protocol, login.split_once(':')) {
        (Protocol::Chat, _) => format!("{scheme}://{host}/****"),
        (_, Some((user, _))) => format!("{scheme}://{user}:****@{host}{path}"),
        (_, None) => endpoint.to_owned(),
    })
}

fn check_subscription_limits(topic_arn: &str, view: &State) -> Result<(), ApiError> {
    if view.sns.subscriptions.len() < SUBSCRIPTIONS
        && view.sns.subscriptions_of(topic_arn).count() < SUBSCRIPTIONS_PER_TOPIC
    {
        return Ok(());
    }
    let text = format!(
        "A topic can have at most {SUBSCRIPTIONS_PER_TOPIC} subscriptions, and a region {SUBSCRIPTIONS}."
    );
    Err(ApiError::new(SnsError::SubscriptionLimitExceeded.into(), text))
}

fn page<'a>(
    all: impl Iterator<Item = &'a Subscription>,
    next_token: &str,
    view: &State,
) -> Result<Page<pb::Subscription>, ApiError> {
    let page = bounds(next_token)?.paginate(all, Order::Ascending, |subscription| subscription.arn.clone());
    let items = page.items.into_iter().map(|it| pb::Subscription {
        subscription_arn: Some(if it.is_confirmed {
            it.arn.clone()
        } else {
            "PendingConfirmation".to_owned()
        }),
        owner: Some(view.scope().account.clone()),
        protocol: Some(it.protocol.as_str().to_owned()),
        endpoint: Some(it.endpoint.clone()),
        topic_arn: Some(it.topic_arn().to_owned()),
    });
    Ok(Page { items: items.collect(), next_token: page.next_token })
}

fn find<'a>(arn: &str, view: &'a State) -> Result<&'a Subscription, ApiError> {
    check_arn(arn)?;
    let missing =
        || ApiError::new(SnsError::NotFound.into(), format!("The subscription {arn} does not exist."));
    view.sns.subscription(arn).ok_or_else(missing)
}

fn replace(subscription: Subscription) -> Command {
    command(Change::PutSubscription(Subscription { generation: subscription.generation + 1, ..subscription }))
}
