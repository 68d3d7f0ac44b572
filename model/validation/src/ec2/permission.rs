//! Validates the EC2 API's security group requests. An EC2 permission expands to one rule for each of its peers.

use std::borrow::Cow;

use berth_proto::admin::v1 as admin;
use berth_proto::ec2::v1 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc::vpc;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::ec2::security_group::{DEFAULT_GROUP, Direction, Icmp, Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::{Endpoint, Kind, Vpc};

use super::vpc::endpoint::{GATEWAY_SERVICES, prefix_list_id, service_name};
use super::vpc::error;
use super::{add_rule, checked_text, new_group, tag};
use crate::{Accepted, Admission};

/// EC2's value for all ports, all ICMP types or all ICMP codes.
const ALL: i32 = -1;

/// Validates `CreateSecurityGroup`, and returns the new group's id.
pub fn create_group(
    request: &pb::CreateSecurityGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let given = request.vpc_id.as_deref().map(|id| vpc(view, id).ok_or_else(|| Vpc::missing(id)));
    let vpc_id = given.transpose()?.filter(|vpc| !vpc.is_default).map(|vpc| vpc.id);
    if request.description().is_empty() {
        return Err(ApiError::invalid("The request must contain the parameter GroupDescription"));
    }
    let tags = tag::specified(&request.tag_specifications, "security-group")?;
    let requested = admin::CreateSecurityGroupRequest {
        name: request.group_name().to_owned(),
        description: request.description().to_owned(),
        ..Default::default()
    };
    let group = new_group(&requested, vpc_id, view, admission)
        .map_err(|rejection| as_ec2(rejection, Exception::ResourceExists, Exception::GroupDuplicate))?;
    Ok((group.id.clone(), store(SecurityGroup { tags, ..group }, view)))
}

/// Validates `DeleteSecurityGroup`, and returns the group's id.
pub fn delete_group(request: &pb::DeleteSecurityGroupRequest, view: &State) -> Accepted<String> {
    let group = find_group(request.group_id.as_deref(), request.group_name.as_deref(), view)?;
    check_deletable(&group)?;
    check_unused(&group, view)?;
    Ok((group.id.clone(), Command::DeleteSecurityGroup(group.id.clone())))
}

/// Validates `AuthorizeSecurityGroupIngress` or `AuthorizeSecurityGroupEgress`, and returns the group's id and the
/// added rules.
pub fn authorize(
    request: &pb::ChangeRulesRequest,
    direction: Direction,
    view: &State,
) -> Accepted<(String, Vec<Rule>)> {
    let mut group =
        find_group(request.group_id.as_deref(), request.group_name.as_deref(), view)?.into_owned();
    if !request.rule_ids.is_empty() {
        return Err(ApiError::invalid("The parameter SecurityGroupRuleId is not recognized"));
    }
    let tags = tag::specified(&request.tag_specifications, "security-group-rule")?;
    let before = group.rules_mut(direction).len();
    for rule in rules(&permissions(request), &group, view)? {
        add_rule(&mut group, direction, Rule { tags: tags.clone(), ..rule }).map_err(|rejection| {
            as_ec2(rejection, Exception::ResourceExists, Exception::PermissionDuplicate)
        })?;
    }
    let added = group.rules_mut(direction)[before..].to_vec();
    Ok(((group.id.clone(), added), store(group, view)))
}

/// Validates `RevokeSecurityGroupIngress` or `RevokeSecurityGroupEgress`.
pub fn revoke(request: &pb::ChangeRulesRequest, direction: Direction, view: &State) -> Accepted<()> {
    let mut group =
        find_group(request.group_id.as_deref(), request.group_name.as_deref(), view)?.into_owned();
    if request.rule_ids.is_empty() {
        for rule in rules(&permissions(request), &group, view)? {
            let at = position(group.rules_mut(direction), &rule)?;
            group.rules_mut(direction).remove(at);
        }
    }
    for id in &request.rule_ids {
        let (_, at) = by_id(&group, id, Some(direction))?;
        group.rules_mut(direction).remove(at);
    }
    Ok(((), store(group, view)))
}

/// Validates `ModifySecurityGroupRules`. A modified rule keeps its id and its tags.
pub fn modify(request: &pb::ModifySecurityGroupRulesRequest, view: &State) -> Accepted<()> {
    let mut group = find_group(Some(request.group_id()), None, view)?.into_owned();
    for update in &request.security_group_rules {
        let id = update.security_group_rule_id();
        let (direction, at) = by_id(&group, id, None)?;
        let given = update.security_group_rule.clone().unwrap_or_default();
        let peers = [&given.cidr_ipv4, &given.cidr_ipv6, &given.prefix_list_id, &given.referenced_group_id];
        let peer = match peers.map(|peer| peer.as_deref().filter(|text| !text.is_empty())) {
            [Some(cidr), None, None, None] | [None, Some(cidr), None, None] => addresses(cidr)?,
            [None, None, Some(id), None] => prefix_list(id, view)?,
            [None, None, None, Some(id)] => other_group(Some(id), None, &group, view)?,
            _ => {
                return Err(ApiError::invalid(
                    "A rule needs exactly one CIDR block, prefix list or security group.",
                ));
            }
        };
        let mut rule = parse_protocol_and_ports(given.ip_protocol(), given.from_port, given.to_port)?;
        (rule.peer, rule.description) = (peer, checked_text("rule", given.description())?.to_owned());
        rule.id = (group.rule_id(direction, &rule) != id).then(|| id.to_owned());
        let rules = group.rules_mut(direction);
        rule.tags = std::mem::take(&mut rules[at].tags);
        rules[at] = rule;
    }
    for rules in [&group.ingress, &group.egress] {
        let is_repeated =
            |(at, rule): &(usize, &Rule)| rules[..*at].iter().any(|other| other.allows_same_traffic(rule));
        if let Some((_, rule)) = rules.iter().enumerate().find(is_repeated) {
            let text = format!("the specified rule \"{rule}\" already exists");
            return Err(ApiError::new(Exception::PermissionDuplicate, text));
        }
    }
    Ok(((), store(group, view)))
}

/// Validates `UpdateSecurityGroupRuleDescriptionsIngress` or `UpdateSecurityGroupRuleDescriptionsEgress`.
pub fn set_descriptions(
    request: &pb::UpdateRuleDescriptionsRequest,
    direction: Direction,
    view: &State,
) -> Accepted<()> {
    let mut group =
        find_group(request.group_id.as_deref(), request.group_name.as_deref(), view)?.into_owned();
    if request.security_group_rule_descriptions.is_empty() || !request.permissions.is_empty() {
        for rule in rules(&request.permissions, &group, view)? {
            let at = position(group.rules_mut(direction), &rule)?;
            group.rules_mut(direction)[at].description = rule.description;
        }
    }
    for given in &request.security_group_rule_descriptions {
        let (_, at) = by_id(&group, given.security_group_rule_id(), Some(direction))?;
        checked_text("rule", given.description())?
            .clone_into(&mut group.rules_mut(direction)[at].description);
    }
    Ok(((), store(group, view)))
}

/// Returns the security group that a request names by id, or by name in the default VPC.
pub fn find_group<'a>(
    id: Option<&str>,
    name: Option<&str>,
    view: &'a State,
) -> Result<Cow<'a, SecurityGroup>, ApiError> {
    let given = id.or(name).unwrap_or_default();
    if given.is_empty() {
        return Err(ApiError::invalid("The request must contain the parameter GroupName or GroupId"));
    }
    // The lookup accepts an id or a name, so check that the group was found by the field that the caller set.
    let found = view.group_or_default(given);
    found.filter(|group| given == if id.is_some() { &group.id } else { &group.name }).ok_or_else(|| {
        ApiError::new(Exception::GroupNotFound, format!("The security group '{given}' does not exist"))
    })
}

/// Returns whether a `DeleteTags` request with `tags` removes the tag with this key and value.
pub(super) fn is_removed(key: &str, value: &str, tags: &[pb::GivenTag]) -> bool {
    let mut given = tags.iter().filter(|tag| tag.key() == key);
    tags.is_empty() || given.any(|tag| tag.value.as_deref().is_none_or(|given| given == value))
}

/// Returns the command that stores the next generation of a security group. If a rule refers to the default group, and
/// the default group is not stored yet, the command stores both.
pub(super) fn store(group: SecurityGroup, view: &State) -> Command {
    let put = |group: SecurityGroup| {
        Command::PutSecurityGroup(Box::new(SecurityGroup { generation: group.generation + 1, ..group }))
    };
    let default = SecurityGroup::initial_default();
    let is_named = group.id != default.id && group.referenced_groups().any(|id| id == default.id);
    if is_named && view.security_group(DEFAULT_GROUP).is_none() {
        return Command::Together(vec![put(default), put(group)]);
    }
    put(group)
}

/// Rejects the deletion of a VPC's default security group. A user may have created a group named `default` before the
/// default VPC had a built-in one. Such a group can still be deleted.
pub(super) fn check_deletable(group: &SecurityGroup) -> Result<(), ApiError> {
    if group.name == DEFAULT_GROUP
        && (group.vpc_id.is_some() || berth_types::ec2::subnet::is_default(&group.id))
    {
        let text = format!("The default security group {} cannot be deleted.", group.id);
        return Err(error(Ec2Error::CannotDelete, text));
    }
    Ok(())
}

pub(super) fn check_unused(group: &SecurityGroup, view: &State) -> Result<(), ApiError> {
    let is_named = |named: &String| *named == group.id || (group.vpc_id.is_none() && *named == group.name);
    let mut tasks = view.tasks().filter(|task| !task.is_stopped());
    let mut others = view.security_groups().filter(|other| other.id != group.id);
    let is_used = tasks.any(|task| task.network.iter().flat_map(|it| &it.security_groups).any(is_named))
        || others.any(|other| other.referenced_groups().any(|id| id == group.id))
        || view.elb().balancers().any(|balancer| balancer.spec.security_groups.iter().any(is_named))
        || view.vpcs().all::<Endpoint>().any(|(_, endpoint)| endpoint.groups.contains(&group.id));
    if is_used {
        let text = format!("resource {} has a dependent object", group.id);
        return Err(ApiError::new(Exception::DependencyViolation, text));
    }
    Ok(())
}

/// Parses a CIDR block. As on AWS, host bits are cleared.
pub(super) fn addresses(cidr: &str) -> Result<Peer, ApiError> {
    let peer = super::vpc::cidr(cidr).map(Peer::Addresses).ok().or_else(|| cidr.parse().map(Peer::Ipv6).ok());
    peer.ok_or_else(|| ApiError::invalid(format!("CIDR block {cidr} is malformed")))
}

/// Replaces the exception `ours` with its EC2 equivalent `theirs`. Other errors are unchanged.
fn as_ec2(rejection: ApiError, ours: Exception, theirs: Exception) -> ApiError {
    let exception = if rejection.exception == ours { theirs } else { rejection.exception };
    ApiError { exception, ..rejection }
}

fn by_id(
    group: &SecurityGroup,
    id: &str,
    direction: Option<Direction>,
) -> Result<(Direction, usize), ApiError> {
    group.find_rule(id).filter(|(of, _)| direction.is_none_or(|direction| direction == *of)).ok_or_else(
        || {
            ApiError::new(
                Exception::RuleNotFound,
                format!("The security group rule ID '{id}' does not exist"),
            )
        },
    )
}

fn position(rules: &[Rule], rule: &Rule) -> Result<usize, ApiError> {
    rules.iter().position(|known| known.allows_same_traffic(rule)).ok_or_else(|| {
        let text = format!("The specified rule \"{rule}\" does not exist in this security group.");
        ApiError::new(Exception::PermissionNotFound, text)
    })
}

/// Returns the request's list of permissions, plus the permission described by the request's top-level protocol, port
/// and CIDR fields.
fn permissions(request: &pb::ChangeRulesRequest) -> Vec<pb::Permission> {
    let range = |cidr: &String| pb::PermittedRange { cidr_ip: Some(cidr.clone()), description: None };
    let alone = request.protocol.as_ref().map(|protocol| pb::Permission {
        protocol: Some(protocol.clone()),
        from_port: request.from_port,
        to_port: request.to_port,
        ip_ranges: request.cidr_ip.iter().map(range).collect(),
        ..pb::Permission::default()
    });
    request.permissions.iter().cloned().chain(alone).collect()
}

fn rules(permissions: &[pb::Permission], group: &SecurityGroup, view: &State) -> Result<Vec<Rule>, ApiError> {
    let mut rules = Vec::new();
    for permission in permissions {
        let rule = parse_protocol_and_ports(permission.protocol(), permission.from_port, permission.to_port)?;
        let ipv4 = permission.ip_ranges.iter().map(|it| (addresses(it.cidr_ip()), it.description()));
        let ipv6 = permission.ipv6_ranges.iter().map(|it| (addresses(it.cidr_ipv6()), it.description()));
        let lists = permission.prefix_list_ids.iter();
        let lists = lists.map(|it| (prefix_list(it.prefix_list_id(), view), it.description()));
        let groups = permission.groups.iter().map(|it| {
            let peer = match it.user_id.as_deref().filter(|account| *account != view.scope().account) {
                Some(account) => Err(ApiError::invalid(format!(
                    "Security groups of another account ('{account}') are not supported"
                ))),
                None => other_group(it.group_id.as_deref(), it.group_name.as_deref(), group, view),
            };
            (peer, it.description())
        });
        let before = rules.len();
        for (peer, description) in ipv4.chain(ipv6).chain(lists).chain(groups) {
            let description = checked_text("rule", description)?.to_owned();
            rules.push(Rule { peer: peer?, description, ..rule.clone() });
        }
        if rules.len() == before {
            return Err(ApiError::invalid(
                "A permission needs IpRanges, Ipv6Ranges, PrefixListIds or Groups",
            ));
        }
    }
    if rules.is_empty() {
        return Err(ApiError::invalid(
            "Either 'ipPermissions' or 'securityGroupRuleIds' should be provided.",
        ));
    }
    Ok(rules)
}

fn other_group(
    id: Option<&str>,
    name: Option<&str>,
    group: &SecurityGroup,
    view: &State,
) -> Result<Peer, ApiError> {
    let other = find_group(id, name, view)?;
    // Security groups of the default VPC may be used in any VPC.
    if other.vpc_id.is_some() && group.vpc_id.is_some() && other.vpc_id != group.vpc_id {
        let text = format!("The security groups {} and {} belong to different networks.", group.id, other.id);
        return Err(ApiError::new(Exception::GroupNotFound, text));
    }
    Ok(Peer::Group(other.id.clone()))
}

fn prefix_list(id: &str, view: &State) -> Result<Peer, ApiError> {
    if view.vpcs().get::<berth_types::ec2::vpc::PrefixList>(id).is_some()
        || GATEWAY_SERVICES.iter().any(|service| prefix_list_id(&service_name(service, view)) == id)
    {
        return Ok(Peer::PrefixList(id.to_owned()));
    }
    Err(error(Ec2Error::PrefixListNotFound, format!("The prefix list ID '{id:.64}' does not exist")))
}

/// Parses a protocol and port range into a rule whose peer is `0.0.0.0/0`. For ICMP, the two numbers are the type and
/// the code.
fn parse_protocol_and_ports(protocol: &str, from: Option<i32>, to: Option<i32>) -> Result<Rule, ApiError> {
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "6" | "tcp" => Protocol::Tcp,
        "17" | "udp" => Protocol::Udp,
        "1" | "icmp" => Protocol::Icmp,
        "58" | "icmpv6" => Protocol::Icmpv6,
        "-1" | "all" => Protocol::Any,
        _ => {
            return Err(ApiError::invalid(format!(
                "Invalid protocol {protocol:?}: use tcp, udp, icmp, icmpv6 or -1."
            )));
        }
    };
    let invalid = || {
        let shown = |port: Option<i32>| port.map_or_else(|| "none".to_owned(), |port| port.to_string());
        ApiError::invalid(format!("Invalid value for portRange: from {} to {}.", shown(from), shown(to)))
    };
    let byte = |number: i32| u8::try_from(number).map_err(|_| invalid());
    let port = |number: i32| u16::try_from(number).map_err(|_| invalid());
    let mut rule = Rule { protocol, ..Rule::allow_all() };
    match (protocol, from, to) {
        // Ports are ignored for the protocol `-1` (all). ICMP without a type matches every message.
        (Protocol::Any, ..) | (Protocol::Icmp | Protocol::Icmpv6, None | Some(ALL), None | Some(ALL)) => {}
        (Protocol::Icmp | Protocol::Icmpv6, Some(kind), code) => {
            let code = code.filter(|code| *code != ALL).map(byte).transpose()?;
            rule.icmp = Some(Icmp { kind: byte(kind)?, code });
        }
        (Protocol::Tcp | Protocol::Udp, Some(ALL), Some(ALL)) => rule.ports = Some((0, u16::MAX)),
        (Protocol::Tcp | Protocol::Udp, Some(from), Some(to)) if from <= to && to != 0 => {
            rule.ports = Some((port(from)?, port(to)?));
        }
        _ => return Err(invalid()),
    }
    Ok(rule)
}
