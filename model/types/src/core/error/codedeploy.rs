//! The error codes that only CodeDeploy has.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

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
    RevisionDoesNotExist,
}

// === impl CodeDeployError ===

impl CodeDeployError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::BatchLimitExceeded => ("BatchLimitExceededException", Kind::FailedPrecondition),
            Self::DeploymentConfigAlreadyExists => {
                ("DeploymentConfigAlreadyExistsException", Kind::FailedPrecondition)
            }
            Self::DeploymentConfigInUse => ("DeploymentConfigInUseException", Kind::FailedPrecondition),
            Self::DeploymentConfigLimitExceeded => {
                ("DeploymentConfigLimitExceededException", Kind::FailedPrecondition)
            }
            Self::DeploymentTargetDoesNotExist => {
                ("DeploymentTargetDoesNotExistException", Kind::FailedPrecondition)
            }
            Self::InvalidComputePlatform => ("InvalidComputePlatformException", Kind::FailedPrecondition),
            Self::InvalidDeploymentConfigName => {
                ("InvalidDeploymentConfigNameException", Kind::FailedPrecondition)
            }
            Self::RevisionDoesNotExist => ("RevisionDoesNotExistException", Kind::FailedPrecondition),
            Self::InvalidOperation => ("InvalidOperationException", Kind::FailedPrecondition),
            Self::InvalidTrafficRoutingConfiguration => {
                ("InvalidTrafficRoutingConfigurationException", Kind::FailedPrecondition)
            }
        }
    }
}

impl From<CodeDeployError> for Exception {
    fn from(error: CodeDeployError) -> Self {
        Self::CodeDeploy(error)
    }
}
