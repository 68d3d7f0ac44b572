//! EventBridge event buses, and rules with their targets.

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
    pub description: Option<String>,
    /// The log configuration from the request. Its level is always `OFF`, because bus logging is not supported.
    pub log_config: Option<Wire<pb::LogConfig>>,
    pub tags: BTreeMap<String, String>,
    /// The creation time. `None` for the default bus.
    pub created_at: Option<Timestamp>,
    /// The time of the last update. `None` for the default bus.
    pub updated_at: Option<Timestamp>,
}

/// Identifies a rule in a region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleKey {
    /// The name of the rule's event bus.
    pub bus: String,
    pub name: String,
}

/// An EventBridge rule with its targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    pub key: RuleKey,
    /// The settings that PutRule replaces.
    pub spec: RuleSpec,
    /// The time at which the rule was created, last enabled, or given another schedule. A `rate(...)` schedule counts
    /// from this time.
    pub scheduled_since: Timestamp,
    /// The rule's targets, keyed by target id.
    pub targets: BTreeMap<String, RuleTarget>,
    pub tags: BTreeMap<String, String>,
}

/// The settings of a rule. The pattern and the schedule are stored exactly as they were given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSpec {
    /// The event pattern, as validated JSON text.
    pub pattern: Option<String>,
    /// The schedule expression: a valid `rate(...)` or `cron(...)`.
    pub schedule: Option<String>,
    /// Whether the rule matches events and fires on its schedule.
    pub is_enabled: bool,
    pub description: Option<String>,
    /// The rule's role. It is stored but has no effect, because each target has its own role.
    pub role_arn: Option<String>,
    /// A bit set with one bit for each kind of event that Berth itself raises. A bit is set if the pattern could match
    /// that kind.
    pub kinds: u32,
}

/// One target of a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RuleTarget {
    /// The target as it was given in PutTargets.
    pub spec: Wire<pb::Target>,
    /// The parsed form of the target, which deliveries use.
    pub target: Arc<Target>,
}

// === impl RuleKey ===

impl RuleKey {
    pub fn new(bus: &str, name: &str) -> Self {
        Self { bus: bus.to_owned(), name: name.to_owned() }
    }

    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("rule/{self}"))
    }

    /// Returns the key of the queue that holds pending deliveries to the rule's target with the id `target`.
    pub fn origin(&self, target: &str) -> Origin {
        Origin::Rule { rule: self.clone(), target: target.to_owned() }
    }
}

impl std::fmt::Display for RuleKey {
    /// Formats the key as `NAME` for a rule on the default bus, and as `BUS/NAME` otherwise.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.bus != DEFAULT_BUS {
            write!(out, "{}/", self.bus)?;
        }
        out.write_str(&self.name)
    }
}

// === impl Rule ===

impl Rule {
    /// Returns whether an event can trigger the rule: it is enabled, and has a pattern and at least one target.
    pub fn is_listening(&self) -> bool {
        self.spec.is_enabled && self.spec.pattern.is_some() && !self.targets.is_empty()
    }

    /// Returns each of the rule's targets, with the key of the queue that holds its pending deliveries.
    pub fn origins(&self) -> impl Iterator<Item = (Origin, &Arc<Target>)> {
        self.targets.iter().map(|(id, it)| (self.key.origin(id), &it.target))
    }
}
