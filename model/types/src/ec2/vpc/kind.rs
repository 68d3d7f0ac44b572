//! The types of VPC resources, and how resources relate to each other.

use serde::{Deserialize, Serialize};

use super::{
    Acl, Address, EgressOnlyGateway, Endpoint, InternetGateway, KeyPair, NatGateway, PrefixList, Resource,
    RouteTable, Subnet, Vpc,
};
use crate::core::error::{ApiError, Ec2Error, Exception};
use crate::ec2::limits;

/// A type of VPC resource.
pub trait Kind: Clone + Into<Spec> {
    /// The id prefix of this resource type, such as `subnet`.
    const PREFIX: &'static str;
    /// The type's name in ARNs and tag specifications.
    const TYPE: &'static str;
    /// The error for an id that does not exist.
    const MISSING: Exception;
    /// The maximum number of resources of this type in a region.
    const LIMIT: usize;

    /// Returns the value inside `spec` if it is of this type.
    fn of(spec: &Spec) -> Option<&Self>;

    /// The error for an id that does not exist.
    fn missing(id: &str) -> ApiError {
        ApiError::new(Self::MISSING, format!("The {} ID '{id:.64}' does not exist", Self::TYPE))
    }
}

macro_rules! kinds {
    ($($kind:ident $prefix:literal $name:literal $missing:expr, $limit:expr;)+) => {
        /// The type-specific fields of a VPC resource of any type.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum Spec {
            $($kind($kind)),+
        }

        impl Spec {
            /// Returns the resource type's name in ARNs and tag specifications. See [`Kind::TYPE`].
            pub fn resource_type(&self) -> &'static str {
                match self {
                    $(Self::$kind(_) => $name),+
                }
            }

            /// Returns the name of the resource type that an id's prefix identifies.
            pub fn type_of(id: &str) -> Option<&'static str> {
                match id.split_once('-')?.0 {
                    $($prefix => Some($name),)+
                    _ => None,
                }
            }

            /// Returns the not-found error for an id, or `None` if its prefix identifies no VPC resource type.
            pub fn missing(id: &str) -> Option<ApiError> {
                match id.split_once('-')?.0 {
                    $($prefix => Some($kind::missing(id)),)+
                    _ => None,
                }
            }
        }

        $(impl Kind for $kind {
            const PREFIX: &'static str = $prefix;
            const TYPE: &'static str = $name;
            const MISSING: Exception = $missing;
            const LIMIT: usize = $limit;

            fn of(spec: &Spec) -> Option<&Self> {
                if let Spec::$kind(content) = spec { Some(content) } else { None }
            }
        }

        impl From<$kind> for Spec {
            fn from(content: $kind) -> Self {
                Self::$kind(content)
            }
        })+
    };
}

kinds! {
    Vpc "vpc" "vpc" Exception::VpcNotFound, limits::VPCS;
    Subnet "subnet" "subnet" Exception::SubnetNotFound, limits::VPC_RESOURCES;
    RouteTable "rtb" "route-table" Exception::RouteTableNotFound, limits::VPC_RESOURCES;
    InternetGateway "igw" "internet-gateway" Exception::Ec2(Ec2Error::InternetGatewayNotFound), limits::VPC_RESOURCES;
    NatGateway "nat" "natgateway" Exception::Ec2(Ec2Error::NatGatewayNotFound), limits::VPC_RESOURCES;
    Address "eipalloc" "elastic-ip" Exception::Ec2(Ec2Error::AllocationNotFound), limits::ADDRESSES;
    Endpoint "vpce" "vpc-endpoint" Exception::Ec2(Ec2Error::EndpointNotFound), limits::VPC_RESOURCES;
    Acl "acl" "network-acl" Exception::Ec2(Ec2Error::AclNotFound), limits::VPC_RESOURCES;
    KeyPair "key" "key-pair" Exception::Ec2(Ec2Error::KeyPairNotFound), limits::VPC_RESOURCES;
    EgressOnlyGateway "eigw" "egress-only-internet-gateway" Exception::Ec2(Ec2Error::GatewayNotFound), limits::VPC_RESOURCES;
    PrefixList "pl" "prefix-list" Exception::Ec2(Ec2Error::ManagedPrefixListNotFound), limits::VPC_RESOURCES;
}

// === impl Spec ===

impl Spec {
    /// Returns the ids of the resources that this one depends on. They cannot be deleted while it exists.
    pub fn references(&self) -> Vec<&str> {
        let ids: Vec<&String> = match self {
            Self::Vpc(vpc) => vec![&vpc.main_table.target, &vpc.default_acl],
            Self::Subnet(subnet) => {
                let table = subnet.table.iter().map(|table| &table.target);
                [&subnet.vpc_id, &subnet.acl.target].into_iter().chain(table).collect()
            }
            Self::RouteTable(RouteTable { vpc_id, .. }) | Self::Acl(Acl { vpc_id, .. }) => vec![vpc_id],
            Self::EgressOnlyGateway(gateway) => vec![&gateway.vpc_id],
            Self::InternetGateway(gateway) => gateway.vpc_id.iter().collect(),
            Self::NatGateway(gateway) => {
                let place = if gateway.is_regional() { &gateway.vpc_id } else { &gateway.subnet_id };
                gateway.allocation_ids().chain([place]).collect()
            }
            Self::Address(_) | Self::KeyPair(_) | Self::PrefixList(_) => Vec::new(),
            // An endpoint's route tables are not listed: as on AWS, they can be deleted while the endpoint uses them.
            Self::Endpoint(endpoint) => endpoint.subnets.iter().chain([&endpoint.vpc_id]).collect(),
        };
        ids.into_iter().map(String::as_str).collect()
    }
}

// === impl Resource ===

impl Resource {
    /// Returns whether the two resources cannot exist at the same time.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        if self.id == other.id {
            return false;
        }
        let is_same_request = self.client_token.is_some()
            && self.client_token == other.client_token
            && self.spec.resource_type() == other.spec.resource_type();
        is_same_request
            || match (&self.spec, &other.spec) {
                (Spec::Subnet(one), Spec::Subnet(other)) => {
                    let cidrs = one.cidr.zip(other.cidr);
                    let ipv6 = one.ipv6_cidr().zip(other.ipv6_cidr());
                    one.vpc_id == other.vpc_id
                        && (cidrs.is_some_and(|(one, other)| one.overlaps(other))
                            || ipv6.is_some_and(|(one, other)| one.overlaps(other)))
                }
                (Spec::Vpc(one), Spec::Vpc(other)) => {
                    one.ipv6_cidrs.iter().any(|it| other.contains_ipv6(it.cidr))
                }
                (Spec::InternetGateway(one), Spec::InternetGateway(other)) => {
                    one.vpc_id.is_some() && one.vpc_id == other.vpc_id
                }
                (Spec::NatGateway(one), Spec::NatGateway(other)) => {
                    one.allocation_ids().any(|id| other.allocation_ids().any(|it| it == id))
                }
                (Spec::Address(one), Spec::Address(other)) => one == other,
                (Spec::KeyPair(one), Spec::KeyPair(other)) => one.name == other.name,
                _ => false,
            }
    }
}
