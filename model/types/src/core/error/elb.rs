//! The error codes of Classic Load Balancers and trust stores.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// An Elastic Load Balancing error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ElbError {
    PolicyNotFound,
    DuplicatePolicyName,
    TooManyPolicies,
    InvalidInstance,
    TrustStoreNotFound,
    DuplicateTrustStoreName,
    TooManyTrustStores,
    TrustStoreInUse,
    CaCertificatesBundleNotFound,
    InvalidCaCertificatesBundle,
    RevocationContentNotFound,
    InvalidRevocationContent,
    RevocationIdNotFound,
    TooManyTrustStoreRevocationEntries,
    AssociationNotFound,
    DeleteAssociationSameAccount,
}

// === impl ElbError ===

impl ElbError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::PolicyNotFound => ("PolicyNotFound", Kind::FailedPrecondition),
            Self::DuplicatePolicyName => ("DuplicatePolicyName", Kind::FailedPrecondition),
            Self::TooManyPolicies => ("TooManyPolicies", Kind::FailedPrecondition),
            Self::InvalidInstance => ("InvalidInstance", Kind::FailedPrecondition),
            Self::TrustStoreNotFound => ("TrustStoreNotFound", Kind::NotFound),
            Self::DuplicateTrustStoreName => ("DuplicateTrustStoreName", Kind::AlreadyExists),
            Self::TooManyTrustStores => ("TooManyTrustStores", Kind::FailedPrecondition),
            Self::TrustStoreInUse => ("TrustStoreInUse", Kind::FailedPrecondition),
            Self::CaCertificatesBundleNotFound => ("CaCertificatesBundleNotFound", Kind::FailedPrecondition),
            Self::InvalidCaCertificatesBundle => ("InvalidCaCertificatesBundle", Kind::InvalidArgument),
            Self::RevocationContentNotFound => ("RevocationContentNotFound", Kind::FailedPrecondition),
            Self::InvalidRevocationContent => ("InvalidRevocationContent", Kind::InvalidArgument),
            Self::RevocationIdNotFound => ("RevocationIdNotFound", Kind::NotFound),
            Self::TooManyTrustStoreRevocationEntries => {
                ("TooManyTrustStoreRevocationEntries", Kind::FailedPrecondition)
            }
            Self::AssociationNotFound => ("AssociationNotFound", Kind::NotFound),
            Self::DeleteAssociationSameAccount => ("DeleteAssociationSameAccount", Kind::FailedPrecondition),
        }
    }
}

impl From<ElbError> for Exception {
    fn from(error: ElbError) -> Self {
        Self::Elb(error)
    }
}
