//! The commands of EventBridge and the outbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};

use super::inbox::{Custom, Position};
use super::outbox::{Attempt, Origin, Slot};
use super::{ApiDestination, Bus, Connection, RuleKey, RuleSpec, RuleTarget};
use crate::core::wire::Wire;

/// A change of EventBridge or the outbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Adds a bus.
    CreateBus { name: String, bus: Bus },
    /// Replaces the settings of a bus.
    UpdateBus { name: String, description: Option<String>, log_config: Option<Wire<pb::LogConfig>> },
    /// Deletes a bus that has no rules.
    DeleteBus(String),
    /// Adds a rule, or replaces its settings. Only a new rule gets the tags.
    PutRule { key: RuleKey, spec: RuleSpec, tags: BTreeMap<String, String> },
    /// Enables or disables a rule.
    EnableRule { key: RuleKey, is_enabled: bool },
    /// Deletes a rule that has no targets.
    DeleteRule(RuleKey),
    /// Adds or replaces targets, by id.
    PutTargets { key: RuleKey, targets: BTreeMap<String, RuleTarget> },
    /// Removes targets and their pending deliveries.
    RemoveTargets { key: RuleKey, ids: Vec<String> },
    /// Removes and sets tags.
    Tag { resource: Tagged, put: BTreeMap<String, String>, remove: Vec<String> },
    /// Stores the next generation of a connection.
    PutConnection(Box<Connection>),
    /// Deletes the connection with this name.
    DeleteConnection(String),
    /// Stores the next generation of an API destination.
    PutDestination(Box<ApiDestination>),
    /// Deletes the API destination with this name.
    DeleteDestination(String),
    /// Adds events to the inbox.
    PutEvents(Vec<Custom>),
    /// Enqueues the deliveries of these events, and removes all events up to `through` from the inbox.
    Route { events: Vec<Routed>, through: Position },
    /// Records attempts.
    Settle(Vec<Settled>),
}

/// A resource that has tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tagged {
    /// By name.
    Bus(String),
    /// By bus and name.
    Rule(RuleKey),
}

/// An event of the inbox, and the rules of its bus that matched it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routed {
    /// Where it is. If it is gone, it was routed already.
    pub position: Position,
    /// Its JSON, unless the inbox has it.
    pub text: Option<Arc<str>>,
    /// The names of the rules that match.
    pub rules: Vec<String>,
    /// The names of the rules for which matching took too many steps.
    pub undecided: Vec<String>,
}

/// One attempt of a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// The queue.
    pub origin: Origin,
    /// Where the delivery was when the attempt began.
    pub slot: Slot,
    /// The token of the delivery.
    pub token: String,
    /// The result.
    pub attempt: Attempt,
}
