//! Elastic Load Balancing: what may be asked of load balancers, and in the files beside, of what belongs to them. The texts are ELB's where it
//! has one.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use berth_proto::elb::v2 as pb;

use crate::command::Command;
use crate::core::error::{ApiError, Exception};
use crate::core::limits::RULES_PER_BALANCER;
use crate::core::page::{self, Order, Page};
use crate::core::wire::Wire;
use crate::ec2::subnet;
use crate::elbv2::address::{Audience, Pool};
use crate::elbv2::attribute::{ACCESS_LOG_GROUP, ACCESS_LOGS, PROTECTED};
use crate::elbv2::limits::{
    BALANCERS, GROUPS_PER_ACTION, GROUPS_PER_BALANCER, LISTENERS_PER_BALANCER, TARGET_GROUPS,
    TARGETS_PER_GROUP, VALUES_PER_RULE, WILDCARDS_PER_RULE,
};
use crate::elbv2::{self, LoadBalancer, Settings};
use crate::state::State;
use crate::validate::{Accepted, Admission, Decided, Listed, unsupported};

pub mod action;
pub(crate) mod condition;
mod jwt;
pub mod listener;
pub mod rule;
pub mod tag;
pub mod target;
pub mod target_group;

/// Source: ELB API, `CreateLoadBalancer.Name`.
const NAME_LENGTH: usize = 32;
/// Source: ELB API, `PageSize`.
const MOST_PER_PAGE: i32 = 400;
/// Each host address costs every proxy one socket per listener.
const HOST_ADDRESSES: usize = 16;

/// CreateLoadBalancer: its name. The same call again changes nothing.
pub fn create_balancer(
    request: &pb::CreateLoadBalancerRequest,
    view: &State,
    admission: &mut Admission,
) -> Decided<String> {
    let name = checked_name("load balancer", request.name())?;
    let is = |given: &str, expected: &[&str]| given.is_empty() || expected.contains(&given);
    if !is(request.r#type(), &["application", "network"]) {
        return Err(unsupported("A load balancer type other than application and network"));
    }
    if !is(request.scheme(), &["internet-facing", "internal"]) {
        let text = format!("Scheme '{}' must be internet-facing or internal", request.scheme());
        return Err(ApiError::invalid(text));
    }
    check_address_type(request.ip_address_type())?;
    let scheme = if request.scheme() == "internal" { "internal" } else { "internet-facing" };
    let kind = if request.r#type() == "network" { "network" } else { "application" };
    let spec = pb::LoadBalancer {
        scheme: Some(scheme.to_owned()),
        r#type: Some(kind.to_owned()),
        ip_address_type: Some("ipv4".to_owned()),
        availability_zones: zones(&request.subnets, &request.subnet_mappings, view),
        security_groups: security_groups(&request.security_groups, view)?,
        host_addresses: host_addresses(&request.host_addresses)?,
        ..pb::LoadBalancer::default()
    };
    let tables = view.elb();
    if let Some(known) = tables.balancers().find(|known| known.name == name) {
        if *known.spec == spec {
            return Ok((known.name.clone(), None));
        }
        let text = format!("A load balancer with the same name '{name}' exists, but with different settings");
        return Err(ApiError::new(Exception::DuplicateLoadBalancerName, text));
    }
    if tables.balancers().count() >= BALANCERS {
        return Err(too_many(Exception::TooManyLoadBalancers, "load balancers", BALANCERS));
    }
    let balancer = LoadBalancer {
        name: name.to_owned(),
        id: admission.ids.short(),
        created_at: admission.now,
        spec: Wire::new(spec),
        generation: 1,
        settings: Settings::tagged(tag::parse(&request.tags)?),
        address: if request.host_addresses.is_empty() {
            address(scheme, &admission.pool, view)?
        } else {
            None
        },
        ..LoadBalancer::default()
    };
    Ok((balancer.name.clone(), Some(put(balancer))))
}

/// The address that a new load balancer has to itself; nothing where operators set none aside.
fn address(scheme: &str, pool: &Pool, view: &State) -> Result<Option<Ipv4Addr>, ApiError> {
    let audience = if scheme == "internal" { Audience::Inside } else { Audience::All };
    if !pool.has(audience) {
        return Ok(None);
    }
    let free = pool.choose(audience, view.elb());
    free.map(Some).ok_or_else(|| {
        let text = "All virtual IPs for load balancers are in use: delete a load balancer, or add addresses with \
             --traffic-addresses on the controllers";
        ApiError::new(Exception::InvalidConfigurationRequest, text)
    })
}

fn host_addresses(given: &[String]) -> Result<Vec<String>, ApiError> {
    let is_valid = |text: &String| {
        text.parse::<Ipv4Addr>().is_ok_and(|one| !one.is_unspecified() && !one.is_link_local())
    };
    if given.len() <= HOST_ADDRESSES && given.iter().all(is_valid) {
        return Ok(given.to_vec());
    }
    Err(ApiError::invalid(format!("HostAddresses must be at most {HOST_ADDRESSES} IPv4 addresses of hosts")))
}

/// Each zone that a subnet is in. An id that was made elsewhere says none.
fn zones(subnets: &[String], mappings: &[pb::SubnetMapping], view: &State) -> Vec<pb::AvailabilityZone> {
    let mapped = mappings.iter().map(pb::SubnetMapping::subnet_id);
    let zone = |id: &str| {
        let mut zones = view.instances().map(|instance| instance.zone());
        let zone_name = zones.find(|zone| subnet::id("subnet", zone) == id).map(str::to_owned);
        pb::AvailabilityZone { zone_name, subnet_id: Some(id.to_owned()), ..pb::AvailabilityZone::default() }
    };
    subnets.iter().map(String::as_str).chain(mapped).map(zone).collect()
}

/// The ids of groups that somebody made: a wrong one would let everybody in.
fn security_groups(given: &[String], view: &State) -> Result<Vec<String>, ApiError> {
    let known = |reference: &String| {
        let group = view.security_group(reference).map(|group| group.id.clone());
        group.ok_or_else(|| {
            let text = format!("The security group '{reference}' does not exist");
            ApiError::new(Exception::InvalidSecurityGroup, text)
        })
    };
    given.iter().map(known).collect()
}

fn check_address_type(given: &str) -> Result<(), ApiError> {
    if ["", "ipv4"].contains(&given) {
        return Ok(());
    }
    Err(unsupported("A load balancer address type other than ipv4"))
}

/// DescribeLoadBalancers. Whoever asks for one that is not there gets none.
pub fn balancers<'a>(
    request: &pb::DescribeLoadBalancersRequest,
    view: &'a State,
) -> Listed<&'a LoadBalancer> {
    let all = || view.elb().balancers();
    let by_arn = request.load_balancer_arns.iter().map(|arn| balancer(arn, view));
    let by_name = request.names.iter().map(|name| {
        let found = all().find(|balancer| balancer.name == *name);
        let missing =
            || ApiError::new(Exception::LoadBalancerNotFound, "One or more load balancers not found");
        found.ok_or_else(missing)
    });
    let named: Vec<&LoadBalancer> = by_arn.chain(by_name).collect::<Result<_, _>>()?;
    let is_named = !request.load_balancer_arns.is_empty() || !request.names.is_empty();
    let found = if is_named { named } else { all().collect() };
    paged(found, (request.marker.as_deref(), request.page_size), |balancer| balancer.name.clone())
}

/// The load balancer of an ARN.
fn balancer<'a>(arn: &str, view: &'a State) -> Result<&'a LoadBalancer, ApiError> {
    view.elb().balancer(arn, view.scope()).ok_or_else(|| {
        ApiError::new(Exception::LoadBalancerNotFound, format!("Load balancer '{arn}' not found"))
    })
}

/// DeleteLoadBalancer. One that is not there is deleted.
pub fn delete_balancer(request: &pb::DeleteLoadBalancerRequest, view: &State) -> Decided<()> {
    let arn = request.load_balancer_arn();
    let Ok(balancer) = balancer(arn, view) else { return Ok(((), None)) };
    if balancer.attributes().flag(PROTECTED) {
        let text = format!("Load balancer '{arn}' cannot be deleted because deletion protection is enabled");
        return Err(ApiError::new(Exception::OperationNotPermitted, text));
    }
    Ok(((), Some(Command::Elb(elbv2::Command::DeleteBalancer(balancer.name.clone())))))
}

/// DescribeLoadBalancerAttributes.
pub fn balancer_attributes(
    request: &pb::DescribeLoadBalancerAttributesRequest,
    view: &State,
) -> Result<Vec<pb::Attribute>, ApiError> {
    let balancer = balancer(request.load_balancer_arn(), view)?;
    Ok(balancer.attributes().shown())
}

/// ModifyLoadBalancerAttributes: all that it has then.
pub fn modify_balancer_attributes(
    request: &pb::ModifyLoadBalancerAttributesRequest,
    view: &State,
) -> Accepted<Vec<pb::Attribute>> {
    let mut next = next(balancer(request.load_balancer_arn(), view)?);
    next.settings.attributes = next.kind().set(&next.settings.attributes, &request.attributes)?;
    check_access_log(&next, view)?;
    let shown = next.attributes().shown();
    Ok((shown, put(next)))
}

/// Where AWS has a bucket there is a log group, which has to be there.
fn check_access_log(balancer: &LoadBalancer, view: &State) -> Result<(), ApiError> {
    let (attributes, refused) = (balancer.attributes(), Exception::InvalidConfigurationRequest);
    let name = attributes.text(ACCESS_LOG_GROUP);
    if !attributes.flag(ACCESS_LOGS) || view.log_group(name).is_some() {
        return Ok(());
    }
    if name.is_empty() {
        return Err(ApiError::new(
            refused,
            format!("{ACCESS_LOGS} needs {ACCESS_LOG_GROUP}, the name of a log group"),
        ));
    }
    let text = format!(
        "Access Denied for bucket: {name}. Access logs are stored in the log group with this name, which \
         does not exist: create it with `aws logs create-log-group --log-group-name {name}`"
    );
    Err(ApiError::new(refused, text))
}

/// SetSubnets: the zones that it has then.
pub fn set_subnets(request: &pb::SetSubnetsRequest, view: &State) -> Accepted<Vec<pb::AvailabilityZone>> {
    let balancer = balancer(request.load_balancer_arn(), view)?;
    check_address_type(request.ip_address_type())?;
    let zones = zones(&request.subnets, &request.subnet_mappings, view);
    if zones.is_empty() {
        return Err(ApiError::invalid("At least one subnet must be specified"));
    }
    let spec = pb::LoadBalancer { availability_zones: zones.clone(), ..balancer.spec.to_owned_message() };
    Ok((zones, put(LoadBalancer { spec: Wire::new(spec), ..next(balancer) })))
}

/// SetSecurityGroups: the groups that it has then.
pub fn set_security_groups(request: &pb::SetSecurityGroupsRequest, view: &State) -> Accepted<Vec<String>> {
    let balancer = balancer(request.load_balancer_arn(), view)?;
    let groups = security_groups(&request.security_groups, view)?;
    let spec = pb::LoadBalancer { security_groups: groups.clone(), ..balancer.spec.to_owned_message() };
    Ok((groups, put(LoadBalancer { spec: Wire::new(spec), ..next(balancer) })))
}

/// SetIpAddressType, to the one that there is.
pub fn set_address_type(request: &pb::SetIpAddressTypeRequest, view: &State) -> Result<(), ApiError> {
    balancer(request.load_balancer_arn(), view)?;
    check_address_type(request.ip_address_type())
}

/// DescribeAccountLimits.
pub fn limits(request: &pb::DescribeAccountLimitsRequest) -> Listed<pb::Limit> {
    let limits = [
        ("application-load-balancers", BALANCERS),
        ("network-load-balancers", BALANCERS),
        ("condition-values-per-alb-rule", VALUES_PER_RULE),
        ("condition-wildcards-per-alb-rule", WILDCARDS_PER_RULE),
        ("listeners-per-application-load-balancer", LISTENERS_PER_BALANCER),
        ("rules-per-application-load-balancer", RULES_PER_BALANCER),
        ("target-groups", TARGET_GROUPS),
        ("target-groups-per-action-on-application-load-balancer", GROUPS_PER_ACTION),
        ("target-groups-per-application-load-balancer", GROUPS_PER_BALANCER),
        ("targets-per-target-group", TARGETS_PER_GROUP),
    ];
    let limit =
        |(name, most): (&str, usize)| pb::Limit { name: Some(name.to_owned()), max: Some(most.to_string()) };
    let asked = (request.marker.as_deref(), request.page_size);
    paged(limits.map(limit).to_vec(), asked, |limit| limit.name().to_owned())
}

/// A page of a list: `Marker` and `PageSize`.
fn paged<T>(
    items: Vec<T>,
    (marker, size): (Option<&str>, Option<i32>),
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    let size = size.unwrap_or(MOST_PER_PAGE);
    let allowed = usize::try_from(size).ok().filter(|_| (1..=MOST_PER_PAGE).contains(&size));
    let allowed = allowed.ok_or_else(|| {
        ApiError::invalid(format!("PageSize must be between 1 and {MOST_PER_PAGE}, is {size}"))
    })?;
    Ok(page::parse(marker, None, allowed)?.cut(items, Order::Ascending, key))
}

fn next(balancer: &LoadBalancer) -> LoadBalancer {
    LoadBalancer { generation: balancer.generation + 1, ..balancer.clone() }
}

/// The command for a load balancer that changed.
pub(crate) fn put(balancer: LoadBalancer) -> Command {
    Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer)))
}

/// The same, unless it forwards to too many target groups now.
fn put_checked(balancer: LoadBalancer) -> Result<Command, ApiError> {
    let groups: std::collections::BTreeSet<&str> = balancer.groups().collect();
    if groups.len() > GROUPS_PER_BALANCER {
        let text = format!(
            "You have reached the maximum number of unique target groups that you can associate with a load balancer of \
             type 'application': [{GROUPS_PER_BALANCER}]"
        );
        return Err(ApiError::new(Exception::TooManyUniqueTargetGroups, text));
    }
    Ok(put(balancer))
}

fn too_many(exception: Exception, what: &str, most: usize) -> ApiError {
    ApiError::new(exception, format!("You have reached the maximum number of {what}: {most}"))
}

/// Tags by their keys, which may be none.
type Tags = BTreeMap<String, String>;

fn checked_name<'a>(what: &str, name: &'a str) -> Result<&'a str, ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || char == '-';
    let is_valid = (1..=NAME_LENGTH).contains(&name.len())
        && name.chars().all(is_allowed)
        && !name.starts_with('-')
        && !name.ends_with('-')
        && !name.starts_with("internal-");
    if is_valid {
        return Ok(name);
    }
    Err(ApiError::invalid(format!(
        "The {what} name '{name}' must have 1 to {NAME_LENGTH} letters, digits and hyphens, must not begin \
         or end with a hyphen, and must not begin with 'internal-'"
    )))
}

#[cfg(test)]
pub(crate) mod tests;
