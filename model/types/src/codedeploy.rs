//! CodeDeploy: applications, deployment groups and deployments.
//!
//! CodeDeploy has no deployment engine here. Each CodeDeploy deployment is translated into an ECS service deployment,
//! which does the work.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::codedeploy::v1 as pb;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::core::id::{Generation, ServiceDeploymentId, ServiceKey};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod limits;

/// The CodeDeploy state of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The applications, by name.
    #[serde(default)]
    pub applications: NameMap<Arc<Application>>,
    /// The deployments, oldest first. At most [`limits::CODE_DEPLOYMENTS`] are retained.
    #[serde(default)]
    pub deployments: Vector<Arc<Deployment>>,
    /// Deployment configurations that users created, by name.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub configs: NameMap<Wire<pb::DeploymentConfigInfo>>,
}

/// A CodeDeploy application, which contains deployment groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Application {
    /// The name, which is unique in the region.
    pub name: String,
    /// A UUID. An application that is recreated under the same name gets a new id.
    pub id: String,
    pub created_at: Timestamp,
    pub tags: BTreeMap<String, String>,
    /// The deployment groups, by name.
    pub groups: BTreeMap<String, Group>,
    /// Incremented by every change to the application or its groups.
    pub generation: Generation,
}

/// A deployment group: an ECS service and the settings for deploying it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// The group's settings, as the API returns them.
    pub spec: Wire<pb::DeploymentGroupInfo>,
    pub tags: BTreeMap<String, String>,
}

/// A CodeDeploy deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// The id: `d-` followed by nine letters and digits.
    pub id: String,
    /// The request that created the deployment.
    pub spec: Wire<pb::CreateDeploymentRequest>,
    /// The ECS service that is deployed.
    pub service: ServiceKey,
    /// The ECS service deployment that performs this deployment.
    pub record: ServiceDeploymentId,
    pub created_at: Timestamp,
}

/// A change to the CodeDeploy tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an application, or replaces it with its next generation.
    PutApplication(Box<Application>),
    /// Deletes an application and its deployment groups.
    DeleteApplication(String),
    /// Records a deployment, in the same log entry as the ECS service deployment that performs it.
    Deploy(Box<Deployment>),
    /// Creates a deployment configuration.
    CreateConfig(Wire<pb::DeploymentConfigInfo>),
    /// Deletes a deployment configuration that no group uses.
    DeleteConfig(String),
    /// Updates the application name in an application's deployments, in the same log entry that renames the
    /// application.
    RenameDeployments {
        /// The application's old name.
        from: String,
        /// The new name.
        to: String,
    },
}

// === impl Tables ===

impl Tables {
    /// Returns whether all tables are empty.
    pub fn is_empty(&self) -> bool {
        self.applications.is_empty() && self.deployments.is_empty() && self.configs.is_empty()
    }

    /// Returns all applications, ordered by name.
    pub fn applications(&self) -> impl Iterator<Item = &Application> {
        self.applications.values().map(AsRef::as_ref)
    }

    pub fn application(&self, name: &str) -> Option<&Application> {
        self.applications.get(name).map(AsRef::as_ref)
    }

    /// Returns a deployment group that uses this deployment configuration, if there is one.
    pub fn group_using_config(&self, config: &str) -> Option<&Group> {
        let mut groups = self.applications().flat_map(|application| application.groups.values());
        groups.find(|group| group.spec.deployment_config_name() == config)
    }

    /// Returns all retained deployments, newest first.
    pub fn deployments(&self) -> impl Iterator<Item = &Deployment> {
        self.deployments.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Command ===

impl Command {
    /// Returns the feature level that the command requires; see `berth_state::level`.
    pub fn level(&self) -> u32 {
        match self {
            Self::PutApplication(_) | Self::DeleteApplication(_) | Self::Deploy(_) => 9,
            Self::CreateConfig(_) | Self::DeleteConfig(_) | Self::RenameDeployments { .. } => 16,
        }
    }
}
