//! Validates EC2 requests. This file handles the security group requests of Berth's admin API, because ECS has none.
//! Error messages match EC2's where EC2 has one.

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1 as agent;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::limits::SECURITY_GROUPS;
use berth_types::ec2::limits::RULES_PER_GROUP;
use berth_types::ec2::security_group::{Direction, Icmp, Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::Vpc;

use crate::{Accepted, Admission};

pub mod launch_template;
pub mod permission;
pub mod tag;
pub mod vpc;

/// The maximum number of characters in a name or a description. Source: EC2 API, `CreateSecurityGroup`.
const TEXT_LENGTH: usize = 255;
/// The number of hexadecimal digits in a security group id.
const ID_DIGITS: usize = 17;

/// Validates the admin API's `CreateSecurityGroup`, and returns the new group's id.
pub fn create(
    request: &pb::CreateSecurityGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let group = new_group(request, None, view, admission)?;
    Ok((group.id.clone(), permission::store(group, view)))
}

/// Builds a new security group that is not stored yet. A `vpc_id` of `None` means the default VPC.
fn new_group(
    request: &pb::CreateSecurityGroupRequest,
    vpc_id: Option<String>,
    view: &State,
    admission: &mut Admission,
) -> Result<SecurityGroup, ApiError> {
    let name = checked_text("name", &request.name)?;
    if name.is_empty() || name.starts_with("sg-") {
        let text = format!("Invalid value {name:?} for name. It must not be empty, nor begin with sg-.");
        return Err(ApiError::invalid(text));
    }
    if view.group_named(vpc_id.as_deref(), name).is_some() {
        let text = format!("The security group '{name}' already exists.");
        return Err(ApiError::new(Exception::ResourceExists, text));
    }
    if view.security_groups().count() >= SECURITY_GROUPS {
        let text = format!("At most {SECURITY_GROUPS} security groups are allowed.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let vpc = vpc_id.as_deref().and_then(|id| view.vpcs().get::<Vpc>(id));
    Ok(SecurityGroup {
        id: id(&request.group_id, view, admission)?,
        name: name.to_owned(),
        description: checked_text("description", &request.description)?.to_owned(),
        egress: vpc.map_or_else(|| vec![Rule::allow_all()], Vpc::default_egress),
        vpc_id,
        ..SecurityGroup::default()
    })
}

/// Validates the admin API's `ChangeSecurityGroup`, and returns the group's id.
pub fn change(request: &pb::ChangeSecurityGroupRequest, view: &State) -> Accepted<String> {
    let mut group = find_group(&request.group, view)?.clone();
    revoke(&mut group.ingress, &request.revoke_ingress, view)?;
    revoke(&mut group.egress, &request.revoke_egress, view)?;
    let ingress = request.authorize_ingress.iter().map(|given| (Direction::Ingress, given));
    for (direction, given) in ingress.chain(request.authorize_egress.iter().map(|it| (Direction::Egress, it)))
    {
        add_rule(&mut group, direction, rule(given, view)?)?;
    }
    Ok((group.id.clone(), permission::store(group, view)))
}

/// Validates the admin API's `DeleteSecurityGroup`.
pub fn delete(request: &pb::DeleteSecurityGroupRequest, view: &State) -> Accepted<()> {
    let group = find_group(&request.group, view)?;
    permission::check_deletable(group)?;
    permission::check_unused(group, view)
        .map_err(|error| ApiError { exception: Exception::ResourceInUse, ..error })?;
    Ok(((), Command::DeleteSecurityGroup(group.id.clone())))
}

/// Returns the groups for the admin API's `DescribeSecurityGroups`: the named ones, or all if none are named.
pub fn describe<'a>(
    request: &pb::DescribeSecurityGroupsRequest,
    view: &'a State,
) -> Result<Vec<&'a SecurityGroup>, ApiError> {
    if request.groups.is_empty() {
        return Ok(view.security_groups().collect());
    }
    request.groups.iter().map(|reference| find_group(reference, view)).collect()
}

fn find_group<'a>(reference: &str, view: &'a State) -> Result<&'a SecurityGroup, ApiError> {
    view.security_group(reference).ok_or_else(|| {
        let text = format!("The security group '{reference}' does not exist");
        ApiError::new(Exception::ResourceNotFound, text)
    })
}

fn id(given: &str, view: &State, admission: &mut Admission) -> Result<String, ApiError> {
    if given.is_empty() {
        let digits = format!("{:032x}", admission.ids.number());
        return Ok(format!("sg-{}", &digits[..ID_DIGITS]));
    }
    let is_well_formed = given.strip_prefix("sg-").is_some_and(|digits| {
        !digits.is_empty()
            && digits.len() <= ID_DIGITS
            && digits.bytes().all(|one| one.is_ascii_alphanumeric())
    });
    if !is_well_formed {
        let text =
            format!("Invalid id: {given:?} (expecting \"sg-...\", up to {ID_DIGITS} letters and digits)");
        return Err(ApiError::invalid(text));
    }
    if view.security_group(given).is_some() {
        let text = format!("The security group '{given}' already exists.");
        return Err(ApiError::new(Exception::ResourceExists, text));
    }
    Ok(given.to_owned())
}

fn checked_text<'a>(what: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.chars().count() > TEXT_LENGTH || text.chars().any(char::is_control) {
        let text =
            format!("The {what} of a security group can have at most {TEXT_LENGTH} printable characters.");
        return Err(ApiError::invalid(text));
    }
    Ok(text)
}

fn add_rule(group: &mut SecurityGroup, direction: Direction, mut rule: Rule) -> Result<(), ApiError> {
    let rules = group.rules_mut(direction);
    if rules.iter().any(|known| known.allows_same_traffic(&rule)) {
        let text = format!("the specified rule \"{rule}\" already exists");
        return Err(ApiError::new(Exception::ResourceExists, text));
    }
    if rules.len() >= RULES_PER_GROUP {
        let text = format!("A security group can have at most {RULES_PER_GROUP} rules in each direction.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    // A modified rule keeps the id derived from its original content. So an existing rule may already have the id that
    // is derived for the new rule.
    let id = group.rule_id(direction, &rule);
    if group.find_rule(&id).is_some() {
        let hash = berth_types::core::arn::fnv128(format!("{id} {}", group.generation).as_bytes());
        rule.id = Some(format!("sgr-0{:016x}", hash >> 64));
    } else if group.vpc_id.is_some() && direction == Direction::Egress && rule == Rule::allow_all() {
        // The stored id tells this rule from the default one, which is extended when the VPC gets an IPv6 block.
        rule.id = Some(id);
    }
    group.rules_mut(direction).push(rule);
    Ok(())
}

fn revoke(rules: &mut Vec<Rule>, given: &[agent::SecurityGroupRule], view: &State) -> Result<(), ApiError> {
    for message in given {
        let rule = rule(message, view)?;
        let at = rules.iter().position(|known| known.allows_same_traffic(&rule)).ok_or_else(|| {
            let text = format!("The specified rule \"{rule}\" does not exist in this security group.");
            ApiError::new(Exception::ResourceNotFound, text)
        })?;
        rules.remove(at);
    }
    Ok(())
}

fn rule(message: &agent::SecurityGroupRule, view: &State) -> Result<Rule, ApiError> {
    let protocol = Protocol::parse(&message.protocol).ok_or_else(|| {
        ApiError::invalid(format!(
            "Invalid protocol {:?}: use tcp, udp, icmp, icmpv6 or -1.",
            message.protocol
        ))
    })?;
    let peer = match (message.cidr.as_str(), message.group_id.as_str()) {
        ("", "") => return Err(ApiError::invalid("A rule needs a CIDR block or a security group.")),
        (cidr, "") => match permission::addresses(cidr)? {
            // Host bits are more likely a typing error than a wish to admit the whole block.
            Peer::Addresses(block) if cidr.parse() != Ok(block) => {
                return Err(ApiError::invalid(format!("CIDR block {cidr} is malformed")));
            }
            peer @ (Peer::Addresses(_) | Peer::Ipv6(_) | Peer::Group(_) | Peer::PrefixList(_)) => peer,
        },
        ("", group) => Peer::Group(find_group(group, view)?.id.clone()),
        _ => return Err(ApiError::invalid("A rule can have a CIDR block or a security group, not both.")),
    };
    let description = checked_text("rule", &message.description)?.to_owned();
    let rule = Rule::new(protocol, ports(protocol, message)?, peer);
    Ok(Rule { description, icmp: icmp(protocol, message)?, ..rule })
}

fn icmp(protocol: Protocol, message: &agent::SecurityGroupRule) -> Result<Option<Icmp>, ApiError> {
    let byte = |number: u32| {
        u8::try_from(number).map_err(|_| ApiError::invalid("An ICMP type or code must be between 0 and 255."))
    };
    match (protocol, message.icmp_type, message.icmp_code) {
        (_, None, None) => Ok(None),
        (Protocol::Icmp | Protocol::Icmpv6, Some(kind), code) => {
            Ok(Some(Icmp { kind: byte(kind)?, code: code.map(byte).transpose()? }))
        }
        _ => {
            Err(ApiError::invalid("An ICMP code needs a type, and a type needs the protocol icmp or icmpv6."))
        }
    }
}

fn ports(protocol: Protocol, message: &agent::SecurityGroupRule) -> Result<Option<(u16, u16)>, ApiError> {
    let (from, to) = (message.from_port, message.to_port);
    if (from, to) == (0, 0) {
        return Ok(None);
    }
    if !matches!(protocol, Protocol::Tcp | Protocol::Udp) {
        return Err(ApiError::invalid(format!("The protocol {} has no ports.", protocol.as_str())));
    }
    let port = |port: u32| u16::try_from(port).ok();
    match (port(from), port(to)) {
        (Some(from), Some(to)) if from <= to => Ok(Some((from, to))),
        _ => Err(ApiError::invalid(format!("Invalid value for portRange: {from}-{to}."))),
    }
}
