//! Decides which services may publish to a topic, and which subscriptions receive a message.

use serde_json::Value;

use super::message::Message;
use super::{Command as Change, Subscription, Tables, Topic};
use crate::command::Command;
use crate::core::time::Timestamp;
use crate::events::pattern::{Fields, Pattern};
use crate::iam::policy::{self, AttachedPolicy, Caller, Context, Policies, Request};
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
    let (arn, account) = (super::topic_arn(view.scope(), &topic.name), view.scope().account.as_str());
    let mut context = Context::of_service(service, source_arn, view.scope(), now);
    context.set_tags("aws:ResourceTag", &topic.tags);
    if service == ALARMS {
        context.set("aws:SourceOwner", account);
    }
    let request = Request {
        caller: Caller::Service(service),
        action: "sns:Publish",
        resource: &arn,
        context: &context,
    };
    let policies = Policies {
        resource: Some(AttachedPolicy { name: &arn, document: &topic.policy }),
        ..Policies::default()
    };
    if policy::evaluate(&request, &policies).is_allowed() {
        return Ok(());
    }
    Err(format!("The policy of the topic {} does not allow sns:Publish for {service}.", topic.name))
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

pub(super) fn send(message: &Message, subscriptions: Vec<String>) -> Command {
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
