//! Messages, and SNS's formats for them. Source: SNS developer guide, "Parsing Amazon SNS message formats".

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Protocol, Subscription};
use crate::core::arn::uuid;
use crate::core::time::Timestamp;

/// An SNS message, in the form in which the outbox stores it until delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// The message id, a UUID.
    pub id: String,
    /// Whether this is a request to confirm a subscription. A confirmation request has no text.
    pub is_confirmation: bool,
    /// When the message was published.
    pub at: Timestamp,
    /// The subject line, or empty if there is none.
    pub subject: String,
    /// The default message text, used for protocols that have no entry in `texts`.
    pub text: String,
    /// Protocol-specific message texts, keyed by protocol name.
    pub texts: BTreeMap<String, String>,
    /// The data type and value of each message attribute, keyed by name. Binary values are base64-encoded.
    pub attributes: BTreeMap<String, (String, String)>,
}

// === impl Message ===

impl Message {
    /// Creates a notification with one text for all protocols.
    pub fn new(id: u128, text: String, now: Timestamp) -> Self {
        Self { id: uuid(id), at: now, text, ..Self::default() }
    }

    /// Serialises the message as the JSON payload of an outbox delivery.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers always serialise to JSON")
    }

    /// Returns the message text for `protocol`, or the default text if it has no specific one.
    pub fn text_for(&self, protocol: Protocol) -> &str {
        self.texts.get(protocol.as_str()).unwrap_or(&self.text)
    }

    /// Returns the message type, as sent in the `x-amz-sns-message-type` header.
    pub fn kind(&self) -> &'static str {
        if self.is_confirmation { "SubscriptionConfirmation" } else { "Notification" }
    }

    /// Returns the message in SNS's JSON envelope, without a signature. Only a subscription confirmation includes
    /// `token` and `subscribe_url`.
    pub fn envelope(&self, subscription: &Subscription, token: &str, subscribe_url: &str) -> String {
        let topic = subscription.topic_arn();
        let mut document = json!({
            "Type": self.kind(),
            "MessageId": self.id,
            "TopicArn": topic,
            "Message": self.text_for(subscription.protocol),
            "Timestamp": self.at.rfc3339(3),
        });
        if self.is_confirmation {
            document["Message"] = json!(format!(
                "You have chosen to subscribe to the topic {topic}.\nTo confirm the subscription, visit the SubscribeURL \
                 included in this message."
            ));
            document["Token"] = json!(token);
            document["SubscribeURL"] = json!(subscribe_url);
        }
        if !self.subject.is_empty() {
            document["Subject"] = json!(self.subject);
        }
        if !self.attributes.is_empty() {
            let all = self
                .attributes
                .iter()
                .map(|(name, (kind, value))| (name.clone(), json!({"Type": kind, "Value": value})));
            document["MessageAttributes"] = Value::Object(all.collect());
        }
        format!("{document:#}")
    }

    /// Returns the message attributes as the JSON that filter policies match against. Binary attributes are omitted, as
    /// on AWS.
    pub fn attribute_values(&self) -> Value {
        let values = self.attributes.iter().filter_map(|(name, (kind, value))| {
            let value = match kind.as_str() {
                "String.Array" => serde_json::from_str(value).ok()?,
                kind if kind.starts_with("Number") => serde_json::from_str(value).ok()?,
                kind if kind.starts_with("String") => json!(value),
                _ => return None,
            };
            Some((name.clone(), value))
        });
        Value::Object(values.collect())
    }
}
