//! What the store records about the histories of its backups. It is stored as JSON, so fields can be added but not renamed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::history::{History, Split};
use crate::core::time::Timestamp;

/// How often the leader compares the store with its history.
pub const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// For this long after a split, restores ask which history is meant, and retention keeps the backups that both share.
pub const OPEN_FOR: Duration = Duration::from_hours(30 * 24);
/// A refused copy that has missed three checks is taken to be off.
const RUNNING_FOR: Duration = CHECK_INTERVAL.saturating_mul(3);
/// A rebuild can choose among this many displaced histories. The backups of older ones stay in the store.
const DISPLACED: usize = 8;

/// The store's file `owner`. Its first line names the installation that may write, and is all that it has up to version 0.6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Register {
    #[serde(skip)]
    pub cluster_id: String,
    #[serde(skip)]
    pub owner: u64,
    /// The history that has written last. After a claim, `owner` is not yet part of it.
    pub history: History,
    /// The address of the controller that has written last.
    pub address: String,
    /// The histories that have lost the store, oldest first.
    pub displaced: Vec<Rival>,
}

/// A history that does not have the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rival {
    pub history: History,
    pub address: String,
    /// When it was displaced, or refused last.
    pub at: Timestamp,
    /// Whether the operator has decided against it in a rebuild.
    pub is_settled: bool,
}

/// All that the store says about histories.
#[derive(Clone, Debug, Default)]
pub struct Testimony {
    pub register: Register,
    /// The store's file `refused`, in which a copy that may not write leaves its history.
    pub refused: Option<Rival>,
}

// === impl Register ===

impl Register {
    /// A damaged first line names no installation. Damage after it loses the histories, which the owner writes again.
    pub fn parse(text: &str) -> Self {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        let (cluster_id, owner) = line.rsplit_once(' ').unwrap_or((line, ""));
        Self {
            cluster_id: cluster_id.to_owned(),
            owner: u64::from_str_radix(owner, 16).unwrap_or_default(),
            ..serde_json::from_str(rest).unwrap_or_default()
        }
    }

    pub fn to_text(&self) -> String {
        let line = format!("{} {:016x}\n", self.cluster_id, self.owner);
        if self.history.writers.is_empty() {
            return line;
        }
        line + &serde_json::to_string(self).expect("all keys are strings")
    }

    /// Returns whether the installation with this history has made the last write or claim. It may be ahead of the store,
    /// because it commits a write first.
    pub fn admits(&self, own: &History) -> bool {
        let until = self.history.writer(self.owner).and_then(|writer| writer.until);
        own.writer(self.owner).is_some_and(|writer| !writer.is_former)
            && until.is_none_or(|until| own.has(Some(self.owner), until))
    }

    /// Returns the file that the installation with the history `own` writes, once it is admitted. Only a rebuild makes an
    /// admitted history lack backups of the previous one.
    #[must_use]
    pub fn continued(self, own: &History, address: &str, now: Timestamp) -> Self {
        self.replaced(own, address, Rival { at: now, is_settled: true, ..Rival::default() })
    }

    /// Returns the file with which an installation that is not admitted claims the store as `owner`.
    #[must_use]
    pub fn taken_over(self, own: &History, owner: u64, address: &str, now: Timestamp) -> Self {
        Self { owner, ..self.replaced(own, address, Rival { at: now, ..Rival::default() }) }
    }

    fn replaced(self, own: &History, address: &str, loss: Rival) -> Self {
        let mut displaced = self.displaced;
        displaced.push(Rival { history: self.history, address: self.address, ..loss });
        displaced.retain(|rival| !own.continues(&rival.history));
        displaced.drain(..displaced.len().saturating_sub(DISPLACED));
        Self {
            cluster_id: self.cluster_id,
            owner: own.owner(),
            history: own.clone(),
            address: address.to_owned(),
            displaced,
        }
    }

    /// Returns what an installation that is not admitted reports.
    pub fn refusal(&self) -> Split {
        let is_claimed = self.owner != self.history.owner();
        let last_write = self.history.last_write().filter(|_| !is_claimed);
        Split::Refused {
            address: if is_claimed { String::new() } else { self.address.clone() },
            written_at: last_write.map(|(_, at)| at),
        }
    }
}

// === impl Rival ===

impl Rival {
    /// Returns the name by which an operator chooses it.
    pub fn id(&self) -> String {
        let written_ms = self.history.last_write().map_or(0, |(_, at)| at.unix_ms().unsigned_abs());
        format!("{:08x}", (self.history.owner() ^ written_ms) as u32)
    }

    pub fn is_open(&self, now: Timestamp) -> bool {
        !self.is_settled && now.since(self.at) < OPEN_FOR
    }
}

// === impl Testimony ===

impl Testimony {
    pub fn rivals(&self) -> impl Iterator<Item = &Rival> {
        self.register.displaced.iter().chain(self.refused_copy())
    }

    /// Returns whether a backup belongs to a history that the operator may still want.
    pub fn is_in_open_rival(&self, owner: Option<u64>, at: Timestamp, now: Timestamp) -> bool {
        self.rivals().any(|rival| rival.is_open(now) && rival.history.has(owner, at))
    }

    /// Returns what the installation with the history `own` reports.
    pub fn split(&self, own: &History, now: Timestamp) -> Option<Split> {
        if !self.register.admits(own) {
            return Some(self.register.refusal());
        }
        let running =
            self.refused_copy().filter(|copy| now.since(copy.at).max(copy.at.since(now)) < RUNNING_FOR);
        running.map(|copy| Split::Contested { address: copy.address.clone() })
    }

    /// A note from before the store changed hands is void, because its writer may be the one that has the store now. The
    /// margin covers a check that overlaps with the change.
    fn refused_copy(&self) -> Option<&Rival> {
        let changed_at = self.register.displaced.last().map(|rival| rival.at.plus(CHECK_INTERVAL / 2));
        self.refused.as_ref().filter(|copy| Some(copy.at) > changed_at)
    }
}
