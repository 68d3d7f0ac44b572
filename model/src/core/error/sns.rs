//! The error codes of SNS.

use serde::{Deserialize, Serialize};

use super::Exception;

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
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::InvalidParameter => "InvalidParameter",
            Self::NotFound => "NotFound",
            Self::ResourceNotFound => "ResourceNotFound",
            Self::TopicLimitExceeded => "TopicLimitExceeded",
            Self::SubscriptionLimitExceeded => "SubscriptionLimitExceeded",
            Self::TagLimitExceeded => "TagLimitExceeded",
        }
    }
}

impl From<SnsError> for Exception {
    fn from(error: SnsError) -> Self {
        Self::Sns(error)
    }
}
