//! The error codes of VPCs, launch templates, instance types and images.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// An EC2 error code. See `name_and_kind` for AWS's spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ec2Error {
    TemplateIdNotFound,
    TemplateNameNotFound,
    TemplateVersionNotFound,
    TemplateNameExists,
    TemplateNameMalformed,
    UserDataMalformed,
    IdempotentParameterMismatch,
    InstanceTypeNotFound,
    ImageNotFound,
    InternetGatewayNotFound,
    NatGatewayNotFound,
    AllocationNotFound,
    KeyPairNotFound,
    KeyPairExists,
    AddressNotFound,
    EndpointNotFound,
    AclNotFound,
    AclEntryNotFound,
    AssociationNotFound,
    CidrAssociationNotFound,
    RouteNotFound,
    DhcpOptionsNotFound,
    VpnGatewayNotFound,
    PrefixListNotFound,
    PrefixListVersionMismatch,
    /// AWS spells this code differently from that of an endpoint's prefix list.
    ManagedPrefixListNotFound,
    InvalidServiceName,
    AclEntryExists,
    RouteExists,
    AlreadyAssociated,
    DefaultVpcExists,
    DefaultSubnetExists,
    SubnetConflict,
    VpcRange,
    SubnetRange,
    MissingParameter,
    GatewayNotAttached,
    AddressInUse,
    CannotDelete,
    OperationNotPermitted,
    ResourceLimitExceeded,
    GatewayNotFound,
    SubnetCidrAssociationNotFound,
}

// === impl Ec2Error ===

impl Ec2Error {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::TemplateIdNotFound => ("InvalidLaunchTemplateId.NotFound", Kind::NotFound),
            Self::TemplateNameNotFound => ("InvalidLaunchTemplateName.NotFoundException", Kind::NotFound),
            Self::TemplateVersionNotFound => ("InvalidLaunchTemplateId.VersionNotFound", Kind::NotFound),
            Self::TemplateNameExists => {
                ("InvalidLaunchTemplateName.AlreadyExistsException", Kind::AlreadyExists)
            }
            Self::TemplateNameMalformed => {
                ("InvalidLaunchTemplateName.MalformedException", Kind::InvalidArgument)
            }
            Self::UserDataMalformed => ("InvalidUserData.Malformed", Kind::InvalidArgument),
            Self::IdempotentParameterMismatch => ("IdempotentParameterMismatch", Kind::AlreadyExists),
            Self::InstanceTypeNotFound => ("InvalidInstanceType", Kind::NotFound),
            Self::ImageNotFound => ("InvalidAMIID.NotFound", Kind::NotFound),
            Self::InternetGatewayNotFound => ("InvalidInternetGatewayID.NotFound", Kind::NotFound),
            Self::NatGatewayNotFound => ("NatGatewayNotFound", Kind::NotFound),
            Self::AllocationNotFound => ("InvalidAllocationID.NotFound", Kind::NotFound),
            Self::KeyPairNotFound => ("InvalidKeyPair.NotFound", Kind::NotFound),
            Self::KeyPairExists => ("InvalidKeyPair.Duplicate", Kind::AlreadyExists),
            Self::AddressNotFound => ("InvalidAddress.NotFound", Kind::NotFound),
            Self::EndpointNotFound => ("InvalidVpcEndpointId.NotFound", Kind::NotFound),
            Self::AclNotFound => ("InvalidNetworkAclID.NotFound", Kind::NotFound),
            Self::AclEntryNotFound => ("InvalidNetworkAclEntry.NotFound", Kind::NotFound),
            Self::AssociationNotFound => ("InvalidAssociationID.NotFound", Kind::NotFound),
            Self::CidrAssociationNotFound => ("InvalidVpcCidrBlockAssociationID.NotFound", Kind::NotFound),
            Self::GatewayNotFound => ("InvalidGatewayID.NotFound", Kind::NotFound),
            Self::SubnetCidrAssociationNotFound => {
                ("InvalidSubnetCidrBlockAssociationID.NotFound", Kind::NotFound)
            }
            Self::RouteNotFound => ("InvalidRoute.NotFound", Kind::NotFound),
            Self::DhcpOptionsNotFound => ("InvalidDhcpOptionID.NotFound", Kind::NotFound),
            Self::VpnGatewayNotFound => ("InvalidVpnGatewayID.NotFound", Kind::NotFound),
            Self::PrefixListVersionMismatch => ("PrefixListVersionMismatch", Kind::InvalidArgument),
            Self::ManagedPrefixListNotFound => ("InvalidPrefixListID.NotFound", Kind::NotFound),
            Self::PrefixListNotFound => ("InvalidPrefixListId.NotFound", Kind::NotFound),
            Self::InvalidServiceName => ("InvalidServiceName", Kind::NotFound),
            Self::AclEntryExists => ("NetworkAclEntryAlreadyExists", Kind::AlreadyExists),
            Self::RouteExists => ("RouteAlreadyExists", Kind::AlreadyExists),
            Self::AlreadyAssociated => ("Resource.AlreadyAssociated", Kind::AlreadyExists),
            Self::DefaultVpcExists => ("DefaultVpcAlreadyExists", Kind::AlreadyExists),
            Self::DefaultSubnetExists => {
                ("DefaultSubnetAlreadyExistsInAvailabilityZone", Kind::AlreadyExists)
            }
            Self::SubnetConflict => ("InvalidSubnet.Conflict", Kind::AlreadyExists),
            Self::VpcRange => ("InvalidVpc.Range", Kind::InvalidArgument),
            Self::SubnetRange => ("InvalidSubnet.Range", Kind::InvalidArgument),
            Self::MissingParameter => ("MissingParameter", Kind::InvalidArgument),
            Self::GatewayNotAttached => ("Gateway.NotAttached", Kind::FailedPrecondition),
            Self::AddressInUse => ("InvalidIPAddress.InUse", Kind::FailedPrecondition),
            Self::CannotDelete => ("CannotDelete", Kind::FailedPrecondition),
            Self::OperationNotPermitted => ("OperationNotPermitted", Kind::FailedPrecondition),
            Self::ResourceLimitExceeded => ("ResourceLimitExceeded", Kind::ResourceExhausted),
        }
    }
}

impl From<Ec2Error> for Exception {
    fn from(error: Ec2Error) -> Self {
        Self::Ec2(error)
    }
}
