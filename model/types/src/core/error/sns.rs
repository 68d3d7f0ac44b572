//! The error codes of SNS.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// An SNS error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SnsError {
    InvalidParameter,
    NotFound,
    ResourceNotFound,
    TopicLimitExceeded,
    SubscriptionLimitExceeded,
    TagLimitExceeded,
}

// === impl SnsError ===

impl SnsError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::InvalidParameter => ("InvalidParameter", Kind::InvalidArgument),
            Self::NotFound => ("NotFound", Kind::NotFound),
            Self::ResourceNotFound => ("ResourceNotFound", Kind::NotFound),
            Self::TopicLimitExceeded => ("TopicLimitExceeded", Kind::ResourceExhausted),
            Self::SubscriptionLimitExceeded => ("SubscriptionLimitExceeded", Kind::ResourceExhausted),
            Self::TagLimitExceeded => ("TagLimitExceeded", Kind::ResourceExhausted),
        }
    }
}

impl From<SnsError> for Exception {
    fn from(error: SnsError) -> Self {
        Self::Sns(error)
    }
}
