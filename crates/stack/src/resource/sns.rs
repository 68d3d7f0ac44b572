//! SNS topics, their policies and subscriptions.

use serde_json::{Value, json};

use super::json::{list, merged, text};
use super::spec::Part::{Items, Setting, When};
use super::spec::Source::{Derived, Id, Name, Path, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, named};
use super::step::{Step, or_missing};
use super::{PhysicalResource, Progress, tag};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[SUBSCRIPTION, TOPIC, TOPIC_INLINE_POLICY, TOPIC_POLICY];

/// The template properties of a subscription that the SNS API treats as attributes.
const ATTRIBUTES: &str = "DeliveryPolicy FilterPolicy FilterPolicyScope RawMessageDelivery";

const SNS: Spec = Spec { service: "sns", ..BASE };

const TOPIC: Spec = Spec {
    name: "AWS::SNS::Topic",
    naming: named("TopicName", 256),
    mutable: "DisplayName KmsMasterKeyId Subscription Tags",
    no_effect: "DeliveryStatusLogging SignatureVersion TracingConfig",
    find: Find::ByName(Read::At(
        Call("GetTopicAttributes", |r| json!({"TopicArn": r.arn_of("sns", &r.name())})),
        "",
    )),
    create: Some(Read::At(Call("CreateTopic", |r| json!({"Name": r.name(), "Tags": r.tags()})), "")),
    id: Derived(|r, _| r.arn_of("sns", &r.name())),
    check: |r| {
        super::hardening::rejection(r, "KmsMasterKeyId is not supported.")
            .filter(|_| !text(&r["KmsMasterKeyId"]).is_empty())
    },
    attributes: &[("TopicArn", Id), ("TopicName", Name)],
    tags: Some(tag::BY_ARN),
    parts: &[
        Setting(
            "DisplayName",
            Call("SetTopicAttributes", |r| attribute(&json!(r.id()), "DisplayName", &r["DisplayName"])),
        ),
        Setting(
            "KmsMasterKeyId",
            Call("SetTopicAttributes", |r| attribute(&json!(r.id()), "KmsMasterKeyId", &r["KmsMasterKeyId"])),
        ),
        When("Subscription", |r, physical| Box::pin(update_subscriptions(r, physical))),
    ],
    delete: Delete::Once(Call("DeleteTopic", |r| json!({"TopicArn": r.id()}))),
    ..SNS
};

/// An SNS subscription. A Lambda subscription is accepted only for CDK's drain hook, and is not created: see
/// [`super::cdk::check_across_resources`].
const SUBSCRIPTION: Spec = Spec {
    name: "AWS::SNS::Subscription",
    mutable: ATTRIBUTES,
    immutable: "Endpoint Protocol TopicArn",
    no_effect: "Region",
    required: "Protocol TopicArn",
    is_skipped: |r| r["Protocol"] == "lambda",
    note: |properties| {
        properties
            .get("Protocol")
            .is_some_and(|it| it == "lambda")
            .then_some("Not created: Berth runs no functions.")
    },
    find: Find::ByName(Read::With(|r| Box::pin(find(r)))),
    create: Some(Read::At(
        Call("Subscribe", |r| {
            let more = json!({"Attributes": r.only(ATTRIBUTES, Value::Null), "ReturnSubscriptionArn": true});
            r.except(ATTRIBUTES, more)
        }),
        "SubscriptionArn",
    )),
    id: Path(""),
    attributes: &[("Arn", Id)],
    parts: &[When(ATTRIBUTES, |r, _| Box::pin(update_attributes(r)))],
    delete: Delete::Once(Call("Unsubscribe", |r| json!({"SubscriptionArn": r.id()}))),
    ..SNS
};

const TOPIC_POLICY: Spec = Spec {
    name: "AWS::SNS::TopicPolicy",
    mutable: "PolicyDocument Topics",
    required: "PolicyDocument Topics",
    attributes: &[("Id", Id)],
    parts: &[Items(Set {
        items: |r| {
            let topics = [r.items("Topics"), r.items("TopicArn")].concat();
            topics.iter().map(|topic| attribute(topic, "Policy", &r["PolicyDocument"])).collect()
        },
        key: "TopicArn",
        add: Edit("SetTopicAttributes", |_, request| request.clone()),
        remove: Edit("SetTopicAttributes", |_, request| {
            attribute(&request["TopicArn"], "Policy", &Value::Null)
        }),
        is_removed_on_delete: true,
    })],
    ..SNS
};

const TOPIC_INLINE_POLICY: Spec = Spec {
    name: "AWS::SNS::TopicInlinePolicy",
    mutable: "PolicyDocument",
    immutable: "TopicArn",
    required: "PolicyDocument TopicArn",
    id: Property("TopicArn"),
    attributes: &[],
    ..TOPIC_POLICY
};

fn attribute(topic: &Value, name: &str, value: &Value) -> Value {
    json!({"TopicArn": topic, "AttributeName": name, "AttributeValue": text(value)})
}

/// Finds an existing subscription that conflicts with this one. A retried creation skips the search, because SNS does
/// not list the ARNs of pending subscriptions, and subscribing again returns the same ARN.
async fn find(r: Step<'_>) -> Result<Value, Failure> {
    if r.context.is_retry {
        return Ok(Value::Null);
    }
    let all = r.all("ListSubscriptionsByTopic", r.only("TopicArn", Value::Null), "Subscriptions").await?;
    let is_wanted = |it: &&Value| it["Protocol"] == r["Protocol"] && it["Endpoint"] == r["Endpoint"];
    Ok(list(&all).iter().find(is_wanted).map(|it| it["SubscriptionArn"].clone()).unwrap_or_default())
}

/// Updates the inline subscriptions of a topic, and stores the ARN of each as an attribute.
async fn update_subscriptions(
    r: Step<'_>,
    physical_resource: &mut PhysicalResource,
) -> Result<Progress, Failure> {
    let name = |subscription: &Value| {
        format!("_{} {}", text(&subscription["Protocol"]), text(&subscription["Endpoint"]))
    };
    let new = r.items("Subscription");
    for gone in r
        .before()
        .items("Subscription")
        .iter()
        .map(name)
        .filter(|it| !new.iter().any(|other| name(other) == *it))
    {
        if let Some(arn) = physical_resource.attributes.get(&gone) {
            or_missing(r.call("Unsubscribe", json!({"SubscriptionArn": arn})).await)?;
            physical_resource.attributes.remove(&gone);
        }
    }
    for added in new.iter().filter(|it| r.attribute(&name(it)).is_null()) {
        let request = merged(added.clone(), &json!({"TopicArn": r.id(), "ReturnSubscriptionArn": true}));
        physical_resource
            .attributes
            .insert(name(added), r.call("Subscribe", request).await?["SubscriptionArn"].clone());
    }
    Ok(Progress::Done)
}

async fn update_attributes(r: Step<'_>) -> Result<Progress, Failure> {
    for name in ATTRIBUTES.split_whitespace().filter(|name| r.old.is_some() && r.changes(name)) {
        let default = match name {
            "RawMessageDelivery" => "false",
            "FilterPolicyScope" => "MessageAttributes",
            _ => "",
        };
        let request = json!({"SubscriptionArn": r.id(), "AttributeName": name, "AttributeValue": text(&r.or(name, default))});
        r.call("SetSubscriptionAttributes", request).await?;
    }
    Ok(Progress::Done)
}
