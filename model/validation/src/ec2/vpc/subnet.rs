//! Validates subnet requests.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::vpc::{Association, Resource, Subnet, Vpc};
use berth_types::ec2::{subnet, zone};

use super::{add, error, ipv6, new, new_id, one_of, put, remove, required, set, sized_cidr};
use crate::{Admission, MaybeAccepted};

/// Validates `CreateSubnet`. A subnet of the default VPC may have any CIDR block, because templates written for AWS
/// assume that the default VPC is 172.31.0.0/16.
pub fn create(
    request: &pb::CreateSubnetRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<Subnet>> {
    let vpc = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?;
    let cidr = sized_cidr(request.cidr_block(), Ec2Error::SubnetRange)?;
    if !vpc.spec.cidrs.is_empty() && !vpc.spec.cidrs.iter().any(|(_, own)| own.contains_block(cidr)) {
        return Err(error(
            Ec2Error::SubnetRange,
            format!("The CIDR '{cidr}' is not within the VPC {}.", vpc.id),
        ));
    }
    let zone = zone_of(request.availability_zone(), request.availability_zone_id(), catalog)?;
    let zone = zone.unwrap_or_else(|| format!("{}a", catalog.view.scope().region));
    let acl = Association { id: new_id("aclassoc", admission), target: vpc.spec.default_acl };
    let mut spec = Subnet::new(vpc.id, Some(cidr), zone, acl);
    if !request.ipv6_cidr_block().is_empty() {
        spec.ipv6.block =
            Some(ipv6::subnet_block(request.ipv6_cidr_block(), &spec.vpc_id, catalog, admission)?);
    }
    let mut subnet = new(spec, &request.tag_specifications, catalog, admission)?;
    subnet.id = subnet::created_id(admission.ids.short());
    let stored = subnet.clone().untyped();
    if let Some(other) = catalog.resources().find(|other| other.conflicts_with(&stored)) {
        let text = format!("The CIDR '{cidr}' conflicts with the subnet {}.", other.id);
        return Err(error(Ec2Error::SubnetConflict, text));
    }
    add(subnet, "", catalog)
}

/// Validates `CreateDefaultSubnet`. Every zone that the API lists already has a default subnet, so the request only
/// succeeds for an unlisted zone letter (the `a` of `us-east-1a`).
pub fn create_default(
    request: &pb::CreateDefaultSubnetRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<Resource<Subnet>> {
    let zone = zone_of(request.availability_zone(), request.availability_zone_id(), catalog)?;
    let zone = catalog.zones.name_of(required("AvailabilityZone", zone.as_deref().unwrap_or_default())?);
    let known = catalog.all::<Subnet>().into_iter().find(|it| it.spec.cidr.is_none() && it.spec.zone == zone);
    match (known, catalog.zones.letter_of(&zone)) {
        (None, Some(letter)) => add(catalog.get::<Subnet>(&subnet::spare_id(letter))?, "", catalog),
        _ => Err(error(Ec2Error::DefaultSubnetExists, format!("{zone} already has a default subnet."))),
    }
}

/// Validates `DeleteSubnet`.
pub fn delete(
    request: &pb::DeleteSubnetRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    remove(vec![catalog.get::<Subnet>(required("SubnetId", request.subnet_id())?)?.id], catalog)
}

/// Validates `ModifySubnetAttribute`.
pub fn modify(
    request: &pb::ModifySubnetAttributeRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut subnet = catalog.get::<Subnet>(required("SubnetId", request.subnet_id())?)?;
    let (ipv6, assigns) = (&mut subnet.spec.ipv6, request.assign_ipv6_address_on_creation.as_ref());
    if ipv6.block.is_none() && assigns.is_some_and(pb::AttributeBooleanValue::value) {
        return Err(ApiError::invalid("AssignIpv6AddressOnCreation needs a subnet with an IPv6 CIDR block."));
    }
    set(&mut ipv6.assigns_addresses, assigns);
    set(&mut ipv6.dns64, request.enable_dns64.as_ref());
    set(&mut ipv6.dns_aaaa_record, request.enable_resource_name_dns_aaaa_record_on_launch.as_ref());
    set(&mut subnet.spec.map_public_ip, request.map_public_ip_on_launch.as_ref());
    set(&mut subnet.spec.dns_a_record, request.enable_resource_name_dns_a_record_on_launch.as_ref());
    if let Some(given) = &request.private_dns_hostname_type_on_launch {
        let kind = one_of("PrivateDnsHostnameTypeOnLaunch", given, &["ip-name", "resource-name"])?;
        kind.clone_into(&mut subnet.spec.hostname_type);
    }
    put((), subnet, catalog)
}

/// Returns the zone that a request specifies by name or by zone id.
fn zone_of(name: &str, id: &str, catalog: &Catalog<'_>) -> Result<Option<String>, ApiError> {
    let region = &catalog.view.scope().region;
    let found = match (name, id) {
        ("", "") => return Ok(None),
        (name, "") => catalog.zones.exists(name).then(|| name.to_owned()),
        ("", id) => ('a'..='z').find(|it| zone::id(*it, region) == id).map(|it| format!("{region}{it}")),
        _ => return Err(ApiError::invalid("Specify AvailabilityZone or AvailabilityZoneId, but not both.")),
    };
    found.map(Some).ok_or_else(|| {
        ApiError::invalid(format!(
            "The availability zone '{name:.128}{id:.128}' does not exist. Use {region}a, {region}b and so on, or the zone of a host."
        ))
    })
}
