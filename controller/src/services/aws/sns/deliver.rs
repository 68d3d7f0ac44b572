//! SNS deliveries from the outbox: publishing for rules and schedules, and sending messages to subscribers.
//!
//! Errors contain only the host of a URL, because the rest may be a secret.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::telemetry::chain;
use berth_state::sns::view;
use berth_types::core::arn::fnv128;
use berth_types::core::id::Region;
use berth_types::events::NOTIFY_NAME;
use berth_types::schedules;
use berth_types::sns::chat::Format;
use berth_types::sns::limits::SUBJECT_LENGTH;
use berth_types::sns::message::Message;
use berth_types::sns::{Protocol, Secrets, Subscription, chat};
use berth_validation::sns::subscription::Vault as _;
use bytes::Bytes;
use http::request::Builder;
use http::{Request, header};
use percent_encoding::percent_decode_str;

use super::permissions;
use crate::api::auth::CONFIRMATION_PATH;
use crate::api::authorization::service_role;
use crate::api::client::Failure;
use crate::background::Job;
use crate::limits::WEBHOOK_TIMEOUT;
use crate::web;
use crate::web::mail::Mail;

/// Publishes to a topic on behalf of the rule or schedule group `source_arn`. The target's role must allow publishing.
/// If the target has no role, the topic's policy must allow it.
pub(crate) async fn publish(
    job: &Job,
    region: Option<&Region>,
    topic_arn: &str,
    source_arn: &str,
    role_arn: Option<&str>,
    text: &str,
    token: &str,
) -> Result<(), Failure> {
    let (deployment, now) = (job.feed.view(), job.now());
    let state = deployment.in_region(region);
    let topic = view::topic(topic_arn, &state).map_err(|text| failure("NotFound", text, false))?;
    let service = if source_arn.split(':').nth(2) == Some("scheduler") {
        schedules::PRINCIPAL
    } else {
        "events.amazonaws.com"
    };
    let allowed = match role_arn {
        Some(role) => {
            job.client.assume(role, service, source_arn, region)?;
            service_role::check(
                role,
                "sns:Publish",
                permissions::topic(topic_arn, &state),
                &state,
                &deployment,
                now,
            )
        }
        None => view::check_service(topic, service, source_arn, &state, now),
    };
    allowed.map_err(|text| failure("AccessDeniedException", text, false))?;
    // A repeated attempt has the same message id, so subscribers can drop the duplicate.
    let message = Message::new(fnv128(format!("{token} {topic_arn}").as_bytes()), text.to_owned(), now);
    let Some(command) = view::fan_out(topic_arn, &message, &state) else { return Ok(()) };
    let proposed = job.proposer.propose(state.addressed(command)).await;
    proposed.map(drop).map_err(|error| failure("InternalError", error.to_string(), true))
}

/// Makes one attempt to send an encoded message to a subscriber. An error includes the minimum retry delay that the
/// subscriber requested.
pub(crate) async fn send(
    job: &Job,
    region: Option<&Region>,
    subscription_arn: &str,
    payload: &str,
) -> Result<(), (Failure, Duration)> {
    let (shared, state) = (job.handlers.shared(), job.feed.view().in_region(region));
    let message: Message = serde_json::from_str(payload)
        .map_err(|error| without_retry_delay(failure("InternalError", error.to_string(), false)))?;
    let subscription = state.sns().subscription(subscription_arn);
    let Some(subscription) = subscription.filter(|it| !(it.is_confirmed && message.is_confirmation)) else {
        return Ok(());
    };
    let sealed = || {
        failure("InternalError", "The endpoint cannot be decrypted with this controller's sealing key.", true)
    };
    let Secrets { token, endpoint } =
        shared.open(subscription).ok_or_else(sealed).map_err(without_retry_delay)?;
    let (parts, topic_arn) = (&shared.parts, subscription.topic_arn());
    let scheme = if parts.aws_tls { "https" } else { "http" };
    let link = format!(
        "{scheme}://{}{CONFIRMATION_PATH}?Action=ConfirmSubscription&TopicArn={topic_arn}&Token={token}",
        parts.aws_address
    );
    let whole = job.feed.view();
    let mut mark = if whole.is_drill() { "[Drill] " } else { "" }.to_owned();
    if topic_arn.rsplit(':').next() == Some(NOTIFY_NAME) {
        mark += &format!("[{}] ", whole.display_name());
    }
    let body = match subscription.protocol {
        Protocol::Chat => Format::of(subscription.attribute(Format::ATTRIBUTE), &endpoint)
            .body(&format!("{mark}{}", chat::sentence(&message)))
            .to_string(),
        Protocol::Email if message.is_confirmation => format!(
            "You have chosen to subscribe to the topic {topic_arn}.\n\nTo confirm, open this link:\n{link}\n\nOr run:\n\
             aws sns confirm-subscription --topic-arn {topic_arn} --token {token}\n\nIf you did not expect this, ignore it.\n"
        ),
        Protocol::Email => {
            format!("{}\n\n-- \nSubscription {subscription_arn}\n", message.text_for(Protocol::Email))
        }
        protocol if subscription.is_raw() && !message.is_confirmation => {
            message.text_for(protocol).to_owned()
        }
        Protocol::Http | Protocol::Https | Protocol::EmailJson => {
            message.envelope(subscription, &token, &link)
        }
    };
    if !matches!(subscription.protocol, Protocol::Email | Protocol::EmailJson) {
        return Box::pin(send_http(job, subscription, &message, &endpoint, body)).await;
    }
    let subject = &format!("{mark}{}", subject(&message, topic_arn));
    let topic = state.sns().topic(topic_arn, state.scope());
    let sender_name = topic.and_then(|topic| topic.attributes.get("DisplayName")).map_or("", String::as_str);
    let mail = Mail { id: &message.id, sender_name, to: &endpoint, subject, body };
    let sent = Box::pin(parts.smtp.send(mail)).await;
    sent.map_err(|error| {
        without_retry_delay(failure("EmailNotSent", error.to_string(), error.is_transient()))
    })
}

fn subject(message: &Message, topic_arn: &str) -> String {
    match message.subject.as_str() {
        _ if message.is_confirmation => "Berth notification: confirm your subscription".to_owned(),
        // Events have no subject, and an outage must not look like its recovery in an inbox.
        "" if topic_arn.rsplit(':').next() == Some(NOTIFY_NAME) => {
            let text = chat::sentence(message);
            let first = text.split(". ").next().unwrap_or_default();
            "Berth notification: ".chars().chain(first.chars().take(SUBJECT_LENGTH)).collect()
        }
        "" => "Berth notification".to_owned(),
        subject => subject.to_owned(),
    }
}

/// Starts a POST request to `endpoint`, and returns it with the host name. A user and password in the URL become basic
/// authentication.
pub(crate) fn post(endpoint: &str) -> Option<(Builder, String)> {
    let mut url =
        reqwest::Url::parse(endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    let mut request = Request::builder().method(http::Method::POST);
    if !url.username().is_empty() || url.password().is_some() {
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let login: Vec<u8> = percent_decode_str(&login).collect();
        request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)));
    }
    url.set_password(None).and_then(|()| url.set_username("")).ok()?;
    Some((request.uri(url.as_str().parse::<http::Uri>().ok()?), url.host_str()?.to_owned()))
}

async fn send_http(
    job: &Job,
    subscription: &Subscription,
    message: &Message,
    endpoint: &str,
    body: String,
) -> Result<(), (Failure, Duration)> {
    let invalid =
        || without_retry_delay(failure("InvalidParameter", "The endpoint is not a valid URL.", false));
    let (request, host) = post(endpoint).ok_or_else(invalid)?;
    let request = if job.feed.view().is_drill() { request.header(web::DRILL, "true") } else { request };
    let request = headers(request, subscription, message).body(Bytes::from(body)).map_err(|_| invalid())?;
    match job.web.send(request, web::Body::Ignored, WEBHOOK_TIMEOUT).await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => {
            let status = response.status();
            let is_transient = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
            let (code, text) =
                (format!("HTTP{}", status.as_u16()), format!("{host} responded with {status}."));
            Err((failure(&code, text, is_transient), web::retry_after(&response).unwrap_or_default()))
        }
        Err(web::Error::Timeout(timeout)) => Err(without_retry_delay(failure(
            "Timeout",
            format!("{host} did not respond within {timeout:?}."),
            true,
        ))),
        Err(error) => {
            Err(without_retry_delay(failure("ConnectionFailed", format!("{host}: {}", chain(&error)), true)))
        }
    }
}

/// Adds the SNS headers to a request. Source: SNS developer guide, "HTTP/HTTPS headers".
fn headers(request: Builder, subscription: &Subscription, message: &Message) -> Builder {
    if subscription.protocol == Protocol::Chat {
        return request.header(header::CONTENT_TYPE, "application/json");
    }
    let request = request
        .header(header::CONTENT_TYPE, "text/plain; charset=UTF-8")
        .header("x-amz-sns-message-type", message.kind())
        .header("x-amz-sns-message-id", &message.id)
        .header("x-amz-sns-topic-arn", subscription.topic_arn());
    if message.is_confirmation {
        return request;
    }
    let request = request.header("x-amz-sns-subscription-arn", &subscription.arn);
    if subscription.is_raw() { request.header("x-amz-sns-rawdelivery", "true") } else { request }
}

fn without_retry_delay(failure: Failure) -> (Failure, Duration) {
    (failure, Duration::ZERO)
}

fn failure(code: &str, message: impl Into<String>, is_transient: bool) -> Failure {
    Failure { code: code.to_owned(), message: message.into(), is_transient }
}
