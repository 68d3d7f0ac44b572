//! EventBridge: buses, rules and targets, and the outbox that delivers events for all services.
//!
//! ```text
//! apply ► inbox ► router (leader): render, match ► Route ► outbox ► dispatcher (leader) ► Settle
//! ```
//!
//! An event enters the inbox in the log entry that causes it, and moves to the outbox in a single entry too, so a
//! change of leader neither loses nor repeats it. Patterns and templates are evaluated only by the leader's job, never
//! in `apply`.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::Revision;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

mod command;
mod connection;
pub mod event;
pub mod inbox;
pub mod input;
pub mod limits;
pub mod outbox;
pub mod pattern;
mod rule;
pub mod target;

pub use command::{AttemptResult, Command, RoutedEvent, TaggedResource};
pub use connection::{ApiDestination, Connection};
use inbox::{EventPayload, Inbox, Kind};
use outbox::Outbox;
pub use rule::{Bus, Rule, RuleKey, RuleSpec, RuleTarget};

/// The feature level that EventBridge commands require.
pub const LEVEL: u32 = 16;

/// The event bus that always exists, and that receives Berth's own events.
pub const DEFAULT_BUS: &str = "default";

/// The name of the rule and of the SNS topic that `berth notify` maintains.
pub const NOTIFY_NAME: &str = "berth-notifications";

/// The `detail-type` of the events of conditions, and their names.
pub const CONDITION_TYPE: &str = "Condition State Change";
pub const CONDITION_EVENTS: [&str; 4] =
    ["CONDITION_STARTED", "CONDITION_CONTINUES", "CONDITION_RESOLVED", "QUORUM_RESTORED"];

/// The EventBridge state of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The event buses, keyed by name. The default bus is stored only while it has settings or tags.
    pub buses: NameMap<Arc<Bus>>,
    /// The rules, keyed by bus and rule name.
    pub rules: OrdMap<RuleKey, Arc<Rule>>,
    /// The connections, keyed by name.
    pub connections: NameMap<Arc<Connection>>,
    /// The API destinations, keyed by name.
    pub destinations: NameMap<Arc<ApiDestination>>,
    /// The events that are waiting to be matched against rules.
    pub inbox: Inbox,
    /// The deliveries that are waiting to be attempted.
    pub outbox: Outbox,
    /// A bit set with one bit for each kind of event that Berth emits. A bit is set if at least one rule could match
    /// that kind.
    pub subscribed: u32,
}

// === impl Tables ===

impl Tables {
    /// Returns whether the region has no EventBridge state.
    pub fn is_empty(&self) -> bool {
        self.buses.is_empty()
            && self.rules.is_empty()
            && self.connections.is_empty()
            && self.destinations.is_empty()
            && self.inbox.is_empty()
            && self.outbox.is_empty()
    }

    /// Returns whether the named event bus exists.
    pub fn has_bus(&self, name: &str) -> bool {
        name == DEFAULT_BUS || self.buses.contains_key(name)
    }

    /// Returns the rules of an event bus, ordered by name.
    pub fn rules_of<'a>(&'a self, bus: &'a str) -> impl Iterator<Item = &'a Arc<Rule>> {
        let rest = self.rules.range(RuleKey::new(bus, "")..);
        rest.take_while(move |(key, _)| key.bus == bus).map(|(_, rule)| rule)
    }

    /// Returns whether any rule could match events of this kind.
    pub fn wants(&self, kind: Kind) -> bool {
        self.subscribed & kind.bit() != 0
    }

    /// Queues a rare event that has no [`Kind`], if any rule is listening. A rule stores its kinds, so one from before an
    /// upgrade would miss a new kind.
    pub fn emit_to_all(&mut self, revision: Revision, now: Timestamp, fact: EventPayload) {
        if self.rules_of(DEFAULT_BUS).any(|rule| rule.is_listening()) {
            self.inbox.push(revision, now, fact);
        }
    }

    /// Queues an event that Berth itself raises, for matching against rules. `revision` is the log entry that caused
    /// it. `fact` builds the event's content, and is called only if a rule could match.
    pub fn emit(
        &mut self,
        kind: Kind,
        revision: Revision,
        now: Timestamp,
        fact: impl FnOnce() -> EventPayload,
    ) {
        if self.wants(kind) {
            self.inbox.push(revision, now, fact());
        }
    }
}
