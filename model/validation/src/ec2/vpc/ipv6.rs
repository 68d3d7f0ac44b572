//! Validates requests for the IPv6 blocks of VPCs and subnets, and for egress-only internet gateways.

use berth_proto::ec2::v1 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc::{Catalog, ipv6_user};
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::ipv6::vpc_block;
use berth_types::ec2::limits::CIDRS_PER_VPC;
use berth_types::ec2::security_group::{Ipv6Block, Rule, SecurityGroup};
use berth_types::ec2::vpc::{Acl, EgressOnlyGateway, IpRange, Ipv6Association, Resource, Subnet, Vpc};

use super::{
    add, command, dependency_violation, error, find_by_client_token, limit, new, new_id, put, remove,
    required,
};
use crate::{Admission, MaybeAccepted};

/// The prefix lengths of subnets in a /56. Source: VPC user guide, "Subnet sizing for IPv6".
const SUBNET_PREFIXES: [u8; 3] = [56, 60, 64];

/// Validates `AssociateSubnetCidrBlock`, and returns the subnet id and the association.
pub fn associate_subnet(
    request: &pb::AssociateSubnetCidrBlockRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<(String, Ipv6Association)> {
    let mut subnet = catalog.get::<Subnet>(required("SubnetId", request.subnet_id())?)?;
    if let Some(cidr) = subnet.spec.ipv6_cidr() {
        return Err(error(
            Ec2Error::AlreadyAssociated,
            format!("{} already has the IPv6 block {cidr}.", subnet.id),
        ));
    }
    let given = required("Ipv6CidrBlock", request.ipv6_cidr_block())?;
    let block = subnet_block(given, &subnet.spec.vpc_id, catalog, admission)?;
    subnet.spec.ipv6.block = Some(block.clone());
    put((subnet.id.clone(), block), subnet, catalog)
}

/// Validates `DisassociateSubnetCidrBlock`, and returns the subnet id and the association.
pub fn disassociate_subnet(
    request: &pb::DisassociateSubnetCidrBlockRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<(String, Ipv6Association)> {
    let id = required("AssociationId", request.association_id())?;
    for mut subnet in catalog.all::<Subnet>() {
        let Some(block) = subnet.spec.ipv6.block.take_if(|block| block.id == id) else { continue };
        if let Some(task) = ipv6_user(catalog.view, &subnet.id) {
            return Err(dependency_violation(id, &task));
        }
        return put((subnet.id.clone(), block), subnet, catalog);
    }
    let text = format!("The subnet CIDR block association ID '{id:.64}' does not exist");
    Err(error(Ec2Error::SubnetCidrAssociationNotFound, text))
}

/// Validates `CreateEgressOnlyInternetGateway`.
pub fn create_gateway(
    request: &pb::CreateEgressOnlyInternetGatewayRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<EgressOnlyGateway>> {
    let spec = EgressOnlyGateway { vpc_id: catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id };
    let token = request.client_token();
    if let Some(gateway) = find_by_client_token(token, catalog, |it: &EgressOnlyGateway| *it == spec)? {
        return Ok((gateway, None));
    }
    add(new(spec, &request.tag_specifications, catalog, admission)?, token, catalog)
}

/// Validates `DeleteEgressOnlyInternetGateway`.
pub fn delete_gateway(
    request: &pb::DeleteEgressOnlyInternetGatewayRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let id = required("EgressOnlyInternetGatewayId", request.egress_only_internet_gateway_id())?;
    remove(vec![catalog.get::<EgressOnlyGateway>(id)?.id], catalog)
}

/// Chooses a block that no VPC of the region has.
pub(super) fn allocate(
    border_group: &str,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> Result<Ipv6Association, ApiError> {
    let region = catalog.view.scope().region.as_str();
    if !["", region].contains(&border_group) {
        return Err(ApiError::invalid(format!("The only network border group is {region}.")));
    }
    let mut number = admission.ids.short();
    while catalog.view.vpcs().all::<Vpc>().any(|(_, vpc)| vpc.contains_ipv6(vpc_block(number))) {
        number = number.wrapping_add(1);
    }
    Ok(Ipv6Association { id: new_id("vpc-cidr-assoc", admission), cidr: vpc_block(number) })
}

/// Adds a block to a VPC. As on AWS, the first one extends the default network ACL and the default outbound rule of each
/// security group to IPv6, unless they were changed.
pub(super) fn associate_vpc(
    request: &pb::AssociateVpcCidrBlockRequest,
    mut vpc: Resource<Vpc>,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<(String, String, IpRange)> {
    if !request.cidr_block().is_empty() {
        return Err(ApiError::invalid("Specify CidrBlock or AmazonProvidedIpv6CidrBlock, but not both."));
    }
    if vpc.spec.ipv6_cidrs.len() >= CIDRS_PER_VPC {
        return Err(limit("IPv6 CIDR blocks in a VPC", CIDRS_PER_VPC));
    }
    let block = allocate(request.ipv6_cidr_block_network_border_group(), catalog, admission)?;
    let subject = (vpc.id.clone(), block.id.clone(), IpRange::V6(block.cidr));
    vpc.spec.ipv6_cidrs.push(block);
    if vpc.spec.ipv6_cidrs.len() > 1 {
        return put(subject, vpc, catalog);
    }
    let mut acl = catalog.get::<Acl>(&vpc.spec.default_acl)?;
    if acl.spec == Acl::open(vpc.id.clone()) {
        acl.spec = Acl::open_dual_stack(vpc.id.clone());
    }
    let mut commands = vec![command(vec![vpc.clone().untyped(), acl.untyped()], Vec::new(), catalog)];
    for group in catalog.view.security_groups() {
        if group.vpc_id.as_ref() == Some(&vpc.id) && group.egress == [Rule::allow_all()] {
            let (egress, generation) = (vpc.spec.default_egress(), group.generation + 1);
            commands.push(Command::PutSecurityGroup(Box::new(SecurityGroup {
                egress,
                generation,
                ..group.clone()
            })));
        }
    }
    Ok((subject, Some(Command::Together(commands))))
}

pub(super) fn disassociate_vpc(
    mut vpc: Resource<Vpc>,
    at: usize,
    catalog: &Catalog<'_>,
) -> MaybeAccepted<(String, String, IpRange)> {
    let Ipv6Association { id, cidr } = vpc.spec.ipv6_cidrs.remove(at);
    match subnet_overlapping(cidr, catalog) {
        Some(subnet) => Err(dependency_violation(&id, subnet)),
        None => put((vpc.id.clone(), id, IpRange::V6(cidr)), vpc, catalog),
    }
}

/// Checks a block for a subnet of this VPC.
pub(super) fn subnet_block(
    text: &str,
    vpc_id: &str,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> Result<Ipv6Association, ApiError> {
    let cidr = parse(text)?;
    if !SUBNET_PREFIXES.contains(&cidr.prefix()) {
        return Err(error(
            Ec2Error::SubnetRange,
            format!("The CIDR '{cidr}' is invalid: its size must be /56, /60 or /64."),
        ));
    }
    if !catalog.get::<Vpc>(vpc_id)?.spec.contains_ipv6(cidr) {
        return Err(error(
            Ec2Error::SubnetRange,
            format!("The CIDR '{cidr}' is not within the VPC {vpc_id}."),
        ));
    }
    if let Some(other) = subnet_overlapping(cidr, catalog) {
        return Err(error(
            Ec2Error::SubnetConflict,
            format!("The CIDR '{cidr}' conflicts with the subnet {other}."),
        ));
    }
    Ok(Ipv6Association { id: new_id("subnet-cidr-assoc", admission), cidr })
}

pub(super) fn parse(text: &str) -> Result<Ipv6Block, ApiError> {
    text.parse().map_err(|()| ApiError::invalid(format!("'{text:.64}' is not a valid IPv6 CIDR block.")))
}

fn subnet_overlapping<'a>(cidr: Ipv6Block, catalog: &Catalog<'a>) -> Option<&'a str> {
    let mut subnets = catalog.view.vpcs().all::<Subnet>();
    subnets.find(|(_, it)| it.ipv6_cidr().is_some_and(|own| own.overlaps(cidr))).map(|(id, _)| id)
}
