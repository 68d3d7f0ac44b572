//! The gRPC codes of Route 53's errors.

use berth_model::core::error::Route53Error as E;
use tonic::Code;

pub(super) const fn code(error: E) -> Code {
    match error {
        E::NoSuchHostedZone | E::NoSuchChange | E::NoSuchHealthCheck | E::VpcAssociationNotFound => {
            Code::NotFound
        }
        E::HostedZoneAlreadyExists | E::ConflictingDomainExists => Code::AlreadyExists,
        E::InvalidChangeBatch | E::InvalidDomainName | E::InvalidVpcId => Code::InvalidArgument,
        E::HostedZoneNotEmpty
        | E::TooManyHostedZones
        | E::LimitsExceeded
        | E::PublicZoneVpcAssociation
        | E::LastVpcAssociation => Code::FailedPrecondition,
    }
}
