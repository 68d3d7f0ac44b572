//! The limits of SNS. A request that exceeds one is rejected.
//!
//! Manual section: SNS.

/// The maximum number of topics in a region.
pub const TOPICS: usize = 1_000;

/// The maximum number of subscriptions in a region.
pub const SUBSCRIPTIONS: usize = 5_000;

/// The maximum number of subscriptions per topic.
///
/// A published message takes one outbox entry per subscription.
pub const SUBSCRIPTIONS_PER_TOPIC: usize = 100;

/// The maximum size in bytes of a message with its attributes. Source: SNS API, `Publish`.
pub const MESSAGE_BYTES: usize = 256 << 10;

/// The maximum size in bytes of a message after JSON escaping.
///
/// It has to fit into a Raft log entry.
pub const ENCODED_MESSAGE_BYTES: usize = 1 << 20;

/// The maximum number of attributes per message. Source: SNS developer guide, for raw message delivery.
pub const MESSAGE_ATTRIBUTES: usize = 10;

/// The maximum length of a subject or a display name. Source: SNS API.
pub const SUBJECT_LENGTH: usize = 100;

/// The maximum size in bytes of a topic policy. Source: SNS quotas.
pub const POLICY_BYTES: usize = 30 << 10;

/// The maximum size in bytes of an endpoint, and of any other attribute of a topic or subscription.
pub const SETTING_BYTES: usize = 4_096;
