//! The stored types of VPCs and their resources, and the command that changes them.
//!
//! All resources are in one table, keyed by id. The default VPC's resources exist implicitly, and are stored when they
//! are first changed. `apply` ensures that every reference resolves to a resource and that no two resources conflict.

// Import the address type from `core::net`, which contains no I/O.
use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::network::Block;
use super::security_group::{Ipv6Block, Rule};
use super::zone::ZoneLetters;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

mod kind;

pub use kind::{Kind, Spec};

/// The feature level that VPCs require.
pub const LEVEL: u32 = 16;
/// The feature level of regional NAT gateways, their further addresses, and endpoints with IPv6.
const OPTIONS_LEVEL: u32 = 32;
const PREFIX_LIST_LEVEL: u32 = 27;

/// A block of IPv4 addresses.
pub type Cidr = Block;

/// The VPCs of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub resources: NameMap<Arc<Resource>>,
    /// The zone letters (the `a` of `us-east-1a`). They are first stored when the first VPC resource is created, and
    /// are then updated whenever a host registers in a new zone.
    #[serde(default, skip_serializing_if = "ZoneLetters::is_empty")]
    pub letters: ZoneLetters,
}

/// Stores and deletes VPC resources atomically.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The resources to store. Each has the generation that it had when the request was validated, or 0 if it did not
    /// exist then.
    pub put: Vec<Resource>,
    /// The ids of the resources to delete.
    pub delete: Vec<String>,
    /// The region's zones, sorted. Any zone without a letter (the `a` of `us-east-1a`) is assigned one.
    pub zones: Vec<String>,
}

/// A VPC resource: the fields common to all types, and the type-specific `spec`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Resource<T = Spec> {
    /// The resource id, whose prefix identifies the type.
    pub id: String,
    /// Incremented on every change.
    pub generation: Generation,
    pub tags: BTreeMap<String, String>,
    /// The client token of the request that created the resource.
    pub client_token: Option<String>,
    /// The type-specific fields.
    pub spec: T,
}

/// A VPC: an isolated virtual network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Vpc {
    /// The association id and CIDR block of each range, primary first. Empty for the default VPC, whose range is a
    /// controller setting.
    pub cidrs: Vec<(String, Cidr)>,
    /// The main route table, used by subnets without an explicit association.
    pub main_table: Association,
    /// The id of the VPC's default network ACL.
    pub default_acl: String,
    /// The id of the VPC's default security group.
    pub default_group: String,
    /// The instance tenancy. It is stored for API compatibility, and has no effect.
    pub tenancy: String,
    /// `EnableDnsSupport`. It is stored for API compatibility, and has no effect.
    pub dns_support: bool,
    /// `EnableDnsHostnames`. It is stored for API compatibility, and has no effect.
    pub dns_hostnames: bool,
    /// `EnableNetworkAddressUsageMetrics`. It is stored for API compatibility, and has no effect.
    pub usage_metrics: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ipv6_cidrs: Vec<Ipv6Association>,
}

/// An IPv6 CIDR block of a VPC or a subnet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Association {
    /// The association id.
    pub id: String,
    pub cidr: Ipv6Block,
}

/// An imported public key. It is stored, but not installed on any machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// The name, unique in the region.
    pub name: String,
    /// The public key, in OpenSSH format.
    pub public_key: String,
}

/// A named list of CIDR blocks, for the rules of security groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixList {
    pub name: String,
    pub is_ipv6: bool,
    pub max_entries: i32,
    /// Incremented when the entries change.
    pub version: i64,
    /// The description of each block, by the block in its normal form.
    pub entries: BTreeMap<String, String>,
}

/// The link from a subnet or a VPC to a route table or a network ACL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Association {
    /// The association id.
    pub id: String,
    /// The id of the route table or network ACL.
    pub target: String,
}

/// A subnet: an address range of a VPC in one availability zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subnet {
    pub vpc_id: String,
    /// The CIDR block. `None` for the default subnet of a zone, which spans the default VPC's whole range.
    pub cidr: Option<Cidr>,
    /// The zone as given in the request: an EC2 name such as `us-east-1a`, or the name that hosts use.
    pub zone: String,
    /// The route table association. `None` if the subnet uses the VPC's main route table.
    pub table: Option<Association>,
    /// The network ACL association.
    pub acl: Association,
    /// `MapPublicIpOnLaunch`. It is stored for API compatibility, and has no effect.
    pub map_public_ip: bool,
    /// `PrivateDnsHostnameTypeOnLaunch`. It is stored for API compatibility, and has no effect.
    pub hostname_type: String,
    /// `EnableResourceNameDnsARecordOnLaunch`. It is stored for API compatibility, and has no effect.
    pub dns_a_record: bool,
    #[serde(default, skip_serializing_if = "SubnetIpv6::is_empty")]
    pub ipv6: SubnetIpv6,
}

/// The IPv6 settings of a subnet. Only the block has an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetIpv6 {
    pub block: Option<Ipv6Association>,
    /// `AssignIpv6AddressOnCreation`.
    pub assigns_addresses: bool,
    /// `EnableDns64`. Tasks need no translation, because all have an IPv4 address.
    pub dns64: bool,
    /// `EnableResourceNameDnsAAAARecordOnLaunch`.
    pub dns_aaaa_record: bool,
}

/// A route table. The VPC's local routes are implicit and not stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteTable {
    pub vpc_id: String,
    /// The routes, at most one for each destination.
    pub routes: Vec<Route>,
}

/// A route to a gateway. If the gateway is deleted, the route remains as a blackhole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The destination CIDR block.
    pub destination: IpRange,
    /// The id of an internet gateway, an egress-only internet gateway or a NAT gateway.
    pub gateway: String,
}

/// An IPv4 or IPv6 CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpRange {
    V4(Cidr),
    V6(Ipv6Block),
}

/// An internet gateway. A default route to it is active while it is attached to the VPC.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InternetGateway {
    /// The VPC that the gateway is attached to, or `None` if it is detached.
    pub vpc_id: Option<String>,
}

/// An egress-only internet gateway. Its only effect is to make a route for `::/0` active.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EgressOnlyGateway {
    pub vpc_id: String,
}

/// A NAT gateway. Its only effect is to make a default route active. The hosts do the address translation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NatGateway {
    pub vpc_id: String,
    /// Empty for a regional gateway.
    pub subnet_id: String,
    /// The allocation id of the gateway's elastic IP address. `None` for a private gateway.
    pub allocation_id: Option<String>,
    /// The private IP address. It is stored for API compatibility, and has no effect.
    pub private_ip: Option<Ipv4Addr>,
    pub created_at: Timestamp,
    /// The secondary addresses, or those of a regional gateway's zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further_addresses: Vec<NatAddress>,
}

/// An address of a NAT gateway, which has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NatAddress {
    pub allocation_id: Option<String>,
    pub private_ip: Option<Ipv4Addr>,
    /// The zone's name or id, as the request gave it.
    pub zone: Option<String>,
    pub zone_id: Option<String>,
}

/// An elastic IP address. It exists only in the API and is never used in traffic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Address {
    /// The IP address, taken from a range that is reserved for use in documentation.
    pub ip: Ipv4Addr,
}

/// A VPC endpoint. It is stored for API compatibility, and has no effect on traffic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub vpc_id: String,
    pub service_name: String,
    /// `true` for a gateway endpoint, `false` for an interface endpoint.
    pub is_gateway: bool,
    /// The endpoint policy. Only policies that allow everything are accepted.
    pub policy: Option<String>,
    pub tables: BTreeSet<String>,
    pub subnets: BTreeSet<String>,
    pub groups: BTreeSet<String>,
    pub private_dns: bool,
    pub dns_record_type: String,
    pub inbound_resolver_only: Option<bool>,
    /// `dualstack` or `ipv6`. `None` stands for `ipv4`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_address_type: Option<String>,
    pub created_at: Timestamp,
}

/// A network ACL. Every entry allows all traffic of one direction and one address family.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Acl {
    pub vpc_id: String,
    /// The entries. Rule numbers are unique within each direction.
    pub entries: Vec<AclEntry>,
}

/// An entry of an [`Acl`], which allows all traffic of one direction and one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclEntry {
    /// Whether the entry applies to outbound traffic.
    pub is_egress: bool,
    /// The rule number.
    pub number: i32,
    /// Whether the entry allows `::/0` instead of `0.0.0.0/0`.
    pub is_ipv6: bool,
}

// === impl Tables ===

impl Tables {
    /// Returns whether no resources and no zone letters are stored.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.letters.is_empty()
    }

    /// Returns whether any resource is stored.
    pub fn has_resources(&self) -> bool {
        !self.resources.is_empty()
    }

    /// Returns the stored mapping from availability zone letters (the `a` of `us-east-1a`) to the zone names that hosts
    /// use.
    pub fn letters(&self) -> &ZoneLetters {
        &self.letters
    }

    /// Returns all stored resources, ordered by id.
    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.resources.values().map(AsRef::as_ref)
    }

    /// Returns the stored resource with this id.
    pub fn resource(&self, id: &str) -> Option<&Resource> {
        self.resources.get(id).map(AsRef::as_ref)
    }

    /// Returns the stored resource with this id, if it is of type `T`.
    pub fn get<T: Kind>(&self, id: &str) -> Option<&T> {
        T::of(&self.resource(id)?.spec)
    }

    /// Returns the stored resources of type `T` with their ids, ordered by id.
    pub fn all<'a, T: Kind + 'a>(&'a self) -> impl Iterator<Item = (&'a str, &'a T)> {
        let from = self.resources.range(format!("{}-", T::PREFIX)..);
        from.map_while(|(id, resource)| Some((id.as_str(), T::of(&resource.spec)?)))
    }
}

// === impl Command ===

impl Command {
    /// Returns the lowest feature level at which the command may be written to the log.
    pub fn level(&self) -> u32 {
        let has_ipv6 = |Resource { spec, .. }: &Resource| {
            Vpc::of(spec).is_some_and(|vpc| !vpc.ipv6_cidrs.is_empty())
                || Subnet::of(spec).is_some_and(|subnet| !subnet.ipv6.is_empty())
                || EgressOnlyGateway::of(spec).is_some()
        };
        let has_options = |Resource { spec, .. }: &Resource| {
            NatGateway::of(spec).is_some_and(|it| it.is_regional() || !it.further_addresses.is_empty())
                || Endpoint::of(spec).is_some_and(|it| it.ip_address_type.is_some())
        };
        if self.put.iter().any(has_options) {
            return OPTIONS_LEVEL;
        }
        if self.put.iter().any(|resource| PrefixList::of(&resource.spec).is_some()) {
            return PREFIX_LIST_LEVEL;
        }
        if self.put.iter().any(has_ipv6) { super::ipv6::LEVEL } else { LEVEL }
    }
}

// === impl NatGateway ===

impl NatGateway {
    pub fn is_regional(&self) -> bool {
        self.subnet_id.is_empty()
    }

    /// Returns the ids of all its elastic IP addresses.
    pub fn allocation_ids(&self) -> impl Iterator<Item = &String> {
        self.allocation_id.iter().chain(self.further_addresses.iter().flat_map(|it| &it.allocation_id))
    }
}

// === impl Vpc ===

impl Vpc {
    /// Returns the outbound rules of a new security group.
    pub fn default_egress(&self) -> Vec<Rule> {
        let ipv6 = (!self.ipv6_cidrs.is_empty()).then(Rule::allow_all_ipv6);
        [Rule::allow_all()].into_iter().chain(ipv6).collect()
    }

    /// Returns whether one of the VPC's IPv6 blocks contains `inner`.
    pub fn contains_ipv6(&self, inner: Ipv6Block) -> bool {
        self.ipv6_cidrs.iter().any(|own| own.cidr.contains_block(inner))
    }
}

// === impl Resource ===

impl<T: Kind> Resource<T> {
    /// Creates a resource that is not stored yet (generation 0) and has no tags.
    pub fn new(id: String, spec: T) -> Self {
        Self { id, generation: 0, tags: BTreeMap::new(), client_token: None, spec }
    }

    /// Converts the resource to the type-erased form in which it is stored.
    pub fn untyped(self) -> Resource {
        let Self { id, generation, tags, client_token, spec } = self;
        Resource { id, generation, tags, client_token, spec: spec.into() }
    }
}

impl Resource {
    /// Returns a typed copy of the resource, or `None` if it is not of type `T`.
    pub fn typed<T: Kind>(&self) -> Option<Resource<T>> {
        Some(Resource {
            spec: T::of(&self.spec)?.clone(),
            id: self.id.clone(),
            generation: self.generation,
            tags: self.tags.clone(),
            client_token: self.client_token.clone(),
        })
    }
}

// === impl Acl ===

impl Acl {
    /// Creates a VPC's default ACL, which allows all IPv4 traffic in both directions.
    pub fn open(vpc_id: String) -> Self {
        let entries = [false, true].map(|is_egress| AclEntry { is_egress, number: 100, is_ipv6: false });
        Self { vpc_id, entries: entries.to_vec() }
    }

    /// Creates the default ACL of a VPC with an IPv6 block.
    pub fn open_dual_stack(vpc_id: String) -> Self {
        let mut acl = Self::open(vpc_id);
        acl.entries.extend([false, true].map(|is_egress| AclEntry { is_egress, number: 101, is_ipv6: true }));
        acl.entries.sort_unstable();
        acl
    }

    /// Returns whether the ACL allows the address family of `range` in both directions.
    pub fn is_open(&self, range: IpRange) -> bool {
        let is_ipv6 = matches!(range, IpRange::V6(_));
        let allows =
            |is_egress| self.entries.iter().any(|it| it.is_egress == is_egress && it.is_ipv6 == is_ipv6);
        allows(false) && allows(true)
    }
}

// === impl Subnet ===

impl Subnet {
    /// A subnet with AWS's defaults.
    pub fn new(vpc_id: String, cidr: Option<Cidr>, zone: String, acl: Association) -> Self {
        let (map_public_ip, hostname_type) = (cidr.is_none(), "ip-name".to_owned());
        Self {
            vpc_id,
            cidr,
            zone,
            table: None,
            acl,
            map_public_ip,
            hostname_type,
            dns_a_record: false,
            ipv6: SubnetIpv6::default(),
        }
    }

    pub fn ipv6_cidr(&self) -> Option<Ipv6Block> {
        self.ipv6.block.as_ref().map(|block| block.cidr)
    }
}

// === impl SubnetIpv6 ===

impl SubnetIpv6 {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
