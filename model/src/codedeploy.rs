//! Deployments as CodeDeploy has them: which service is deployed how, and which of its service deployments carries one out.
//!
//! There is one engine. A deployment here is a service deployment that was asked for in other words.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::codedeploy::v1 as pb;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::core::id::{Generation, ServiceDeploymentId, ServiceKey};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub(crate) mod apply;
pub mod limits;
pub mod validate;
pub mod view;

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name.
    #[serde(default)]
    pub(crate) applications: OrdMap<String, Arc<Application>>,
    /// Oldest first; bounded by [`limits::CODE_DEPLOYMENTS`].
    #[serde(default)]
    pub(crate) deployments: Vector<Arc<Deployment>>,
    /// Deployment configurations that users created, by name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) configs: OrdMap<String, Wire<pb::DeploymentConfigInfo>>,
}

/// What deployment groups belong to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Application {
    /// Unique in the region.
    pub name: String,
    /// Another one of the same name has another.
    pub id: String,
    /// When it was made.
    pub created_at: Timestamp,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
    /// By name.
    pub groups: BTreeMap<String, Group>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// A service, and how it is deployed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// As it is shown.
    pub spec: Wire<pb::DeploymentGroupInfo>,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
}

/// A deployment that was asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// `d-` and nine letters.
    pub id: String,
    /// What was asked for.
    pub spec: Wire<pb::CreateDeploymentRequest>,
    /// The service.
    pub service: ServiceKey,
    /// What carries it out.
    pub record: ServiceDeploymentId,
    /// When it was asked for.
    pub created_at: Timestamp,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Makes an application, or replaces it by its next generation.
    PutApplication(Box<Application>),
    /// Takes one out, with its groups.
    DeleteApplication(String),
    /// Notes a deployment, in one entry with the service deployment that carries it out.
    Deploy(Box<Deployment>),
    /// Creates a deployment configuration.
    CreateConfig(Wire<pb::DeploymentConfigInfo>),
    /// Deletes a deployment configuration that no group uses.
    DeleteConfig(String),
    /// Changes the name of an application in its deployments, in one entry with the application itself.
    RenameDeployments {
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing that anybody could ask for.
    pub fn is_empty(&self) -> bool {
        self.applications.is_empty() && self.deployments.is_empty() && self.configs.is_empty()
    }

    /// Every application, by name.
    pub fn applications(&self) -> impl Iterator<Item = &Application> {
        self.applications.values().map(AsRef::as_ref)
    }

    /// An application by its name.
    pub fn application(&self, name: &str) -> Option<&Application> {
        self.applications.get(name).map(AsRef::as_ref)
    }

    /// A deployment group that uses this configuration.
    pub(crate) fn user_of(&self, config: &str) -> Option<&Group> {
        let mut groups = self.applications().flat_map(|application| application.groups.values());
        groups.find(|group| group.spec.deployment_config_name() == config)
    }

    /// Every deployment that is remembered, the newest first.
    pub fn deployments(&self) -> impl Iterator<Item = &Deployment> {
        self.deployments.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Command ===

impl Command {
    /// See [`crate::level`].
    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::PutApplication(_) | Self::DeleteApplication(_) | Self::Deploy(_) => 9,
            Self::CreateConfig(_) | Self::DeleteConfig(_) | Self::RenameDeployments { .. } => 16,
        }
    }
}
