//! The IAM permissions that each operation on VPCs and their resources requires.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::subnet;
use berth_state::state::State;
use berth_types::ec2::vpc::{
    Acl, Address, EgressOnlyGateway, Endpoint, InternetGateway, KeyPair, Kind, NatGateway, PrefixList,
    RouteTable, Spec, Subnet, Vpc,
};

use crate::api::authorization::resources::{arn, in_vpc};
use crate::api::authorization::{Needs, Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.any_resource(&[
        "CreateDefaultVpc",
        "CreateDefaultSubnet",
        "DescribeNetworkAcls",
        "DescribeDhcpOptions",
        "DescribeInternetGateways",
        "DescribeNatGateways",
        "DescribeEgressOnlyInternetGateways",
        "DescribeVpnGateways",
        "DescribeAddresses",
        "DescribeAddressesAttribute",
        "DescribeKeyPairs",
        "DescribeManagedPrefixLists",
        "DescribeVpcEndpoints",
        "DescribeVpcEndpointServices",
        "DescribePrefixLists",
        // This operation has no effect in Berth, so it needs no resource.
        "DisassociateAddress",
    ]);
    vpcs(operations);
    routes(operations);
    gateways(operations);
    acls(operations);
    endpoints(operations);
}

/// Returns the IAM resource with this type and id, including its tags and condition keys.
pub(super) fn resource(kind: &str, id: &str, view: &State) -> Resource {
    let tags = view.vpcs().resource(id).into_iter().flat_map(|resource| &resource.tags);
    let own = Resource::new(arn("ec2", format_args!("{kind}/{id}"), view)).tags(tags);
    if id == "*" {
        return own;
    }
    // The resources of the default VPC are not stored until they change.
    let (own, vpc_id) = match view.vpcs().resource(id).map(|resource| &resource.spec) {
        Some(
            Spec::Subnet(Subnet { vpc_id, .. })
            | Spec::RouteTable(RouteTable { vpc_id, .. })
            | Spec::Acl(Acl { vpc_id, .. }),
        ) => (own, Some(vpc_id.as_str())),
        Some(Spec::Address(address)) => (own.add_key("ec2:PublicIpAddress", Some(address.ip)), None),
        Some(Spec::KeyPair(pair)) => (own.add_key("ec2:KeyPairName", Some(&pair.name)), None),
        Some(Spec::Endpoint(it)) => (own.add_key("ec2:VpceServiceName", Some(&it.service_name)), None),
        Some(
            Spec::Vpc(_)
            | Spec::InternetGateway(_)
            | Spec::NatGateway(_)
            | Spec::EgressOnlyGateway(_)
            | Spec::PrefixList(_),
        )
        | None => (own, None),
    };
    match kind {
        "vpc" => {
            let tenancy = view.vpcs().get::<Vpc>(id).map_or("default", |vpc| &vpc.tenancy);
            in_vpc(own, Some(id), view).add_key("ec2:Tenancy", Some(tenancy))
        }
        "subnet" => in_vpc(own, vpc_id, view)
            .add_key("ec2:SubnetID", Some(id))
            .add_key("ec2:AvailabilityZone", subnet(view, id).map(|it| it.zone_name)),
        "route-table" => in_vpc(own, vpc_id, view).add_key("ec2:RouteTableID", Some(id)),
        "network-acl" => in_vpc(own, vpc_id, view).add_key("ec2:NetworkAclID", Some(id)),
        "internet-gateway" => own.add_key("ec2:InternetGatewayID", Some(id)),
        "elastic-ip" => own.add_key("ec2:AllocationId", Some(id)).add_key("ec2:Domain", Some("vpc")),
        _ => own,
    }
}

pub(super) fn requested_tags(specifications: &[pb::TagSpecification], needs: &mut Needs<'_>) {
    let tags = specifications.iter().flat_map(|specification| &specification.tags);
    needs.request_tags(tags.map(|tag| (tag.key(), tag.value())));
}

fn vpcs(operations: &mut Operations) {
    declare!(operations, CreateVpcRequest, |request, needs| new::<Vpc>(&request.tag_specifications, needs));
    declare!(
        operations,
        DeleteVpcRequest
            | DescribeVpcAttributeRequest
            | ModifyVpcAttributeRequest
            | AssociateVpcCidrBlockRequest,
        |request, needs| on::<Vpc>(request.vpc_id(), needs)
    );
    declare!(operations, DisassociateVpcCidrBlockRequest, |request, needs| {
        let id = request.association_id();
        let has_ipv6 = |vpc: &Vpc| vpc.ipv6_cidrs.iter().any(|own| own.id == id);
        on_match(|vpc: &Vpc| vpc.cidrs.iter().any(|(own, _)| own == id) || has_ipv6(vpc), needs);
    });
    declare!(operations, DisassociateSubnetCidrBlockRequest, |request, needs| {
        on_match(|it: &Subnet| it.ipv6.block.iter().any(|own| own.id == request.association_id()), needs);
    });
    declare!(operations, CreateSubnetRequest, |request, needs| {
        new::<Subnet>(&request.tag_specifications, needs);
        on::<Vpc>(request.vpc_id(), needs);
    });
    declare!(
        operations,
        DeleteSubnetRequest | ModifySubnetAttributeRequest | AssociateSubnetCidrBlockRequest,
        |request, needs| {
            on::<Subnet>(request.subnet_id(), needs);
        }
    );
}

fn routes(operations: &mut Operations) {
    declare!(operations, CreateRouteTableRequest, |request, needs| {
        new::<RouteTable>(&request.tag_specifications, needs);
        on::<Vpc>(request.vpc_id(), needs);
    });
    declare!(
        operations,
        DeleteRouteTableRequest | CreateRouteRequest | DeleteRouteRequest,
        |request, needs| {
            on::<RouteTable>(request.route_table_id(), needs);
        }
    );
    operations.add::<pb::CreateRouteRequest>("ReplaceRoute", |request, needs| {
        on::<RouteTable>(request.route_table_id(), needs);
    });
    declare!(operations, AssociateRouteTableRequest, |request, needs| {
        on::<RouteTable>(request.route_table_id(), needs);
        on::<Subnet>(request.subnet_id(), needs);
    });
    declare!(operations, DisassociateRouteTableRequest, |request, needs| {
        association(request.association_id(), needs);
    });
    declare!(operations, ReplaceRouteTableAssociationRequest, |request, needs| {
        on::<RouteTable>(request.route_table_id(), needs);
        association(request.association_id(), needs);
    });
}

fn gateways(operations: &mut Operations) {
    declare!(operations, CreateInternetGatewayRequest, |request, needs| {
        new::<InternetGateway>(&request.tag_specifications, needs);
    });
    declare!(operations, DeleteInternetGatewayRequest, |request, needs| {
        on::<InternetGateway>(request.internet_gateway_id(), needs);
    });
    for name in ["AttachInternetGateway", "DetachInternetGateway"] {
        operations.add::<pb::AttachInternetGatewayRequest>(name, |request, needs| {
            on::<InternetGateway>(request.internet_gateway_id(), needs);
            on::<Vpc>(request.vpc_id(), needs);
        });
    }
    declare!(operations, CreateEgressOnlyInternetGatewayRequest, |request, needs| {
        new::<EgressOnlyGateway>(&request.tag_specifications, needs);
        on::<Vpc>(request.vpc_id(), needs);
    });
    declare!(operations, DeleteEgressOnlyInternetGatewayRequest, |request, needs| {
        on::<EgressOnlyGateway>(request.egress_only_internet_gateway_id(), needs);
    });
    declare!(operations, CreateNatGatewayRequest, |request, needs| {
        new::<NatGateway>(&request.tag_specifications, needs);
        if request.availability_mode() == "regional" {
            on::<Vpc>(request.vpc_id(), needs);
        } else {
            on::<Subnet>(request.subnet_id(), needs);
        }
        let of_zones = request.availability_zone_addresses.iter().flat_map(|zone| &zone.allocation_ids);
        let ids = request.allocation_id.iter().chain(&request.secondary_allocation_ids).chain(of_zones);
        ids.for_each(|id| on::<Address>(id, needs));
    });
    declare!(operations, DeleteNatGatewayRequest, |request, needs| {
        on::<NatGateway>(request.nat_gateway_id(), needs);
    });
    declare!(operations, CreateManagedPrefixListRequest, |request, needs| {
        new::<PrefixList>(&request.tag_specifications, needs);
    });
    declare!(
        operations,
        ModifyManagedPrefixListRequest | DeleteManagedPrefixListRequest | GetManagedPrefixListEntriesRequest,
        |request, needs| on::<PrefixList>(request.prefix_list_id(), needs)
    );
    declare!(operations, ImportKeyPairRequest, |request, needs| {
        new::<KeyPair>(&request.tag_specifications, needs);
    });
    declare!(operations, DeleteKeyPairRequest, |request, needs| match request.key_pair_id() {
        "" => on_match(|pair: &KeyPair| pair.name == request.key_name(), needs),
        id => on::<KeyPair>(id, needs),
    });
    declare!(operations, AllocateAddressRequest, |request, needs| {
        new::<Address>(&request.tag_specifications, needs);
    });
    declare!(operations, ReleaseAddressRequest, |request, needs| match request.allocation_id() {
        "" => on_match(|address: &Address| request.public_ip().parse() == Ok(address.ip), needs),
        id => on::<Address>(id, needs),
    });
}

fn acls(operations: &mut Operations) {
    declare!(operations, CreateNetworkAclRequest, |request, needs| {
        new::<Acl>(&request.tag_specifications, needs);
        on::<Vpc>(request.vpc_id(), needs);
    });
    declare!(
        operations,
        DeleteNetworkAclRequest | CreateNetworkAclEntryRequest | DeleteNetworkAclEntryRequest,
        |request, needs| on::<Acl>(request.network_acl_id(), needs)
    );
    operations.add::<pb::CreateNetworkAclEntryRequest>("ReplaceNetworkAclEntry", |request, needs| {
        on::<Acl>(request.network_acl_id(), needs);
    });
    declare!(operations, ReplaceNetworkAclAssociationRequest, |request, needs| {
        on::<Acl>(request.network_acl_id(), needs);
        on_match(|subnet: &Subnet| subnet.acl.id == request.association_id(), needs);
    });
}

fn endpoints(operations: &mut Operations) {
    declare!(operations, CreateVpcEndpointRequest, |request, needs| {
        needs.add_key("ec2:VpceServiceName", request.service_name.as_ref());
        new::<Endpoint>(&request.tag_specifications, needs);
        on::<Vpc>(request.vpc_id(), needs);
    });
    declare!(operations, ModifyVpcEndpointRequest, |request, needs| {
        on::<Endpoint>(request.vpc_endpoint_id(), needs);
    });
    declare!(operations, DeleteVpcEndpointsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.vpc_endpoint_ids, |id| resource(Endpoint::TYPE, id, view));
    });
}

fn on<T: Kind>(id: &str, needs: &mut Needs<'_>) {
    needs.on(resource(T::TYPE, id, needs.view));
}

/// Authorises the operation on the VPC resource that matches the predicate `is_meant`. The id in the ARN is `*` if no
/// resource matches.
fn on_match<T: Kind>(is_meant: impl Fn(&T) -> bool, needs: &mut Needs<'_>) {
    let view = needs.view;
    on::<T>(view.vpcs().all::<T>().find(|(_, spec)| is_meant(spec)).map_or("*", |(id, _)| id), needs);
}

fn new<T: Kind>(tags: &[pb::TagSpecification], needs: &mut Needs<'_>) {
    requested_tags(tags, needs);
    on::<T>("*", needs);
}

/// Authorises the operation on the route table of an association, and on its subnet if it has one.
fn association(id: &str, needs: &mut Needs<'_>) {
    let view = needs.view;
    let of_subnets = view.vpcs().all::<Subnet>().filter_map(|(id, it)| Some((Some(id), it.table.as_ref()?)));
    let of_vpcs = view.vpcs().all::<Vpc>().map(|(_, vpc)| (None, &vpc.main_table));
    let found = of_subnets.chain(of_vpcs).find(|(_, association)| association.id == id);
    on::<RouteTable>(found.map_or("*", |(_, association)| &association.target), needs);
    found.and_then(|(subnet, _)| subnet).into_iter().for_each(|id| on::<Subnet>(id, needs));
}
