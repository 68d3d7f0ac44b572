//! Renders route tables, gateways and elastic IP addresses as API messages.

use std::collections::BTreeMap;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::{Catalog, is_active};
use berth_state::state::State;
use berth_types::ec2::vpc::{
    Address, Cidr, EgressOnlyGateway, Endpoint, InternetGateway, IpRange, NatAddress, NatGateway, Resource,
    Route, RouteTable, Subnet, Vpc,
};
use berth_validation::ec2::vpc::endpoint::prefix_list_id;
use berth_validation::ec2::vpc::gateway::{association_id, nat_gateway_using};

use super::vpc::{cidrs, state};
use super::{tags, text};

pub(crate) fn tables(
    all: &[Resource<RouteTable>],
    catalog: &Catalog<'_>,
    range: Cidr,
) -> Vec<pb::RouteTable> {
    let view = catalog.view;
    let vpcs: BTreeMap<String, Vpc> =
        catalog.all::<Vpc>().into_iter().map(|vpc| (vpc.id, vpc.spec)).collect();
    let of_vpcs = vpcs.values().map(|vpc| (None, &vpc.main_table));
    let of_subnets = view.vpcs().all::<Subnet>().filter_map(|(id, it)| Some((text(id), it.table.as_ref()?)));
    let mut associations: BTreeMap<&str, Vec<pb::RouteTableAssociation>> = BTreeMap::new();
    for (subnet_id, association) in of_vpcs.chain(of_subnets) {
        associations.entry(&association.target).or_default().push(pb::RouteTableAssociation {
            association_id: text(&association.id),
            route_table_id: text(&association.target),
            is_main: Some(subnet_id.is_none()),
            subnet_id,
            association_state: state("associated"),
        });
    }
    let mut of_endpoints: BTreeMap<&str, Vec<pb::Route>> = BTreeMap::new();
    for (id, endpoint) in view.vpcs().all::<Endpoint>() {
        let list = Some(prefix_list_id(&endpoint.service_name));
        let route = pb::Route { destination_prefix_list_id: list, ..through(id) };
        endpoint.tables.iter().for_each(|table| of_endpoints.entry(table).or_default().push(route.clone()));
    }
    let table = |table: &Resource<RouteTable>| {
        let vpc_id = &table.spec.vpc_id;
        let local =
            vpcs.get(vpc_id).into_iter().flat_map(|vpc| cidrs(vpc, view, range)).map(|(_, cidr)| pb::Route {
                destination: Some(cidr.to_string()),
                origin: text("CreateRouteTable"),
                ..through("local")
            });
        let local_ipv6 = vpcs.get(vpc_id).into_iter().flat_map(|vpc| &vpc.ipv6_cidrs).map(|it| pb::Route {
            destination_ipv6_cidr_block: Some(it.cidr.to_string()),
            origin: text("CreateRouteTable"),
            ..through("local")
        });
        let own = table.spec.routes.iter().map(|it| route(it, vpc_id, view));
        pb::RouteTable {
            route_table_id: text(&table.id),
            vpc_id: text(vpc_id),
            owner_id: text(&view.scope().account),
            routes: local
                .chain(local_ipv6)
                .chain(own)
                .chain(of_endpoints.remove(table.id.as_str()).unwrap_or_default())
                .collect(),
            associations: associations.remove(table.id.as_str()).unwrap_or_default(),
            tags: tags(&table.tags),
        }
    };
    all.iter().map(table).collect()
}

pub(crate) fn internet_gateway(gateway: &Resource<InternetGateway>, view: &State) -> pb::InternetGateway {
    let attachment =
        |id: &String| pb::InternetGatewayAttachment { vpc_id: text(id), state: text("available") };
    pb::InternetGateway {
        internet_gateway_id: text(&gateway.id),
        owner_id: text(&view.scope().account),
        attachments: gateway.spec.vpc_id.iter().map(attachment).collect(),
        tags: tags(&gateway.tags),
    }
}

pub(crate) fn egress_only_gateway(gateway: &Resource<EgressOnlyGateway>) -> pb::EgressOnlyInternetGateway {
    let attachment =
        pb::InternetGatewayAttachment { vpc_id: text(&gateway.spec.vpc_id), state: text("attached") };
    pb::EgressOnlyInternetGateway {
        egress_only_internet_gateway_id: text(&gateway.id),
        attachments: vec![attachment],
        tags: tags(&gateway.tags),
    }
}

pub(crate) fn nat_gateway(gateway: &Resource<NatGateway>, view: &State) -> pb::NatGateway {
    let spec = &gateway.spec;
    let (allocation_id, private_ip) = (spec.allocation_id.clone(), spec.private_ip);
    let primary =
        (!spec.is_regional()).then(|| NatAddress { allocation_id, private_ip, ..NatAddress::default() });
    let address = |(at, address): (usize, &NatAddress)| {
        let public = address.allocation_id.as_deref().and_then(|id| view.vpcs().get::<Address>(id));
        pb::NatGatewayAddress {
            allocation_id: address.allocation_id.clone(),
            association_id: public.map(|_| association_id(&gateway.id)),
            network_interface_id: None,
            private_ip: address.private_ip.map(|ip| ip.to_string()),
            public_ip: public.map(|public| public.ip.to_string()),
            is_primary: primary.as_ref().map(|_| at == 0),
            status: text("succeeded"),
            availability_zone: address.zone.clone(),
            availability_zone_id: address.zone_id.clone(),
        }
    };
    // On AWS, a regional gateway without addresses of its own gets them automatically.
    let automatic = spec
        .is_regional()
        .then(|| if spec.further_addresses.is_empty() { "enabled" } else { "disabled" }.to_owned());
    pb::NatGateway {
        nat_gateway_id: text(&gateway.id),
        vpc_id: text(&spec.vpc_id),
        subnet_id: text(&spec.subnet_id).filter(|_| !spec.is_regional()),
        state: text("available"),
        connectivity_type: text(if spec.allocation_id.is_some() || spec.is_regional() {
            "public"
        } else {
            "private"
        }),
        availability_mode: text(if spec.is_regional() { "regional" } else { "zonal" }),
        auto_scaling_ips: automatic.clone(),
        auto_provision_zones: automatic,
        create_time: Some(spec.created_at.to_message()),
        nat_gateway_addresses: primary
            .iter()
            .chain(&spec.further_addresses)
            .enumerate()
            .map(address)
            .collect(),
        tags: tags(&gateway.tags),
    }
}

pub(crate) fn address(address: &Resource<Address>, catalog: &Catalog<'_>) -> pb::Address {
    let user = nat_gateway_using(&address.id, catalog);
    let private_ip = user.and_then(|id| catalog.view.vpcs().get::<NatGateway>(id)?.private_ip);
    pb::Address {
        allocation_id: text(&address.id),
        public_ip: Some(address.spec.ip.to_string()),
        domain: text("vpc"),
        public_ipv4_pool: text("amazon"),
        network_border_group: text(&catalog.view.scope().region),
        association_id: user.map(association_id),
        network_interface_id: None,
        private_ip_address: private_ip.map(|ip| ip.to_string()),
        tags: tags(&address.tags),
    }
}

fn route(route: &Route, vpc_id: &str, view: &State) -> pb::Route {
    let mut message = through(&route.gateway);
    match route.destination {
        IpRange::V4(cidr) => message.destination = Some(cidr.to_string()),
        IpRange::V6(cidr) => message.destination_ipv6_cidr_block = Some(cidr.to_string()),
    }
    if !is_active(view, vpc_id, &route.gateway) {
        message.state = text("blackhole");
    }
    message
}

/// Returns an active route through `gateway`, with the destination left unset.
fn through(gateway: &str) -> pb::Route {
    let is_nat = gateway.starts_with("nat-");
    let is_egress_only = gateway.starts_with("eigw-");
    pb::Route {
        gateway_id: text(gateway).filter(|_| !is_nat && !is_egress_only),
        egress_only_internet_gateway_id: text(gateway).filter(|_| is_egress_only),
        nat_gateway_id: text(gateway).filter(|_| is_nat),
        state: text("active"),
        origin: text("CreateRoute"),
        ..pb::Route::default()
    }
}
