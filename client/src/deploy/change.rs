//! The steps of a plan, as the controllers return them.

use berth_proto::admin::v1::PlanStep;
use serde_json::{Value, json};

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

// === impl Kind ===

impl Kind {
    /// Parses `PlanStep.change`.
    fn parse(change: &str) -> Option<Self> {
        match change {
            "create" => Some(Self::New),
            "update" => Some(Self::Changed),
            "delete" => Some(Self::Removed),
            "none" => Some(Self::Unchanged),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::New => "create",
            Self::Changed => "update",
            Self::Removed => "delete",
            Self::Unchanged => "none",
        }
    }
}

// === impl Resource ===

impl Resource {
    /// Parses `PlanStep.kind`.
    fn parse(noun: &str) -> Option<Self> {
        match noun {
            "image" => Some(Self::Image),
            "secret" => Some(Self::Secret),
            "parameter" => Some(Self::Parameter),
            "files" => Some(Self::Files),
            "namespace" => Some(Self::Namespace),
            "network" => Some(Self::Network),
            "task definition" => Some(Self::Definition),
            "service" => Some(Self::Service),
            "stack" => Some(Self::Stack),
            _ => None,
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Image => "image",
            Self::Secret => "secret",
            Self::Parameter => "parameter",
            Self::Files => "files",
            Self::Namespace => "namespace",
            Self::Network => "network",
            Self::Definition => "task definition",
            Self::Service => "service",
            Self::Stack => "stack",
        }
    }
}

// === impl Step ===

impl Step {
    /// Returns `None` for a step that only newer controllers know.
    pub fn from_message(step: &PlanStep) -> Option<Self> {
        Some(Self {
            kind: Kind::parse(&step.change)?,
            resource: Resource::parse(&step.kind)?,
            name: step.name.clone(),
        })
    }

    pub fn to_message(&self) -> PlanStep {
        PlanStep {
            kind: self.resource.noun().to_owned(),
            name: self.name.clone(),
            change: self.kind.name().to_owned(),
        }
    }

    pub fn text(&self) -> String {
        format!("{} {}", self.resource.noun(), self.name)
    }

    pub fn document(&self) -> Value {
        let PlanStep { kind, name, change } = self.to_message();
        json!({"kind": kind, "name": name, "change": change})
    }
}
