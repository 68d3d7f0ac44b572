//! SNS: topics and their subscriptions. A published message goes into the outbox once for each subscriber.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::iam::policy::Document;

pub mod chat;
pub mod limits;
pub mod message;

/// The feature level that the SNS commands require.
pub const LEVEL: u32 = 16;

/// The SNS topics and subscriptions of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// Topics, keyed by name.
    pub topics: NameMap<Arc<Topic>>,
    /// Subscriptions, keyed by ARN. A subscription's ARN starts with its topic's ARN.
    pub subscriptions: NameMap<Arc<Subscription>>,
}

/// An SNS topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// The topic name, unique within the region.
    pub name: String,
    /// The topic's resource policy, which grants access in addition to the callers' identity policies.
    pub policy: Document,
    /// The remaining topic attributes, as the caller provided them. Empty values are not stored.
    pub attributes: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change to the topic.
    pub generation: Generation,
}

/// A subscription to an SNS topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    pub arn: String,
    pub protocol: Protocol,
    /// The endpoint as the API displays it: without a password, and without the path of a chat webhook.
    pub endpoint: String,
    /// The encrypted [`Secrets`].
    pub sealed: Vec<u8>,
    /// Whether the subscription is confirmed. Only confirmed subscriptions receive published messages.
    pub is_confirmed: bool,
    /// The subscription attributes, as the caller provided them. Empty values are not stored.
    pub attributes: BTreeMap<String, String>,
    /// Incremented on every change to the subscription.
    pub generation: Generation,
}

/// The protocol by which messages are delivered to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// An HTTP POST in SNS's JSON format.
    Http,
    /// An HTTPS POST in SNS's JSON format.
    Https,
    /// An email whose body is the message text.
    Email,
    /// An email whose body is the message in SNS's JSON format.
    EmailJson,
    /// A Berth extension: a human-readable message, posted to the incoming webhook of a chat service.
    Chat,
}

/// The parts of a subscription that are stored encrypted.
#[derive(Clone, PartialEq, Eq)]
pub struct Secrets {
    /// The token that confirms the subscription.
    pub token: String,
    /// The full endpoint, including any password or webhook path.
    pub endpoint: String,
}

/// A command that changes SNS topics or subscriptions, or sends a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a topic, or updates it and increments its generation.
    PutTopic(Topic),
    /// Deletes the topic with this name, and its subscriptions.
    DeleteTopic(String),
    /// Creates a subscription, or updates it and increments its generation.
    PutSubscription(Subscription),
    /// Deletes the subscription with this ARN, and its pending messages.
    Unsubscribe(String),
    /// Puts a message into the outbox.
    Send {
        id: String,
        /// The encoded [`message::Message`].
        payload: Arc<str>,
        /// The ARNs of the subscriptions that receive the message.
        subscriptions: Vec<String>,
    },
}

/// Returns the ARN of the topic `name`.
pub fn topic_arn(scope: &Scope, name: &str) -> String {
    format!("arn:{}:sns:{}:{}:{name}", scope.partition, scope.region, scope.account)
}

// === impl Tables ===

impl Tables {
    /// Returns whether the region has no topics.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Returns the topic with this ARN.
    pub fn topic(&self, arn: &str, scope: &Scope) -> Option<&Topic> {
        self.topics.get(arn.strip_prefix(&topic_arn(scope, ""))?).map(AsRef::as_ref)
    }

    /// Returns the subscription with this ARN.
    pub fn subscription(&self, arn: &str) -> Option<&Subscription> {
        self.subscriptions.get(arn).map(AsRef::as_ref)
    }

    /// Returns the subscriptions of the topic with this ARN.
    pub fn subscriptions_of<'a>(
        &'a self,
        topic_arn: &str,
    ) -> impl Iterator<Item = &'a Subscription> + use<'a> {
        // `;` follows `:` in ASCII, so the range covers exactly the keys that start with the topic ARN and a colon.
        self.subscriptions.range(format!("{topic_arn}:")..format!("{topic_arn};")).map(|(_, it)| it.as_ref())
    }
}

// === impl Subscription ===

impl Subscription {
    /// Returns the ARN of the subscription's topic.
    pub fn topic_arn(&self) -> &str {
        self.arn.rsplit_once(':').map_or("", |(topic, _)| topic)
    }

    /// Returns the value of an attribute, or an empty string if it is not set.
    pub fn attribute(&self, name: &str) -> &str {
        self.attributes.get(name).map_or("", String::as_str)
    }

    /// Returns whether the endpoint is an HTTP or HTTPS URL with a password.
    pub fn has_password(&self) -> bool {
        matches!(self.protocol, Protocol::Http | Protocol::Https) && self.endpoint.contains(":****@")
    }

    /// Returns whether the subscriber receives raw messages, without SNS's JSON envelope.
    pub fn is_raw(&self) -> bool {
        self.attribute("RawMessageDelivery") == "true"
    }
}

// === impl Protocol ===

impl Protocol {
    /// Parses a protocol name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Http, Self::Https, Self::Email, Self::EmailJson, Self::Chat];
        all.into_iter().find(|protocol| protocol.as_str().eq_ignore_ascii_case(name))
    }

    /// Returns the protocol's name in the SNS API.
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
    /// Serialises the token and the endpoint into the plaintext that is then encrypted.
    pub fn encode(&self) -> String {
        format!("{} {}", self.token, self.endpoint)
    }

    /// Parses the output of [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        text.split_once(' ')
            .map(|(token, endpoint)| Self { token: token.to_owned(), endpoint: endpoint.to_owned() })
    }
}
