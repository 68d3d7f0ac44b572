//! Validates Elastic Load Balancing requests for load balancers. The submodules cover listeners, rules, target groups
//! and the other resources. Error messages match AWS's where AWS has one.

use core::net::{IpAddr, Ipv4Addr};
use std::collections::BTreeMap;

use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::subnet::zone_name;
use berth_state::ec2::view::zone::Zones;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::limits::RULES_PER_BALANCER;
use berth_types::core::page::{self, Order, Page};
use berth_types::core::wire::Wire;
use berth_types::elbv2::address::{Audience, Pool};
use berth_types::elbv2::attribute::DELETION_PROTECTION;
use berth_types::elbv2::limits::{
    BALANCERS, GROUPS_PER_ACTION, GROUPS_PER_BALANCER, LISTENERS_PER_BALANCER, TARGET_GROUPS,
    TARGETS_PER_GROUP, VALUES_PER_RULE, WILDCARDS_PER_RULE,
};
use berth_types::elbv2::log::{self, Log};
use berth_types::elbv2::{self, LoadBalancer, Settings};

use crate::ec2::vpc::usage;
use crate::{Accepted, Admission, ListResult, MaybeAccepted, unsupported};

pub mod action;
pub mod address_type;
pub mod capacity;
pub mod classic;
pub(crate) mod condition;
mod jwt;
pub mod listener;
pub mod login;
pub mod rule;
pub mod tag;
pub mod target;
pub mod target_group;
pub mod trust_store;

/// The maximum length of a load balancer or target group name. Source: ELB API, `CreateLoadBalancer.Name`.
const NAME_LENGTH: usize = 32;
/// The maximum and default page size. Source: ELB API, `PageSize`.
const MAX_PAGE_SIZE: i32 = 400;
/// The maximum number of host addresses of a load balancer. Each address costs every proxy one socket per listener.
const HOST_ADDRESSES: usize = 16;

/// Validates CreateLoadBalancer, and returns the load balancer's name. Repeating the request changes nothing.
pub fn create_balancer(
    request: &pb::CreateLoadBalancerRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let name = checked_name("load balancer", request.name())?;
    if name.starts_with("internal-") {
        return Err(ApiError::invalid(format!(
            "The load balancer name '{name}' must not begin with 'internal-'"
        )));
    }
    check_choice("load balancer type", request.r#type(), &["application", "network"], &["gateway"])?;
    check_choice("scheme", request.scheme(), &["internet-facing", "internal"], &[])?;
    let scheme = if request.scheme() == "internal" { "internal" } else { "internet-facing" };
    let kind = if request.r#type() == "network" { "network" } else { "application" };
    let spec = pb::LoadBalancer {
        scheme: Some(scheme.to_owned()),
        r#type: Some(kind.to_owned()),
        ip_address_type: Some("ipv4".to_owned()),
        availability_zones: with_addresses(
            zones(&request.subnets, &request.subnet_mappings, view),
            &request.subnet_mappings,
        )?,
        security_groups: security_groups(&request.security_groups, view)?,
        host_addresses: host_addresses(&request.host_addresses)?,
        ..pb::LoadBalancer::default()
    };
    let given = (request.ip_address_type(), request.enable_prefix_for_ipv6_source_nat());
    let spec = address_type::with_type(in_vpc(spec, view)?, given, admission)?;
    let tables = view.elb();
    if let Some(known) = tables.balancers().find(|known| known.name == name) {
        if without_zone_names(known.spec.to_owned_message()) == without_zone_names(spec) {
            return Ok((known.name.clone(), None));
        }
        let text = format!("A load balancer with the same name '{name}' exists, but with different settings");
        return Err(ApiError::new(Exception::DuplicateLoadBalancerName, text));
    }
    if tables.balancers().count() >= BALANCERS {
        return Err(too_many(Exception::TooManyLoadBalancers, "load balancers", BALANCERS));
    }
    let mut balancer = LoadBalancer {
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
    balancer.address_v6 = address_type::virtual_ip(&balancer, view, admission)?;
    Ok((balancer.name.clone(), Some(put(balancer))))
}

/// Allocates a virtual IP for a new load balancer. Returns `None` if the operator has configured no addresses for its
/// scheme.
fn address(scheme: &str, pool: &Pool, view: &State) -> Result<Option<Ipv4Addr>, ApiError> {
    let audience = if scheme == "internal" { Audience::Internal } else { Audience::All };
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
    let parse = |text: &String| {
        text.parse::<IpAddr>().ok().filter(|it| address_type::is_host_address(*it)).map(|it| it.to_string())
    };
    let parsed: Option<Vec<String>> = given.iter().map(parse).collect();
    parsed.filter(|all| all.len() <= HOST_ADDRESSES).ok_or_else(|| {
        ApiError::invalid(format!("HostAddresses must be at most {HOST_ADDRESSES} IP addresses of hosts"))
    })
}

/// Returns the availability zone of each subnet. A subnet id that Berth did not create has no zone name.
fn zones(subnets: &[String], mappings: &[pb::SubnetMapping], view: &State) -> Vec<pb::AvailabilityZone> {
    let all = Zones::new(view, &view.asg().drivers);
    let mapped = mappings.iter().map(pb::SubnetMapping::subnet_id);
    let zone = |id: &str| {
        let zone_name = zone_name(view, id).map(|name| all.name_of(&name));
        pb::AvailabilityZone { zone_name, subnet_id: Some(id.to_owned()), ..pb::AvailabilityZone::default() }
    };
    subnets.iter().map(String::as_str).chain(mapped).map(zone).collect()
}

/// Clears the zone names so that the settings of two load balancers can be compared. An earlier Berth release may have
/// stored a different zone name for the same subnet.
fn without_zone_names(mut spec: pb::LoadBalancer) -> pb::LoadBalancer {
    spec.availability_zones.iter_mut().for_each(|zone| zone.zone_name = None);
    spec
}

/// Sets `vpc_id` to the VPC of the load balancer's subnets. It stays unset for the default VPC.
fn in_vpc(spec: pb::LoadBalancer, view: &State) -> Result<pb::LoadBalancer, ApiError> {
    let subnets = spec.availability_zones.iter().map(pb::AvailabilityZone::subnet_id);
    Ok(pb::LoadBalancer { vpc_id: usage::check(subnets, &spec.security_groups, view)?, ..spec })
}

/// Resolves security group references to ids. An unknown group is an error, because ignoring it would leave the load
/// balancer open to all clients.
fn security_groups(given: &[String], view: &State) -> Result<Vec<String>, ApiError> {
    let known = |reference: &String| {
        let group = view.group_or_default(reference).map(|group| group.id.clone());
        group.ok_or_else(|| {
            let text = format!("The security group '{reference}' does not exist");
            ApiError::new(Exception::InvalidSecurityGroup, text)
        })
    };
    given.iter().map(known).collect()
}

/// Checks an optional enum value. A value in `only_on_aws` is reported as unsupported, and any other unknown value as
/// invalid.
fn check_choice(what: &str, given: &str, supported: &[&str], only_on_aws: &[&str]) -> Result<(), ApiError> {
    if given.is_empty() || supported.contains(&given) {
        Ok(())
    } else if only_on_aws.contains(&given) {
        Err(unsupported(&format!("The {what} {given}")))
    } else {
        Err(ApiError::invalid(format!("The {what} '{given}' must be one of {}", supported.join(", "))))
    }
}

/// Records the Elastic IP of each subnet mapping, which has no effect. Berth chooses a load balancer's address itself.
fn with_addresses(
    mut zones: Vec<pb::AvailabilityZone>,
    mappings: &[pb::SubnetMapping],
) -> Result<Vec<pb::AvailabilityZone>, ApiError> {
    for mapping in mappings {
        if !mapping.private_ipv4_address().is_empty() || !mapping.ipv6_address().is_empty() {
            return Err(unsupported("A subnet mapping with PrivateIPv4Address or IPv6Address"));
        }
        if !["", "auto_assigned"].contains(&mapping.source_nat_ipv6_prefix()) {
            return Err(unsupported("A SourceNatIpv6Prefix other than auto_assigned"));
        }
        let zone = zones.iter_mut().find(|zone| zone.subnet_id() == mapping.subnet_id());
        if let Some(zone) = zone.filter(|_| !mapping.allocation_id().is_empty()) {
            let allocation_id = mapping.allocation_id.clone();
            zone.load_balancer_addresses =
                vec![pb::LoadBalancerAddress { allocation_id, ..Default::default() }];
        }
    }
    Ok(zones)
}

/// Validates DescribeLoadBalancers, and returns a page of load balancers. Fails if any requested load balancer does not
/// exist.
pub fn balancers<'a>(
    request: &pb::DescribeLoadBalancersRequest,
    view: &'a State,
) -> ListResult<&'a LoadBalancer> {
    let all = || view.elb().balancers().filter(|balancer| balancer.classic.is_none());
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

/// Looks up a load balancer by its ARN. Classic Load Balancers are treated as not found.
fn balancer<'a>(arn: &str, view: &'a State) -> Result<&'a LoadBalancer, ApiError> {
    view.elb().balancer(arn, view.scope()).filter(|balancer| balancer.classic.is_none()).ok_or_else(|| {
        ApiError::new(Exception::LoadBalancerNotFound, format!("Load balancer '{arn}' not found"))
    })
}

/// Validates DeleteLoadBalancer. Deleting a load balancer that does not exist succeeds.
pub fn delete_balancer(request: &pb::DeleteLoadBalancerRequest, view: &State) -> MaybeAccepted<()> {
    let arn = request.load_balancer_arn();
    let Ok(balancer) = balancer(arn, view) else { return Ok(((), None)) };
    if balancer.attributes().flag(DELETION_PROTECTION) {
        let text = format!("Load balancer '{arn}' cannot be deleted because deletion protection is enabled");
        return Err(ApiError::new(Exception::OperationNotPermitted, text));
    }
    Ok(((), Some(Command::Elb(elbv2::Command::DeleteBalancer(balancer.name.clone())))))
}

/// Returns the result of DescribeLoadBalancerAttributes.
pub fn balancer_attributes(
    request: &pb::DescribeLoadBalancerAttributesRequest,
    view: &State,
) -> Result<Vec<pb::Attribute>, ApiError> {
    let balancer = balancer(request.load_balancer_arn(), view)?;
    Ok(balancer.attributes().to_api())
}

/// Validates ModifyLoadBalancerAttributes, and returns all of the load balancer's attributes after the change.
pub fn modify_balancer_attributes(
    request: &pb::ModifyLoadBalancerAttributesRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<Vec<pb::Attribute>> {
    let mut next = next_generation(balancer(request.load_balancer_arn(), view)?);
    next.settings.attributes = next.kind().set(&next.settings.attributes, &request.attributes)?;
    let (shown, mut commands) = (next.attributes().to_api(), log_groups(&next, view, admission)?);
    if commands.is_empty() {
        return Ok((shown, put(next)));
    }
    commands.push(put(next));
    Ok((shown, Command::Together(commands)))
}

/// Returns the commands that create a load balancer's log groups. Stacks written for AWS create only the S3 bucket of
/// the same name, so a log group may be missing.
fn log_groups(
    balancer: &LoadBalancer,
    view: &State,
    admission: &mut Admission,
) -> Result<Vec<Command>, ApiError> {
    let wanted =
        [log::ACCESS, log::CONNECTIONS].into_iter().filter_map(|log| Some((log.group_of(balancer)?, log)));
    let missing: BTreeMap<&str, Log> = wanted.filter(|(name, _)| view.log_group(name).is_none()).collect();
    missing.into_iter().map(|(name, log)| log_group(name, log, view, admission)).collect()
}

fn log_group(name: &str, log: Log, view: &State, admission: &mut Admission) -> Result<Command, ApiError> {
    let refused = Exception::InvalidConfigurationRequest;
    if admission.installation.s3().bucket(name).is_ok() {
        return crate::logs::create_for_container(name, view, admission).map(|((), create)| create);
    }
    if name.is_empty() {
        return Err(ApiError::new(
            refused,
            format!("{} needs {}, the name of a log group", log.enabled, log.group),
        ));
    }
    let text = format!(
        "Access Denied for bucket: {name}. Access logs are stored in the log group with this name, which \
         does not exist: create it with `aws logs create-log-group --log-group-name {name}`"
    );
    Err(ApiError::new(refused, text))
}

/// Validates SetSubnets.
pub fn set_subnets(
    request: &pb::SetSubnetsRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::SetSubnetsResponse> {
    let known = balancer(request.load_balancer_arn(), view)?;
    let given = (request.ip_address_type(), request.enable_prefix_for_ipv6_source_nat());
    let next = address_type::change(known, given, view, admission)?;
    let (availability_zones, command) = replace_subnets(&next, request, view)?;
    let pb::LoadBalancer { ip_address_type, enable_prefix_for_ipv6_source_nat, .. } =
        next.spec.to_owned_message();
    Ok((
        pb::SetSubnetsResponse { availability_zones, ip_address_type, enable_prefix_for_ipv6_source_nat },
        command,
    ))
}

fn replace_subnets(
    balancer: &LoadBalancer,
    request: &pb::SetSubnetsRequest,
    view: &State,
) -> Accepted<Vec<pb::AvailabilityZone>> {
    let zones =
        with_addresses(zones(&request.subnets, &request.subnet_mappings, view), &request.subnet_mappings)?;
    if zones.is_empty() {
        return Err(ApiError::invalid("At least one subnet must be specified"));
    }
    let spec = pb::LoadBalancer { availability_zones: zones.clone(), ..balancer.spec.to_owned_message() };
    let spec = in_vpc(spec, view)?;
    if spec.vpc_id != balancer.spec.vpc_id {
        return Err(ApiError::invalid("A load balancer cannot move to subnets of another VPC"));
    }
    Ok((zones, put(LoadBalancer { spec: Wire::new(spec), ..next_generation(balancer) })))
}

/// Validates SetSecurityGroups, and returns the ids of the load balancer's new security groups.
pub fn set_security_groups(request: &pb::SetSecurityGroupsRequest, view: &State) -> Accepted<Vec<String>> {
    let mut balancer = balancer(request.load_balancer_arn(), view)?.clone();
    let enforce = request.enforce_security_group_inbound_rules_on_private_link_traffic();
    check_choice("PrivateLink enforcement", enforce, &["on", "off"], &[])?;
    if !enforce.is_empty() {
        let mut spec = balancer.spec.to_owned_message();
        spec.enforce_security_group_inbound_rules_on_private_link_traffic = Some(enforce.to_owned());
        balancer.spec = Wire::new(spec);
    }
    replace_security_groups(&balancer, request, view)
}

fn replace_security_groups(
    balancer: &LoadBalancer,
    request: &pb::SetSecurityGroupsRequest,
    view: &State,
) -> Accepted<Vec<String>> {
    let groups = security_groups(&request.security_groups, view)?;
    let spec = pb::LoadBalancer { security_groups: groups.clone(), ..balancer.spec.to_owned_message() };
    Ok((groups, put(LoadBalancer { spec: Wire::new(in_vpc(spec, view)?), ..next_generation(balancer) })))
}

/// Returns the result of DescribeAccountLimits.
pub fn limits(request: &pb::DescribeAccountLimitsRequest) -> ListResult<pb::Limit> {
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
    let requested = (request.marker.as_deref(), request.page_size);
    paged(limits.map(limit).to_vec(), requested, |limit| limit.name().to_owned())
}

/// Returns the page of `items` that a request's `Marker` and `PageSize` select.
fn paged<T>(
    items: Vec<T>,
    (marker, size): (Option<&str>, Option<i32>),
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    let size = size.unwrap_or(MAX_PAGE_SIZE);
    let allowed = usize::try_from(size).ok().filter(|_| (1..=MAX_PAGE_SIZE).contains(&size));
    let allowed = allowed.ok_or_else(|| {
        ApiError::invalid(format!("PageSize must be between 1 and {MAX_PAGE_SIZE}, is {size}"))
    })?;
    Ok(page::parse(marker, None, allowed)?.paginate(items, Order::Ascending, key))
}

fn next_generation(balancer: &LoadBalancer) -> LoadBalancer {
    LoadBalancer { generation: balancer.generation + 1, ..balancer.clone() }
}

/// Returns the command that stores a new or changed load balancer.
pub(crate) fn put(balancer: LoadBalancer) -> Command {
    Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer)))
}

/// Returns the command that stores a load balancer, after checking its logins and target groups.
fn put_checked(balancer: LoadBalancer, view: &State) -> Result<Command, ApiError> {
    address_type::check_groups(&balancer, view)?;
    for listener in balancer.listeners.iter().filter(|listener| listener.logins().next().is_some()) {
        login::check_protocol(listener.spec.protocol())?;
    }
    let groups: std::collections::BTreeSet<&str> = balancer.groups().collect();
    if groups.len() > GROUPS_PER_BALANCER + gateway_allowance(&balancer, view) {
        let text = format!(
            "You have reached the maximum number of unique target groups that you can associate with a load balancer of \
             type 'application': [{GROUPS_PER_BALANCER}]"
        );
        return Err(ApiError::new(Exception::TooManyUniqueTargetGroups, text));
    }
    Ok(put(balancer))
}

/// Returns how many rules, and how many target groups, the routes of a gateway have on its load balancer. They count against
/// the gateway's limit instead of the load balancer's.
fn gateway_allowance(balancer: &LoadBalancer, view: &State) -> usize {
    let arn = Some(balancer.arn(view.scope()));
    let gateway = view.gateways().gateways().find(|gateway| gateway.balancer == arn);
    gateway.map_or(0, |gateway| {
        2 * view.gateways().routes().filter(|(_, route)| route.gateway == gateway.name).count()
    })
}

fn too_many(exception: Exception, what: &str, most: usize) -> ApiError {
    ApiError::new(exception, format!("You have reached the maximum number of {what}: {most}"))
}

/// A map from tag keys to values, which may be empty.
type Tags = BTreeMap<String, String>;

fn checked_name<'a>(what: &str, name: &'a str) -> Result<&'a str, ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || char == '-';
    let is_valid = (1..=NAME_LENGTH).contains(&name.len())
        && name.chars().all(is_allowed)
        && !name.starts_with('-')
        && !name.ends_with('-');
    if is_valid {
        return Ok(name);
    }
    Err(ApiError::invalid(format!(
        "The {what} name '{name}' must have 1 to {NAME_LENGTH} letters, digits and hyphens, and must not begin \
         or end with a hyphen"
    )))
}

#[cfg(test)]
pub(crate) mod tests;
