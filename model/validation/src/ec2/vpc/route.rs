//! Validates requests for route tables, their routes and their associations.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::{Catalog, is_active};
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::limits::ROUTES_PER_TABLE;
use berth_types::ec2::vpc::{
    Association, EgressOnlyGateway, InternetGateway, IpRange, NatGateway, Resource, Route, RouteTable,
    Subnet, Vpc,
};

use super::{
    add, check_same_vpc, cidr, command, error, find_by_client_token, limit, new, new_id, put, remove,
    required,
};
use crate::{Admission, MaybeAccepted};

/// Validates `CreateRouteTable`.
pub fn create_table(
    request: &pb::CreateRouteTableRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<RouteTable>> {
    let vpc_id = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id;
    if let Some(table) =
        find_by_client_token(request.client_token(), catalog, |it: &RouteTable| it.vpc_id == vpc_id)?
    {
        return Ok((table, None));
    }
    let table =
        new(RouteTable { vpc_id, routes: Vec::new() }, &request.tag_specifications, catalog, admission)?;
    add(table, request.client_token(), catalog)
}

/// Validates `DeleteRouteTable`.
pub fn delete_table(
    request: &pb::DeleteRouteTableRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    remove(vec![table(request.route_table_id(), catalog)?.id], catalog)
}

/// Validates `CreateRoute`. Creating an identical route again changes nothing.
pub fn create(
    request: &pb::CreateRouteRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let (mut table, route) = requested(request, catalog)?;
    match table.spec.routes.iter().find(|known| known.destination == route.destination) {
        Some(known) if *known == route => return Ok(((), None)),
        Some(known) => {
            let text =
                format!("{} already has a route to this destination, through {}.", table.id, known.gateway);
            return Err(error(Ec2Error::RouteExists, text));
        }
        None if table.spec.routes.len() >= ROUTES_PER_TABLE => {
            return Err(limit("routes in a route table", ROUTES_PER_TABLE));
        }
        None => table.spec.routes.push(route),
    }
    put((), table, catalog)
}

/// Validates `ReplaceRoute`.
pub fn replace(
    request: &pb::CreateRouteRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let (mut table, route) = requested(request, catalog)?;
    let at = position(&table, route.destination)?;
    table.spec.routes[at] = route;
    put((), table, catalog)
}

/// Validates `DeleteRoute`.
pub fn delete(
    request: &pb::DeleteRouteRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut table = table(request.route_table_id(), catalog)?;
    let destination = destination(request.destination_cidr_block(), request.destination_ipv6_cidr_block())?;
    let at = position(&table, destination)?;
    table.spec.routes.remove(at);
    put((), table, catalog)
}

/// Validates `AssociateRouteTable`, and returns the association id. Associating the same table and subnet again changes
/// nothing.
pub fn associate(
    request: &pb::AssociateRouteTableRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let table = table(request.route_table_id(), catalog)?;
    let subnet = catalog.get::<Subnet>(required("SubnetId", request.subnet_id())?)?;
    match &subnet.spec.table {
        Some(known) if known.target == table.id => Ok((known.id.clone(), None)),
        Some(known) => {
            let text = format!("{} is already associated with the route table {}.", subnet.id, known.target);
            Err(error(Ec2Error::AlreadyAssociated, text))
        }
        None => link(subnet, &table, catalog, admission),
    }
}

/// Validates `DisassociateRouteTable`.
pub fn disassociate(
    request: &pb::DisassociateRouteTableRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let id = required("AssociationId", request.association_id())?;
    if vpc_of_main_association(id, catalog).is_some() {
        return Err(ApiError::invalid(format!("cannot disassociate the main route table association {id}")));
    }
    let mut subnet = subnet_of(id, catalog)?;
    subnet.spec.table = None;
    put((), subnet, catalog)
}

/// Validates `ReplaceRouteTableAssociation` for a subnet or for a VPC's main table, and returns the new association id.
pub fn replace_association(
    request: &pb::ReplaceRouteTableAssociationRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let id = required("AssociationId", request.association_id())?;
    let table = table(request.route_table_id(), catalog)?;
    let Some(mut vpc) = vpc_of_main_association(id, catalog) else {
        return link(subnet_of(id, catalog)?, &table, catalog, admission);
    };
    check_same_vpc((&table.id, &table.spec.vpc_id), (id, &vpc.id))?;
    let id = new_id("rtbassoc", admission);
    vpc.spec.main_table = Association { id: id.clone(), target: table.id };
    Ok((id, Some(command(vec![vpc.untyped()], Vec::new(), catalog))))
}

fn link(
    mut subnet: Resource<Subnet>,
    table: &Resource<RouteTable>,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    check_same_vpc((&table.id, &table.spec.vpc_id), (&subnet.id, &subnet.spec.vpc_id))?;
    let id = new_id("rtbassoc", admission);
    subnet.spec.table = Some(Association { id: id.clone(), target: table.id.clone() });
    put(id, subnet, catalog)
}

fn table(id: &str, catalog: &Catalog<'_>) -> Result<Resource<RouteTable>, ApiError> {
    catalog.get(required("RouteTableId", id)?)
}

fn vpc_of_main_association(association: &str, catalog: &Catalog<'_>) -> Option<Resource<Vpc>> {
    catalog.all::<Vpc>().into_iter().find(|vpc| vpc.spec.main_table.id == association)
}

fn subnet_of(association: &str, catalog: &Catalog<'_>) -> Result<Resource<Subnet>, ApiError> {
    let mut subnets = catalog.view.vpcs().all::<Subnet>();
    let found = subnets.find(|(_, subnet)| subnet.table.as_ref().is_some_and(|it| it.id == association));
    let (id, _) = found.ok_or_else(|| {
        error(Ec2Error::AssociationNotFound, format!("The association ID '{association:.64}' does not exist"))
    })?;
    catalog.get(id)
}

fn requested(
    request: &pb::CreateRouteRequest,
    catalog: &Catalog<'_>,
) -> Result<(Resource<RouteTable>, Route), ApiError> {
    let table = table(request.route_table_id(), catalog)?;
    let destination = destination(request.destination_cidr_block(), request.destination_ipv6_cidr_block())?;
    let gateway =
        match (request.gateway_id(), request.nat_gateway_id(), request.egress_only_internet_gateway_id()) {
            // AWS accepts the ids of the other gateways in `GatewayId` too.
            (id, "", "") if id.starts_with("nat-") => catalog.get::<NatGateway>(id)?.id,
            (id, "", "") if id.starts_with("eigw-") => catalog.get::<EgressOnlyGateway>(id)?.id,
            (id, "", "") if !id.is_empty() => catalog.get::<InternetGateway>(id)?.id,
            ("", id, "") if !id.is_empty() => catalog.get::<NatGateway>(id)?.id,
            ("", "", id) if !id.is_empty() => catalog.get::<EgressOnlyGateway>(id)?.id,
            _ => {
                return Err(ApiError::invalid(
                    "A route needs one of GatewayId, NatGatewayId and EgressOnlyInternetGatewayId.",
                ));
            }
        };
    if gateway.starts_with("eigw-") && matches!(destination, IpRange::V4(_)) {
        return Err(ApiError::invalid(
            "A route to an egress-only internet gateway needs an IPv6 destination.",
        ));
    }
    if !is_active(catalog.view, &table.spec.vpc_id, &gateway) {
        let text =
            format!("route table {} and network gateway {gateway} belong to different networks", table.id);
        return Err(ApiError::invalid(text));
    }
    let vpc = catalog.get::<Vpc>(&table.spec.vpc_id)?.spec;
    let is_local = match destination {
        IpRange::V4(cidr) => vpc.cidrs.iter().any(|(_, own)| own.contains_block(cidr)),
        IpRange::V6(cidr) => vpc.contains_ipv6(cidr),
    };
    if is_local {
        return Err(ApiError::invalid("A route to a gateway cannot have a destination within the VPC."));
    }
    Ok((table, Route { destination, gateway }))
}

fn destination(ipv4: &str, ipv6: &str) -> Result<IpRange, ApiError> {
    match (ipv4.is_empty(), ipv6.is_empty()) {
        (false, true) => cidr(ipv4).map(IpRange::V4),
        (true, false) => super::ipv6::parse(ipv6).map(IpRange::V6),
        _ => Err(ApiError::invalid("A route needs either DestinationCidrBlock or DestinationIpv6CidrBlock.")),
    }
}

fn position(table: &Resource<RouteTable>, destination: IpRange) -> Result<usize, ApiError> {
    let found = table.spec.routes.iter().position(|route| route.destination == destination);
    found.ok_or_else(|| {
        error(
            Ec2Error::RouteNotFound,
            format!("{} has no route to a gateway with this destination.", table.id),
        )
    })
}
