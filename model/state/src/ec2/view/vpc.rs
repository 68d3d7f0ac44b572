//! Queries on VPCs and subnets for other services. None of them scans hosts or tasks.

use core::net::{Ipv4Addr, Ipv6Addr};

use berth_types::ec2::security_group::{DEFAULT_GROUP, Ipv6Block};
use berth_types::ec2::vpc::{
    Acl, Cidr, EgressOnlyGateway, InternetGateway, IpRange, NatGateway, RouteTable, Subnet, Tables, Vpc,
};
use berth_types::ec2::{subnet as ids, zone};

use crate::state::State;

mod catalog;
mod dependents;

pub use catalog::Catalog;
pub use dependents::{dependent, ipv6_user};

const ALL_IPV4: IpRange = IpRange::V4(Cidr::containing(Ipv4Addr::UNSPECIFIED, 0));
const ALL_IPV6: IpRange = IpRange::V6(Ipv6Block::containing(Ipv6Addr::UNSPECIFIED, 0));

/// A summary of a subnet, for other services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubnetInfo {
    pub id: String,
    pub vpc_id: String,
    /// Whether the subnet is in the default VPC.
    pub is_default_vpc: bool,
    /// The subnet's CIDR block. `None` for the default subnet of a zone.
    pub cidr: Option<Cidr>,
    /// The zone name that hosts use. Empty while the subnet's zone letter (the `a` of `us-east-1a`) has no zone.
    pub zone: String,
    /// The zone name that the subnet was created with, such as `us-east-1a`.
    pub zone_name: String,
    /// Whether the subnet has an active default route, and a network ACL that allows traffic.
    pub has_egress: bool,
    pub ipv6_cidr: Option<Ipv6Block>,
}

/// A summary of a VPC, for other services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VpcInfo {
    pub id: String,
    pub is_default: bool,
    /// The CIDR blocks, primary first. Empty for the default VPC, whose range is a controller setting.
    pub cidrs: Vec<Cidr>,
}

/// The id of the region's default VPC.
pub fn default_vpc_id(view: &State) -> String {
    default_id("vpc", view)
}

/// Returns the id of the default VPC's built-in resource with this type prefix, such as `rtb` or `igw`.
pub fn default_id(prefix: &str, view: &State) -> String {
    ids::id(prefix, &view.scope().region)
}

/// Returns the VPC with this id, or `None` if it does not exist.
pub fn vpc(view: &State, id: &str) -> Option<VpcInfo> {
    let is_default = id == default_vpc_id(view);
    let stored = view.vpcs().get::<Vpc>(id);
    let cidrs = stored.into_iter().flat_map(|vpc| &vpc.cidrs).map(|(_, cidr)| *cidr).collect();
    (is_default || stored.is_some()).then(|| VpcInfo { id: id.to_owned(), is_default, cidrs })
}

/// Returns the subnet with this id, or `None` if it does not exist or Berth did not issue the id.
pub fn subnet(view: &State, id: &str) -> Option<SubnetInfo> {
    let (region, letters) = (&view.scope().region, view.vpcs().letters());
    let stored = view.vpcs().get::<Subnet>(id);
    let own_zone = ids::zone(id);
    let zone_name = match (stored, &own_zone) {
        (Some(stored), _) => stored.zone.clone(),
        (None, Some(zone)) => letters.of(zone).map_or_else(|| zone.clone(), |it| format!("{region}{it}")),
        (None, None) => format!("{region}{}", ids::spare_letter(id)?),
    };
    let zone = own_zone.unwrap_or_else(|| match zone::letter(&zone_name, region) {
        Some(letter) => letters.zone(letter).unwrap_or_default().to_owned(),
        None => zone_name.clone(),
    });
    let default = default_vpc_id(view);
    let vpc_id = stored.map_or(&default, |stored| &stored.vpc_id).clone();
    Some(SubnetInfo {
        id: id.to_owned(),
        has_egress: has_egress(view, &vpc_id, stored, ALL_IPV4),
        ipv6_cidr: stored.and_then(Subnet::ipv6_cidr),
        is_default_vpc: vpc_id == default,
        vpc_id,
        cidr: stored.and_then(|stored| stored.cidr),
        zone,
        zone_name,
    })
}

/// Returns the VPC of the first of these subnets that exists, or else the default VPC.
pub fn vpc_of_subnets<'a>(view: &State, ids: impl IntoIterator<Item = &'a str>) -> String {
    let stored = ids.into_iter().find_map(|id| view.vpcs().get::<Subnet>(id));
    stored.map_or_else(|| default_vpc_id(view), |subnet| subnet.vpc_id.clone())
}

/// Returns the id of a VPC's default security group. The default VPC's group is not stored until it is first changed.
pub fn default_group(view: &State, vpc_id: &str) -> String {
    match view.vpcs().get::<Vpc>(vpc_id).filter(|vpc| !vpc.cidrs.is_empty()) {
        Some(vpc) => vpc.default_group.clone(),
        None => {
            let stored = view.security_group(DEFAULT_GROUP).map(|group| group.id.clone());
            stored.unwrap_or_else(|| ids::id("sg", DEFAULT_GROUP))
        }
    }
}

/// Returns whether a route to `gateway` is active in this VPC: the gateway exists and belongs to the VPC.
pub fn is_active(view: &State, vpc_id: &str, gateway: &str) -> bool {
    let tables = view.vpcs();
    if let Some(gateway) = tables.get::<EgressOnlyGateway>(gateway) {
        return gateway.vpc_id == vpc_id;
    }
    match (tables.get::<InternetGateway>(gateway), tables.get::<NatGateway>(gateway)) {
        (Some(gateway), _) => gateway.vpc_id.as_deref() == Some(vpc_id),
        (_, Some(gateway)) => gateway.vpc_id == vpc_id,
        (None, None) => gateway == default_id("igw", view) && vpc_id == default_vpc_id(view),
    }
}

/// Returns whether the tasks of a subnet may connect to IPv6 addresses outside their VPC.
pub fn has_ipv6_egress(view: &State, subnet: &Subnet) -> bool {
    subnet.ipv6.block.is_some() && has_egress(view, &subnet.vpc_id, Some(subnet), ALL_IPV6)
}

// === impl State ===

impl State {
    /// Returns the stored VPCs and their resources.
    pub fn vpcs(&self) -> &Tables {
        &self.vpcs
    }
}

/// Returns whether a subnet has an active default route and a network ACL that allows traffic. A route table or ACL
/// that is not stored is an unchanged default, which allows everything.
fn has_egress(view: &State, vpc_id: &str, subnet: Option<&Subnet>, all: IpRange) -> bool {
    let tables = view.vpcs();
    let own = subnet.and_then(|subnet| subnet.table.as_ref());
    let table = own.or_else(|| Some(&tables.get::<Vpc>(vpc_id)?.main_table));
    let table = table.map_or_else(|| default_id("rtb", view), |table| table.target.clone());
    let acl = subnet.map_or_else(|| default_id("acl", view), |subnet| subnet.acl.target.clone());
    let is_routed = tables.get::<RouteTable>(&table).is_none_or(|table| {
        table.routes.iter().any(|route| {
            // A NAT gateway leads only to IPv4 addresses.
            route.destination == all
                && (all == ALL_IPV4 || !route.gateway.starts_with("nat-"))
                && is_active(view, vpc_id, &route.gateway)
        })
    });
    is_routed && tables.get::<Acl>(&acl).is_none_or(|acl| acl.is_open(all))
}
