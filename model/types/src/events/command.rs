//! The commands of EventBridge and the outbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};

use super::inbox::{CustomEvent, Position};
use super::outbox::{Attempt, Origin, Slot};
use super::{ApiDestination, Bus, Connection, RuleKey, RuleSpec, RuleTarget};
use crate::core::wire::Wire;

/// A command that changes the EventBridge state or the outbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an event bus.
    CreateBus { name: String, bus: Bus },
    /// Replaces the settings of a bus.
    UpdateBus { name: String, description: Option<String>, log_config: Option<Wire<pb::LogConfig>> },
    /// Deletes a bus that has no rules.
    DeleteBus(String),
    /// Creates a rule, or replaces its settings. `tags` apply only to a new rule.
    PutRule { key: RuleKey, spec: RuleSpec, tags: BTreeMap<String, String> },
    /// Enables or disables a rule.
    EnableRule { key: RuleKey, is_enabled: bool },
    /// Deletes a rule that has no targets.
    DeleteRule(RuleKey),
    /// Adds or replaces targets of a rule, keyed by target id.
    PutTargets { key: RuleKey, targets: BTreeMap<String, RuleTarget> },
    /// Removes targets from a rule, together with their pending deliveries.
    RemoveTargets { key: RuleKey, ids: Vec<String> },
    /// Removes and sets tags of a bus or a rule.
    Tag { resource: TaggedResource, put: BTreeMap<String, String>, remove: Vec<String> },
    /// Creates or updates an EventBridge connection.
    PutConnection(Box<Connection>),
    /// Deletes the connection with this name.
    DeleteConnection(String),
    /// Creates or updates an API destination.
    PutDestination(Box<ApiDestination>),
    /// Deletes the API destination with this name.
    DeleteDestination(String),
    /// Adds custom events to the queue of events that wait to be matched against rules.
    PutEvents(Vec<CustomEvent>),
    /// Enqueues the deliveries of the matched `events`, and removes all events up to and including `through` from the
    /// inbox.
    Route { events: Vec<RoutedEvent>, through: Position },
    /// Records the results of delivery attempts.
    Settle(Vec<AttemptResult>),
}

/// An EventBridge resource that can have tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaggedResource {
    /// The event bus with this name.
    Bus(String),
    /// The rule with this bus and name.
    Rule(RuleKey),
}

/// A queued event, and the rules of its event bus that matched it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedEvent {
    /// The event's position in the inbox. If the inbox has no event there, it was already routed.
    pub position: Position,
    /// The event's JSON. `None` for a custom event, whose JSON is already in the inbox.
    pub text: Option<Arc<str>>,
    /// The names of the rules that match the event.
    pub rules: Vec<String>,
    /// The names of the rules whose patterns exceeded the step limit for this event.
    pub undecided: Vec<String>,
}

/// The result of one delivery attempt, and the delivery that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptResult {
    /// The sender, such as a rule's target or a schedule, whose outbox queue holds the delivery.
    pub origin: Origin,
    /// The delivery's position in its queue when the attempt began.
    pub slot: Slot,
    /// The delivery's idempotency token, which must match for the result to be recorded.
    pub token: String,
    pub attempt: Attempt,
}
