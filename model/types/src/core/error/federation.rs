//! The error codes of outbound identity federation, in IAM and STS.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// An error code of outbound identity federation. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FederationError {
    FeatureDisabled,
    FeatureEnabled,
    JwtPayloadSizeExceeded,
    OutboundWebIdentityFederationDisabled,
    SessionDurationEscalation,
}

// === impl FederationError ===

impl FederationError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::FeatureDisabled => ("FeatureDisabled", Kind::NotFound),
            Self::FeatureEnabled => ("FeatureEnabled", Kind::AlreadyExists),
            Self::JwtPayloadSizeExceeded => ("JWTPayloadSizeExceededException", Kind::InvalidArgument),
            Self::OutboundWebIdentityFederationDisabled => {
                ("OutboundWebIdentityFederationDisabledException", Kind::FailedPrecondition)
            }
            Self::SessionDurationEscalation => {
                ("SessionDurationEscalationException", Kind::FailedPrecondition)
            }
        }
    }
}

impl From<FederationError> for Exception {
    fn from(error: FederationError) -> Self {
        Self::Federation(error)
    }
}
