//! Validates the requests for target groups, their health check settings and their attributes.

use std::ops::RangeInclusive;

use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc;
use berth_state::elbv2::view::table::{GRPC_CODES, HTTP_CODES, NETWORK_HTTP_CODES, codes};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;
use berth_types::elbv2::attribute::{Attributes, STICKY};
use berth_types::elbv2::ipv6::{IPV4, IPV6};
use berth_types::elbv2::limits::TARGET_GROUPS;
use berth_types::elbv2::{self, Settings, TargetGroup, in_use, is_http};

use super::{check_choice, checked_name, paged, tag, too_many};
use crate::{Accepted, Admission, ListResult, MaybeAccepted, unsupported};

/// The allowed health check intervals, in seconds. Source for this and the following limits: ELB API,
/// `CreateTargetGroup`.
const INTERVAL_S: RangeInclusive<i32> = 5..=300;
const TIMEOUT_S: RangeInclusive<i32> = 2..=120;
const THRESHOLD: RangeInclusive<i32> = 2..=10;
const PATH_LENGTH: usize = 1024;
/// The health check port value that means the port on which each target receives traffic.
const TRAFFIC_PORT: &str = "traffic-port";

/// Validates CreateTargetGroup, and returns the target group's name. Repeating the request changes nothing.
pub fn create(
    request: &pb::CreateTargetGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let name = checked_name("target group", request.name())?;
    let spec = spec(request, view)?;
    let groups = || view.elb().groups();
    if let Some(known) = groups().find(|known| known.name == name) {
        if *known.spec == spec {
            return Ok((known.name.clone(), None));
        }
        let text = format!("A target group with the same name '{name}' exists, but with different settings");
        return Err(ApiError::new(Exception::DuplicateTargetGroupName, text));
    }
    if groups().count() >= TARGET_GROUPS {
        return Err(too_many(Exception::TooManyTargetGroups, "target groups", TARGET_GROUPS));
    }
    let group = TargetGroup {
        name: name.to_owned(),
        id: admission.ids.short(),
        spec: Wire::new(spec),
        settings: Settings::tagged(tag::parse(&request.tags)?),
        ..TargetGroup::default()
    };
    let name = group.name.clone();
    Ok((name, Some(Command::Elb(elbv2::Command::CreateGroup(Box::new(group))))))
}

fn spec(request: &pb::CreateTargetGroupRequest, view: &State) -> Result<pb::TargetGroup, ApiError> {
    check(request)?;
    let vpc =
        if request.vpc_id().is_empty() { vpc::default_vpc_id(view) } else { request.vpc_id().to_owned() };
    if vpc::vpc(view, &vpc).is_none() {
        return Err(ApiError::invalid(format!("The VPC ID '{}' is not found", request.vpc_id())));
    }
    let port = request.port.filter(|port| (1..=65_535).contains(port));
    let port = port.ok_or_else(|| ApiError::invalid("A port from 1 to 65535 must be specified"))?;
    let checked = health_check(
        &pb::ModifyTargetGroupRequest {
            target_group_arn: None,
            health_check_protocol: request.health_check_protocol.clone(),
            health_check_port: request.health_check_port.clone(),
            health_check_path: request.health_check_path.clone(),
            health_check_enabled: request.health_check_enabled,
            health_check_interval_seconds: request.health_check_interval_seconds,
            health_check_timeout_seconds: request.health_check_timeout_seconds,
            healthy_threshold_count: request.healthy_threshold_count,
            unhealthy_threshold_count: request.unhealthy_threshold_count,
            matcher: request.matcher.clone(),
        },
        &default_spec(request.protocol(), request.protocol_version()),
    )?;
    let target_type = if request.target_type().is_empty() { "instance" } else { request.target_type() };
    Ok(pb::TargetGroup {
        port: Some(port),
        vpc_id: Some(vpc),
        target_type: Some(target_type.to_owned()),
        ip_address_type: Some(if request.ip_address_type() == IPV6 { IPV6 } else { IPV4 }.to_owned()),
        ..checked
    })
}

/// Returns a target group with the default health check settings for its protocol and protocol version.
fn default_spec(protocol: &str, version: &str) -> pb::TargetGroup {
    if !is_http(protocol) {
        return pb::TargetGroup {
            protocol: Some(protocol.to_owned()),
            health_check_protocol: Some("TCP".to_owned()),
            health_check_port: Some(TRAFFIC_PORT.to_owned()),
            health_check_enabled: Some(true),
            health_check_interval_seconds: Some(30),
            health_check_timeout_seconds: Some(10),
            healthy_threshold_count: Some(5),
            unhealthy_threshold_count: Some(2),
            ..pb::TargetGroup::default()
        };
    }
    let is_grpc = version == "GRPC";
    let (path, code) = if is_grpc { ("/AWS.ALB/healthcheck", "12") } else { ("/", "200") };
    let code = Some(code.to_owned());
    pb::TargetGroup {
        protocol_version: Some(if version.is_empty() { "HTTP1" } else { version }.to_owned()),
        protocol: Some(protocol.to_owned()),
        health_check_protocol: Some("HTTP".to_owned()),
        health_check_port: Some(TRAFFIC_PORT.to_owned()),
        health_check_enabled: Some(true),
        health_check_interval_seconds: Some(30),
        health_check_timeout_seconds: Some(5),
        healthy_threshold_count: Some(5),
        unhealthy_threshold_count: Some(2),
        health_check_path: Some(path.to_owned()),
        matcher: Some(match is_grpc {
            true => pb::Matcher { http_code: None, grpc_code: code },
            false => pb::Matcher { http_code: code, grpc_code: None },
        }),
        ..pb::TargetGroup::default()
    }
}

fn check(request: &pb::CreateTargetGroupRequest) -> Result<(), ApiError> {
    if request.protocol().is_empty() && request.target_type() != "lambda" {
        return Err(ApiError::invalid("A protocol must be specified"));
    }
    check_choice("target type", request.target_type(), &["instance", "ip"], &["lambda", "alb"])?;
    let protocols = ["HTTP", "HTTPS", "TCP", "TLS", "UDP", "TCP_UDP"];
    check_choice("target group protocol", request.protocol(), &protocols, &["GENEVE", "QUIC", "TCP_QUIC"])?;
    check_choice("protocol version", request.protocol_version(), &["HTTP1", "HTTP2", "GRPC"], &[])?;
    if !is_http(request.protocol()) && !request.protocol_version().is_empty() {
        return Err(ApiError::invalid(
            "A protocol version can be specified for HTTP and HTTPS target groups only",
        ));
    }
    if request.ip_address_type() == IPV6 && request.target_type() != "ip" {
        return Err(unsupported("An ipv6 target group with a target type other than ip"));
    }
    check_choice("IP address type", request.ip_address_type(), &[IPV4, IPV6], &[])
}

/// Returns `before` with the health check settings of the request applied. Settings that the request omits are
/// unchanged.
fn health_check(
    given: &pb::ModifyTargetGroupRequest,
    before: &pb::TargetGroup,
) -> Result<pb::TargetGroup, ApiError> {
    let requested = match given.health_check_protocol() {
        "" => before.health_check_protocol(),
        given => given,
    };
    let is_stream = !is_http(before.protocol());
    let allowed: &[&str] = if is_stream { &["HTTP", "HTTPS", "TCP"] } else { &["HTTP", "HTTPS"] };
    check_choice("health check protocol", requested, allowed, &[])?;
    if given.health_check_enabled == Some(false) {
        let text = "Health check enabled must be true for target groups with target type 'instance' or 'ip'";
        return Err(ApiError::invalid(text));
    }
    let number = |what: &str, given: Option<i32>, before: Option<i32>, range: RangeInclusive<i32>| {
        let value = given.or(before).unwrap_or(0);
        let text = || format!("{what} must be between {} and {}, is {value}", range.start(), range.end());
        if range.contains(&value) { Ok(Some(value)) } else { Err(ApiError::invalid(text())) }
    };
    let (interval, timeout) = (given.health_check_interval_seconds, given.health_check_timeout_seconds);
    let interval =
        number("Health check interval", interval, before.health_check_interval_seconds, INTERVAL_S)?;
    // AWS's default for TCP and UDP groups varies with the protocol of the check, so an omitted timeout yields.
    let known = before.health_check_timeout_seconds;
    let known = if is_stream && given.target_group_arn.is_none() { known.min(interval) } else { known };
    let timeout = number("Health check timeout", timeout, known, TIMEOUT_S)?;
    // The interval must exceed the timeout for HTTP target groups. For TCP and UDP target groups, the two may be equal.
    if timeout > interval || (timeout == interval && !is_stream) {
        return Err(ApiError::invalid("Health check interval must be greater than the timeout."));
    }
    let (healthy, unhealthy) = (given.healthy_threshold_count, given.unhealthy_threshold_count);
    let text = |given: Option<&str>, before: &str| {
        given.filter(|text| !text.is_empty()).unwrap_or(before).to_owned()
    };
    // A TCP health check only opens a connection, so it must have no path or matcher. Clients would treat a returned
    // path or matcher as configuration drift.
    let is_asked = is_http(requested);
    let known_path = if before.health_check_path().is_empty() { "/" } else { before.health_check_path() };
    let path = text(given.health_check_path.as_deref(), known_path);
    let is_plain = path.bytes().all(|byte| (0x21..=0x7e).contains(&byte));
    if !path.starts_with('/') || path.len() > PATH_LENGTH || !is_plain {
        return Err(ApiError::invalid(format!(
            "Health check path must begin with '/' and have at most {PATH_LENGTH} printable characters"
        )));
    }
    let port = text(given.health_check_port.as_deref(), before.health_check_port());
    if port != TRAFFIC_PORT && !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return Err(ApiError::invalid(format!(
            "Health check port must be '{TRAFFIC_PORT}' or from 1 to 65535"
        )));
    }
    Ok(pb::TargetGroup {
        health_check_port: Some(port),
        health_check_interval_seconds: interval,
        health_check_timeout_seconds: timeout,
        healthy_threshold_count: number(
            "Healthy threshold",
            healthy,
            before.healthy_threshold_count,
            THRESHOLD,
        )?,
        unhealthy_threshold_count: number(
            "Unhealthy threshold",
            unhealthy,
            before.unhealthy_threshold_count,
            THRESHOLD,
        )?,
        health_check_protocol: Some(requested.to_owned()),
        health_check_path: is_asked.then_some(path),
        matcher: if is_asked { Some(matcher(given, before)?) } else { None },
        ..before.clone()
    })
}

/// Validates the status codes that a healthy target returns: gRPC codes for a gRPC target group, and HTTP codes
/// otherwise.
fn matcher(given: &pb::ModifyTargetGroupRequest, before: &pb::TargetGroup) -> Result<pb::Matcher, ApiError> {
    let (given, known) =
        (given.matcher.clone().unwrap_or_default(), before.matcher.clone().unwrap_or_default());
    let code = |given: Option<String>, known: Option<String>| given.filter(|text| !text.is_empty()).or(known);
    if before.protocol_version() == "GRPC" {
        let grpc_code = code(given.grpc_code, known.grpc_code);
        if grpc_code.as_deref().is_none_or(|text| codes(text, GRPC_CODES).is_none()) {
            return Err(ApiError::invalid(
                "Health check matcher GRPC code must be from 0 to 99, as in '0,12'",
            ));
        }
        return Ok(pb::Matcher { http_code: None, grpc_code });
    }
    if !given.grpc_code().is_empty() {
        return Err(ApiError::invalid("A matcher with a GRPC code needs the protocol version GRPC"));
    }
    let (default, allowed) =
        if is_http(before.protocol()) { ("200", HTTP_CODES) } else { ("200-399", NETWORK_HTTP_CODES) };
    let last = *allowed.end();
    let http_code = code(given.http_code, known.http_code).or_else(|| Some(default.to_owned()));
    if http_code.as_deref().is_none_or(|text| codes(text, allowed).is_none()) {
        return Err(ApiError::invalid(format!(
            "Health check matcher HTTP code must be from 200 to {last}, as in '200,202' or '200-299'"
        )));
    }
    Ok(pb::Matcher { http_code, grpc_code: None })
}

/// Looks up a target group by its ARN. The groups of Classic Load Balancers are treated as not found.
pub fn find<'a>(arn: &str, view: &'a State) -> Result<&'a TargetGroup, ApiError> {
    view.elb().group(arn, view.scope()).filter(|group| !group.is_classic()).ok_or_else(|| {
        ApiError::new(Exception::TargetGroupNotFound, format!("Target groups '{arn}' not found"))
    })
}

/// Returns the result of DescribeTargetGroups.
pub fn describe<'a>(
    request: &pb::DescribeTargetGroupsRequest,
    view: &'a State,
) -> ListResult<&'a TargetGroup> {
    let all = || view.elb().groups().filter(|group| !group.is_classic());
    let by_name = |name: &String| {
        let missing = || ApiError::new(Exception::TargetGroupNotFound, "One or more target groups not found");
        all().find(|group| group.name == *name).ok_or_else(missing)
    };
    let balancer = request.load_balancer_arn.as_deref().filter(|arn| !arn.is_empty());
    let found: Vec<&TargetGroup> = if let Some(balancer) = balancer {
        let balancer = super::balancer(balancer, view)?;
        let named: std::collections::BTreeSet<&str> = balancer.groups().collect();
        named.into_iter().map(|arn| find(arn, view)).collect::<Result<_, _>>()?
    } else if request.target_group_arns.is_empty() && request.names.is_empty() {
        all().collect()
    } else {
        let by_arn = request.target_group_arns.iter().map(|arn| find(arn, view));
        by_arn.chain(request.names.iter().map(by_name)).collect::<Result<_, _>>()?
    };
    paged(found, (request.marker.as_deref(), request.page_size), |group| group.name.clone())
}

/// Validates ModifyTargetGroup, and returns the target group's name.
pub fn modify(request: &pb::ModifyTargetGroupRequest, view: &State) -> Accepted<String> {
    let group = find(request.target_group_arn(), view)?;
    let spec = Wire::new(health_check(request, &group.spec)?);
    Ok((group.name.clone(), tag::put_group(TargetGroup { spec, ..group.clone() })))
}

/// Validates DeleteTargetGroup. Deleting a target group that does not exist succeeds.
pub fn delete(request: &pb::DeleteTargetGroupRequest, view: &State) -> MaybeAccepted<()> {
    let arn = request.target_group_arn();
    let Ok(group) = find(arn, view) else { return Ok(((), None)) };
    if view.elb().balancers_using(arn).next().is_some() {
        return Err(in_use(arn));
    }
    Ok(((), Some(Command::Elb(elbv2::Command::DeleteGroup(group.name.clone())))))
}

/// Returns the result of DescribeTargetGroupAttributes.
pub fn attributes(
    request: &pb::DescribeTargetGroupAttributesRequest,
    view: &State,
) -> Result<Vec<pb::Attribute>, ApiError> {
    let group = find(request.target_group_arn(), view)?;
    Ok(group.attributes().to_api())
}

/// Validates ModifyTargetGroupAttributes, and returns all of the target group's attributes after the change.
pub fn modify_attributes(
    request: &pb::ModifyTargetGroupAttributesRequest,
    view: &State,
) -> Accepted<Vec<pb::Attribute>> {
    let group = find(request.target_group_arn(), view)?;
    let attributes = group.kind().set(&group.settings.attributes, &request.attributes)?;
    let is_enabled = |one: &pb::Attribute| one.key() == STICKY && one.value() == "true";
    if group.spec.protocol() == "TLS" && request.attributes.iter().any(is_enabled) {
        let text = "Stickiness is not supported for target groups with the TLS protocol";
        return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    }
    let shown = Attributes::of(group.kind(), &attributes).to_api();
    let settings = Settings { attributes, ..group.settings.clone() };
    Ok((shown, tag::put_group(TargetGroup { settings, ..group.clone() })))
}
