//! The gRPC codes of the errors that only EC2 has.

use berth_model::core::error::Ec2Error;
use tonic::Code;

pub(super) fn code(error: Ec2Error) -> Code {
    match error {
        Ec2Error::InternetGatewayNotFound
        | Ec2Error::NatGatewayNotFound
        | Ec2Error::AllocationNotFound
        | Ec2Error::KeyPairNotFound
        | Ec2Error::AddressNotFound
        | Ec2Error::EndpointNotFound
        | Ec2Error::AclNotFound
        | Ec2Error::AclEntryNotFound
        | Ec2Error::AssociationNotFound
        | Ec2Error::CidrAssociationNotFound
        | Ec2Error::RouteNotFound
        | Ec2Error::DhcpOptionsNotFound
        | Ec2Error::VpnGatewayNotFound
        | Ec2Error::PrefixListNotFound
        | Ec2Error::InvalidServiceName
        | Ec2Error::TemplateIdNotFound
        | Ec2Error::TemplateNameNotFound
        | Ec2Error::TemplateVersionNotFound
        | Ec2Error::InstanceTypeNotFound
        | Ec2Error::ImageNotFound => Code::NotFound,
        Ec2Error::AclEntryExists
        | Ec2Error::RouteExists
        | Ec2Error::AlreadyAssociated
        | Ec2Error::DefaultVpcExists
        | Ec2Error::DefaultSubnetExists
        | Ec2Error::SubnetConflict
        | Ec2Error::TemplateNameExists
        | Ec2Error::KeyPairExists
        | Ec2Error::IdempotentParameterMismatch => Code::AlreadyExists,
        Ec2Error::VpcRange
        | Ec2Error::SubnetRange
        | Ec2Error::MissingParameter
        | Ec2Error::TemplateNameMalformed
        | Ec2Error::UserDataMalformed => Code::InvalidArgument,
        Ec2Error::GatewayNotAttached
        | Ec2Error::AddressInUse
        | Ec2Error::CannotDelete
        | Ec2Error::OperationNotPermitted => Code::FailedPrecondition,
        Ec2Error::ResourceLimitExceeded => Code::ResourceExhausted,
    }
}
