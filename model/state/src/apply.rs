//! The shared types for applying commands to the state. `apply` only checks and records: it never makes a decision,
//! reads a clock or generates an id.
//!
//! Every controller applies the same log, so everything here is a function of the state and the command. A command is
//! checked in full before the first change, so a rejection changes nothing.

use berth_types::core::id::{ClusterName, Region, Revision, ServiceKey};
use berth_types::core::limits::HISTORY_ENTRIES;
use berth_types::core::time::Timestamp;
use berth_types::events::inbox::{EventPayload, Kind};

use crate::change::Change;
use crate::command::{Outcome, Rejection, Reply};
use crate::state::shared::SharedValues;
use crate::state::{EndedResource, HistoryEntry, Installation, State};

/// The result of applying a command, and the resources that it changed.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The reply for the proposer of the command.
    pub reply: Reply,
    /// The changes to publish to watchers. Empty if the command was rejected.
    pub changes: Vec<Change>,
    /// The region of the changes, or `None` for the installation's home region.
    pub region: Option<Region>,
}

/// The mutable state and the other inputs for applying one command.
///
/// `S` is [`Installation`] for a command that changes the state shared by all regions.
pub(crate) struct Context<'a, S = State> {
    pub(crate) state: &'a mut S,
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    pub(crate) shared: SharedValues,
    pub(crate) changes: Vec<Change>,
    /// Whether the command added entries to the event history.
    pub(crate) has_history_entries: bool,
}

// === impl Context ===

impl<'a, S> Context<'a, S> {
    pub(crate) fn new(state: &'a mut S, revision: Revision, now: Timestamp, shared: SharedValues) -> Self {
        Self { state, revision, now, shared, changes: Vec::new(), has_history_entries: false }
    }

    pub(crate) fn changed(&mut self, change: Change) {
        if !self.changes.contains(&change) {
            self.changes.push(change);
        }
    }
}

impl Context<'_, Installation> {
    /// Runs part of an installation-wide command against the state of the home region.
    pub(crate) fn in_home<T>(&mut self, work: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let mut home = Context::<State>::new(self.state, self.revision, self.now, self.shared);
        (home.changes, home.has_history_entries) =
            (std::mem::take(&mut self.changes), self.has_history_entries);
        let result = work(&mut home);
        (self.changes, self.has_history_entries) = (home.changes, home.has_history_entries);
        result
    }
}

impl Context<'_> {
    pub(crate) fn ended(&mut self, what: EndedResource) {
        self.state.ended_at.insert(what, self.now);
    }

    /// Emits an event about ingress or a reboot, which `berth notify` sends to the chat.
    pub(crate) fn announce_maintenance(&mut self, name: &str, reason: &str) {
        self.state.events.emit(Kind::Notice, self.revision, self.now, || EventPayload::Notice {
            detail_type: "Maintenance State Change".to_owned(),
            resources: Vec::new(),
            detail: serde_json::json!({ "eventName": name, "reason": reason }).to_string(),
        });
    }

    /// Appends an entry to the event history, and drops the oldest entries if it is full.
    pub(crate) fn record_event(
        &mut self,
        cluster: &ClusterName,
        service: Option<&ServiceKey>,
        kind: &str,
        id: String,
        message: String,
    ) {
        let entry = HistoryEntry {
            revision: self.revision,
            at: self.now,
            cluster: cluster.clone(),
            service: service.map(|service| service.name.clone()),
            kind: kind.to_owned(),
            id,
            message,
        };
        self.state.history.push_back(entry);
        while self.state.history.len() > HISTORY_ENTRIES {
            self.state.history.pop_front();
        }
        self.has_history_entries = true;
    }
}

pub(crate) fn gone(kind: &'static str, id: impl ToString) -> Rejection {
    Rejection::Gone { kind: kind.into(), id: id.to_string() }
}

/// Returns the rejection for an installation-wide command that was addressed to a region.
pub(crate) fn not_regional() -> Rejection {
    Rejection::Malformed("this command changes the installation, not a region".into())
}

pub(crate) const APPLIED: Reply = Ok(Outcome::Applied);
pub(crate) const UNCHANGED: Reply = Ok(Outcome::Unchanged);
