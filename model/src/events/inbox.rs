//! Events that wait to be matched against rules.
//!
//! Berth's own are stored as facts, which cost `apply` a reference count. The leader turns them into JSON. They and the
//! events of PutEvents have separate limits, so users cannot crowd them out.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::DEFAULT_BUS;
use super::limits::{INBOX_BYTES, INBOX_EVENTS, OVERHEAD_BYTES};
use crate::core::id::{DeploymentId, Revision, ServiceKey};
use crate::core::time::Timestamp;
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::service::Rollout;
use crate::ecs::task::Task;

/// The `startedBy` of a task that a rule started begins with this. Source: ECS developer guide.
const STARTED_BY: &str = "events-rule/";

/// The events of a region that wait, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Inbox {
    entries: OrdMap<Position, Arc<Entry>>,
    /// How many of them are Berth's own.
    own: usize,
    /// The size of the others.
    custom_bytes: usize,
    /// How many of Berth's own found no room.
    pub dropped: u64,
}

/// The log entry that caused an event, and its number among that entry's events.
pub type Position = (Revision, u32);

/// An event that waits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// When it happened.
    pub at: Timestamp,
    /// What happened.
    pub fact: Fact,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fact {
    /// A task or one of its containers has another status. This is the task afterwards.
    Task(Arc<Task>),
    /// A container instance changed. `name` is a word such as `LOST`.
    Instance { instance: Arc<ContainerInstance>, name: String },
    /// A deployment began, completed or failed.
    Deployment { service: ServiceKey, id: DeploymentId, rollout: Rollout, reason: String },
    /// A service action. `name` is a word such as `SERVICE_STEADY_STATE`.
    Action { service: ServiceKey, name: String, reason: Option<String> },
    /// An alarm has another state.
    Alarm {
        name: String,
        description: String,
        previous: String,
        state: String,
        reason: String,
        evidence: String,
    },
    /// An image was pushed.
    Image { repository: String, digest: String, tag: Option<String>, media_type: String },
    /// An event that AWS does not have, with the source `berth`. `detail` is a JSON object.
    Notice { detail_type: String, resources: Vec<String>, detail: String },
    /// An event of PutEvents, of a schedule or of another bus.
    Custom(Custom),
}

/// An event that arrived as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Custom {
    /// The name of its bus.
    pub bus: String,
    /// The complete event.
    pub text: Arc<str>,
    /// Whether a rule sent it from another bus. It is not forwarded again.
    pub is_forwarded: bool,
    /// How many tasks that rules started led to it.
    pub hops: u8,
}

/// The kinds of Berth's own events. Rules store their bits, so new kinds go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Task,
    Instance,
    Deployment,
    Action,
    Alarm,
    Image,
    Notice,
}

/// The `startedBy` of a task that a rule starts for an event that `hops` such tasks led to.
pub fn started_by(rule: &str, hops: u8) -> String {
    let name = format!("{STARTED_BY}{}", rule.replace('.', "_"));
    if hops == 0 { name } else { format!("{name}/{}", hops.saturating_add(1)) }
}

// === impl Inbox ===

impl Inbox {
    /// Whether no event waits.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The events, oldest first.
    pub fn entries(&self) -> &OrdMap<Position, Arc<Entry>> {
        &self.entries
    }

    /// Whether these events fit.
    pub(super) fn has_room(&self, events: &[Custom]) -> bool {
        self.custom_bytes + events.iter().map(Custom::bytes).sum::<usize>() <= INBOX_BYTES
    }

    pub(super) fn push(&mut self, revision: Revision, at: Timestamp, fact: Fact) {
        match fact.custom() {
            Some(custom) => self.custom_bytes += custom.bytes(),
            None if self.own < INBOX_EVENTS => self.own += 1,
            None => {
                self.dropped += 1;
                return;
            }
        }
        let last = self.entries.get_max().map(|(position, _)| *position).filter(|last| last.0 == revision);
        self.entries.insert((revision, last.map_or(0, |last| last.1 + 1)), Arc::new(Entry { at, fact }));
    }

    pub(super) fn remove_through(&mut self, through: Position) {
        while let Some((position, entry)) = self.entries.get_min().filter(|(it, _)| *it <= through).cloned() {
            match entry.fact.custom() {
                Some(custom) => self.custom_bytes -= custom.bytes(),
                None => self.own -= 1,
            }
            self.entries.remove(&position);
        }
    }
}

// === impl Fact ===

impl Fact {
    /// The event, if it arrived as JSON.
    pub fn custom(&self) -> Option<&Custom> {
        if let Self::Custom(custom) = self { Some(custom) } else { None }
    }

    /// The name of the bus that it is on.
    pub fn bus(&self) -> &str {
        self.custom().map_or(DEFAULT_BUS, |custom| &custom.bus)
    }

    /// How many tasks that rules started led to it. A task carries the count in its `startedBy`.
    pub(super) fn hops(&self) -> u8 {
        match self.starter() {
            Some((_, hops)) => hops,
            None => self.custom().map_or(0, |custom| custom.hops),
        }
    }

    /// Whether it is about a task that this rule started.
    pub(super) fn is_caused_by(&self, rule: &str) -> bool {
        self.starter().is_some_and(|(name, _)| name == rule.replace('.', "_"))
    }

    fn starter(&self) -> Option<(&str, u8)> {
        let Self::Task(task) = self else { return None };
        let rest = task.started_by.as_deref()?.strip_prefix(STARTED_BY)?;
        Some(rest.split_once('/').map_or((rest, 1), |(name, hops)| (name, hops.parse().unwrap_or(1))))
    }
}

// === impl Custom ===

impl Custom {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.text.len()
    }
}

// === impl Kind ===

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 7] =
        [Self::Task, Self::Instance, Self::Deployment, Self::Action, Self::Alarm, Self::Image, Self::Notice];

    /// The `source` of its events, and their `detail-type` if all have the same.
    pub const fn names(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::Task => ("aws.ecs", Some("ECS Task State Change")),
            Self::Instance => ("aws.ecs", Some("ECS Container Instance State Change")),
            Self::Deployment => ("aws.ecs", Some("ECS Deployment State Change")),
            Self::Action => ("aws.ecs", Some("ECS Service Action")),
            Self::Alarm => ("aws.cloudwatch", Some("CloudWatch Alarm State Change")),
            Self::Image => ("aws.ecr", Some("ECR Image Action")),
            Self::Notice => ("berth", None),
        }
    }

    pub(super) const fn bit(self) -> u32 {
        1 << self as u32
    }
}
