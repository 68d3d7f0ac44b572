//! SNS: topics and their subscriptions. A published message goes into the outbox once for each subscriber.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::iam::policy::Document;

pub(crate) mod apply;
pub mod chat;
pub mod limits;
pub mod message;
#[cfg(test)]
mod tests;
pub mod validate;
pub mod view;

/// The feature level of these commands.
pub const LEVEL: u32 = 16;

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// By name.
    pub(crate) topics: OrdMap<String, Arc<Topic>>,
    /// By ARN, which begins with that of the topic.
    pub(crate) subscriptions: OrdMap<String, Arc<Subscription>>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Unique in the region.
    pub name: String,
    /// Who may use it, besides those whom their own policies allow.
    pub policy: Document,
    /// Its other attributes, as they were given. None is empty.
    pub attributes: BTreeMap<String, String>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// A subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// Its ARN.
    pub arn: String,
    /// How messages are sent.
    pub protocol: Protocol,
    /// As it is shown: without a password, and without the path of a chat webhook.
    pub endpoint: String,
    /// The encrypted [`Secrets`].
    pub sealed: Vec<u8>,
    /// Whether it receives messages.
    pub is_confirmed: bool,
    /// As they were given. None is empty.
    pub attributes: BTreeMap<String, String>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// How messages are sent to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// A POST in SNS's format.
    Http,
    /// The same over TLS.
    Https,
    /// The message as the text of an email.
    Email,
    /// SNS's JSON as the text of an email.
    EmailJson,
    /// Berth's own: a readable message to the incoming webhook of a chat.
    Chat,
}

/// What is encrypted of a subscription.
#[derive(Clone, PartialEq, Eq)]
pub struct Secrets {
    /// Confirms the subscription.
    pub token: String,
    /// The whole endpoint.
    pub endpoint: String,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a topic, or replaces it with its next generation.
    PutTopic(Topic),
    /// Deletes the topic with this name, and its subscriptions.
    DeleteTopic(String),
    /// Creates a subscription, or replaces it with its next generation.
    PutSubscription(Subscription),
    /// Deletes the subscription with this ARN, and its pending messages.
    Unsubscribe(String),
    /// Puts a message into the outbox.
    Send {
        /// The id of the message.
        id: String,
        /// The encoded [`message::Message`].
        payload: Arc<str>,
        /// The ARNs of the subscriptions that receive it.
        subscriptions: Vec<String>,
    },
}

/// The ARN of a topic.
pub fn topic_arn(scope: &Scope, name: &str) -> String {
    format!("arn:{}:sns:{}:{}:{name}", scope.partition, scope.region, scope.account)
}

// === impl Tables ===

impl Tables {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// The topic with this ARN.
    pub fn topic(&self, arn: &str, scope: &Scope) -> Option<&Topic> {
        self.topics.get(arn.strip_prefix(&topic_arn(scope, ""))?).map(AsRef::as_ref)
    }

    /// The subscription with this ARN.
    pub fn subscription(&self, arn: &str) -> Option<&Subscription> {
        self.subscriptions.get(arn).map(AsRef::as_ref)
    }

    /// The subscriptions of the topic with this ARN.
    pub fn subscriptions_of<'a>(
        &'a self,
        topic_arn: &str,
    ) -> impl Iterator<Item = &'a Subscription> + use<'a> {
        // A semicolon follows the colon in ASCII.
        self.subscriptions.range(format!("{topic_arn}:")..format!("{topic_arn};")).map(|(_, it)| it.as_ref())
    }
}

// === impl Subscription ===

impl Subscription {
    /// The ARN of its topic.
    pub fn topic_arn(&self) -> &str {
        self.arn.rsplit_once(':').map_or("", |(topic, _)| topic)
    }

    /// An attribute; empty if it is not set.
    pub fn attribute(&self, name: &str) -> &str {
        self.attributes.get(name).map_or("", String::as_str)
    }

    /// Whether its endpoint is an HTTP URL with a password.
    pub fn has_password(&self) -> bool {
        matches!(self.protocol, Protocol::Http | Protocol::Https) && self.endpoint.contains(":****@")
    }

    /// Whether it receives messages without SNS's envelope.
    pub fn is_raw(&self) -> bool {
        self.attribute("RawMessageDelivery") == "true"
    }
}

// === impl Protocol ===

impl Protocol {
    /// The protocol with this name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Http, Self::Https, Self::Email, Self::EmailJson, Self::Chat];
        all.into_iter().find(|protocol| protocol.as_str().eq_ignore_ascii_case(name))
    }

    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Email => "email",
            Self::EmailJson => "email-json",
            Self::Chat => "chat",
        }
    }
}

// === impl Secrets ===

impl Secrets {
    /// The text that is encrypted.
    pub fn encode(&self) -> String {
        format!("{} {}", self.token, self.endpoint)
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(text: &str) -> Option<Self> {
        text.split_once(' ')
            .map(|(token, endpoint)| Self { token: token.to_owned(), endpoint: endpoint.to_owned() })
    }
}
