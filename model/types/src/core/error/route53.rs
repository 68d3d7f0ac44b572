//! The error codes of Route 53.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// A Route 53 error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Route53Error {
    NoSuchHostedZone,
    NoSuchChange,
    NoSuchHealthCheck,
    HostedZoneAlreadyExists,
    HostedZoneNotEmpty,
    TooManyHostedZones,
    LimitsExceeded,
    InvalidChangeBatch,
    InvalidDomainName,
    InvalidVpcId,
    ConflictingDomainExists,
    PublicZoneVpcAssociation,
    LastVpcAssociation,
    VpcAssociationNotFound,
}

// === impl Route53Error ===

impl Route53Error {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::NoSuchHostedZone => ("NoSuchHostedZone", Kind::NotFound),
            Self::NoSuchChange => ("NoSuchChange", Kind::NotFound),
            Self::NoSuchHealthCheck => ("NoSuchHealthCheck", Kind::NotFound),
            Self::HostedZoneAlreadyExists => ("HostedZoneAlreadyExists", Kind::AlreadyExists),
            Self::HostedZoneNotEmpty => ("HostedZoneNotEmpty", Kind::FailedPrecondition),
            Self::TooManyHostedZones => ("TooManyHostedZones", Kind::FailedPrecondition),
            Self::LimitsExceeded => ("LimitsExceeded", Kind::FailedPrecondition),
            Self::InvalidChangeBatch => ("InvalidChangeBatch", Kind::InvalidArgument),
            Self::InvalidDomainName => ("InvalidDomainName", Kind::InvalidArgument),
            Self::InvalidVpcId => ("InvalidVPCId", Kind::InvalidArgument),
            Self::ConflictingDomainExists => ("ConflictingDomainExists", Kind::AlreadyExists),
            Self::PublicZoneVpcAssociation => ("PublicZoneVPCAssociation", Kind::FailedPrecondition),
            Self::LastVpcAssociation => ("LastVPCAssociation", Kind::FailedPrecondition),
            Self::VpcAssociationNotFound => ("VPCAssociationNotFound", Kind::NotFound),
        }
    }
}

impl From<Route53Error> for Exception {
    fn from(error: Route53Error) -> Self {
        Self::Route53(error)
    }
}
