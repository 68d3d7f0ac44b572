//! The error codes of KMS and RDS, whose resources are only placeholders.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PlaceholderError {
    KeyNotFound,
    AliasExists,
    SubnetGroupNotFound,
    SubnetGroupExists,
}

// === impl PlaceholderError ===

impl PlaceholderError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::KeyNotFound => ("NotFoundException", Kind::NotFound),
            Self::AliasExists => ("AlreadyExistsException", Kind::AlreadyExists),
            Self::SubnetGroupNotFound => ("DBSubnetGroupNotFoundFault", Kind::NotFound),
            Self::SubnetGroupExists => ("DBSubnetGroupAlreadyExists", Kind::AlreadyExists),
        }
    }
}

impl From<PlaceholderError> for Exception {
    fn from(error: PlaceholderError) -> Self {
        Self::Placeholder(error)
    }
}
