//! The steps of a plan, as the controllers return them.

use berth_proto::admin::v1::PlanStep;
use serde_json::{Value, json};

const CHANGES: [(Kind, &str); 4] =
    [(Kind::New, "create"), (Kind::Changed, "update"), (Kind::Removed, "delete"), (Kind::Unchanged, "none")];
const NOUNS: [(Resource, &str); 9] = [
    (Resource::Image, "image"),
    (Resource::Secret, "secret"),
    (Resource::Parameter, "parameter"),
    (Resource::Files, "files"),
    (Resource::Namespace, "namespace"),
    (Resource::Network, "network"),
    (Resource::Definition, "task definition"),
    (Resource::Service, "service"),
    (Resource::Stack, "stack"),
];

/// The kind of change that `berth apply` makes to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    New,
    Changed,
    Removed,
    Unchanged,
}

/// The type of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Image,
    Secret,
    Parameter,
    Files,
    Namespace,
    Network,
    Definition,
    Service,
    Stack,
}

/// One step of a plan: a resource and the change to make to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub kind: Kind,
    pub resource: Resource,
    pub name: String,
}

// === impl Step ===

impl Step {
    /// Returns `None` for a step that only newer controllers know.
    pub fn from_message(step: &PlanStep) -> Option<Self> {
        let kind = CHANGES.iter().find(|it| it.1 == step.change)?.0;
        Some(Self { kind, resource: NOUNS.iter().find(|it| it.1 == step.kind)?.0, name: step.name.clone() })
    }

    pub fn to_message(&self) -> PlanStep {
        PlanStep {
            kind: NOUNS.iter().filter(|it| it.0 == self.resource).map(|it| it.1).collect(),
            name: self.name.clone(),
            change: CHANGES.iter().filter(|it| it.0 == self.kind).map(|it| it.1).collect(),
        }
    }

    pub fn text(&self) -> String {
        format!("{} {}", self.to_message().kind, self.name)
    }

    pub fn document(&self) -> Value {
        let PlanStep { kind, name, change } = self.to_message();
        json!({"kind": kind, "name": name, "change": change})
    }
}
