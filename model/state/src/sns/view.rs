//! Decides which services may publish to a topic, and which subscriptions receive a message.

use berth_types::access::grace::Grace;
use berth_types::core::time::Timestamp;
use berth_types::events::pattern::{Fields, Pattern};
use berth_types::iam::policy::{self, AttachedPolicy, Caller, Context, Policies, Request};
use berth_types::sns::message::Message;
use berth_types::sns::{Command as Change, Subscription, Tables, Topic};
use serde_json::Value;

use crate::command::Command;
use crate::state::State;

/// The service principal that CloudWatch alarms use when they publish to a topic.
pub const ALARMS: &str = "cloudwatch.amazonaws.com";

/// Returns the topic with this ARN, or an error message if it does not exist.
pub fn topic<'a>(arn: &str, view: &'a State) -> Result<&'a Topic, String> {
    view.sns.topic(arn, view.scope()).ok_or_else(|| format!("The topic {arn} does not exist in this region."))
}

/// Checks that the policy of a topic lets a service publish on behalf of `source_arn`.
///
/// As on AWS, the default policy allows CloudWatch alarms, which send `aws:SourceOwner`, but not EventBridge rules.
pub fn check_service(
    topic: &Topic,
    service: &str,
    source_arn: &str,
    view: &State,
    now: Timestamp,
) -> Result<(), String> {
    let arn = berth_types::sns::topic_arn(view.scope(), &topic.name);
    let context = service_context(topic, service, source_arn, view, now);
    let policies = Policies {
        resource: Some(AttachedPolicy { name: &arn, document: &topic.policy }),
        ..Policies::default()
    };
    let allows = |context: &Context| {
        let request =
            Request { caller: Caller::Service(service), action: "sns:Publish", resource: &arn, context };
        policy::evaluate(&request, &policies).is_allowed()
    };
    if allows(&context) || (view.grace() != Grace::Ended && allows(&context.without_added())) {
        return Ok(());
    }
    Err(format!("The policy of the topic {} does not allow sns:Publish for {service}.", topic.name))
}

/// Names the topics whose policies may treat alarms and rules differently once an upgrade's grace period ends.
pub fn upgrade_warnings(view: &State, now: Timestamp) -> impl Iterator<Item = String> {
    view.sns().topics.values().filter_map(move |topic| {
        let current = service_context(topic, ALARMS, "", view, now);
        let earlier = current.without_added();
        let key = topic.policy.context_keys().find(|key| current.get(key) != earlier.get(key))?;
        Some(format!(
            "Check the policy of the topic {}: it tests {key}, which services did not have.",
            topic.name
        ))
    })
}

fn service_context(topic: &Topic, service: &str, source_arn: &str, view: &State, now: Timestamp) -> Context {
    let mut context = Context::of_service(service, source_arn, view.scope(), now);
    // Topic policies have always seen these three, so the grace period must not remove them.
    context.set("aws:SecureTransport", "true");
    context.set("aws:PrincipalIsAWSService", "true");
    context.set("aws:PrincipalServiceName", service);
    for (name, value) in &topic.tags {
        context.add(&format!("aws:ResourceTag/{name}"), [value]);
    }
    if service == ALARMS {
        context.set("aws:SourceOwner", view.scope().account.as_str());
    }
    context
}

/// Returns the command that sends a message to the topic's subscribers, or `None` if nobody would receive it. A
/// subscription receives the message if it is confirmed and its filter policy matches.
pub fn fan_out(topic_arn: &str, message: &Message, view: &State) -> Option<Command> {
    let body = std::cell::LazyCell::new(|| serde_json::from_str::<Value>(&message.text).unwrap_or_default());
    let attributes = message.attribute_values();
    let is_wanted = |subscription: &&Subscription| match subscription.attribute("FilterPolicy") {
        "" => true,
        filter => {
            let is_of_body = subscription.attribute("FilterPolicyScope") == "MessageBody";
            let fields = Fields::of(if is_of_body { &body } else { &attributes });
            Pattern::parse(filter).is_ok_and(|pattern| pattern.matches(&fields) == Some(true))
        }
    };
    let confirmed = view.sns.subscriptions_of(topic_arn).filter(|subscription| subscription.is_confirmed);
    let subscriptions: Vec<String> = confirmed.filter(is_wanted).map(|it| it.arn.clone()).collect();
    (!subscriptions.is_empty()).then(|| send(message, subscriptions))
}

pub fn send(message: &Message, subscriptions: Vec<String>) -> Command {
    Command::Sns(Box::new(Change::Send {
        id: message.id.clone(),
        payload: message.encode().into(),
        subscriptions,
    }))
}

// === impl State ===

impl State {
    /// Returns the region's SNS topics and subscriptions.
    pub fn sns(&self) -> &Tables {
        &self.sns
    }
}
