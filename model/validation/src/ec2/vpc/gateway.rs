//! Validates requests for internet gateways, NAT gateways and elastic IP addresses.

use core::net::Ipv4Addr;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::limits::{ADDRESSES, NAT_ADDRESSES};
use berth_types::ec2::vpc::{Address, InternetGateway, NatAddress, NatGateway, Resource, Subnet, Vpc};

use super::{add, check_not_default, error, find_by_client_token, limit, new, one_of, put, remove, required};
use crate::{Admission, MaybeAccepted};

/// Validates `CreateInternetGateway`.
pub fn create_internet(
    request: &pb::CreateInternetGatewayRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<InternetGateway>> {
    add(new(InternetGateway { vpc_id: None }, &request.tag_specifications, catalog, admission)?, "", catalog)
}

/// Validates `DeleteInternetGateway`.
pub fn delete_internet(
    request: &pb::DeleteInternetGatewayRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let gateway = internet(request.internet_gateway_id(), catalog)?;
    check_not_default(&gateway.id)?;
    match &gateway.spec.vpc_id {
        Some(vpc) => Err(super::dependency_violation(&gateway.id, vpc)),
        None => remove(vec![gateway.id], catalog),
    }
}

/// Validates `AttachInternetGateway`. Attaching a gateway to the same VPC again changes nothing.
pub fn attach(
    request: &pb::AttachInternetGatewayRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut gateway = internet(request.internet_gateway_id(), catalog)?;
    let vpc_id = Some(catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id);
    if gateway.spec.vpc_id == vpc_id {
        return Ok(((), None));
    }
    let other = catalog.all::<InternetGateway>().into_iter().find(|other| other.spec.vpc_id == vpc_id);
    let attached = other.as_ref().unwrap_or(&gateway);
    if let Some(vpc) = &attached.spec.vpc_id {
        return Err(error(
            Ec2Error::AlreadyAssociated,
            format!("{} is already attached to {vpc}.", attached.id),
        ));
    }
    gateway.spec.vpc_id = vpc_id;
    put((), gateway, catalog)
}

/// Validates `DetachInternetGateway`.
pub fn detach(
    request: &pb::AttachInternetGatewayRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut gateway = internet(request.internet_gateway_id(), catalog)?;
    let vpc = required("VpcId", request.vpc_id())?;
    check_not_default(&gateway.id)?;
    if gateway.spec.vpc_id.take().as_deref() != Some(vpc) {
        return Err(error(
            Ec2Error::GatewayNotAttached,
            format!("{} is not attached to {vpc:.64}.", gateway.id),
        ));
    }
    put((), gateway, catalog)
}

/// Validates `CreateNatGateway`.
pub fn create_nat(
    request: &pb::CreateNatGatewayRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<NatGateway>> {
    let is_public =
        one_of("ConnectivityType", request.connectivity_type(), &["public", "private"])? == "public";
    let spec = match one_of("AvailabilityMode", request.availability_mode(), &["zonal", "regional"])? {
        "zonal" => zonal_nat(request, is_public, catalog, admission)?,
        _ if is_public => regional_nat(request, catalog, admission)?,
        _ => return Err(ApiError::invalid("A regional NAT gateway cannot be private.")),
    };
    if spec.further_addresses.len() > NAT_ADDRESSES {
        return Err(limit("addresses of a NAT gateway", NAT_ADDRESSES));
    }
    let is_same = |it: &NatGateway| NatGateway { created_at: spec.created_at, ..it.clone() } == spec;
    if let Some(gateway) = find_by_client_token(request.client_token(), catalog, is_same)? {
        return Ok((gateway, None));
    }
    for id in spec.allocation_ids() {
        if !is_public {
            return Err(ApiError::invalid("A private NAT gateway cannot have an AllocationId."));
        }
        if let Some(user) = nat_gateway_using(&catalog.get::<Address>(id)?.id, catalog) {
            let text = format!("The elastic IP address is already associated with {user}.");
            return Err(error(Ec2Error::AlreadyAssociated, text));
        }
    }
    add(new(spec, &request.tag_specifications, catalog, admission)?, request.client_token(), catalog)
}

fn zonal_nat(
    request: &pb::CreateNatGatewayRequest,
    is_public: bool,
    catalog: &Catalog<'_>,
    admission: &Admission,
) -> Result<NatGateway, ApiError> {
    let subnet = catalog.get::<Subnet>(required("SubnetId", request.subnet_id())?)?;
    if is_public {
        required("AllocationId", request.allocation_id())?;
    }
    if !request.availability_zone_addresses.is_empty() {
        return Err(ApiError::invalid("Only a regional NAT gateway can have AvailabilityZoneAddresses."));
    }
    let private_ip = |given: Option<&String>, number: usize| match given.filter(|text| !text.is_empty()) {
        // AWS reserves the first four addresses of a subnet.
        None => Ok(subnet.spec.cidr.and_then(|cidr| cidr.addresses().nth(4 + number))),
        Some(text) => {
            let is_inside = |ip: &Ipv4Addr| subnet.spec.cidr.is_none_or(|cidr| cidr.contains(*ip));
            let outside = || ApiError::invalid(format!("'{text:.64}' is not an address of {}.", subnet.id));
            text.parse().ok().filter(is_inside).map(Some).ok_or_else(outside)
        }
    };
    let (allocations, ips) = (&request.secondary_allocation_ids, &request.secondary_private_ip_addresses);
    let count = usize::try_from(request.secondary_private_ip_address_count()).unwrap_or(0);
    let secondary = |at: usize| {
        let (allocation_id, private_ip) = (allocations.get(at).cloned(), private_ip(ips.get(at), at + 1)?);
        Ok(NatAddress { allocation_id, private_ip, ..NatAddress::default() })
    };
    // One more than the limit is enough for the caller to reject the request.
    let count = count.max(allocations.len()).max(ips.len()).min(NAT_ADDRESSES + 1);
    Ok(NatGateway {
        vpc_id: subnet.spec.vpc_id.clone(),
        subnet_id: subnet.id.clone(),
        allocation_id: request.allocation_id.clone().filter(|id| !id.is_empty()),
        private_ip: private_ip(request.private_ip_address.as_ref(), 0)?,
        created_at: admission.now,
        further_addresses: (0..count).map(secondary).collect::<Result<_, ApiError>>()?,
    })
}

fn regional_nat(
    request: &pb::CreateNatGatewayRequest,
    catalog: &Catalog<'_>,
    admission: &Admission,
) -> Result<NatGateway, ApiError> {
    if !request.subnet_id().is_empty() || !request.allocation_id().is_empty() {
        let text = "A regional NAT gateway has a VpcId and AvailabilityZoneAddresses, and no SubnetId or AllocationId.";
        return Err(ApiError::invalid(text));
    }
    let addresses = request.availability_zone_addresses.iter().flat_map(|zone| {
        zone.allocation_ids.iter().map(|id| NatAddress {
            allocation_id: Some(id.clone()),
            private_ip: None,
            zone: zone.availability_zone.as_ref().map(|name| format!("{name:.64}")),
            zone_id: zone.availability_zone_id.as_ref().map(|id| format!("{id:.64}")),
        })
    });
    Ok(NatGateway {
        vpc_id: catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?.id,
        subnet_id: String::new(),
        allocation_id: None,
        private_ip: None,
        created_at: admission.now,
        further_addresses: addresses.take(NAT_ADDRESSES + 1).collect(),
    })
}

/// Validates `DeleteNatGateway`, and returns the gateway's id.
pub fn delete_nat(
    request: &pb::DeleteNatGatewayRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<String> {
    let id = catalog.get::<NatGateway>(required("NatGatewayId", request.nat_gateway_id())?)?.id;
    remove(vec![id.clone()], catalog).map(|((), command)| (id, command))
}

/// Validates `AllocateAddress`. The address is from 203.0.113.0/24, which RFC 5737 reserves for documentation.
pub fn allocate(
    request: &pb::AllocateAddressRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<Address>> {
    one_of("Domain", request.domain(), &["vpc", "standard"])?;
    let taken: Vec<Ipv4Addr> = catalog.view.vpcs().all::<Address>().map(|(_, address)| address.ip).collect();
    let all = (1..=254).map(|last| Ipv4Addr::new(203, 0, 113, last));
    let free: Vec<Ipv4Addr> = all.filter(|ip| !taken.contains(ip)).collect();
    // Pick a free address at random, so that concurrent requests rarely choose the same one.
    let at = usize::from(admission.ids.short().to_le_bytes()[0]).checked_rem(free.len());
    let ip = free[at.ok_or_else(|| limit("elastic IP addresses in a region", ADDRESSES))?];
    add(new(Address { ip }, &request.tag_specifications, catalog, admission)?, "", catalog)
}

/// Validates `ReleaseAddress`.
pub fn release(
    request: &pb::ReleaseAddressRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let id = match request.public_ip() {
        ip if !ip.is_empty() && request.allocation_id().is_empty() => by_ip(ip, catalog)?.id,
        _ => catalog.get::<Address>(required("AllocationId", request.allocation_id())?)?.id,
    };
    match nat_gateway_using(&id, catalog) {
        Some(user) => Err(error(Ec2Error::AddressInUse, format!("The address {id} is in use by {user}."))),
        None => remove(vec![id], catalog),
    }
}

/// Validates `DisassociateAddress`, which never changes anything: only NAT gateways use elastic IP addresses, and they
/// keep them until they are deleted.
pub fn disassociate(request: &pb::DisassociateAddressRequest, catalog: &Catalog<'_>) -> Result<(), ApiError> {
    let user = match request.association_id() {
        "" => {
            nat_gateway_using(&by_ip(required("AssociationId", request.public_ip())?, catalog)?.id, catalog)
        }
        id => {
            let mut gateways = catalog.view.vpcs().all::<NatGateway>().map(|(id, _)| id);
            let missing = format!("The association ID '{id:.64}' does not exist");
            let found = gateways.find(|gateway| association_id(gateway) == id);
            Some(found.ok_or_else(|| error(Ec2Error::AssociationNotFound, missing))?)
        }
    };
    user.map_or(Ok(()), |user| {
        Err(error(
            Ec2Error::OperationNotPermitted,
            format!("The address belongs to {user}. Delete the gateway."),
        ))
    })
}

/// The id of the association between a NAT gateway and its address.
pub fn association_id(nat_gateway_id: &str) -> String {
    nat_gateway_id.replacen("nat", "eipassoc", 1)
}

/// Returns the id of the NAT gateway that uses an elastic IP address.
pub fn nat_gateway_using<'a>(allocation_id: &str, catalog: &Catalog<'a>) -> Option<&'a str> {
    let mut gateways = catalog.view.vpcs().all::<NatGateway>();
    gateways.find(|(_, it)| it.allocation_ids().any(|id| id == allocation_id)).map(|(id, _)| id)
}

/// Looks up an elastic IP address by its public IP.
pub fn by_ip(ip: &str, catalog: &Catalog<'_>) -> Result<Resource<Address>, ApiError> {
    let found = catalog.all::<Address>().into_iter().find(|address| ip.parse() == Ok(address.spec.ip));
    found.ok_or_else(|| error(Ec2Error::AddressNotFound, format!("Address '{ip:.64}' not found.")))
}

fn internet(id: &str, catalog: &Catalog<'_>) -> Result<Resource<InternetGateway>, ApiError> {
    catalog.get(required("InternetGatewayId", id)?)
}
