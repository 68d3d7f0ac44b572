//! Security groups as EC2's clients make and change them: its permissions are rules of ours, several at a time.

use std::collections::BTreeMap;

use berth_proto::admin::v1 as admin;
use berth_proto::agent::v1::SecurityGroupRule;
use berth_proto::ec2::v1 as pb;

use super::{change, create, delete};
use crate::command::Command;
use crate::core::error::{ApiError, Exception};
use crate::core::tag;
use crate::ec2::security_group::{SecurityGroup, render};
use crate::ec2::subnet;
use crate::state::State;
use crate::validate::{Accepted, Admission};

/// All ports, as EC2 has them.
const EVERY_PORT: i32 = -1;
const HIGHEST_PORT: u32 = 65_535;

/// In which direction rules let something through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the tasks of the group.
    Ingress,
    /// From them.
    Egress,
}

/// CreateSecurityGroup.
pub fn create_group(
    request: &pb::CreateSecurityGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    if let Some(vpc) = request.vpc_id.as_deref().filter(|vpc| *vpc != subnet::id("vpc", &view.scope().region))
    {
        return Err(ApiError::new(Exception::VpcNotFound, format!("The vpc ID '{vpc}' does not exist")));
    }
    if request.description().is_empty() {
        return Err(ApiError::invalid("The request must contain the parameter GroupDescription"));
    }
    let mut tags = BTreeMap::new();
    for specification in &request.tag_specifications {
        if specification.resource_type() != "security-group" {
            let text = format!(
                "'{}' is not a valid taggable resource type for this operation.",
                specification.resource_type()
            );
            return Err(ApiError::invalid(text));
        }
        tags.extend(given_tags(&specification.tags)?);
    }
    let asked = admin::CreateSecurityGroupRequest {
        name: request.group_name().to_owned(),
        description: request.description().to_owned(),
        ..Default::default()
    };
    let (id, command) = create(&asked, view, admission)
        .map_err(|refusal| as_ec2(refusal, Exception::ResourceExists, Exception::GroupDuplicate))?;
    let Command::PutSecurityGroup(group) = command else { return Ok((id, command)) };
    Ok((id, Command::PutSecurityGroup(Box::new(SecurityGroup { tags, ..*group }))))
}

/// DeleteSecurityGroup.
pub fn delete_group(request: &pb::DeleteSecurityGroupRequest, view: &State) -> Accepted<String> {
    let group = known(request.group_id.as_deref(), request.group_name.as_deref(), view)?;
    let asked = admin::DeleteSecurityGroupRequest { group: group.id.clone() };
    let ((), command) = delete(&asked, view)
        .map_err(|refusal| as_ec2(refusal, Exception::ResourceInUse, Exception::DependencyViolation))?;
    Ok((group.id.clone(), command))
}

/// AuthorizeSecurityGroupIngress and AuthorizeSecurityGroupEgress: the group, and the rules that it gets.
pub fn authorize(
    request: &pb::ChangeRulesRequest,
    direction: Direction,
    view: &State,
) -> Accepted<(String, Vec<SecurityGroupRule>)> {
    let group = known(request.group_id.as_deref(), request.group_name.as_deref(), view)?;
    if !request.rule_ids.is_empty() {
        return Err(ApiError::invalid("The parameter SecurityGroupRuleId is not recognized"));
    }
    let rules = rules(request, view)?;
    let mut asked = admin::ChangeSecurityGroupRequest { group: group.id.clone(), ..Default::default() };
    match direction {
        Direction::Ingress => asked.authorize_ingress.clone_from(&rules),
        Direction::Egress => asked.authorize_egress.clone_from(&rules),
    }
    let (id, command) = change(&asked, view).map_err(|refusal| {
        let refusal = as_ec2(refusal, Exception::ResourceExists, Exception::PermissionDuplicate);
        as_ec2(refusal, Exception::ResourceNotFound, Exception::GroupNotFound)
    })?;
    Ok(((id, rules), command))
}

/// RevokeSecurityGroupIngress and RevokeSecurityGroupEgress.
pub fn revoke(request: &pb::ChangeRulesRequest, direction: Direction, view: &State) -> Accepted<()> {
    let group = known(request.group_id.as_deref(), request.group_name.as_deref(), view)?;
    let mut gone = if request.rule_ids.is_empty() { rules(request, view)? } else { Vec::new() };
    for id in &request.rule_ids {
        let found = rules_of(group).find(|(of, rule)| *of == direction && rule_id(group, *of, rule) == *id);
        let (_, rule) = found.ok_or_else(|| {
            let text = format!("The security group rule ID '{id}' does not exist");
            ApiError::new(Exception::RuleNotFound, text)
        })?;
        gone.push(rule);
    }
    let mut asked = admin::ChangeSecurityGroupRequest { group: group.id.clone(), ..Default::default() };
    match direction {
        Direction::Ingress => asked.revoke_ingress = gone,
        Direction::Egress => asked.revoke_egress = gone,
    }
    let (_, command) = change(&asked, view)
        .map_err(|refusal| as_ec2(refusal, Exception::ResourceNotFound, Exception::PermissionNotFound))?;
    Ok(((), command))
}

/// CreateTags, of one security group.
pub fn put_tags(id: &str, tags: &[pb::GivenTag], view: &State) -> Accepted<()> {
    let mut group = tagged(id, view)?.clone();
    group.tags = tag::update(&group.tags, given_tags(tags)?, &[], |_| {
        let text = format!("A resource can have at most {} tags.", tag::TAGS_PER_RESOURCE);
        ApiError::new(Exception::LimitExceeded, text)
    })?;
    Ok(next(group))
}

/// DeleteTags, of one security group: all, or those of these keys, if they have the value that is given.
pub fn remove_tags(id: &str, tags: &[pb::GivenTag], view: &State) -> Accepted<()> {
    let mut group = tagged(id, view)?.clone();
    group.tags.retain(|key, value| !is_removed(key, value, tags));
    Ok(next(group))
}

/// Whether a DeleteTags request with these tags removes this one.
pub(super) fn is_removed(key: &str, value: &str, tags: &[pb::GivenTag]) -> bool {
    let mut given = tags.iter().filter(|tag| tag.key() == key);
    tags.is_empty() || given.any(|tag| tag.value.as_deref().is_none_or(|given| given == value))
}

/// The security group that can have tags.
pub fn tagged<'a>(id: &str, view: &'a State) -> Result<&'a SecurityGroup, ApiError> {
    let group = view.security_group(id).filter(|group| group.id == id);
    group.ok_or_else(|| {
        let text = format!(
            "The ID '{id}' is not valid: EC2 tags are only supported on security groups and launch templates, \
             and none has this ID"
        );
        ApiError::new(Exception::TaggedNotFound, text)
    })
}

/// Every rule of a group, with its direction.
pub fn rules_of(group: &SecurityGroup) -> impl Iterator<Item = (Direction, SecurityGroupRule)> {
    let ingress = group.ingress.iter().map(|rule| (Direction::Ingress, render(rule)));
    ingress.chain(group.egress.iter().map(|rule| (Direction::Egress, render(rule))))
}

/// The id of a rule. It follows from what the rule lets through, so that nothing has to be kept.
pub fn rule_id(group: &SecurityGroup, direction: Direction, rule: &SecurityGroupRule) -> String {
    let what = SecurityGroupRule { description: String::new(), ..rule.clone() };
    let text = format!("{} {direction:?} {what:?}", group.id);
    let digits = format!("{:032x}", crate::core::arn::fnv128(text.as_bytes()));
    format!("sgr-{}", &digits[..17])
}

/// The group that a request names by id or by name.
pub fn known<'a>(
    id: Option<&str>,
    name: Option<&str>,
    view: &'a State,
) -> Result<&'a SecurityGroup, ApiError> {
    let given = id.or(name).unwrap_or_default();
    if given.is_empty() {
        return Err(ApiError::invalid("The request must contain the parameter GroupName or GroupId"));
    }
    // A name is no id, and an id no name.
    let is_it = |group: &&SecurityGroup| if id.is_some() { group.id == given } else { group.name == given };
    view.security_group(given).filter(is_it).ok_or_else(|| {
        ApiError::new(Exception::GroupNotFound, format!("The security group '{given}' does not exist"))
    })
}

/// A refusal by the name that EC2 has for it.
fn as_ec2(refusal: ApiError, ours: Exception, theirs: Exception) -> ApiError {
    let exception = if refusal.exception == ours { theirs } else { refusal.exception };
    ApiError { exception, ..refusal }
}

fn next(group: SecurityGroup) -> ((), Command) {
    ((), Command::PutSecurityGroup(Box::new(SecurityGroup { generation: group.generation + 1, ..group })))
}

fn given_tags(tags: &[pb::GivenTag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())))
}

/// The rules that permissions mean: each has one range or one group.
fn rules(request: &pb::ChangeRulesRequest, view: &State) -> Result<Vec<SecurityGroupRule>, ApiError> {
    let alone = request.protocol.as_ref().map(|protocol| pb::Permission {
        protocol: Some(protocol.clone()),
        from_port: request.from_port,
        to_port: request.to_port,
        ip_ranges: request
            .cidr_ip
            .iter()
            .map(|cidr| pb::PermittedRange { cidr_ip: Some(cidr.clone()), description: None })
            .collect(),
        ..pb::Permission::default()
    });
    let mut rules = Vec::new();
    for permission in request.permissions.iter().chain(&alone) {
        let (rule, before) = (ports(permission)?, rules.len());
        let ranges = permission.ip_ranges.iter().map(|range| SecurityGroupRule {
            cidr: range.cidr_ip().to_owned(),
            description: range.description().to_owned(),
            ..rule.clone()
        });
        rules.extend(ranges);
        let ranges = permission.ipv6_ranges.iter().map(|range| SecurityGroupRule {
            cidr: range.cidr_ipv6().to_owned(),
            description: range.description().to_owned(),
            ..rule.clone()
        });
        rules.extend(ranges);
        for group in &permission.groups {
            if let Some(account) = group.user_id.as_deref().filter(|account| *account != view.scope().account)
            {
                return Err(ApiError::invalid(format!(
                    "Security groups of another account ('{account}') are not supported"
                )));
            }
            let (id, name) = (group.group_id.as_deref(), group.group_name.as_deref());
            let description = group.description().to_owned();
            rules.push(SecurityGroupRule {
                group_id: known(id, name, view)?.id.clone(),
                description,
                ..rule.clone()
            });
        }
        if rules.len() == before {
            return Err(ApiError::invalid("A permission needs IpRanges, Ipv6Ranges or Groups"));
        }
    }
    if rules.is_empty() {
        return Err(ApiError::invalid(
            "Either 'ipPermissions' or 'securityGroupRuleIds' should be provided.",
        ));
    }
    Ok(rules)
}

/// A rule with the protocol and the ports of a permission.
fn ports(permission: &pb::Permission) -> Result<SecurityGroupRule, ApiError> {
    let given = permission.protocol().to_ascii_lowercase();
    let protocol = match given.as_str() {
        "6" => "tcp",
        "17" => "udp",
        "1" => "icmp",
        "all" => "-1",
        other => other,
    };
    let (from, to) = (permission.from_port, permission.to_port);
    let refuse = || {
        let shown = |port: Option<i32>| port.map_or_else(|| "none".to_owned(), |port| port.to_string());
        ApiError::invalid(format!("Invalid value for portRange: from {} to {}.", shown(from), shown(to)))
    };
    let (from_port, to_port) = match (protocol, from, to) {
        // What is said of ports of all protocols means nothing.
        ("-1", _, _) | ("icmp", None | Some(EVERY_PORT), None | Some(EVERY_PORT)) => (0, 0),
        ("tcp" | "udp", Some(EVERY_PORT), Some(EVERY_PORT)) => (0, HIGHEST_PORT),
        (_, Some(from), Some(to)) => {
            (u32::try_from(from).map_err(|_| refuse())?, u32::try_from(to).map_err(|_| refuse())?)
        }
        _ => return Err(refuse()),
    };
    if matches!(protocol, "tcp" | "udp") && to_port == 0 {
        return Err(refuse());
    }
    Ok(SecurityGroupRule { protocol: protocol.to_owned(), from_port, to_port, ..Default::default() })
}
