//! The steps of a release, and the words in which dry runs and the history show them.

use std::collections::BTreeSet;
use std::fmt;

use berth_client::deploy::condition::verb;
use berth_proto::admin::v1::{ReleaseStep, ServiceGoal};

/// The parts of a release, in order. `Add` and `Switch` alternate where a new service depends on a changed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Changes nothing that runs.
    Prepare,
    Migrate,
    Add,
    Switch,
    Remove,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    CreateSecret {
        name: String,
    },
    UpdateSecret {
        name: String,
    },
    /// Fails unless the client has uploaded the files that the task definitions mount.
    RequireFiles,
    Register {
        family: String,
        services: Vec<String>,
    },
    /// Finds a task definition that the content only names, and that an earlier step may have registered.
    LookUp {
        service: String,
    },
    /// Fails if an image, a secret or a file that these services need is gone.
    Check {
        services: Vec<String>,
    },
    /// Binds each new volume of these services to the host that has its data.
    AdoptVolumes {
        services: Vec<String>,
    },
    CreateNamespace {
        name: String,
    },
    PutNetwork {
        group: String,
    },
    RenewExpiry {
        service: String,
        seconds: i32,
    },
    DeclareWriters {
        service: String,
        fellows: Vec<String>,
    },
    /// Creates or updates a service. It closes no port and removes no domain.
    Deploy(Deploy),
    /// The one change of `berth up`.
    Configure {
        service: String,
        rollout: Rollout,
    },
    /// The stacks of a Copilot workspace, which order their own resources.
    DeployStacks,
    AwaitReleaseCommand {
        service: String,
    },
    /// A newer release may take over during this wait, unless it is for a job to complete.
    Await {
        service: String,
        goal: ServiceGoal,
        is_optional: bool,
    },
    AwaitStop {
        service: String,
    },
    MoveDomains {
        names: Vec<String>,
        from: String,
        to: String,
    },
    RemoveDomains {
        service: String,
        names: Vec<String>,
    },
    ClosePorts {
        service: String,
        ports: Vec<i32>,
    },
    Delete {
        service: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deploy {
    pub service: String,
    pub rollout: Rollout,
    /// The other services that write to its volumes.
    pub fellows: Vec<String>,
    /// Its domains that another service still has, until they are moved.
    pub withheld_domains: BTreeSet<String>,
    /// Whether its routing settings wait for a later step, which moves or removes the domains that they apply to.
    pub defers_routing: bool,
}

/// What becomes of the tasks of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollout {
    /// They are replaced if their settings change, unless they have the new settings already.
    AsNeeded,
    /// They are replaced although their task definition stays, because its tag stood for another image then.
    EarlierImage,
    /// They are replaced in any case.
    Restart,
}

// === impl Phase ===

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Prepare => "PREPARE",
            Self::Migrate => "MIGRATE",
            Self::Add => "ADD",
            Self::Switch => "SWITCH",
            Self::Remove => "REMOVE",
        }
    }
}

// === impl Step ===

impl Step {
    pub fn is_wait(&self) -> bool {
        matches!(self, Self::Await { .. } | Self::AwaitReleaseCommand { .. } | Self::AwaitStop { .. })
    }

    pub(crate) fn to_message(&self, phase: Phase) -> ReleaseStep {
        let (action, name) = match self {
            Self::CreateSecret { name } | Self::UpdateSecret { name } => ("PUT_SECRET", name.as_str()),
            Self::RequireFiles | Self::Check { .. } => ("CHECK", ""),
            Self::Register { family, .. } => ("REGISTER", family.as_str()),
            Self::LookUp { service } => ("CHECK", service.as_str()),
            Self::AdoptVolumes { .. } => ("ADOPT_VOLUMES", ""),
            Self::CreateNamespace { name } => ("CREATE_NAMESPACE", name.as_str()),
            Self::PutNetwork { group } => ("PUT_NETWORK", group.as_str()),
            Self::RenewExpiry { service, .. } | Self::DeclareWriters { service, .. } => {
                ("UPDATE", service.as_str())
            }
            Self::Deploy(Deploy { service, .. }) | Self::Configure { service, .. } => {
                ("DEPLOY", service.as_str())
            }
            Self::DeployStacks => ("DEPLOY", ""),
            Self::AwaitReleaseCommand { service }
            | Self::Await { service, .. }
            | Self::AwaitStop { service } => ("AWAIT", service.as_str()),
            Self::MoveDomains { to, .. } => ("MOVE_DOMAINS", to.as_str()),
            Self::RemoveDomains { service, .. } => ("REMOVE_DOMAINS", service.as_str()),
            Self::ClosePorts { service, .. } => ("CLOSE_PORTS", service.as_str()),
            Self::Delete { service } => ("DELETE", service.as_str()),
        };
        ReleaseStep {
            phase: phase.name().to_owned(),
            action: action.to_owned(),
            name: name.to_owned(),
            description: format!("{:.400}", self.to_string()),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateSecret { name } => write!(out, "create secret {name}"),
            Self::UpdateSecret { name } => write!(out, "update secret {name}"),
            Self::RequireFiles => write!(out, "check that the mounted files are stored"),
            Self::Register { family, .. } => write!(out, "register task definition {family}"),
            Self::LookUp { service } => write!(out, "look up the task definition of {service}"),
            Self::Check { services } => {
                write!(out, "check the images and secrets of {}", services.join(", "))
            }
            Self::AdoptVolumes { services } => write!(out, "find the volumes of {}", services.join(", ")),
            Self::CreateNamespace { name } => write!(out, "create namespace {name}"),
            Self::PutNetwork { group } => write!(out, "set up network {group}"),
            Self::RenewExpiry { service, .. } => write!(out, "postpone the expiry of {service}"),
            Self::DeclareWriters { service, fellows } => {
                write!(out, "record that {service} shares a volume with {}", fellows.join(", "))
            }
            Self::Configure { service, .. } => write!(out, "deploy {service}"),
            Self::Deploy(Deploy { service, rollout, .. }) => match rollout {
                Rollout::AsNeeded => write!(out, "deploy {service}"),
                Rollout::EarlierImage => write!(out, "deploy {service} with its earlier image"),
                Rollout::Restart => write!(out, "deploy {service} with new tasks"),
            },
            Self::DeployStacks => write!(out, "deploy the stacks"),
            Self::AwaitReleaseCommand { service } => write!(out, "wait for the release command of {service}"),
            Self::Await { service, goal, is_optional } => {
                let suffix = if *is_optional { " (optional)" } else { "" };
                write!(out, "wait for {service} to {}{suffix}", verb(*goal))
            }
            Self::AwaitStop { service } => write!(out, "wait for {service} to stop"),
            Self::MoveDomains { names, from, to } => {
                write!(out, "move {} from {from} to {to}", names.join(", "))
            }
            Self::RemoveDomains { service, names } => {
                write!(out, "remove {} from {service}", names.join(", "))
            }
            Self::ClosePorts { service, ports } => {
                let numbers: Vec<String> = ports.iter().map(i32::to_string).collect();
                write!(out, "close port {} of {service}", numbers.join(", "))
            }
            Self::Delete { service } => write!(out, "delete {service}"),
        }
    }
}
