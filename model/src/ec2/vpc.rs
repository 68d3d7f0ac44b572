//! VPCs and what belongs to them: the stored types and their command.
//!
//! All resources are in one table, by id. The resources of the default VPC exist without a record, and get one when they
//! are first changed. `apply` ensures that every reference leads to a resource and that no two resources conflict.

// The type of an address, which is in `core` because it does no I/O.
use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::network::Block;
use super::security_group::Ipv6Block;
use super::zone::Letters;
use crate::core::id::Generation;
use crate::core::time::Timestamp;

mod kind;

pub use kind::{Kind, Spec};

/// The feature level of VPCs.
pub const LEVEL: u32 = 16;

/// A block of IPv4 addresses.
pub type Cidr = Block;

/// The VPCs of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub(crate) resources: OrdMap<String, Arc<Resource>>,
    /// Recorded with the first resource, and from then on when a host registers in a new zone.
    #[serde(default, skip_serializing_if = "Letters::is_empty")]
    pub(crate) letters: Letters,
}

/// Changes resources, all or none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Each has the generation that was read, which is 0 without a record.
    pub put: Vec<Resource>,
    /// Ids.
    pub delete: Vec<String>,
    /// The zones of the region, sorted. Those without a letter get one.
    pub zones: Vec<String>,
}

/// What all resources have.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Resource<T = Spec> {
    /// Its prefix tells the type.
    pub id: String,
    /// Counts changes.
    pub generation: Generation,
    /// By key.
    pub tags: BTreeMap<String, String>,
    /// Of the request that created it.
    pub client_token: Option<String>,
    /// The rest.
    pub spec: T,
}

/// A network of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Vpc {
    /// With their association ids, the primary one first. The default VPC has none: its range is a setting of the controllers.
    pub cidrs: Vec<(String, Cidr)>,
    /// For subnets that have no association of their own.
    pub main_table: Association,
    /// The id of its default network ACL.
    pub default_acl: String,
    /// The id of its default security group.
    pub default_group: String,
    /// No effect.
    pub tenancy: String,
    /// No effect.
    pub dns_support: bool,
    /// No effect.
    pub dns_hostnames: bool,
    /// No effect.
    pub usage_metrics: bool,
}

/// An imported public key. It has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// Unique in its region.
    pub name: String,
    /// In OpenSSH's format.
    pub public_key: String,
}

/// The link from a subnet or a VPC to a route table or a network ACL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Association {
    /// Its own id.
    pub id: String,
    /// The id of the table or the ACL.
    pub target: String,
}

/// A part of a VPC in one zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subnet {
    /// Its VPC.
    pub vpc_id: String,
    /// None for the default subnet of a zone, which spans the range of the default VPC.
    pub cidr: Option<Cidr>,
    /// As it was given: `us-east-1a`, or the name that hosts use.
    pub zone: String,
    /// None if it uses the main route table.
    pub table: Option<Association>,
    /// Its network ACL.
    pub acl: Association,
    /// No effect.
    pub map_public_ip: bool,
    /// No effect.
    pub hostname_type: String,
    /// No effect.
    pub dns_a_record: bool,
}

/// Routes besides the local ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteTable {
    /// Its VPC.
    pub vpc_id: String,
    /// Each destination appears once.
    pub routes: Vec<Route>,
}

/// A route to a gateway. It outlives the gateway, as a blackhole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Where it leads.
    pub destination: Range,
    /// The id of an internet gateway or a NAT gateway.
    pub gateway: String,
}

/// Addresses of either family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Range {
    /// IPv4.
    V4(Cidr),
    /// IPv6, which tasks do not have.
    V6(Ipv6Block),
}

/// Makes a default route active while it is attached.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InternetGateway {
    /// What it is attached to.
    pub vpc_id: Option<String>,
}

/// Makes a default route active. The hosts do the translation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NatGateway {
    /// The VPC of its subnet.
    pub vpc_id: String,
    /// Its subnet.
    pub subnet_id: String,
    /// Its elastic IP address. A private gateway has none.
    pub allocation_id: Option<String>,
    /// No effect.
    pub private_ip: Option<Ipv4Addr>,
    /// When it was created.
    pub created_at: Timestamp,
}

/// An elastic IP address. No packet ever has it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Address {
    /// From a range that is reserved for documentation.
    pub ip: Ipv4Addr,
}

/// A VPC endpoint. It has no effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub vpc_id: String,
    pub service_name: String,
    /// Otherwise it is an interface endpoint.
    pub is_gateway: bool,
    /// It allows everything.
    pub policy: Option<String>,
    pub tables: BTreeSet<String>,
    pub subnets: BTreeSet<String>,
    pub groups: BTreeSet<String>,
    pub private_dns: bool,
    pub dns_record_type: String,
    pub inbound_resolver_only: Option<bool>,
    pub created_at: Timestamp,
}

/// A network ACL. Every entry allows all traffic of one direction and one address family.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Acl {
    /// Its VPC.
    pub vpc_id: String,
    /// Each number appears once in a direction.
    pub entries: Vec<AclEntry>,
}

/// See [`Acl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclEntry {
    /// Whether it is about outbound traffic.
    pub is_egress: bool,
    /// The rule number.
    pub number: i32,
    /// Whether it allows `::/0` instead of `0.0.0.0/0`.
    pub is_ipv6: bool,
}

// === impl Tables ===

impl Tables {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.letters.is_empty()
    }

    /// Whether any resource has a record.
    pub fn has_resources(&self) -> bool {
        !self.resources.is_empty()
    }

    /// The letters that are recorded.
    pub fn letters(&self) -> &Letters {
        &self.letters
    }

    /// Every record, by id.
    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.resources.values().map(AsRef::as_ref)
    }

    /// The record with this id.
    pub fn resource(&self, id: &str) -> Option<&Resource> {
        self.resources.get(id).map(AsRef::as_ref)
    }

    /// The record with this id, if it is of this type.
    pub fn get<T: Kind>(&self, id: &str) -> Option<&T> {
        T::of(&self.resource(id)?.spec)
    }

    /// The records of a type with their ids, by id.
    pub fn all<'a, T: Kind + 'a>(&'a self) -> impl Iterator<Item = (&'a str, &'a T)> {
        let from = self.resources.range(format!("{}-", T::PREFIX)..);
        from.map_while(|(id, resource)| Some((id.as_str(), T::of(&resource.spec)?)))
    }
}

// === impl Resource ===

impl<T: Kind> Resource<T> {
    /// A resource without a record and without tags.
    pub fn new(id: String, spec: T) -> Self {
        Self { id, generation: 0, tags: BTreeMap::new(), client_token: None, spec }
    }

    /// The same as it is stored.
    pub fn untyped(self) -> Resource {
        let Self { id, generation, tags, client_token, spec } = self;
        Resource { id, generation, tags, client_token, spec: spec.into() }
    }
}

impl Resource {
    /// The same, if it is of this type.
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
    /// The default ACL of a VPC.
    pub fn open(vpc_id: String) -> Self {
        let entries = [false, true].map(|is_egress| AclEntry { is_egress, number: 100, is_ipv6: false });
        Self { vpc_id, entries: entries.to_vec() }
    }

    /// Whether it allows IPv4 in both directions.
    pub fn is_open(&self) -> bool {
        let allows = |is_egress| self.entries.iter().any(|it| it.is_egress == is_egress && !it.is_ipv6);
        allows(false) && allows(true)
    }
}

// === impl Subnet ===

impl Subnet {
    /// A subnet with AWS's defaults.
    pub fn new(vpc_id: String, cidr: Option<Cidr>, zone: String, acl: Association) -> Self {
        let (map_public_ip, hostname_type) = (cidr.is_none(), "ip-name".to_owned());
        Self { vpc_id, cidr, zone, table: None, acl, map_public_ip, hostname_type, dns_a_record: false }
    }
}
