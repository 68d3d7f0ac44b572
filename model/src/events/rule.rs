//! Buses, and rules with their targets.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};

use super::DEFAULT_BUS;
use super::event::arn;
use super::outbox::Origin;
use super::target::Target;
use crate::core::arn::Scope;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// An event bus.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Bus {
    /// As it was given.
    pub description: Option<String>,
    /// As it was given. Its level is `OFF`.
    pub log_config: Option<Wire<pb::LogConfig>>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// The default bus has none.
    pub created_at: Option<Timestamp>,
    /// The default bus has none.
    pub updated_at: Option<Timestamp>,
}

/// Identifies a rule in a region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleKey {
    /// The name of its bus.
    pub bus: String,
    /// Its name.
    pub name: String,
}

/// A rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    /// Its bus and name.
    pub key: RuleKey,
    /// What PutRule replaces.
    pub spec: RuleSpec,
    /// When it was created, last enabled, or given another schedule. A rate counts from here.
    pub scheduled_since: Timestamp,
    /// By id.
    pub targets: BTreeMap<String, RuleTarget>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
}

/// The settings of a rule. Texts are stored as they were given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSpec {
    /// A valid event pattern.
    pub pattern: Option<String>,
    /// A valid `rate(...)` or `cron(...)`.
    pub schedule: Option<String>,
    /// Whether it matches events and fires.
    pub is_enabled: bool,
    /// For people.
    pub description: Option<String>,
    /// It has no effect: each target has its own role.
    pub role_arn: Option<String>,
    /// The bits of the kinds of Berth's events that the pattern could match.
    pub kinds: u32,
}

/// One target of a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RuleTarget {
    /// As it was given.
    pub spec: Wire<pb::Target>,
    /// What deliveries use.
    pub target: Arc<Target>,
}

// === impl RuleKey ===

impl RuleKey {
    /// The key of this rule of this bus.
    pub fn new(bus: &str, name: &str) -> Self {
        Self { bus: bus.to_owned(), name: name.to_owned() }
    }

    /// The ARN of the rule.
    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("rule/{self}"))
    }

    /// The origin of the deliveries to one of its targets.
    pub fn origin(&self, target: &str) -> Origin {
        Origin::Rule { rule: self.clone(), target: target.to_owned() }
    }
}

impl std::fmt::Display for RuleKey {
    /// `NAME` on the default bus, and `BUS/NAME` on another.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.bus != DEFAULT_BUS {
            write!(out, "{}/", self.bus)?;
        }
        out.write_str(&self.name)
    }
}

// === impl Rule ===

impl Rule {
    /// Whether an event can cause a delivery through it.
    pub fn is_listening(&self) -> bool {
        self.spec.is_enabled && self.spec.pattern.is_some() && !self.targets.is_empty()
    }

    /// Each target, with the origin of its deliveries.
    pub fn origins(&self) -> impl Iterator<Item = (Origin, &Arc<Target>)> {
        self.targets.iter().map(|(id, it)| (self.key.origin(id), &it.target))
    }
}
