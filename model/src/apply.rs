//! Carrying out commands. `apply` checks and records; it never decides, reads a clock or makes an id.
//!
//! Every controller applies the same log, so everything here is a function of the state and the command. A command
//! is checked in full before the first change: a rejection changes nothing.

use crate::change::Change;
use crate::command::{Outcome, Rejection, Reply};
use crate::core::id::{ClusterName, Region, Revision, ServiceKey};
use crate::core::limits::HISTORY_ENTRIES;
use crate::core::time::Timestamp;
use crate::state::{Ended, HistoryEntry, State};

/// What became of a command, and what it touched.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// For whoever proposed it.
    pub reply: Reply,
    /// For whoever waits for changes; empty when it was rejected.
    pub changes: Vec<Change>,
    /// Where they are, unless in the deployment's own region.
    pub region: Option<Region>,
}

/// The state under change, and what one command may know.
pub(crate) struct Context<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    pub(crate) changes: Vec<Change>,
    /// Whether the history has new lines.
    pub(crate) noted: bool,
}

// === impl Context ===

impl Context<'_> {
    pub(crate) fn changed(&mut self, change: Change) {
        if !self.changes.contains(&change) {
            self.changes.push(change);
        }
    }

    pub(crate) fn ended(&mut self, what: Ended) {
        self.state.ended_at.insert(what, self.now);
    }

    /// Adds a line to the history, the oldest making room.
    pub(crate) fn note(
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
        self.noted = true;
    }
}

pub(crate) fn gone(kind: &'static str, id: impl ToString) -> Rejection {
    Rejection::Gone { kind: kind.into(), id: id.to_string() }
}

pub(crate) const APPLIED: Reply = Ok(Outcome::Applied);
pub(crate) const UNCHANGED: Reply = Ok(Outcome::Unchanged);
