//! Validates VPC requests, and holds the validation steps that all VPC resources share.

use berth_proto::ec2::v1 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc::{Catalog, default_vpc_id, dependent};
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::core::limits::SECURITY_GROUPS;
use berth_types::ec2::limits::CIDRS_PER_VPC;
use berth_types::ec2::security_group::{DEFAULT_GROUP, Peer, Rule, SecurityGroup};
use berth_types::ec2::vpc::{self, Acl, Association, Cidr, IpRange, Kind, Resource, RouteTable, Subnet, Vpc};
use ipnet::IpNet;

use super::permission::check_unused;
use super::tag;
use crate::{Admission, MaybeAccepted};

pub mod acl;
pub mod endpoint;
pub mod gateway;
pub mod ipv6;
pub mod key_pair;
pub mod prefix_list;
pub mod route;
pub mod subnet;
pub mod usage;

/// The maximum length of a client token. Source: EC2 API, `ClientToken`.
const TOKEN_LENGTH: usize = 64;
/// The allowed prefix lengths of VPCs and subnets. Source: VPC user guide.
const PREFIXES: core::ops::RangeInclusive<u8> = 16..=28;
/// The reserved IPv4 ranges: "this network", loopback, link-local, multicast and future use.
const RESERVED: [([u8; 4], u8); 4] =
    [([0, 0, 0, 0], 8), ([127, 0, 0, 0], 8), ([169, 254, 0, 0], 16), ([224, 0, 0, 0], 3)];

/// Validates `CreateVpc`, which also creates the VPC's main route table, default network ACL and default security
/// group.
pub fn create(
    request: &pb::CreateVpcRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<Resource<Vpc>> {
    let cidr = sized_cidr(request.cidr_block(), Ec2Error::VpcRange)?;
    let tenancy = one_of("InstanceTenancy", request.instance_tenancy(), &["default", "dedicated", "host"])?;
    if catalog.view.security_groups().count() >= SECURITY_GROUPS {
        return Err(limit("security groups in a region", SECURITY_GROUPS));
    }
    let border_group = request.ipv6_cidr_block_network_border_group();
    let ipv6 =
        request.amazon_provided_ipv6_cidr_block().then(|| ipv6::allocate(border_group, catalog, admission));
    let spec = Vpc {
        cidrs: vec![(new_id("vpc-cidr-assoc", admission), cidr)],
        main_table: Association { id: new_id("rtbassoc", admission), target: new_id("rtb", admission) },
        default_acl: new_id("acl", admission),
        default_group: new_id("sg", admission),
        tenancy: tenancy.to_owned(),
        dns_support: true,
        dns_hostnames: false,
        usage_metrics: false,
        ipv6_cidrs: ipv6.transpose()?.into_iter().collect(),
    };
    let vpc = new(spec, &request.tag_specifications, catalog, admission)?;
    let table = RouteTable { vpc_id: vpc.id.clone(), routes: Vec::new() };
    let table = Resource::new(vpc.spec.main_table.target.clone(), table);
    let open = if vpc.spec.ipv6_cidrs.is_empty() { Acl::open } else { Acl::open_dual_stack };
    let acl = Resource::new(vpc.spec.default_acl.clone(), open(vpc.id.clone()));
    let group = SecurityGroup {
        id: vpc.spec.default_group.clone(),
        ingress: vec![Rule { peer: Peer::Group(vpc.spec.default_group.clone()), ..Rule::allow_all() }],
        egress: vpc.spec.default_egress(),
        generation: 1,
        vpc_id: Some(vpc.id.clone()),
        ..SecurityGroup::initial_default()
    };
    let resources = command(vec![vpc.clone().untyped(), table.untyped(), acl.untyped()], Vec::new(), catalog);
    Ok((vpc, Some(Command::Together(vec![resources, Command::PutSecurityGroup(Box::new(group))]))))
}

/// Validates `DeleteVpc`.
pub fn delete(request: &pb::DeleteVpcRequest, catalog: &Catalog<'_>, _: &mut Admission) -> MaybeAccepted<()> {
    let vpc = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?;
    check_not_default(&vpc.id)?;
    let group = catalog.view.group_named(Some(&vpc.id), DEFAULT_GROUP);
    group.map(|group| check_unused(group, catalog.view)).transpose()?;
    let ((), resources) = remove(vec![vpc.id, vpc.spec.main_table.target, vpc.spec.default_acl], catalog)?;
    let group = group.map(|group| Command::DeleteSecurityGroup(group.id.clone()));
    Ok(((), Some(Command::Together(resources.into_iter().chain(group).collect()))))
}

/// Validates `ModifyVpcAttribute`.
pub fn modify(
    request: &pb::ModifyVpcAttributeRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<()> {
    let mut vpc = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?;
    set(&mut vpc.spec.dns_support, request.enable_dns_support.as_ref());
    set(&mut vpc.spec.dns_hostnames, request.enable_dns_hostnames.as_ref());
    set(&mut vpc.spec.usage_metrics, request.enable_network_address_usage_metrics.as_ref());
    put((), vpc, catalog)
}

/// Validates `AssociateVpcCidrBlock`, and returns the VPC id, the association id and the CIDR block.
pub fn associate_cidr(
    request: &pb::AssociateVpcCidrBlockRequest,
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> MaybeAccepted<(String, String, IpRange)> {
    let mut vpc = catalog.get::<Vpc>(required("VpcId", request.vpc_id())?)?;
    if vpc.id == default_vpc_id(catalog.view) {
        let text =
            "The range of the default VPC is a setting of the controllers. Create another VPC instead.";
        return Err(error(Ec2Error::OperationNotPermitted, text));
    }
    if request.amazon_provided_ipv6_cidr_block() {
        return ipv6::associate_vpc(request, vpc, catalog, admission);
    }
    let cidr = sized_cidr(request.cidr_block(), Ec2Error::VpcRange)?;
    if let Some((_, other)) = vpc.spec.cidrs.iter().find(|(_, other)| other.overlaps(cidr)) {
        return Err(error(
            Ec2Error::VpcRange,
            format!("The CIDR '{cidr}' overlaps the VPC's block {other}."),
        ));
    }
    if vpc.spec.cidrs.len() >= CIDRS_PER_VPC {
        return Err(limit("CIDR blocks in a VPC", CIDRS_PER_VPC));
    }
    let id = new_id("vpc-cidr-assoc", admission);
    vpc.spec.cidrs.push((id.clone(), cidr));
    put((vpc.id.clone(), id, IpRange::V4(cidr)), vpc, catalog)
}

/// Validates `DisassociateVpcCidrBlock`, and returns the VPC id, the association id and the CIDR block.
pub fn disassociate_cidr(
    request: &pb::DisassociateVpcCidrBlockRequest,
    catalog: &Catalog<'_>,
    _: &mut Admission,
) -> MaybeAccepted<(String, String, IpRange)> {
    let id = required("AssociationId", request.association_id())?;
    for vpc in catalog.all::<Vpc>() {
        if let Some(at) = vpc.spec.ipv6_cidrs.iter().position(|own| own.id == id) {
            return ipv6::disassociate_vpc(vpc, at, catalog);
        }
    }
    let found = catalog.all::<Vpc>().into_iter().find_map(|vpc| {
        let at = vpc.spec.cidrs.iter().position(|(own, _)| own == id)?;
        Some((vpc, at))
    });
    let (mut vpc, at) = found.ok_or_else(|| {
        let text = format!("The vpc CIDR block association ID '{id:.64}' does not exist");
        error(Ec2Error::CidrAssociationNotFound, text)
    })?;
    if at == 0 {
        let text = format!("{id} is the primary CIDR block of {} and cannot be disassociated.", vpc.id);
        return Err(error(Ec2Error::OperationNotPermitted, text));
    }
    let (id, cidr) = vpc.spec.cidrs.remove(at);
    let mut subnets = catalog.view.vpcs().all::<Subnet>().filter(|(_, subnet)| subnet.vpc_id == vpc.id);
    if let Some((subnet, _)) = subnets.find(|(_, it)| it.cidr.is_some_and(|own| cidr.contains_block(own))) {
        return Err(dependency_violation(&id, subnet));
    }
    drop(subnets);
    put((vpc.id.clone(), id, IpRange::V4(cidr)), vpc, catalog)
}

pub(super) fn new_id(prefix: &str, admission: &mut Admission) -> String {
    format!("{prefix}-0{:016x}", admission.ids.short())
}

pub(super) fn error(code: Ec2Error, message: impl Into<String>) -> ApiError {
    ApiError::new(code.into(), message.into())
}

pub(super) fn required<'a>(name: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.is_empty() {
        return Err(error(
            Ec2Error::MissingParameter,
            format!("The request must contain the parameter {name}"),
        ));
    }
    Ok(text)
}

pub(super) fn command(put: Vec<Resource>, delete: Vec<String>, catalog: &Catalog<'_>) -> Command {
    let zones = catalog.zones.actual().iter().cloned().collect();
    Command::Vpc(Box::new(vpc::Command { put, delete, zones }))
}

/// Builds a resource with a new id and the tags from its request.
fn new<T: Kind>(
    spec: T,
    tags: &[pb::TagSpecification],
    catalog: &Catalog<'_>,
    admission: &mut Admission,
) -> Result<Resource<T>, ApiError> {
    if catalog.view.vpcs().all::<T>().count() >= T::LIMIT {
        return Err(limit(&format!("resources of the type {} in a region", T::TYPE), T::LIMIT));
    }
    Ok(Resource { tags: tag::specified(tags, T::TYPE)?, ..Resource::new(new_id(T::PREFIX, admission), spec) })
}

/// Returns the resource that an earlier request with this client token created. `is_same` checks that both requests
/// have the same parameters.
fn find_by_client_token<T: Kind>(
    token: &str,
    catalog: &Catalog<'_>,
    is_same: impl Fn(&T) -> bool,
) -> Result<Option<Resource<T>>, ApiError> {
    if token.len() > TOKEN_LENGTH || token.chars().any(char::is_control) {
        return Err(ApiError::invalid(format!(
            "ClientToken can have at most {TOKEN_LENGTH} printable characters."
        )));
    }
    let same = catalog.view.vpcs().resources().filter(|it| it.client_token.as_deref() == Some(token));
    match same.filter_map(Resource::typed::<T>).next() {
        Some(other) if !is_same(&other.spec) => {
            let text = format!("The client token was used for {}, with other parameters.", other.id);
            Err(error(Ec2Error::IdempotentParameterMismatch, text))
        }
        found => Ok(found),
    }
}

/// Stores a new resource with its client token, which may be empty.
fn add<T: Kind>(resource: Resource<T>, token: &str, catalog: &Catalog<'_>) -> MaybeAccepted<Resource<T>> {
    let resource = Resource { client_token: (!token.is_empty()).then(|| token.to_owned()), ..resource };
    put(resource.clone(), resource, catalog)
}

fn put<S, T: Kind>(subject: S, resource: Resource<T>, catalog: &Catalog<'_>) -> MaybeAccepted<S> {
    Ok((subject, Some(command(vec![resource.untyped()], Vec::new(), catalog))))
}

/// Returns the command that deletes these resources, or an error if one is a default resource or has a dependent.
fn remove(ids: Vec<String>, catalog: &Catalog<'_>) -> MaybeAccepted<()> {
    for id in &ids {
        check_not_default(id)?;
        if let Some(dependent) = dependent(catalog.view, id, &ids) {
            return Err(dependency_violation(id, &dependent));
        }
    }
    Ok(((), Some(command(Vec::new(), ids, catalog))))
}

fn check_not_default(id: &str) -> Result<(), ApiError> {
    if berth_types::ec2::subnet::is_default(id) || berth_types::ec2::subnet::spare_letter(id).is_some() {
        return Err(error(
            Ec2Error::OperationNotPermitted,
            format!("{id} is a permanent part of the default VPC."),
        ));
    }
    Ok(())
}

fn check_same_vpc(one: (&str, &str), other: (&str, &str)) -> Result<(), ApiError> {
    if one.1 != other.1 {
        return Err(ApiError::invalid(format!("{} and {} belong to different networks.", one.0, other.0)));
    }
    Ok(())
}

fn dependency_violation(id: &str, dependent: &str) -> ApiError {
    let text = format!("{id} has dependencies and cannot be deleted: {dependent} uses it.");
    ApiError::new(Exception::DependencyViolation, text)
}

fn limit(what: &str, most: usize) -> ApiError {
    error(Ec2Error::ResourceLimitExceeded, format!("There can be at most {most} {what}."))
}

fn set(value: &mut bool, given: Option<&pb::AttributeBooleanValue>) {
    *value = given.and_then(|given| given.value).unwrap_or(*value);
}

/// Returns the entry of `allowed` that matches `given`, ignoring case. An empty `given` selects the first entry.
fn one_of(name: &str, given: &str, allowed: &[&'static str]) -> Result<&'static str, ApiError> {
    let found = allowed.iter().find(|value| given.is_empty() || value.eq_ignore_ascii_case(given));
    found.copied().ok_or_else(|| {
        ApiError::invalid(format!("The {name} '{given:.64}' is not supported. Use {}.", allowed.join(" or ")))
    })
}

/// Parses a CIDR block. As on AWS, host bits are cleared: `10.0.0.7/16` means `10.0.0.0/16`.
pub(super) fn cidr(text: &str) -> Result<Cidr, ApiError> {
    match berth_types::core::cidr::parse(text) {
        Some(IpNet::V4(block)) => Ok(Cidr::containing(block.addr(), block.prefix_len())),
        _ => Err(ApiError::invalid(format!("'{text:.64}' is not a valid IPv4 CIDR block."))),
    }
}

fn sized_cidr(text: &str, code: Ec2Error) -> Result<Cidr, ApiError> {
    let cidr = cidr(required("CidrBlock", text)?)?;
    if !PREFIXES.contains(&cidr.prefix()) {
        return Err(error(
            code,
            format!("The CIDR '{cidr}' is invalid: its size must be between /16 and /28."),
        ));
    }
    if RESERVED.iter().any(|(first, prefix)| Cidr::containing((*first).into(), *prefix).overlaps(cidr)) {
        return Err(error(code, format!("The CIDR '{cidr}' is invalid: these addresses are reserved.")));
    }
    Ok(cidr)
}

#[cfg(test)]
mod tests;
