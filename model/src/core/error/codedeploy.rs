//! The error codes that only CodeDeploy has.

use serde::{Deserialize, Serialize};

use super::Exception;

/// A CodeDeploy error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CodeDeployError {
    BatchLimitExceeded,
    DeploymentConfigAlreadyExists,
    DeploymentConfigInUse,
    DeploymentConfigLimitExceeded,
    DeploymentTargetDoesNotExist,
    InvalidComputePlatform,
    InvalidDeploymentConfigName,
    InvalidOperation,
    InvalidTrafficRoutingConfiguration,
}

// === impl CodeDeployError ===

impl CodeDeployError {
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::BatchLimitExceeded => "BatchLimitExceededException",
            Self::DeploymentConfigAlreadyExists => "DeploymentConfigAlreadyExistsException",
            Self::DeploymentConfigInUse => "DeploymentConfigInUseException",
            Self::DeploymentConfigLimitExceeded => "DeploymentConfigLimitExceededException",
            Self::DeploymentTargetDoesNotExist => "DeploymentTargetDoesNotExistException",
            Self::InvalidComputePlatform => "InvalidComputePlatformException",
            Self::InvalidDeploymentConfigName => "InvalidDeploymentConfigNameException",
            Self::InvalidOperation => "InvalidOperationException",
            Self::InvalidTrafficRoutingConfiguration => "InvalidTrafficRoutingConfigurationException",
        }
    }
}

impl From<CodeDeployError> for Exception {
    fn from(error: CodeDeployError) -> Self {
        Self::CodeDeploy(error)
    }
}
