//! The limits of SNS. A request that exceeds one is rejected.

/// Topics in a region.
pub const TOPICS: usize = 1_000;

/// Subscriptions in a region.
pub const SUBSCRIPTIONS: usize = 5_000;

/// Subscriptions of one topic. Each message takes room in the outbox for each of them.
pub const SUBSCRIPTIONS_PER_TOPIC: usize = 100;

/// Bytes of a message with its attributes. Source: SNS API, `Publish`.
pub const MESSAGE_BYTES: usize = 256 << 10;

/// The same after JSON escaping, so that it fits into a log entry.
pub const ENCODED_MESSAGE_BYTES: usize = 1 << 20;

/// Attributes of a message. Source: SNS developer guide, for raw message delivery.
pub const MESSAGE_ATTRIBUTES: usize = 10;

/// Characters of a subject and of a display name. Source: SNS API.
pub const SUBJECT_LENGTH: usize = 100;

/// Bytes of a topic policy. Source: SNS quotas.
pub const POLICY_BYTES: usize = 30 << 10;

/// Bytes of an endpoint, and of any other attribute of a topic or subscription.
pub const SETTING_BYTES: usize = 4_096;
