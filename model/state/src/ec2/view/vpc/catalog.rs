//! All VPC resources as the API shows them: the stored resources, plus the default VPC's implicit resources that are
//! not stored.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use berth_types::autoscaling::Drivers;
use berth_types::core::error::ApiError;
use berth_types::ec2::vpc::{
    Acl, Association, Cidr, InternetGateway, IpRange, Kind, LEVEL, Resource, Route, RouteTable, Subnet, Vpc,
};
use berth_types::ec2::{subnet, zone};

use super::{default_group, default_id, default_vpc_id};
use crate::ec2::view::zone::Zones;
use crate::state::State;

/// A region's VPC resources, both stored and implicit. Building a catalog scans the hosts.
pub struct Catalog<'a> {
    /// The state of the region.
    pub view: &'a State,
    /// The region's availability zones.
    pub zones: Zones,
    /// The default VPC's implicit resources, which are not stored until they are changed.
    implicit: Vec<Resource>,
}

// === impl Catalog ===

impl<'a> Catalog<'a> {
    /// Builds the catalog. `level` is the installation's feature level. It matters because older controller versions
    /// cannot place tasks in spare subnets (the default subnets of zone letters without a zone).
    pub fn new(view: &'a State, drivers: &Drivers, level: u32) -> Self {
        let mut catalog = Self { view, zones: Zones::new(view, drivers), implicit: default_resources(view) };
        let stored = view.vpcs().all::<Subnet>().filter(|(_, subnet)| subnet.cidr.is_none());
        let mut taken: Vec<String> = stored.map(|(_, subnet)| subnet.zone.clone()).collect();
        for id in catalog.zones.default_subnets(level >= LEVEL) {
            let Some(subnet) = catalog.default_subnet(&id) else { continue };
            if !taken.contains(&subnet.spec.zone) {
                taken.push(subnet.spec.zone.clone());
                catalog.implicit.push(subnet.untyped());
            }
        }
        catalog.implicit.retain(|resource| view.vpcs().resource(&resource.id).is_none());
        catalog
    }

    /// Returns all resources, implicit and stored.
    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.implicit.iter().chain(self.view.vpcs().resources())
    }

    /// Returns all resources of type `T`.
    pub fn all<T: Kind>(&self) -> Vec<Resource<T>> {
        self.resources().filter_map(Resource::typed).collect()
    }

    /// Returns the resource with this id. The id of a default subnet stays valid even after the subnet is dropped from
    /// listings.
    pub fn find(&self, id: &str) -> Option<Resource> {
        let listed = self.view.vpcs().resource(id).or_else(|| self.implicit.iter().find(|it| it.id == id));
        listed.cloned().or_else(|| Some(self.default_subnet(id)?.untyped()))
    }

    /// Returns the resource of type `T` with this id, or that type's not-found error.
    pub fn get<T: Kind>(&self, id: &str) -> Result<Resource<T>, ApiError> {
        self.find(id).and_then(|resource| resource.typed()).ok_or_else(|| T::missing(id))
    }

    fn default_subnet(&self, id: &str) -> Option<Resource<Subnet>> {
        let (view, region) = (self.view, &self.view.scope().region);
        let own = subnet::zone(id).filter(|zone| self.zones.exists(zone));
        let own = own.or_else(|| Some(format!("{region}{}", subnet::spare_letter(id)?)))?;
        let name = if zone::letter(&own, region).is_some() { own.clone() } else { self.zones.name_of(&own) };
        let acl = Association { id: id.replacen("subnet", "aclassoc", 1), target: default_id("acl", view) };
        let spec = Subnet::new(default_vpc_id(view), None, name, acl);
        Some(Resource { tags: named(own), ..Resource::new(id.to_owned(), spec) })
    }
}

fn default_resources(view: &State) -> Vec<Resource> {
    let id = |prefix: &str| default_id(prefix, view);
    let vpc = Vpc {
        cidrs: Vec::new(),
        main_table: Association { id: id("rtbassoc"), target: id("rtb") },
        default_acl: id("acl"),
        default_group: default_group(view, &id("vpc")),
        tenancy: "default".to_owned(),
        dns_support: true,
        dns_hostnames: true,
        usage_metrics: false,
        ipv6_cidrs: Vec::new(),
    };
    let out =
        Route { destination: IpRange::V4(Cidr::containing(Ipv4Addr::UNSPECIFIED, 0)), gateway: id("igw") };
    vec![
        Resource { tags: named(view.scope().region.clone()), ..Resource::new(id("vpc"), vpc) }.untyped(),
        Resource::new(id("rtb"), RouteTable { vpc_id: id("vpc"), routes: vec![out] }).untyped(),
        Resource::new(id("igw"), InternetGateway { vpc_id: Some(id("vpc")) }).untyped(),
        Resource::new(id("acl"), Acl::open(id("vpc"))).untyped(),
    ]
}

fn named(name: String) -> BTreeMap<String, String> {
    BTreeMap::from([("Name".to_owned(), name)])
}
