//! Which backups an installation's data descends from.
//!
//! A controller enters its own number and the time here before it records a backup. A copy of the state, or one that was
//! rolled back, lacks the later entries, and so can tell exactly which backups are not its own
//! (docs/design/volumes-and-backups.md).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Plan;
use crate::core::time::Timestamp;

/// The feature level from which the state has a [`History`], and the store is compared with it.
pub const LEVEL: u32 = 36;

/// Beyond this, the writer that has been idle longest is forgotten. Its backups then count as another history's, and are kept.
const WRITERS: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// In the order of their last writes. The first is never forgotten.
    pub writers: Vec<Writer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The number that its backups have.
    pub owner: u64,
    /// Its later backups are not part of the history. `None` for the number with which an installation has claimed the
    /// store. Only controllers below [`LEVEL`] record backups with that one.
    pub until: Option<Timestamp>,
    /// Whether it belongs to an installation from which this one was rebuilt, and which may still run.
    pub is_former: bool,
}

/// What the store says about other copies of the installation. `address` is that of the other copy's leader, if it is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Split {
    /// The store has a history that this installation does not know, so it makes no backups.
    Refused { address: String, written_at: Option<Timestamp> },
    /// This installation has the store, and another copy that was refused is running.
    Contested { address: String },
}

// === impl History ===

impl History {
    /// Returns the history of an installation that has recorded no backup since [`LEVEL`].
    pub fn of(plan: &Plan) -> Self {
        let former = plan.ancestors.iter().map(|ancestor| Writer {
            owner: ancestor.owner,
            until: Some(ancestor.until),
            is_former: true,
        });
        Self { writers: former.collect() }.claimed_by(plan.owner)
    }

    /// Returns whether a backup is part of this history. Backups of version 0.4 have no `owner`, and count as those of the
    /// first writer.
    pub fn has(&self, owner: Option<u64>, at: Timestamp) -> bool {
        let writer = owner.map_or_else(|| self.writers.first(), |owner| self.writer(owner));
        writer.is_some_and(|writer| writer.until.is_none_or(|until| at <= until))
    }

    /// Returns whether `other` has no backup that this history lacks.
    pub fn continues(&self, other: &Self) -> bool {
        other.last_write().is_none_or(|(owner, at)| self.has(Some(owner), at))
    }

    pub fn writer(&self, owner: u64) -> Option<&Writer> {
        self.writers.iter().find(|writer| writer.owner == owner)
    }

    /// Returns the number that has claimed the store or written to it last.
    pub fn owner(&self) -> u64 {
        self.writers.last().map_or(0, |writer| writer.owner)
    }

    /// Returns the number with which the installation has claimed the store last.
    pub fn claim(&self) -> u64 {
        self.writers.iter().rfind(|writer| writer.until.is_none()).map_or(0, |writer| writer.owner)
    }

    pub fn last_write(&self) -> Option<(u64, Timestamp)> {
        self.writers.iter().rev().find_map(|writer| Some((writer.owner, writer.until?)))
    }

    /// Returns the `until` of a writer's next backup, whose data is from `at`. It rises even if the clock does not.
    pub fn next_write(&self, owner: u64, at: Timestamp) -> Timestamp {
        let last = self.writer(owner).and_then(|writer| writer.until);
        last.map_or(at, |last| at.max(last.plus(Duration::from_millis(1))))
    }

    #[must_use]
    pub fn claimed_by(self, owner: u64) -> Self {
        self.extended(owner, None)
    }

    #[must_use]
    pub fn extended(mut self, owner: u64, until: Option<Timestamp>) -> Self {
        let until = until.max(self.writer(owner).and_then(|writer| writer.until));
        self.writers.retain(|writer| writer.owner != owner);
        if self.writers.len() >= WRITERS {
            self.writers.remove(1);
        }
        self.writers.push(Writer { owner, until, is_former: false });
        self
    }

    /// Returns the history with all backups of `owner`, whenever they were made.
    #[must_use]
    pub fn including(mut self, owner: u64) -> Self {
        match self.writers.iter_mut().find(|writer| writer.owner == owner) {
            Some(writer) => writer.until = None,
            None => self.writers.push(Writer { owner, until: None, is_former: false }),
        }
        self
    }

    /// Returns the history of an installation that is rebuilt from this one's backups up to `limit`.
    #[must_use]
    pub fn descendant(mut self, owner: u64, limit: Timestamp) -> Self {
        for writer in &mut self.writers {
            writer.until = Some(writer.until.map_or(limit, |until| until.min(limit)));
            writer.is_former = true;
        }
        self.claimed_by(owner)
    }
}
