//! Conditions: the one list of what is wrong with an installation (docs/design/events-and-status.md).
//!
//! `validate` computes the list, and `plan` decides which messages it causes. The state holds only what a new leader needs
//! in order to neither miss nor repeat a message.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, Generation, InstanceId, Region, ServiceKey, TaskId};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::events::RuleKey;

mod kind;
pub mod limits;
pub mod trend;

pub use kind::Kind;

/// The lowest feature level at which conditions are recorded and announced.
pub const LEVEL: u32 = 26;
/// The lowest feature level at which records have [`Details`].
pub const DETAILS_LEVEL: u32 = 27;

/// The encryption context of the heartbeat's URL.
pub const SEAL_CONTEXT: &str = "heartbeat url";

/// The selector of a silence that matches every condition.
pub const EVERYTHING: &str = "all";

/// Something that is wrong now.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    pub id: String,
    pub kind: Kind,
    pub severity: Severity,
    /// Whether this is the worse of two forms with one severity, such as an outage beside a missing task.
    pub is_worse: bool,
    pub region: Option<Region>,
    pub resource: Resource,
    pub cause: String,
    pub cure: String,
    /// How long it must last before it is announced.
    pub delay: Duration,
    /// The id of the condition whose messages cover this one.
    pub caused_by: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    #[default]
    Warning,
    Failed,
}

/// What a caller must be allowed to describe in order to see a condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    /// Only administrators see it.
    Installation,
    Controllers,
    Certificates,
    Backups,
    Ingress,
    Reboots,
    Host(ClusterName, InstanceId),
    Service(ServiceKey),
    Task(ClusterName, TaskId),
    Volume(ClusterName, String),
    Stack(String),
    Schedule(String),
    Rule(RuleKey),
    Alarm(String),
    Group(String),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// Incremented by every [`Round`].
    pub generation: Generation,
    /// The conditions that the leader follows, by id.
    pub records: NameMap<Record>,
    /// When a leader with a quorum last checked. Recorded only while somebody gets messages.
    pub checked_at: Option<Timestamp>,
    /// The installation's name in messages. Empty until it is set.
    pub name: String,
    pub longest_delay_seconds: Option<u32>,
    /// When each silence ends, by its selector.
    pub silences: BTreeMap<String, Timestamp>,
    pub heartbeat: Option<Heartbeat>,
}

/// The progress of one condition's messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub region: Option<Region>,
    pub since: Timestamp,
    pub severity: Severity,
    /// The highest [`Condition::rank`] so far.
    pub peak: u8,
    /// When the delay before its next announcement began.
    pub waits_from: Timestamp,
    /// Whether it has outlasted its delay.
    pub is_lasting: bool,
    /// Whether another condition explains it.
    pub is_covered: bool,
    pub announced: Option<Announced>,
    /// Since when it has been absent.
    pub ended_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Details>,
}

/// What watchers get of a condition. Causes quote figures that change with every check, so these texts are renewed only
/// when the condition returns, or its severity changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Details {
    pub resource: Resource,
    pub cause: String,
    pub cure: String,
}

/// The last message about a condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Announced {
    pub at: Timestamp,
    pub rank: u8,
    /// The beginning of the cause, which the message about its end quotes.
    pub title: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub sealed_url: Vec<u8>,
    pub masked_url: String,
    /// When the URL was set, which identifies it.
    pub set_at: Timestamp,
    /// The error of the last request: empty after a success, and `None` before the first.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Record(Round),
    SetName(String),
    SetLongestDelay(Option<u32>),
    /// A time that has passed ends the silence.
    Silence {
        selector: String,
        until: Timestamp,
    },
    SetHeartbeat(Option<Heartbeat>),
    RecordHeartbeat {
        set_at: Timestamp,
        error: String,
    },
}

/// Changes records and emits their messages in one log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Round {
    pub generation: Generation,
    pub checked_at: Option<Timestamp>,
    /// `None` removes the record with this id.
    pub records: Vec<(String, Option<Record>)>,
    /// The `detail` of each event as JSON, with the region whose rules get it.
    pub events: Vec<(Option<Region>, String)>,
}

/// Returns the name of the kind in a condition's id.
pub fn kind_of(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

// === impl Command ===

impl Command {
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command has details")]
    pub fn level(&self) -> u32 {
        match self {
            Self::Record(round)
                if round.records.iter().flat_map(|(_, it)| it).any(|it| it.details.is_some()) =>
            {
                DETAILS_LEVEL
            }
            _ => LEVEL,
        }
    }
}

// === impl Condition ===

impl Condition {
    /// A condition is announced again when its rank rises.
    pub fn rank(&self) -> u8 {
        self.severity as u8 * 2 + u8::from(self.is_worse)
    }

    pub fn fails_if(&mut self, has_failed: bool) -> &mut Self {
        self.severity = if has_failed { Severity::Failed } else { Severity::Warning };
        self
    }

    pub fn worse_if(&mut self, is_worse: bool) -> &mut Self {
        self.is_worse = is_worse;
        self
    }

    pub fn after(&mut self, delay: Duration) -> &mut Self {
        self.delay = delay;
        self
    }

    pub fn cured_by(&mut self, cure: &str) -> &mut Self {
        cure.clone_into(&mut self.cure);
        self
    }

    pub fn covered_by(&mut self, id: Option<String>) -> &mut Self {
        self.caused_by = id;
        self
    }

    /// Replaces a placeholder in the cure. A host chooses its own name, so a value that could end the command, or be taken
    /// for a flag, stays out.
    pub fn with(&mut self, placeholder: &str, value: &str) -> &mut Self {
        let has_only =
            |others: &[u8]| value.bytes().all(|it| it.is_ascii_alphanumeric() || others.contains(&it));
        let filled = match value {
            _ if value.is_empty() || value.starts_with('-') => return self,
            _ if has_only(b"-_./:@") => value.to_owned(),
            _ if has_only(b"-_./:@*+=,[] ") => format!("'{value}'"),
            _ => return self,
        };
        self.cure = self.cure.replace(placeholder, &filled);
        self
    }
}

impl Severity {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn silenced_until(&self, id: &str, now: Timestamp) -> Option<Timestamp> {
        let ends =
            [id, kind_of(id), EVERYTHING].into_iter().filter_map(|selector| self.silences.get(selector));
        ends.max().copied().filter(|until| now < *until)
    }
}
