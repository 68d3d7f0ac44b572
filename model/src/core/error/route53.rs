//! The error codes of Route 53.

use serde::{Deserialize, Serialize};

use super::Exception;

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
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoSuchHostedZone => "NoSuchHostedZone",
            Self::NoSuchChange => "NoSuchChange",
            Self::NoSuchHealthCheck => "NoSuchHealthCheck",
            Self::HostedZoneAlreadyExists => "HostedZoneAlreadyExists",
            Self::HostedZoneNotEmpty => "HostedZoneNotEmpty",
            Self::TooManyHostedZones => "TooManyHostedZones",
            Self::LimitsExceeded => "LimitsExceeded",
            Self::InvalidChangeBatch => "InvalidChangeBatch",
            Self::InvalidDomainName => "InvalidDomainName",
            Self::InvalidVpcId => "InvalidVPCId",
            Self::ConflictingDomainExists => "ConflictingDomainExists",
            Self::PublicZoneVpcAssociation => "PublicZoneVPCAssociation",
            Self::LastVpcAssociation => "LastVPCAssociation",
            Self::VpcAssociationNotFound => "VPCAssociationNotFound",
        }
    }
}

impl From<Route53Error> for Exception {
    fn from(error: Route53Error) -> Self {
        Self::Route53(error)
    }
}
