//! The attributes of load balancers, listeners and target groups: their keys, defaults and allowed values.
//!
//! Berth does not implement every attribute. An unimplemented attribute that only tunes AWS's infrastructure is stored
//! and has no effect. For one that promises logs, headers or protection, only the default value is accepted.

use std::collections::BTreeMap;

use berth_proto::elb::v2 as pb;

use super::trust_store::{is_header_name, renamed_header};
use crate::core::error::{ApiError, Exception};

/// A kind of load balancing resource. Each kind has its own set of attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An Application Load Balancer.
    Balancer,
    /// An HTTP or HTTPS listener.
    Listener,
    /// An HTTP or HTTPS target group.
    Group,
    /// A Network Load Balancer.
    NetworkBalancer,
    /// A TCP, TLS or TCP_UDP listener.
    NetworkListener,
    /// A TCP or TLS target group.
    NetworkGroup,
    /// A UDP listener.
    UdpListener,
    /// A UDP or TCP_UDP target group.
    UdpGroup,
}

/// The attributes of one resource, with defaults for those that were not set.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    kind: Kind,
    set: &'a BTreeMap<String, String>,
}

/// The definition of an attribute: its key, its default, and its allowed values.
struct Attribute(&'static str, &'static str, AllowedValues);

enum AllowedValues {
    /// The attribute may have only its default value.
    DefaultOnly,
    Flag,
    OneOf(&'static [&'static str]),
    /// A number in this inclusive range, or the default.
    Number(u32, u32),
    /// A number in this inclusive range, the default, or `off`.
    NumberOrOff(u32, u32),
    /// Printable text of at most this many characters.
    Text(usize),
}
use AllowedValues::{DefaultOnly, Flag, Number, NumberOrOff, OneOf, Text};

/// The attribute that protects a load balancer from deletion.
pub const DELETION_PROTECTION: &str = "deletion_protection.enabled";
/// The attribute that keeps a load balancer off public IPv6 addresses.
pub const DENY_PUBLIC_IPV6: &str = "ipv6.deny_all_igw_traffic";
/// The attribute that enables access logs.
pub const ACCESS_LOGS: &str = "access_logs.s3.enabled";
/// The attribute that names the log group for access logs. On AWS it names an S3 bucket.
pub const ACCESS_LOG_GROUP: &str = "access_logs.s3.bucket";
/// The attribute that sets the name prefix of access log streams.
pub const ACCESS_LOG_PREFIX: &str = "access_logs.s3.prefix";
/// The attribute that sets how long a connection or a response may be idle.
pub const IDLE_TIMEOUT: &str = "idle_timeout.timeout_seconds";
/// The attribute that sets the maximum age of a client connection.
pub const CLIENT_KEEP_ALIVE: &str = "client_keep_alive.seconds";
/// The attribute that lets clients use HTTP/2, which is only available over TLS.
pub const HTTP2: &str = "routing.http2.enabled";
/// The attribute that drops request headers with invalid names.
pub const DROP_INVALID: &str = "routing.http.drop_invalid_header_fields.enabled";
/// The attribute that forwards the `Host` header to targets unchanged.
pub const PRESERVE_HOST: &str = "routing.http.preserve_host_header.enabled";
/// The attribute that adds the client's port to `X-Forwarded-For`.
pub const CLIENT_PORT: &str = "routing.http.xff_client_port.enabled";
/// The attribute that selects whether `X-Forwarded-For` is appended to, preserved or removed.
pub const FORWARDED_FOR: &str = "routing.http.xff_header_processing.mode";
/// The attribute that selects how ambiguous HTTP requests are treated. The proxy always rejects them, even with
/// `monitor`.
pub const DESYNC: &str = "routing.http.desync_mitigation_mode";
/// The attribute that tells targets the client's TLS version and cipher suite.
pub const TLS_HEADERS: &str = "routing.http.x_amzn_tls_version_and_cipher_suite.enabled";
/// The attribute that adds a `Server` header to responses.
pub const SERVER: &str = "routing.http.response.server.enabled";
/// The attribute that sets how long a deregistered target has to finish its requests.
pub const DEREGISTRATION_DELAY: &str = "deregistration_delay.timeout_seconds";
/// The attribute that enables sticky sessions, which route a client to the same target every time.
pub const STICKY: &str = "stickiness.enabled";
/// The attribute that selects the type of stickiness, such as the load balancer's cookie or the application's.
pub const STICKY_TYPE: &str = "stickiness.type";
/// The attribute that sets how long stickiness lasts with the load balancer's cookie.
pub const STICKY_S: &str = "stickiness.lb_cookie.duration_seconds";
/// The attribute that sets how long stickiness lasts with the application's cookie.
pub const STICKY_APP_S: &str = "stickiness.app_cookie.duration_seconds";
/// The attribute that names the application's cookie for sticky sessions.
pub const STICKY_COOKIE: &str = "stickiness.app_cookie.cookie_name";
/// The attribute that sets how long a new target takes to ramp up to its full share of traffic.
pub const SLOW_START: &str = "slow_start.duration_seconds";
/// The attribute that selects the algorithm for choosing a target.
pub const ALGORITHM: &str = "load_balancing.algorithm.type";
/// The attribute that sets the minimum number of healthy targets. Below it, unhealthy targets also receive requests.
pub const MIN_HEALTHY: &str = "target_group_health.unhealthy_state_routing.minimum_healthy_targets.count";
/// The attribute that sets the minimum percentage of healthy targets. Below it, unhealthy targets also receive
/// requests.
pub const MIN_HEALTHY_PERCENT: &str =
    "target_group_health.unhealthy_state_routing.minimum_healthy_targets.percentage";

/// The attribute that sets how long a forwarded TCP connection may be idle.
pub const TCP_IDLE_TIMEOUT: &str = "tcp.idle_timeout.seconds";
/// The attribute that sends the client's address to TCP targets with PROXY protocol v2.
pub const PROXY_PROTOCOL: &str = "proxy_protocol_v2.enabled";

/// The prefix and suffix around the header name in the key of an attribute that adds a response header.
const HEADER: (&str, &str) = ("routing.http.response.", ".header_value");

/// The attributes of an Application Load Balancer. Source: ELB API, `LoadBalancerAttribute.Key`.
const BALANCER: &[Attribute] = &[
    Attribute(DELETION_PROTECTION, "false", Flag),
    Attribute("load_balancing.cross_zone.enabled", "true", DefaultOnly),
    Attribute(ACCESS_LOGS, "false", Flag),
    Attribute(ACCESS_LOG_GROUP, "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute(ACCESS_LOG_PREFIX, "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute(DENY_PUBLIC_IPV6, "false", Flag),
    Attribute("zonal_shift.config.enabled", "false", Flag),
    Attribute(IDLE_TIMEOUT, "60", Number(1, 4_000)),
    Attribute(CLIENT_KEEP_ALIVE, "3600", Number(60, 604_800)),
    Attribute("connection_logs.s3.enabled", "false", Flag),
    Attribute("connection_logs.s3.bucket", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute("connection_logs.s3.prefix", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute("health_check_logs.s3.enabled", "false", DefaultOnly),
    Attribute("health_check_logs.s3.bucket", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute("health_check_logs.s3.prefix", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute(HTTP2, "true", Flag),
    Attribute(DROP_INVALID, "false", Flag),
    Attribute(PRESERVE_HOST, "false", Flag),
    Attribute(CLIENT_PORT, "false", Flag),
    Attribute(TLS_HEADERS, "false", Flag),
    Attribute(FORWARDED_FOR, "append", OneOf(&["append", "preserve", "remove"])),
    Attribute(DESYNC, "defensive", OneOf(&["defensive", "monitor"])),
    Attribute("waf.fail_open.enabled", "false", Flag),
];

/// The attributes of an HTTP or HTTPS listener. Source: ELB API, `ListenerAttribute.Key`.
const LISTENER: &[Attribute] = &[
    Attribute(SERVER, "true", Flag),
    Attribute(
        "routing.http.response.strict_transport_security.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.response.access_control_allow_origin.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.response.access_control_allow_methods.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.response.access_control_allow_headers.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.response.access_control_allow_credentials.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.response.access_control_expose_headers.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute("routing.http.response.access_control_max_age.header_value", "", Text(MAX_HEADER_VALUE_LENGTH)),
    Attribute(
        "routing.http.response.content_security_policy.header_value",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute("routing.http.response.x_content_type_options.header_value", "", Text(MAX_HEADER_VALUE_LENGTH)),
    Attribute("routing.http.response.x_frame_options.header_value", "", Text(MAX_HEADER_VALUE_LENGTH)),
    Attribute("routing.http.request.x_amzn_mtls_clientcert.header_name", "", Text(MAX_HEADER_VALUE_LENGTH)),
    Attribute(
        "routing.http.request.x_amzn_mtls_clientcert_issuer.header_name",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.request.x_amzn_mtls_clientcert_leaf.header_name",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.request.x_amzn_mtls_clientcert_serial_number.header_name",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.request.x_amzn_mtls_clientcert_subject.header_name",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute(
        "routing.http.request.x_amzn_mtls_clientcert_validity.header_name",
        "",
        Text(MAX_HEADER_VALUE_LENGTH),
    ),
    Attribute("routing.http.request.x_amzn_tls_cipher_suite.header_name", "", Text(MAX_HEADER_VALUE_LENGTH)),
    Attribute("routing.http.request.x_amzn_tls_version.header_name", "", Text(MAX_HEADER_VALUE_LENGTH)),
];

/// The attributes of an HTTP or HTTPS target group. Source: ELB API, `TargetGroupAttribute.Key`.
const GROUP: &[Attribute] = &[
    Attribute(DEREGISTRATION_DELAY, "300", Number(0, 3_600)),
    Attribute(STICKY, "false", Flag),
    Attribute(STICKY_TYPE, "lb_cookie", OneOf(&["lb_cookie", "app_cookie"])),
    Attribute(STICKY_S, "86400", Number(1, 604_800)),
    Attribute(STICKY_APP_S, "86400", Number(1, 604_800)),
    Attribute(STICKY_COOKIE, "", Text(MAX_COOKIE_NAME_LENGTH)),
    Attribute(SLOW_START, "0", Number(30, 900)),
    Attribute("lambda.multi_value_headers.enabled", "false", DefaultOnly),
    Attribute(ALGORITHM, "round_robin", OneOf(&["round_robin", "least_outstanding_requests", RANDOM])),
    Attribute("load_balancing.algorithm.anomaly_mitigation", "off", OneOf(&["on", "off"])),
    Attribute("load_balancing.cross_zone.enabled", "use_load_balancer_configuration", Flag),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.count", "1", NumberOrOff(1, 1_000)),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off", Number(1, 100)),
    Attribute(MIN_HEALTHY, "1", Number(1, 1_000)),
    Attribute(MIN_HEALTHY_PERCENT, "off", Number(1, 100)),
];

/// The attributes of a Network Load Balancer. Source: ELB API, `LoadBalancerAttribute.Key`.
const NETWORK_BALANCER: &[Attribute] = &[
    Attribute(DELETION_PROTECTION, "false", Flag),
    // Connections are balanced across all zones, regardless of this attribute.
    Attribute("load_balancing.cross_zone.enabled", "true", Flag),
    Attribute(ACCESS_LOGS, "false", Flag),
    Attribute("access_logs.s3.bucket", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute("access_logs.s3.prefix", "", Text(MAX_LOG_NAME_LENGTH)),
    Attribute(DENY_PUBLIC_IPV6, "false", Flag),
    Attribute("zonal_shift.config.enabled", "false", Flag),
    Attribute("dns_record.client_routing_policy", "any_availability_zone", OneOf(ROUTING_POLICIES)),
    Attribute("secondary_ips.auto_assigned.per_subnet", "0", Number(0, 7)),
];

/// The attributes of a TCP, TLS or TCP_UDP listener. Source: ELB API, `ListenerAttribute.Key`.
const NETWORK_LISTENER: &[Attribute] = &[Attribute(TCP_IDLE_TIMEOUT, "350", Number(60, 6_000))];

/// The attributes of a TCP or TLS target group. Source: ELB API, `TargetGroupAttribute.Key`.
const NETWORK_GROUP: &[Attribute] = &[
    Attribute(DEREGISTRATION_DELAY, "300", Number(0, 3_600)),
    Attribute("deregistration_delay.connection_termination.enabled", "false", Flag),
    Attribute(STICKY, "false", Flag),
    Attribute(STICKY_TYPE, "source_ip", DefaultOnly),
    // Targets always see the proxy's address. They learn the client's address only through the PROXY protocol, if it is
    // enabled.
    Attribute("preserve_client_ip.enabled", "false", Flag),
    Attribute(PROXY_PROTOCOL, "false", Flag),
    Attribute("load_balancing.cross_zone.enabled", "use_load_balancer_configuration", Flag),
    Attribute("target_health_state.unhealthy.connection_termination.enabled", "false", Flag),
    Attribute("target_health_state.unhealthy.draining_interval_seconds", "0", Number(0, 360_000)),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.count", "1", NumberOrOff(1, 1_000)),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off", Number(1, 100)),
    Attribute(MIN_HEALTHY, "1", Number(1, 1_000)),
    Attribute(MIN_HEALTHY_PERCENT, "off", Number(1, 100)),
];

/// The attributes of a UDP or TCP_UDP target group. They match [`NETWORK_GROUP`], except that the PROXY protocol cannot
/// be enabled: forwarded datagrams have no header that could carry the client's address.
const UDP_GROUP: &[Attribute] = &[
    Attribute(DEREGISTRATION_DELAY, "300", Number(0, 3_600)),
    Attribute("deregistration_delay.connection_termination.enabled", "false", Flag),
    Attribute(STICKY, "false", Flag),
    Attribute(STICKY_TYPE, "source_ip", DefaultOnly),
    Attribute("preserve_client_ip.enabled", "false", Flag),
    Attribute(PROXY_PROTOCOL, "false", DefaultOnly),
    Attribute("load_balancing.cross_zone.enabled", "use_load_balancer_configuration", Flag),
    Attribute("target_health_state.unhealthy.connection_termination.enabled", "false", Flag),
    Attribute("target_health_state.unhealthy.draining_interval_seconds", "0", Number(0, 360_000)),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.count", "1", NumberOrOff(1, 1_000)),
    Attribute("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off", Number(1, 100)),
    Attribute(MIN_HEALTHY, "1", Number(1, 1_000)),
    Attribute(MIN_HEALTHY_PERCENT, "off", Number(1, 100)),
];

/// The maximum length of a header value.
const MAX_HEADER_VALUE_LENGTH: usize = 1_024;
/// The maximum length of a log group name or a log stream prefix.
const MAX_LOG_NAME_LENGTH: usize = 256;
/// The maximum length of a cookie name.
const MAX_COOKIE_NAME_LENGTH: usize = 1_024;
/// The name prefix that is reserved for the load balancer's own cookies.
const RESERVED_COOKIE_PREFIX: &str = "AWSALB";
const RANDOM: &str = "weighted_random";
const ROUTING_POLICIES: &[&str] =
    &["any_availability_zone", "availability_zone_affinity", "partial_availability_zone_affinity"];

// === impl Kind ===

impl Kind {
    const fn all(self) -> &'static [Attribute] {
        match self {
            Self::Balancer => BALANCER,
            Self::Listener => LISTENER,
            Self::Group => GROUP,
            Self::NetworkBalancer => NETWORK_BALANCER,
            Self::NetworkListener => NETWORK_LISTENER,
            Self::NetworkGroup => NETWORK_GROUP,
            // UDP listeners have no attributes. Source: ELB user guide, "Listener attributes".
            Self::UdpListener => &[],
            Self::UdpGroup => UDP_GROUP,
        }
    }

    /// Returns the name of the resource kind in error messages. Clients match on this exact wording.
    const fn name(self) -> &'static str {
        match self {
            Self::Balancer | Self::NetworkBalancer => "Load balancer",
            Self::Listener | Self::NetworkListener | Self::UdpListener => "Listener",
            Self::Group | Self::NetworkGroup | Self::UdpGroup => "Target group",
        }
    }

    fn find(self, key: &str) -> Option<&'static Attribute> {
        self.all().iter().find(|Attribute(name, ..)| *name == key)
    }

    /// Validates the `given` attributes and merges them into `before`. Attributes that are set to their default are
    /// left out of the result.
    pub fn set(
        self,
        before: &BTreeMap<String, String>,
        given: &[pb::Attribute],
    ) -> Result<BTreeMap<String, String>, ApiError> {
        let mut after = before.clone();
        for one in given {
            let (key, value) = (one.key(), one.value());
            let Attribute(_, default, allowed) = self.find(key).ok_or_else(|| {
                let kind = self.name();
                ApiError::invalid(format!("{kind} attribute key '{key}' is not recognized"))
            })?;
            if value == *default {
                after.remove(key);
                continue;
            }
            allowed.check(value).map_err(|expected| {
                let kind = self.name();
                ApiError::invalid(format!(
                    "{kind} attribute '{key}' cannot be '{value}': it must be '{default}'{expected}"
                ))
            })?;
            if renamed_header(key).is_some() && !is_header_name(value) {
                return Err(ApiError::invalid(format!(
                    "Listener attribute '{key}' cannot be '{value}': that header name is invalid or reserved"
                )));
            }
            after.insert(key.to_owned(), value.to_owned());
        }
        if self == Self::Group {
            check_group(Attributes::of(self, &after))?;
        }
        Ok(after)
    }
}

// === impl AllowedValues ===

impl AllowedValues {
    /// Checks that `value` is allowed. The error describes the values that are allowed besides the default.
    fn check(&self, value: &str) -> Result<(), String> {
        let (is_allowed, expected) = match self {
            DefaultOnly => (false, "; other values are not supported yet".to_owned()),
            Flag => (
                ["true", "false"].contains(&value),
                ", or another boolean ('true' and 'false' are valid)".to_owned(),
            ),
            OneOf(values) => (values.contains(&value), format!(", or one of {}", values.join(", "))),
            NumberOrOff(..) if value == "off" => (true, String::new()),
            Number(from, to) | NumberOrOff(from, to) => {
                let number = value.parse::<u32>().ok().filter(|number| number.to_string() == value);
                let is_allowed = number.is_some_and(|number| (*from..=*to).contains(&number));
                (is_allowed, format!(", or a number from {from} to {to}"))
            }
            Text(most) => {
                let is_printable = value.bytes().all(|byte| (0x20..=0x7e).contains(&byte));
                (value.len() <= *most && is_printable, format!(", or at most {most} printable characters"))
            }
        };
        if is_allowed { Ok(()) } else { Err(expected) }
    }
}

/// Rejects incompatible combinations of target group attributes. Source: ELB user guide, "Edit target group
/// attributes".
fn check_group(group: Attributes<'_>) -> Result<(), ApiError> {
    let refuse = |text: &str| Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    let is_sticky = group.flag(STICKY);
    let cookie = group.text(STICKY_COOKIE);
    if group.number(SLOW_START) > 0 && group.text(ALGORITHM) != "round_robin" {
        return refuse("Slow start is only supported with the algorithm round_robin");
    }
    if is_sticky && group.text(ALGORITHM) == RANDOM {
        return refuse("Stickiness is not supported with the algorithm weighted_random");
    }
    if is_sticky && group.text(STICKY_TYPE) == "app_cookie" && cookie.is_empty() {
        return refuse("Stickiness of type app_cookie needs stickiness.app_cookie.cookie_name");
    }
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if cookie.starts_with(RESERVED_COOKIE_PREFIX) || !cookie.bytes().all(is_token) {
        return refuse("The cookie name must be a valid HTTP cookie name and must not begin with AWSALB");
    }
    Ok(())
}

// === impl Attributes ===

impl<'a> Attributes<'a> {
    /// Returns the attributes of a resource of this `kind`, given the values that were explicitly `set`.
    pub const fn of(kind: Kind, set: &'a BTreeMap<String, String>) -> Self {
        Self { kind, set }
    }

    /// Returns all attributes, including defaults, as the API returns them.
    pub fn to_api(self) -> Vec<pb::Attribute> {
        let one = |Attribute(key, ..): &Attribute| pb::Attribute {
            key: Some((*key).to_owned()),
            value: Some(self.text(key).to_owned()),
        };
        self.kind.all().iter().map(one).collect()
    }

    /// Returns the value of an attribute, or its default if it was not set.
    pub fn text(self, key: &str) -> &'a str {
        let default = self.kind.find(key).map_or("", |Attribute(_, default, _)| default);
        self.set.get(key).map_or(default, String::as_str)
    }

    /// Returns whether the attribute `key` is `true`.
    pub fn flag(self, key: &str) -> bool {
        self.text(key) == "true"
    }

    /// Returns the value of an attribute as a number, or 0 if it is not a number.
    pub fn number(self, key: &str) -> u32 {
        self.text(key).parse().unwrap_or(0)
    }

    /// Returns the names and values of the headers that the attributes add to responses.
    pub fn headers(self) -> impl Iterator<Item = (String, &'a str)> {
        self.set.iter().filter_map(|(key, value)| {
            let name = key.strip_prefix(HEADER.0)?.strip_suffix(HEADER.1)?;
            Some((name.replace('_', "-"), value.as_str()))
        })
    }
}

#[cfg(test)]
mod tests;
