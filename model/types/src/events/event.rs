//! The JSON envelope that all EventBridge events share. Source: EventBridge user guide, "Event structure reference".

use serde_json::{Value, json};

use crate::core::arn::{Scope, uuid};
use crate::core::time::Timestamp;

/// The fields of an EventBridge event, to be rendered as JSON.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// The event's id, which is formatted as a UUID.
    pub id: u128,
    /// The service or application that produced the event, such as `aws.ecs`.
    pub source: &'a str,
    /// The type of the event, such as `ECS Task State Change`.
    pub detail_type: &'a str,
    /// The time of the event, which is formatted in whole seconds.
    pub time: Timestamp,
    /// The ARNs of the resources that the event is about.
    pub resources: &'a [String],
    /// The event's payload: a JSON object, which is copied verbatim.
    pub detail: &'a str,
}

/// Returns the ARN of an EventBridge resource, such as `event-bus/default`.
pub fn arn(scope: &Scope, resource: &str) -> String {
    format!("arn:{}:events:{}:{}:{resource}", scope.partition, scope.region, scope.account)
}

/// Splits an ARN into its service and its resource, such as `events` and `event-bus/default`.
pub fn split_arn(arn: &str) -> Option<(&str, &str)> {
    let mut parts = arn.strip_prefix("arn:")?.splitn(5, ':');
    Some((parts.nth(1)?, parts.nth(2)?))
}

// === impl Event ===

impl Event<'_> {
    /// Renders the event as JSON.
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
