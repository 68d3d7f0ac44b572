//! Validates SNS requests that operate on topics.

use std::collections::BTreeMap;

use berth_proto::sns::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::arn::Scope;
use berth_types::core::error::{ApiError, SnsError};
use berth_types::core::page::{self, Bounds, DEFAULT_RESULTS, Order};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::iam::policy::{Document, Kind};
use berth_types::sns::limits::{POLICY_BYTES, SETTING_BYTES, SUBJECT_LENGTH, TOPICS};
use berth_types::sns::{Command as Change, Topic, topic_arn};
use serde_json::{Value, json};

use crate::{Accepted, Admission, MaybeAccepted};

pub mod publish;
pub mod subscription;

pub use publish::publish;

/// The maximum length of a topic name. Source: SNS API, `CreateTopic`.
const NAME_LENGTH: usize = 256;
const NO_FIFO: &str = "FIFO topics are not supported.";

/// Validates `CreateTopic` and returns the topic's ARN. Succeeds without a change if the topic exists with the same
/// settings.
pub fn create(
    request: &pb::CreateTopicRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let name = request.name();
    if name.ends_with(".fifo") {
        return Err(invalid(NO_FIFO));
    }
    if !(1..=NAME_LENGTH).contains(&name.len())
        || !name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    {
        return Err(invalid(format!(
            "A topic name must have 1 to {NAME_LENGTH} letters, digits, hyphens and underscores."
        )));
    }
    let (arn, known) = (topic_arn(view.scope(), name), view.sns.topics.get(name));
    let new = || Topic {
        name: name.to_owned(),
        policy: default_policy(name, view.scope()),
        attributes: BTreeMap::new(),
        tags: BTreeMap::new(),
        generation: 1,
    };
    let mut topic = known.map_or_else(new, |known| Topic::clone(known));
    for (name, value) in &request.attributes {
        set(&mut topic, name, value, view.scope(), admission)?;
    }
    if !request.tags.is_empty() {
        topic.tags = pairs(&request.tags)?;
    }
    match known {
        Some(known) if **known == topic => Ok((arn, None)),
        Some(_) => {
            Err(invalid(format!("The topic {name} already exists with different attributes or tags.")))
        }
        None if view.sns.topics.len() >= TOPICS => Err(ApiError::new(
            SnsError::TopicLimitExceeded.into(),
            format!("A region can have at most {TOPICS} topics."),
        )),
        None => Ok((arn, Some(command(Change::PutTopic(topic))))),
    }
}

/// Validates `DeleteTopic`. As on AWS, deleting a topic that does not exist succeeds.
pub fn delete(request: &pb::DeleteTopicRequest, view: &State, _: &mut Admission) -> MaybeAccepted<()> {
    check_arn(request.topic_arn())?;
    let topic = view.sns.topic(request.topic_arn(), view.scope());
    Ok(((), topic.map(|topic| command(Change::DeleteTopic(topic.name.clone())))))
}

/// Returns the response to `ListTopics`.
pub fn list(request: &pb::ListTopicsRequest, view: &State) -> Result<pb::ListTopicsResponse, ApiError> {
    let page = bounds(request.next_token())?
        .paginate(view.sns.topics.keys(), Order::Ascending, |name| (*name).clone());
    let topics =
        page.items.into_iter().map(|name| pb::Topic { topic_arn: Some(topic_arn(view.scope(), name)) });
    Ok(pb::ListTopicsResponse { topics: topics.collect(), next_token: page.next_token })
}

/// Returns the response to `GetTopicAttributes`.
pub fn attributes(
    request: &pb::GetTopicAttributesRequest,
    view: &State,
) -> Result<pb::GetTopicAttributesResponse, ApiError> {
    let (arn, topic) = (request.topic_arn(), find(request.topic_arn(), view)?);
    let count = |wanted: bool| {
        view.sns.subscriptions_of(arn).filter(|it| it.is_confirmed == wanted).count().to_string()
    };
    let fixed = [
        ("TopicArn", arn.to_owned()),
        ("Owner", view.scope().account.clone()),
        ("Policy", topic.policy.text().to_owned()),
        ("DisplayName", String::new()),
        ("SubscriptionsConfirmed", count(true)),
        ("SubscriptionsPending", count(false)),
        ("SubscriptionsDeleted", "0".to_owned()),
    ];
    let fixed = fixed.into_iter().map(|(name, value)| (name.to_owned(), value));
    Ok(pb::GetTopicAttributesResponse { attributes: fixed.chain(topic.attributes.clone()).collect() })
}

/// Validates `SetTopicAttributes`.
pub fn set_attribute(
    request: &pb::SetTopicAttributesRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut topic = find(request.topic_arn(), view)?.clone();
    set(&mut topic, request.attribute_name(), request.attribute_value(), view.scope(), admission)?;
    Ok(((), replace(topic)))
}

/// Validates `TagResource` and `UntagResource`.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let topic = find_tagged(arn, view)?;
    let text = format!("A topic can have at most {TAGS_PER_RESOURCE} tags.");
    let too_many = |_| ApiError::new(SnsError::TagLimitExceeded.into(), text);
    let tags = tag::update(&topic.tags, pairs(put)?, remove, too_many)?;
    Ok(((), replace(Topic { tags, ..topic.clone() })))
}

/// Returns the tags for `ListTagsForResource`.
pub fn tags_of(arn: &str, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let tags = find_tagged(arn, view)?.tags.clone().into_iter();
    Ok(tags.map(|(key, value)| pb::Tag { key: Some(key), value: Some(value) }).collect())
}

/// Creates an `InvalidParameter` error.
pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(SnsError::InvalidParameter.into(), message)
}

/// Sets one topic attribute. An empty value restores the default.
fn set(
    topic: &mut Topic,
    name: &str,
    value: &str,
    scope: &Scope,
    admission: &Admission,
) -> Result<(), ApiError> {
    let is_valid = match (name, value) {
        ("Policy", "") => {
            topic.policy = default_policy(&topic.name, scope);
            return Ok(());
        }
        ("Policy", _) if value.len() <= POLICY_BYTES => {
            topic.policy = Document::parse(value, Kind::Resource)
                .map_err(|it| invalid(format!("The policy is invalid at {it}")))?;
            return Ok(());
        }
        ("Policy", _) => return Err(invalid(format!("A policy can have at most {POLICY_BYTES} bytes."))),
        ("FifoTopic" | "ContentBasedDeduplication", "" | "false")
        | ("FifoThroughputScope", "")
        | ("ArchivePolicy", "" | "{}") => return Ok(()),
        ("FifoTopic" | "ContentBasedDeduplication" | "FifoThroughputScope" | "ArchivePolicy", _) => {
            return Err(invalid(NO_FIFO));
        }
        ("KmsMasterKeyId", "") => true,
        ("KmsMasterKeyId", _) => {
            let text =
                "KmsMasterKeyId is not supported: Berth has no KMS, and does not encrypt pending messages.";
            admission.installation.allow_hardening(invalid(text))?;
            value.len() <= POLICY_BYTES && value.bytes().all(|byte| byte.is_ascii_graphic())
        }
        ("DisplayName", _) => is_line(value),
        ("DeliveryPolicy", _) => value.is_empty() || is_object(value),
        ("SignatureVersion", _) => ["", "1", "2"].contains(&value),
        ("TracingConfig", _) => ["", "PassThrough", "Active"].contains(&value),
        _ => match feedback_setting(name) {
            Some("SuccessFeedbackSampleRate") => {
                value.is_empty() || value.parse::<u8>().is_ok_and(|rate| rate <= 100)
            }
            Some("SuccessFeedbackRoleArn" | "FailureFeedbackRoleArn") => true,
            _ => return Err(invalid(format!("{name} is not an attribute of a topic."))),
        },
    };
    store(&mut topic.attributes, name, value, is_valid)
}

fn feedback_setting(name: &str) -> Option<&str> {
    ["HTTP", "SQS", "Lambda", "Application", "Firehose"]
        .into_iter()
        .find_map(|protocol| name.strip_prefix(protocol))
}

fn store(
    attributes: &mut BTreeMap<String, String>,
    name: &str,
    value: &str,
    is_valid: bool,
) -> Result<(), ApiError> {
    if value.len() > SETTING_BYTES {
        return Err(invalid(format!("The attribute {name} can have at most {SETTING_BYTES} bytes.")));
    }
    if !is_valid {
        return Err(invalid(format!("{value:?} is not a valid value of the attribute {name}.")));
    }
    attributes.insert(name.to_owned(), value.to_owned());
    attributes.retain(|_, value| !value.is_empty());
    Ok(())
}

/// Returns whether `text` is a valid message subject or topic display name.
fn is_line(text: &str) -> bool {
    text.chars().count() <= SUBJECT_LENGTH && !text.contains(char::is_control)
}

fn is_object(text: &str) -> bool {
    serde_json::from_str::<Value>(text).is_ok_and(|value| value.is_object())
}

/// Returns the default policy of a topic. Source: the policy of a new topic on AWS.
fn default_policy(name: &str, scope: &Scope) -> Document {
    let actions = "GetTopicAttributes SetTopicAttributes AddPermission RemovePermission DeleteTopic Subscribe \
                   ListSubscriptionsByTopic Publish";
    let policy = json!({
        "Version": "2008-10-17",
        "Id": "__default_policy_ID",
        "Statement": [{
            "Sid": "__default_statement_ID",
            "Effect": "Allow",
            "Principal": {"AWS": "*"},
            "Action": actions.split(' ').map(|action| format!("SNS:{action}")).collect::<Vec<_>>(),
            "Resource": topic_arn(scope, name),
            "Condition": {"StringEquals": {"AWS:SourceOwner": scope.account}},
        }],
    });
    Document::stored(&policy.to_string())
}

fn check_arn(arn: &str) -> Result<(), ApiError> {
    let is_of_sns =
        arn.starts_with("arn:") && arn.split(':').nth(2) == Some("sns") && arn.split(':').count() >= 6;
    if is_of_sns {
        Ok(())
    } else {
        Err(invalid("The ARN must have the form arn:aws:sns:REGION:ACCOUNT:TOPIC."))
    }
}

fn find<'a>(arn: &str, view: &'a State) -> Result<&'a Topic, ApiError> {
    check_arn(arn)?;
    berth_state::sns::view::topic(arn, view)
        .map_err(|message| ApiError::new(SnsError::NotFound.into(), message))
}

fn find_tagged<'a>(arn: &str, view: &'a State) -> Result<&'a Topic, ApiError> {
    berth_state::sns::view::topic(arn, view)
        .map_err(|message| ApiError::new(SnsError::ResourceNotFound.into(), message))
}

fn pairs(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value()))).map_err(|error| invalid(error.message))
}

fn bounds(next_token: &str) -> Result<Bounds, ApiError> {
    page::parse(Some(next_token), None, DEFAULT_RESULTS).map_err(|error| invalid(error.message))
}

fn replace(topic: Topic) -> Command {
    command(Change::PutTopic(Topic { generation: topic.generation + 1, ..topic }))
}

fn command(change: Change) -> Command {
    Command::Sns(Box::new(change))
}

#[cfg(test)]
mod tests;
