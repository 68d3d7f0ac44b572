//! The envelope that all events share. Source: EventBridge user guide, "Event structure reference".

use serde_json::{Value, json};

use crate::core::arn::{Scope, uuid};
use crate::core::time::Timestamp;

/// An event.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// Written as a UUID.
    pub id: u128,
    /// Such as `aws.ecs`.
    pub source: &'a str,
    /// Such as `ECS Task State Change`.
    pub detail_type: &'a str,
    /// Written in whole seconds.
    pub time: Timestamp,
    /// ARNs.
    pub resources: &'a [String],
    /// A JSON object, which is copied as it is.
    pub detail: &'a str,
}

/// The ARN of an EventBridge resource, such as `event-bus/default`.
pub fn arn(scope: &Scope, resource: &str) -> String {
    format!("arn:{}:events:{}:{}:{resource}", scope.partition, scope.region, scope.account)
}

/// The service of an ARN and its resource, such as `events` and `event-bus/default`.
pub fn split_arn(arn: &str) -> Option<(&str, &str)> {
    let mut parts = arn.strip_prefix("arn:")?.splitn(5, ':');
    Some((parts.nth(1)?, parts.nth(2)?))
}

// === impl Event ===

impl Event<'_> {
    /// As JSON.
    pub fn to_json(&self, scope: &Scope) -> String {
        let time = prost_types::Timestamp { nanos: 0, ..self.time.to_message() };
        format!(
            r#"{{"version":"0","id":"{}","detail-type":{},"source":{},"account":{},"time":"{time}","region":{},"resources":{},"detail":{}}}"#,
            uuid(self.id),
            Value::from(self.detail_type),
            Value::from(self.source),
            Value::from(scope.account.as_str()),
            Value::from(scope.region.as_str()),
            json!(self.resources),
            self.detail,
        )
    }
}
