//! Validates the actions of listeners and rules: forward, redirect and fixed-response, optionally preceded by JWT
//! validation or a login.

use berth_proto::elb::v2 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::elbv2::attribute::STICKY;
use berth_types::elbv2::limits::GROUPS_PER_ACTION;

use super::{jwt, login, target_group};
use crate::unsupported;

/// The maximum weight of a target group in a forward action. Source: ELB API, `TargetGroupTuple.Weight`.
const MAX_WEIGHT: i32 = 999;
/// The allowed durations of target group stickiness, in seconds. Source: ELB API,
/// `TargetGroupStickinessConfig.DurationSeconds`.
const STICKY_S: std::ops::RangeInclusive<i32> = 1..=604_800;
/// The maximum length of a redirect's host, path or query. Source: ELB API, `RedirectActionConfig`.
const PART_LENGTH: usize = 128;
/// The maximum length of a fixed response's body, in characters. Source: ELB API, `FixedResponseActionConfig`.
const BODY_LENGTH: usize = 1_024;
const CONTENT_TYPES: [&str; 5] =
    ["text/plain", "text/css", "text/html", "application/javascript", "application/json"];

/// The listener protocols of Network Load Balancers.
const NETWORK_PROTOCOLS: [&str; 4] = ["TCP", "TLS", "UDP", "TCP_UDP"];

/// Validates the actions of a rule or listener, and normalises them to the form that clients expect back. The last
/// action routes the request, and a `jwt-validation` or `authenticate-oidc` action may precede it.
pub(super) fn parse(given: &[pb::Action], protocol: &str, view: &State) -> Result<Vec<pb::Action>, ApiError> {
    if let Some(other) = given.iter().find(|action| action.r#type() == "authenticate-cognito") {
        return Err(unsupported(&format!("An action of type {}", other.r#type())));
    }
    if given.iter().any(|action| {
        (action.authenticate_oidc_config.is_some() && action.r#type() != login::TYPE)
            || action.authenticate_cognito_config.is_some()
    }) {
        return Err(ApiError::invalid("An authentication configuration needs an action of its own type"));
    }
    let mut ordered: Vec<&pb::Action> = given.iter().collect();
    ordered.sort_by_key(|action| action.order());
    let (action, check) = match ordered.as_slice() {
        [action] => (*action, None),
        [check, action] if check.r#type() == jwt::TYPE && action.r#type() != jwt::TYPE => {
            (*action, Some(jwt::parse(check, protocol)?))
        }
        [check, action] if check.r#type() == login::TYPE => (*action, Some(login::parse(check, protocol)?)),
        _ => {
            return Err(ApiError::invalid(
                "Exactly one forward, redirect or fixed-response action must be specified, after at most \
                 one of type jwt-validation or authenticate-oidc",
            ));
        }
    };
    if NETWORK_PROTOCOLS.contains(&protocol) && action.r#type() != "forward" {
        return Err(ApiError::invalid("Listeners of network load balancers can only forward"));
    }
    let parsed = match action.r#type() {
        "forward" => forward(action, protocol, view),
        "redirect" => redirect(action),
        "fixed-response" => fixed_response(action),
        other => Err(ApiError::invalid(format!(
            "Action type '{other}' must be one of forward, redirect and fixed-response, optionally preceded \
             by jwt-validation or authenticate-oidc"
        ))),
    };
    let parsed = pb::Action { r#type: action.r#type.clone(), order: action.order, ..parsed? };
    Ok(check.into_iter().chain([parsed]).collect())
}

/// Returns actions as the API returns them. Clients expect a stickiness configuration even when stickiness is disabled.
pub fn to_api(actions: &[pb::Action]) -> Vec<pb::Action> {
    let mut shown = actions.to_vec();
    for config in shown.iter_mut().filter_map(|action| action.forward_config.as_mut()) {
        let off = pb::TargetGroupStickinessConfig { enabled: Some(false), duration_seconds: None };
        config.target_group_stickiness_config.get_or_insert(off);
    }
    shown
}

/// Returns whether a listener with the protocol `listener` can forward to a target group with the protocol `group`.
/// Source: ELB user guide, "Target groups for your Network Load Balancers".
fn may_forward(listener: &str, group: &str) -> bool {
    let allowed: &[&str] = match listener {
        "TCP" => &["TCP", "TCP_UDP"],
        "TLS" => &["TCP", "TLS"],
        "UDP" => &["UDP", "TCP_UDP"],
        "TCP_UDP" => &["TCP_UDP"],
        _ => &["HTTP", "HTTPS"],
    };
    allowed.contains(&group)
}

/// Validates a forward action. If the action has a single target group, the result names it in both `TargetGroupArn`
/// and `ForwardConfig`. Several target groups are named only in `ForwardConfig`.
fn forward(action: &pb::Action, protocol: &str, view: &State) -> Result<pb::Action, ApiError> {
    let mut groups: Vec<(&str, i32)> = Vec::new();
    for tuple in action.forward_config.iter().flat_map(|config| &config.target_groups) {
        groups.push((tuple.target_group_arn(), tuple.weight.unwrap_or(1)));
    }
    match action.target_group_arn.as_deref().filter(|arn| !arn.is_empty()) {
        Some(arn) if groups.is_empty() => groups.push((arn, 1)),
        Some(arn) if !groups.iter().any(|(group, _)| *group == arn) => {
            return Err(ApiError::invalid(
                "TargetGroupArn and ForwardConfig must name the same target group",
            ));
        }
        _ => {}
    }
    if groups.is_empty() || groups.len() > GROUPS_PER_ACTION {
        return Err(ApiError::invalid(format!(
            "A target group ARN must be specified, and at most {GROUPS_PER_ACTION}"
        )));
    }
    let (mut tuples, mut is_one_sticky) = (Vec::new(), false);
    for (arn, weight) in groups {
        let group = target_group::find(arn, view)?;
        if !may_forward(protocol, group.spec.protocol()) {
            let text = format!(
                "Listener protocol '{protocol}' and target group protocol '{}' are not compatible",
                group.spec.protocol()
            );
            return Err(ApiError::new(Exception::IncompatibleProtocols, text));
        }
        if protocol != "HTTPS" && group.spec.protocol_version() == "GRPC" {
            let text = format!(
                "Listener protocol '{protocol}' is not supported with a target group with the protocol-version 'GRPC'"
            );
            return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
        }
        is_one_sticky |= group.attributes().flag(STICKY);
        if !(0..=MAX_WEIGHT).contains(&weight) {
            return Err(ApiError::invalid(format!("Weight must be between 0 and {MAX_WEIGHT}, is {weight}")));
        }
        tuples.push(pb::TargetGroupTuple { target_group_arn: Some(arn.to_owned()), weight: Some(weight) });
    }
    let stickiness = stickiness(action, protocol)?;
    if tuples.len() > 1 && is_one_sticky && !NETWORK_PROTOCOLS.contains(&protocol) && stickiness.is_none() {
        let text = "You must enable target group stickiness on this rule, because a target group has stickiness \
             enabled: otherwise each request could go to a different group";
        return Err(ApiError::new(Exception::InvalidLoadBalancerAction, text));
    }
    let alone = tuples.first().filter(|_| tuples.len() == 1);
    let target_group_arn = alone.and_then(|tuple| tuple.target_group_arn.clone());
    let config = pb::ForwardConfig { target_groups: tuples, target_group_stickiness_config: stickiness };
    Ok(pb::Action { target_group_arn, forward_config: Some(config), ..pb::Action::default() })
}

/// Validates an action's target group stickiness. Returns `None` if it is disabled, in which case [`to_api`] adds a
/// disabled configuration to responses.
fn stickiness(
    action: &pb::Action,
    protocol: &str,
) -> Result<Option<pb::TargetGroupStickinessConfig>, ApiError> {
    let config = action.forward_config.as_ref().and_then(|config| config.target_group_stickiness_config);
    let Some(config) = config.filter(|config| config.enabled()) else { return Ok(None) };
    // Only Application Load Balancers have a duration. Source: ELB API, `TargetGroupStickinessConfig`.
    if !config
        .duration_seconds
        .map_or_else(|| NETWORK_PROTOCOLS.contains(&protocol), |seconds| STICKY_S.contains(&seconds))
    {
        let (from, to) = (STICKY_S.start(), STICKY_S.end());
        let text = format!("Target group stickiness needs DurationSeconds from {from} to {to}");
        return Err(ApiError::invalid(text));
    }
    Ok(Some(config))
}

/// Validates a redirect action. Omitted URL parts default to placeholders such as `#{host}`, which keep that part of
/// the original request.
fn redirect(action: &pb::Action) -> Result<pb::Action, ApiError> {
    let given = action.redirect_config.clone().unwrap_or_default();
    let part = |given: &Option<String>, default: &str| {
        given.as_deref().filter(|text| !text.is_empty()).unwrap_or(default).to_owned()
    };
    let (protocol, host) = (part(&given.protocol, "#{protocol}"), part(&given.host, "#{host}"));
    let (port, path) = (part(&given.port, "#{port}"), part(&given.path, "/#{path}"));
    let query = given.query.clone().unwrap_or_else(|| "#{query}".to_owned());
    if !["HTTP", "HTTPS", "#{protocol}"].contains(&protocol.as_str()) {
        let text = format!("Redirect protocol '{protocol}' must be HTTP, HTTPS or #{{protocol}}");
        return Err(ApiError::invalid(text));
    }
    if port != "#{port}" && !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return Err(ApiError::invalid(format!("Redirect port '{port}' must be 1 to 65535 or #{{port}}")));
    }
    if !["HTTP_301", "HTTP_302"].contains(&given.status_code()) {
        return Err(ApiError::invalid("Redirect status code must be HTTP_301 or HTTP_302"));
    }
    for (what, text) in [("host", &host), ("path", &path), ("query", &query)] {
        let is_plain = text.bytes().all(|byte| (0x21..=0x7e).contains(&byte));
        if !is_plain || text.len() > PART_LENGTH || (what == "path" && !text.starts_with('/')) {
            return Err(ApiError::invalid(format!(
                "Redirect {what} '{text}' must have at most {PART_LENGTH} printable characters, and a path \
                 must begin with '/'"
            )));
        }
    }
    if [&*protocol, &*host, &*port, &*path] == ["#{protocol}", "#{host}", "#{port}", "/#{path}"] {
        let text = "The redirect configuration is not valid because it creates a loop.";
        return Err(ApiError::new(Exception::InvalidLoadBalancerAction, text));
    }
    let config = pb::RedirectConfig {
        protocol: Some(protocol),
        port: Some(port),
        host: Some(host),
        path: Some(path),
        query: Some(query),
        status_code: given.status_code,
    };
    Ok(pb::Action { redirect_config: Some(config), ..pb::Action::default() })
}

fn fixed_response(action: &pb::Action) -> Result<pb::Action, ApiError> {
    let config = action.fixed_response_config.clone().unwrap_or_default();
    let status = config.status_code();
    let is_status = status.len() == 3 && status.bytes().all(|byte| byte.is_ascii_digit());
    if !is_status || !["2", "4", "5"].contains(&&status[..1]) {
        return Err(ApiError::invalid(format!("Status code '{status}' must be 2XX, 4XX or 5XX")));
    }
    if !config.content_type().is_empty() && !CONTENT_TYPES.contains(&config.content_type()) {
        let all = CONTENT_TYPES.join(", ");
        let text = format!("Content type '{}' must be one of {all}", config.content_type());
        return Err(ApiError::invalid(text));
    }
    if config.message_body().chars().count() > BODY_LENGTH {
        return Err(ApiError::invalid(format!("A message body can have at most {BODY_LENGTH} characters")));
    }
    Ok(pb::Action { fixed_response_config: Some(config), ..pb::Action::default() })
}
