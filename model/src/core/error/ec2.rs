//! The error codes of VPCs, launch templates, instance types and images.

use serde::{Deserialize, Serialize};

use super::Exception;

/// An EC2 error code. See [`Self::name`] for AWS's spelling.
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
}

// === impl Ec2Error ===

impl Ec2Error {
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::TemplateIdNotFound => "InvalidLaunchTemplateId.NotFound",
            Self::TemplateNameNotFound => "InvalidLaunchTemplateName.NotFoundException",
            Self::TemplateVersionNotFound => "InvalidLaunchTemplateId.VersionNotFound",
            Self::TemplateNameExists => "InvalidLaunchTemplateName.AlreadyExistsException",
            Self::TemplateNameMalformed => "InvalidLaunchTemplateName.MalformedException",
            Self::UserDataMalformed => "InvalidUserData.Malformed",
            Self::IdempotentParameterMismatch => "IdempotentParameterMismatch",
            Self::InstanceTypeNotFound => "InvalidInstanceType",
            Self::ImageNotFound => "InvalidAMIID.NotFound",
            Self::InternetGatewayNotFound => "InvalidInternetGatewayID.NotFound",
            Self::NatGatewayNotFound => "NatGatewayNotFound",
            Self::AllocationNotFound => "InvalidAllocationID.NotFound",
            Self::KeyPairNotFound => "InvalidKeyPair.NotFound",
            Self::KeyPairExists => "InvalidKeyPair.Duplicate",
            Self::AddressNotFound => "InvalidAddress.NotFound",
            Self::EndpointNotFound => "InvalidVpcEndpointId.NotFound",
            Self::AclNotFound => "InvalidNetworkAclID.NotFound",
            Self::AclEntryNotFound => "InvalidNetworkAclEntry.NotFound",
            Self::AssociationNotFound => "InvalidAssociationID.NotFound",
            Self::CidrAssociationNotFound => "InvalidVpcCidrBlockAssociationID.NotFound",
            Self::RouteNotFound => "InvalidRoute.NotFound",
            Self::DhcpOptionsNotFound => "InvalidDhcpOptionID.NotFound",
            Self::VpnGatewayNotFound => "InvalidVpnGatewayID.NotFound",
            Self::PrefixListNotFound => "InvalidPrefixListId.NotFound",
            Self::InvalidServiceName => "InvalidServiceName",
            Self::AclEntryExists => "NetworkAclEntryAlreadyExists",
            Self::RouteExists => "RouteAlreadyExists",
            Self::AlreadyAssociated => "Resource.AlreadyAssociated",
            Self::DefaultVpcExists => "DefaultVpcAlreadyExists",
            Self::DefaultSubnetExists => "DefaultSubnetAlreadyExistsInAvailabilityZone",
            Self::SubnetConflict => "InvalidSubnet.Conflict",
            Self::VpcRange => "InvalidVpc.Range",
            Self::SubnetRange => "InvalidSubnet.Range",
            Self::MissingParameter => "MissingParameter",
            Self::GatewayNotAttached => "Gateway.NotAttached",
            Self::AddressInUse => "InvalidIPAddress.InUse",
            Self::CannotDelete => "CannotDelete",
            Self::OperationNotPermitted => "OperationNotPermitted",
            Self::ResourceLimitExceeded => "ResourceLimitExceeded",
        }
    }
}

impl From<Ec2Error> for Exception {
    fn from(error: Ec2Error) -> Self {
        Self::Ec2(error)
    }
}
