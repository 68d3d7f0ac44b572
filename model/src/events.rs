//! EventBridge: buses, rules and targets, and the outbox that delivers for all services.
//!
//! ```text
//! apply ► inbox ► router (leader): render, match ► Route ► outbox ► dispatcher (leader) ► Settle
//! ```
//!
//! An event enters the inbox in the log entry that causes it, and moves to the outbox in one entry too, so a change of leader
//! neither loses nor repeats it. Patterns and templates are evaluated only by the leader's job, never in `apply`.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::Revision;
use crate::core::time::Timestamp;

pub(crate) mod apply;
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
#[cfg(test)]
mod tests;
pub mod validate;
pub mod view;

pub use command::{Command, Routed, Settled, Tagged};
pub use connection::{ApiDestination, Connection};
use inbox::{Fact, Inbox, Kind};
use outbox::Outbox;
pub use rule::{Bus, Rule, RuleKey, RuleSpec, RuleTarget};

/// The feature level of these commands.
pub const LEVEL: u32 = 16;

/// The bus that always exists, and that receives Berth's own events.
pub const DEFAULT_BUS: &str = "default";

/// EventBridge in one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name. The default bus is stored only while it has settings or tags.
    pub buses: OrdMap<String, Arc<Bus>>,
    /// By bus and name.
    pub rules: OrdMap<RuleKey, Arc<Rule>>,
    /// By name.
    pub connections: OrdMap<String, Arc<Connection>>,
    /// By name.
    pub destinations: OrdMap<String, Arc<ApiDestination>>,
    /// Events that wait to be matched.
    pub inbox: Inbox,
    /// Deliveries that wait for an attempt.
    pub outbox: Outbox,
    /// The bits of the kinds of Berth's events that some rule could match.
    pub(crate) subscribed: u32,
}

// === impl Tables ===

impl Tables {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.buses.is_empty()
            && self.rules.is_empty()
            && self.connections.is_empty()
            && self.destinations.is_empty()
            && self.inbox.is_empty()
            && self.outbox.is_empty()
    }

    /// Whether a bus exists.
    pub fn has_bus(&self, name: &str) -> bool {
        name == DEFAULT_BUS || self.buses.contains_key(name)
    }

    /// The rules of a bus, by name.
    pub fn rules_of<'a>(&'a self, bus: &'a str) -> impl Iterator<Item = &'a Arc<Rule>> {
        let rest = self.rules.range(RuleKey::new(bus, "")..);
        rest.take_while(move |(key, _)| key.bus == bus).map(|(_, rule)| rule)
    }

    /// Whether some rule could match events of this kind.
    pub(crate) fn wants(&self, kind: Kind) -> bool {
        self.subscribed & kind.bit() != 0
    }

    /// Records one of Berth's events in the log entry `revision`. `fact` is not called unless a rule could match.
    pub(crate) fn emit(
        &mut self,
        kind: Kind,
        revision: Revision,
        now: Timestamp,
        fact: impl FnOnce() -> Fact,
    ) {
        if self.wants(kind) {
            self.inbox.push(revision, now, fact());
        }
    }
}
