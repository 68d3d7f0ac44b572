//! The placement constraints and strategies of a service or a task.

use std::fmt;

use serde::{Deserialize, Serialize};

mod decision;
pub mod parse;
pub mod rejection;

pub use decision::{Decision, DecisionMethod};

/// The placement rules of a service or task. Constraints are mandatory, and strategies are best effort.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRules {
    /// The constraints, all of which an instance must satisfy.
    pub constraints: Vec<Constraint>,
    /// The strategies, applied in order: each one breaks the ties left by those before it. Empty means ECS's default.
    pub strategy: Vec<Strategy>,
}

/// A condition on the instance that gets a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Constraint {
    /// Each task of the group must run on a different instance.
    DistinctInstance,
    /// The instance must match this expression of the cluster query language.
    MemberOf(String),
    /// The instance must be in the zone of one of these subnets.
    InSubnets(Vec<String>),
}

/// A placement strategy, which ranks the instances on which a task fits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// Spreads tasks over the values of a field, such as the zone. Prefers instances whose value has the fewest tasks
    /// of the task group.
    Spread(SpreadField),
    /// Prefers the instance with the least free amount of a resource.
    Binpack(PackField),
    /// Chooses an instance at random.
    Random,
}

/// The field that the `spread` strategy spreads tasks over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpreadField {
    /// Spreads over instances. The API calls this field `instanceId` or `host`.
    Instance,
    /// Spreads over the values of an attribute, named without its `attribute:` prefix.
    Attribute(String),
}

/// The resource that the `binpack` strategy packs by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PackField {
    /// CPU units.
    Cpu,
    Memory,
}

// === impl Strategy ===

impl fmt::Display for Strategy {
    /// Formats the strategy as `TYPE:FIELD`, with ECS's names for both.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spread(SpreadField::Instance) => formatter.write_str("spread:instanceId"),
            Self::Spread(SpreadField::Attribute(name)) => write!(formatter, "spread:attribute:{name}"),
            Self::Binpack(PackField::Cpu) => formatter.write_str("binpack:cpu"),
            Self::Binpack(PackField::Memory) => formatter.write_str("binpack:memory"),
            Self::Random => formatter.write_str("random"),
        }
    }
}
