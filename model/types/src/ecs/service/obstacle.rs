//! What would keep a service's next task from starting, although its present tasks run.
//!
//! The leader checks for obstacles at intervals, and only changes enter the log.

use serde::{Deserialize, Serialize};

use super::Service;
use crate::core::id::{DeploymentId, InstanceId};

/// The lowest feature level at which obstacles are recorded.
pub const LEVEL: u32 = 36;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    /// The deployment that was checked. The obstacle ends with it.
    pub deployment: DeploymentId,
    pub cause: ObstacleCause,
    /// The cause in words, as one clause about the service.
    pub detail: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObstacleCause {
    Image(UnavailableImage),
    /// A secret, a parameter or a file.
    Secret {
        cure: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnavailableImage {
    /// The reference that a new task would pull.
    pub reference: String,
    /// `None` if each host uses its own login.
    pub login: Option<RegistryLogin>,
    /// The host that could not get the image. `None` for an image of the built-in registry.
    pub host: Option<InstanceId>,
    pub fault: ImageFault,
}

/// Identifies the login of a check, so that a denial ends when the login is replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub secret: String,
    pub version: String,
    /// Whether it is the container's `repositoryCredentials`, and not the cluster's login.
    pub is_of_container: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageFault {
    /// The registry has dropped the image, or it was never in one.
    Gone,
    Denied,
    /// The registry has not responded, or only with errors, for a long time.
    Unreachable,
}

// === impl Obstacle ===

impl Obstacle {
    pub fn image(&self) -> Option<&UnavailableImage> {
        match &self.cause {
            ObstacleCause::Image(image) => Some(image),
            ObstacleCause::Secret { .. } => None,
        }
    }
}

// === impl Service ===

impl Service {
    pub fn obstacle(&self) -> Option<&Obstacle> {
        let obstacle = self.records.obstacle.as_deref()?;
        self.deployments.iter().any(|deployment| deployment.id == obstacle.deployment).then_some(obstacle)
    }
}
