//! Validates the attributes of a Classic Load Balancer, and maps them to ELBv2 attributes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use berth_proto::classic::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::elbv2::attribute::{
    ACCESS_LOG_GROUP, ACCESS_LOG_PREFIX, ACCESS_LOGS, HTTP2, IDLE_TIMEOUT, PRESERVE_HOST,
};

use super::super::check_choice;
use super::derive::Edit;
use super::find;
use crate::{Accepted, Admission};

const DESYNC_MODE: &str = "elb.http.desyncmitigationmode";
/// The allowed idle timeouts, in seconds. `DRAINING_S` holds the allowed connection draining timeouts. Source: ELB user
/// guide, "Configure the idle connection timeout" and "Configure connection draining".
const IDLE_TIMEOUT_S: RangeInclusive<i32> = 1..=4_000;
const DRAINING_S: RangeInclusive<i32> = 1..=3_600;
/// The deregistration delay when connection draining is disabled, in seconds. It is not 0, because proxies need a
/// moment to learn that a task is stopping.
const WITHOUT_DRAINING_S: i32 = 5;
/// The maximum length of an access log's bucket name or prefix, which become parts of log group and log stream names.
const MAX_LOG_NAME_LENGTH: usize = 256;

/// Returns the result of the Classic DescribeLoadBalancerAttributes.
pub fn describe(name: &str, view: &State) -> Result<pb::LoadBalancerAttributes, ApiError> {
    Ok(Edit::of(find(name, view)?).attributes)
}

/// Validates the Classic ModifyLoadBalancerAttributes, and returns all attributes after the change. Attributes that the
/// request omits are unchanged.
pub fn modify(
    request: &pb::ModifyLoadBalancerAttributesRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::LoadBalancerAttributes> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    let (given, stored) =
        (request.load_balancer_attributes.clone().unwrap_or_default(), &mut edit.attributes);
    stored.cross_zone_load_balancing = given.cross_zone_load_balancing.or(stored.cross_zone_load_balancing);
    if let Some(settings) = given.connection_settings {
        check_seconds("IdleTimeout", settings.idle_timeout(), IDLE_TIMEOUT_S)?;
        stored.connection_settings = Some(settings);
    }
    if let Some(mut draining) = given.connection_draining {
        draining.timeout = draining.timeout.or_else(|| stored.connection_draining?.timeout);
        check_seconds("The timeout of ConnectionDraining", draining.timeout(), DRAINING_S)?;
        stored.connection_draining = Some(draining);
    }
    if let Some(log) = given.access_log {
        check_access_log(&log)?;
        stored.access_log = Some(log);
    }
    for additional in given.additional_attributes {
        if additional.key() != DESYNC_MODE {
            return Err(ApiError::invalid(format!(
                "Load balancer attribute key '{}' is not recognized",
                additional.key()
            )));
        }
        check_choice(
            "desync mitigation mode",
            additional.value(),
            &["defensive", "monitor"],
            &["strictest"],
        )?;
        stored.additional_attributes = vec![additional];
    }
    Ok((edit.attributes.clone(), edit.commit(view, admission)?))
}

/// Returns the attributes of a new Classic Load Balancer.
pub(super) fn defaults() -> pb::LoadBalancerAttributes {
    let desync =
        pb::AdditionalAttribute { key: Some(DESYNC_MODE.to_owned()), value: Some("defensive".to_owned()) };
    pb::LoadBalancerAttributes {
        cross_zone_load_balancing: Some(pb::CrossZoneLoadBalancing { enabled: Some(false) }),
        access_log: Some(pb::AccessLog { enabled: Some(false), ..pb::AccessLog::default() }),
        connection_draining: Some(pb::ConnectionDraining { enabled: Some(false), timeout: Some(300) }),
        connection_settings: Some(pb::ConnectionSettings { idle_timeout: Some(60) }),
        additional_attributes: vec![desync],
    }
}

/// Maps Classic attributes to those of the underlying ELBv2 load balancer. A Classic Load Balancer does not support
/// HTTP/2, and preserves the `Host` header.
pub(super) fn to_elbv2(attributes: &pb::LoadBalancerAttributes) -> BTreeMap<String, String> {
    let log = attributes.access_log.clone().unwrap_or_default();
    let all = [
        (HTTP2, false.to_string()),
        (PRESERVE_HOST, true.to_string()),
        (IDLE_TIMEOUT, attributes.connection_settings.unwrap_or_default().idle_timeout().to_string()),
        (ACCESS_LOGS, log.enabled().to_string()),
        (ACCESS_LOG_GROUP, log.s3_bucket_name().to_owned()),
        (ACCESS_LOG_PREFIX, log.s3_bucket_prefix().to_owned()),
    ];
    all.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Returns the deregistration delay for a Classic Load Balancer's target groups, in seconds.
pub(super) fn draining_s(attributes: &pb::LoadBalancerAttributes) -> i32 {
    let draining = attributes.connection_draining.filter(pb::ConnectionDraining::enabled);
    draining.map_or(WITHOUT_DRAINING_S, |draining| draining.timeout())
}

fn check_seconds(what: &str, seconds: i32, range: RangeInclusive<i32>) -> Result<(), ApiError> {
    if range.contains(&seconds) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{what} must be between {} and {}, is {seconds}",
        range.start(),
        range.end()
    )))
}

fn check_access_log(log: &pb::AccessLog) -> Result<(), ApiError> {
    if log.emit_interval.is_some_and(|minutes| ![5, 60].contains(&minutes)) {
        return Err(ApiError::invalid("EmitInterval must be 5 or 60"));
    }
    let is_name = |text: &str| {
        text.len() <= MAX_LOG_NAME_LENGTH && text.bytes().all(|byte| (0x20..=0x7e).contains(&byte))
    };
    if !is_name(log.s3_bucket_name()) || !is_name(log.s3_bucket_prefix()) {
        return Err(ApiError::invalid(format!(
            "S3BucketName and S3BucketPrefix can have at most {MAX_LOG_NAME_LENGTH} printable characters"
        )));
    }
    if log.enabled() && log.s3_bucket_name().is_empty() {
        return Err(ApiError::invalid("An enabled access log needs S3BucketName"));
    }
    Ok(())
}
