//! Messages, and SNS's formats for them. Source: SNS developer guide, "Parsing Amazon SNS message formats".

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Protocol, Subscription};
use crate::core::arn::uuid;
use crate::core::time::Timestamp;

/// A message as it waits in the outbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// A UUID.
    pub id: String,
    /// Whether it asks the subscriber to confirm. Then it has no text.
    pub is_confirmation: bool,
    /// When it was published.
    pub at: Timestamp,
    /// May be empty.
    pub subject: String,
    /// For the protocols without a text of their own.
    pub text: String,
    /// By protocol.
    pub texts: BTreeMap<String, String>,
    /// The type and the value, by name. A binary value is in base64.
    pub attributes: BTreeMap<String, (String, String)>,
}

// === impl Message ===

impl Message {
    /// A notification with one text for all protocols.
    pub fn new(id: u128, text: String, now: Timestamp) -> Self {
        Self { id: uuid(id), at: now, text, ..Self::default() }
    }

    /// The payload of a delivery.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers have a JSON form")
    }

    /// The text for a protocol.
    pub fn text_for(&self, protocol: Protocol) -> &str {
        self.texts.get(protocol.as_str()).unwrap_or(&self.text)
    }

    /// As in the header `x-amz-sns-message-type`.
    pub fn kind(&self) -> &'static str {
        if self.is_confirmation { "SubscriptionConfirmation" } else { "Notification" }
    }

    /// SNS's JSON document, without a signature. Only a confirmation has the token and the URL.
    pub fn envelope(&self, subscription: &Subscription, token: &str, subscribe_url: &str) -> String {
        let topic = subscription.topic_arn();
        let time = chrono::DateTime::from_timestamp_millis(self.at.unix_ms()).unwrap_or_default();
        let mut document = json!({
            "Type": self.kind(),
            "MessageId": self.id,
            "TopicArn": topic,
            "Message": self.text_for(subscription.protocol),
            "Timestamp": time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true),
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

    /// The attributes as filter policies see them. Binary ones are left out, as on AWS.
    pub(super) fn attribute_values(&self) -> Value {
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
