//! Renders load balancers and target groups into the routing table format for proxies, which know nothing of ECS or
//! ELB.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;
use berth_types::ec2::ipv6::RANGE;
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::{Peer, Protocol, Rule as GroupRule};
use berth_types::ecs::task::Task;
use berth_types::elbv2::log::{self, Log};
use berth_types::elbv2::{
    Listener, LoadBalancer, TargetGroup, attribute, group_weights, is_http, is_secure, tls_policy,
};

use super::families::{on_ipv4, on_ipv6, with_rule_of_family};
use super::{login, mutual_tls};
use crate::ec2::view::network;
use crate::state::State;

/// Renders the listeners of a load balancer, one for each transport (TCP or UDP) and address.
pub(super) fn listeners(view: &State, balancer: &LoadBalancer) -> Vec<wire::Listener> {
    let reach = AllowedSources::of(view, balancer);
    let mut all = Vec::new();
    for one in &balancer.listeners {
        let transports: &[bool] = match one.spec.protocol() {
            "UDP" => &[true],
            "TCP_UDP" => &[false, true],
            _ => &[false],
        };
        for is_datagram in transports {
            let common = listener(balancer, one, &reach, *is_datagram);
            let ipv6 = on_ipv6(balancer, &common, || reach.ipv6_sources(one.port, *is_datagram));
            let placed = on_ipv4(balancer, common).into_iter().chain(ipv6);
            all.extend(
                placed.map(|it| if balancer.is_network() { with_rule_of_family(one, it) } else { it }),
            );
        }
    }
    super::domains::adjust_generated_names(view, &mut all);
    login::protect(view, balancer, &mut all);
    all
}

/// Returns whether tasks should get the AAAA records of a load balancer. They prefer IPv6, and do not try IPv4 after a
/// proxy has accepted and then dropped them.
pub(crate) fn serves_tasks_over_ipv6(view: &State, balancer: &LoadBalancer) -> bool {
    let admits = |one: &Listener| {
        let reach = AllowedSources::of(view, balancer);
        reach.admits_tasks_over_ipv6(one.port, one.spec.protocol() == "UDP", balancer.address.is_none())
    };
    !balancer.ipv6_listen_addresses().is_empty() && balancer.listeners.iter().all(admits)
}

/// Renders a certificate for the routing table, without its private key.
pub(super) fn certificate(view: &State, arn: &str) -> Option<wire::Certificate> {
    let found = view.certificate(arn)?;
    let chain_pem = format!("{}\n{}", found.body_pem.trim_end(), found.chain_pem);
    let named = found.spec.subject_alternative_names.iter().chain(&found.spec.domain_name);
    let names: BTreeSet<String> = named.map(|name| name.to_lowercase()).collect();
    Some(wire::Certificate {
        arn: arn.to_owned(),
        chain_pem,
        private_key_pem: String::new(),
        names: names.into_iter().collect(),
    })
}

/// The network sources that may connect to the ports of a load balancer or service, according to its security groups.
pub struct AllowedSources<'a> {
    is_internal: bool,
    /// The ingress rules of the security groups. `None` means unrestricted: there are no groups, or one of them does
    /// not exist.
    ingress: Option<Vec<&'a GroupRule>>,
    /// The VPC of the security groups. Empty for the default VPC.
    pub(crate) vpc_id: String,
    view: &'a State,
}

// === impl AllowedSources ===

impl<'a> AllowedSources<'a> {
    fn of(view: &'a State, balancer: &LoadBalancer) -> Self {
        let is_internal = balancer.spec.scheme() == "internal";
        Self { is_internal, ..Self::new(view, &balancer.spec.security_groups) }
    }

    /// Returns the allowed sources for a resource that is in the security groups `groups`.
    pub fn new(view: &'a State, groups: &[String]) -> Self {
        let groups = groups.iter().map(|group| view.security_group(group));
        // A security group that does not exist restricts nothing.
        let made: Option<Vec<_>> = groups.collect::<Option<_>>().filter(|made: &Vec<_>| !made.is_empty());
        let vpc_id = made.iter().flatten().find_map(|group| group.vpc_id.clone()).unwrap_or_default();
        let ingress = made.map(|made| {
            made.into_iter().flat_map(berth_types::ec2::security_group::SecurityGroup::inbound).collect()
        });
        Self { is_internal: false, ingress, vpc_id, view }
    }

    /// Returns the peers of the ingress rules that apply to a port.
    pub(crate) fn peers(&self, port: u16, is_datagram: bool) -> impl Iterator<Item = &Peer> {
        let requested = if is_datagram { Protocol::Udp } else { Protocol::Tcp };
        let rules = self.ingress.iter().flatten().filter(move |rule| {
            let is_in = |(from, to): (u16, u16)| (from..=to).contains(&port);
            (rule.protocol == Protocol::Any || rule.protocol == requested) && rule.ports.is_none_or(is_in)
        });
        rules.map(|rule| &rule.peer)
    }

    /// Returns the IPv4 blocks that may connect to a port, or `None` if any address may.
    pub fn sources(&self, port: u16, is_datagram: bool) -> Option<Vec<String>> {
        self.ingress.as_ref()?;
        let mut sources = BTreeSet::new();
        for peer in self.peers(port, is_datagram) {
            match peer {
                Peer::Addresses(block) if block.prefix() == 0 => return None,
                Peer::Addresses(block) => sources.extend(self.addresses(*block).iter().map(Block::to_string)),
                Peer::Group(id) => sources.extend(
                    self.members(id).filter_map(|task| Some(format!("{}/32", task.observed.address?))),
                ),
                Peer::Ipv6(_) | Peer::PrefixList(_) => {}
            }
        }
        Some(sources.into_iter().collect())
    }

    /// Returns whether tasks that may connect to a port can expect to be admitted over IPv6. `is_local` is whether they
    /// reach their own host's proxy: any other sees the address of their host.
    fn admits_tasks_over_ipv6(&self, port: u16, is_datagram: bool, is_local: bool) -> bool {
        let peers = || self.peers(port, is_datagram);
        let admits = |peer: &Peer| match peer {
            Peer::Ipv6(block) => block.prefix() == 0 || (is_local && block.overlaps(RANGE)),
            Peer::Group(_) => is_local && !peers().any(|other| matches!(other, Peer::Addresses(_))),
            Peer::Addresses(_) | Peer::PrefixList(_) => false,
        };
        self.ingress.is_none() || peers().any(admits)
    }

    /// Like [`Self::sources`], for IPv6. No IPv4 block admits an IPv6 client, not even 0.0.0.0/0.
    fn ipv6_sources(&self, port: u16, is_datagram: bool) -> Option<Vec<String>> {
        self.ingress.as_ref()?;
        let mut sources = BTreeSet::new();
        for peer in self.peers(port, is_datagram) {
            match peer {
                Peer::Ipv6(block) if block.prefix() == 0 => return None,
                Peer::Ipv6(block) => sources.extend([block.to_string()]),
                Peer::Group(id) => sources.extend(
                    self.members(id).filter_map(|task| Some(format!("{}/128", task.ipv6_address()?))),
                ),
                Peer::Addresses(_) | Peer::PrefixList(_) => {}
            }
        }
        Some(sources.into_iter().collect())
    }

    /// Returns the addresses that a CIDR block in a security group rule stands for. For an internal load balancer these
    /// can include the hosts, because tasks on another host connect from their host's address.
    fn addresses(&self, block: Block) -> Vec<Block> {
        let mut blocks = network::resolve_rule_cidr(self.view, &self.vpc_id, block);
        if self.is_internal && network::vpc_block(self.view, &self.vpc_id, block) == Some(block) {
            let hosts = self.view.instances().filter(|host| host.connected).filter_map(|host| host.network);
            blocks.extend(hosts.map(|place| Block::containing(place.address, 32)));
        }
        blocks
    }

    /// Returns the tasks in a security group.
    fn members(&self, id: &str) -> impl Iterator<Item = &Task> {
        let is_it = move |named: &String| self.view.security_group(named).is_some_and(|group| group.id == id);
        let tasks = self.view.tasks().filter(|task| !task.is_stopped());
        let inside = tasks.filter(move |task| {
            task.network.as_ref().is_some_and(|network| network.security_groups.iter().any(is_it))
        });
        inside.map(AsRef::as_ref)
    }
}

fn listener(
    balancer: &LoadBalancer,
    listener: &Listener,
    allowed_sources: &AllowedSources<'_>,
    is_datagram: bool,
) -> wire::Listener {
    let default = pb::Rule { actions: listener.spec.default_actions.clone(), ..pb::Rule::default() };
    let rules = listener.rules.iter().map(|(priority, one)| rule(*priority, &one.spec));
    let render = |priority, one: &berth_types::elbv2::Rule| rule(priority, &one.spec);
    let rules = rules.chain(super::domains::rules(allowed_sources.view, balancer, listener, &render));
    let rules = rules.chain([rule(0, &default)]);
    let default_shares = match listener.spec.default_actions.last() {
        Some(action) if !is_sticky(action) => {
            group_weights(&listener.spec.default_actions).map(share).collect()
        }
        _ => Vec::new(),
    };
    let sources = allowed_sources.sources(listener.port, is_datagram);
    let arn = balancer.arn(allowed_sources.view.scope());
    let source =
        |log: Log| log.group_of(balancer).map(|_| format!("{}{arn}", log.marker)).unwrap_or_default();
    wire::Listener {
        port: listener.port.into(),
        shares: default_shares,
        rules: mutual_tls::rule_for_old_proxies(listener).into_iter().chain(rules).collect(),
        is_restricted: sources.is_some(),
        sources: sources.unwrap_or_default(),
        is_internal: allowed_sources.is_internal,
        http: Some(http(balancer, listener)),
        tls: is_secure(listener.spec.protocol()).then(|| tls(balancer, listener)),
        stream_idle_timeout_s: balancer.listener_attributes(listener).number(attribute::TCP_IDLE_TIMEOUT),
        is_datagram,
        address: balancer.address.map(|address| address.to_string()).unwrap_or_default(),
        access_log: source(log::ACCESS),
        is_of_names: false,
        barred: Vec::new(),
        is_passage: false,
        is_host_address: false,
        connect_log: None,
        connection_log: source(log::CONNECTIONS),
        load_balancer: arn,
    }
}

fn tls(balancer: &LoadBalancer, listener: &Listener) -> wire::Tls {
    let (has_tls12, has_tls13) = tls_policy::versions(listener.spec.ssl_policy());
    let own = balancer.attributes();
    let alpn = listener.spec.alpn_policy.iter().filter_map(|policy| tls_policy::alpn(policy)).flatten();
    wire::Tls {
        alpn: alpn.map(|&protocol| protocol.to_owned()).collect(),
        certificates: listener.certificates().map(str::to_owned).collect(),
        has_tls12,
        has_tls13,
        has_http2: own.flag(attribute::HTTP2),
        mutual: mutual_tls::settings(listener),
    }
}

fn http(balancer: &LoadBalancer, listener: &Listener) -> wire::HttpSettings {
    let own = balancer.attributes();
    let responses = balancer.listener_attributes(listener);
    let header = |(name, value): (String, &str)| wire::Header { name, value: value.to_owned() };
    let forwarded_for = match own.text(attribute::FORWARDED_FOR) {
        "preserve" => wire::ForwardedFor::Preserve,
        "remove" => wire::ForwardedFor::Remove,
        _ => wire::ForwardedFor::Append,
    };
    wire::HttpSettings {
        idle_timeout_s: own.number(attribute::IDLE_TIMEOUT),
        client_keep_alive_s: own.number(attribute::CLIENT_KEEP_ALIVE),
        forwarded_for: forwarded_for.into(),
        tells_client_port: own.flag(attribute::CLIENT_PORT),
        keeps_host: own.flag(attribute::PRESERVE_HOST),
        drops_invalid_headers: own.flag(attribute::DROP_INVALID),
        response_headers: responses.headers().map(header).collect(),
        hides_server: !responses.flag(attribute::SERVER),
        request_timeout_s: 0,
        tls_headers: mutual_tls::tls_headers(balancer, listener),
        reserved_headers: mutual_tls::reserved_headers(balancer),
    }
}

/// Renders a target group for the routing table. `is_published` is whether the group represents a published port of a
/// Compose service.
pub(super) fn target_group(
    group: &TargetGroup,
    arn: String,
    targets: Vec<String>,
    is_published: bool,
) -> wire::TargetGroup {
    let mut check = health_check(&group.spec);
    // Disable health checks: a published UDP port of a Compose service has no TCP port that a check could use.
    if is_published && group.spec.protocol() == "UDP" {
        check.interval_ms = 0;
    }
    let own = group.attributes();
    let algorithm = match own.text(attribute::ALGORITHM) {
        "least_outstanding_requests" => wire::Algorithm::LeastOutstandingRequests,
        "weighted_random" => wire::Algorithm::Random,
        _ => wire::Algorithm::RoundRobin,
    };
    let stickiness = own.flag(attribute::STICKY).then(|| match own.text(attribute::STICKY_TYPE) {
        "app_cookie" => wire::Stickiness {
            duration_s: own.number(attribute::STICKY_APP_S),
            cookie: own.text(attribute::STICKY_COOKIE).to_owned(),
        },
        // This default case also covers TCP and UDP target groups, whose stickiness uses the client's address instead
        // of a cookie.
        _ => wire::Stickiness { duration_s: own.number(attribute::STICKY_S), cookie: String::new() },
    });
    wire::TargetGroup {
        arn,
        targets,
        health_check: Some(check),
        algorithm: algorithm.into(),
        slow_start_s: own.number(attribute::SLOW_START),
        stickiness,
        least_healthy: own.number(attribute::MIN_HEALTHY),
        least_healthy_percent: own.number(attribute::MIN_HEALTHY_PERCENT),
        tells_client: own.flag(attribute::PROXY_PROTOCOL),
        is_secure: is_secure(group.spec.protocol()),
        protocol: protocol(&group.spec).into(),
        ..wire::TargetGroup::default()
    }
}

fn protocol(group: &pb::TargetGroup) -> wire::Protocol {
    match group.protocol_version() {
        _ if !is_http(group.protocol()) => wire::Protocol::Tcp,
        "GRPC" => wire::Protocol::Grpc,
        "HTTP2" => wire::Protocol::Http2,
        _ => wire::Protocol::Http1,
    }
}

fn health_check(group: &pb::TargetGroup) -> wire::HealthCheck {
    let number = |given: i32| u32::try_from(given).unwrap_or(0);
    let matcher = group.matcher.clone().unwrap_or_default();
    let expected = match protocol(group) {
        wire::Protocol::Grpc => codes(matcher.grpc_code(), GRPC_CODES),
        wire::Protocol::Http1 | wire::Protocol::Http2 | wire::Protocol::Tcp | wire::Protocol::Unspecified => {
            codes(matcher.http_code(), NETWORK_HTTP_CODES)
        }
    };
    wire::HealthCheck {
        path: group.health_check_path().to_owned(),
        port: group.health_check_port().parse().unwrap_or(0),
        interval_ms: number(group.health_check_interval_seconds()).saturating_mul(1_000),
        timeout_ms: number(group.health_check_timeout_seconds()).saturating_mul(1_000),
        healthy_threshold: number(group.healthy_threshold_count()),
        unhealthy_threshold: number(group.unhealthy_threshold_count()),
        expected: expected.unwrap_or_default(),
        protocol: protocol(group).into(),
        is_secure: is_secure(group.health_check_protocol()),
    }
}

fn rule(priority: u32, rule: &pb::Rule) -> wire::Rule {
    let rewrites = |pick: fn(&pb::RuleTransform) -> Option<&pb::RewriteConfigs>| {
        let configs = rule.transforms.iter().filter_map(pick).flat_map(|config| &config.rewrites);
        let one = |rewrite: &pb::RewriteConfig| wire::Rewrite {
            expression: rewrite.regex().to_owned(),
            replacement: rewrite.replace().to_owned(),
        };
        configs.map(one).collect()
    };
    wire::Rule {
        conditions: rule.conditions.iter().map(condition).collect(),
        host_rewrites: rewrites(|transform| transform.host_header_rewrite_config.as_ref()),
        url_rewrites: rewrites(|transform| transform.url_rewrite_config.as_ref()),
        // The routing action is the last one. Only JWT validation or a login can precede it.
        action: rule.actions.last().map(action),
        priority,
        token: rule
            .actions
            .iter()
            .find_map(|action| action.jwt_validation_config.as_ref())
            .map(jwt_validation),
        login: login::of_actions(&rule.actions),
        ..wire::Rule::default()
    }
}

fn jwt_validation(check: &pb::JwtValidationConfig) -> wire::Token {
    let claim = |claim: &pb::JwtClaim| {
        let format = match claim.format() {
            "string-array" => wire::ClaimFormat::List,
            "space-separated-values" => wire::ClaimFormat::Words,
            _ => wire::ClaimFormat::Text,
        };
        wire::Claim { name: claim.name().to_owned(), format: format.into(), values: claim.values.clone() }
    };
    wire::Token {
        key_set: check.jwks_endpoint().to_owned(),
        issuer: check.issuer().to_owned(),
        claims: check.additional_claims.iter().map(claim).collect(),
    }
}

fn action(action: &pb::Action) -> wire::rule::Action {
    if let Some(redirect) = &action.redirect_config {
        return wire::rule::Action::Redirect(wire::Redirect {
            status: if redirect.status_code() == "HTTP_301" { 301 } else { 302 },
            protocol: redirect.protocol().to_owned(),
            host: redirect.host().to_owned(),
            port: redirect.port().to_owned(),
            path: redirect.path().to_owned(),
            query: redirect.query().to_owned(),
        });
    }
    if let Some(fixed) = &action.fixed_response_config {
        return wire::rule::Action::Reply(wire::Reply {
            status: fixed.status_code().parse().unwrap_or(503),
            content_type: fixed.content_type().to_owned(),
            body: fixed.message_body().to_owned(),
        });
    }
    let sticky = stickiness(action).filter(|config| config.enabled());
    wire::rule::Action::Forward(wire::Forward {
        shares: group_weights(std::slice::from_ref(action)).map(share).collect(),
        // A Network Load Balancer has no duration, and any value above 0 enables its stickiness.
        sticky_s: sticky
            .and_then(|config| u32::try_from(config.duration_seconds.unwrap_or(1)).ok())
            .unwrap_or(0),
    })
}

fn stickiness(action: &pb::Action) -> Option<&pb::TargetGroupStickinessConfig> {
    action.forward_config.as_ref()?.target_group_stickiness_config.as_ref()
}

fn is_sticky(action: &pb::Action) -> bool {
    stickiness(action).is_some_and(pb::TargetGroupStickinessConfig::enabled)
}

fn share((group, weight): (&str, u32)) -> wire::Share {
    wire::Share { target_group: group.to_owned(), weight }
}

/// Renders a rule condition for the routing table. Validation has stored its values in the per-field configuration.
fn condition(condition: &pb::RuleCondition) -> wire::Condition {
    let patterns = |part: wire::Part, config: &Option<pb::PatternConfig>| {
        let config = config.clone().unwrap_or_default();
        wire::Condition {
            part: part.into(),
            patterns: config.values,
            expressions: config.regex_values,
            ..wire::Condition::default()
        }
    };
    let values = |part: wire::Part, values: Option<&Vec<String>>| wire::Condition {
        part: part.into(),
        patterns: values.cloned().unwrap_or_default(),
        ..wire::Condition::default()
    };
    match condition.field() {
        "host-header" => patterns(wire::Part::Host, &condition.host_header_config),
        "path-pattern" => patterns(wire::Part::Path, &condition.path_pattern_config),
        "http-request-method" => {
            values(wire::Part::Method, condition.http_request_method_config.as_ref().map(|it| &it.values))
        }
        "source-ip" => values(wire::Part::Source, condition.source_ip_config.as_ref().map(|it| &it.values)),
        "http-header" => {
            let config = condition.http_header_config.clone().unwrap_or_default();
            wire::Condition {
                part: wire::Part::Header.into(),
                name: config.http_header_name().to_owned(),
                patterns: config.values,
                expressions: config.regex_values,
                ..wire::Condition::default()
            }
        }
        _ => {
            let pairs = condition.query_string_config.iter().flat_map(|config| &config.values);
            let pair = |pair: &pb::QueryStringKeyValuePair| wire::Pair {
                key: pair.key.clone(),
                value: pair.value().to_owned(),
            };
            let pairs = pairs.map(pair).collect();
            wire::Condition { part: wire::Part::Query.into(), pairs, ..wire::Condition::default() }
        }
    }
}

/// The HTTP status codes that a health check may expect. Source: ELB API, `Matcher`.
pub const HTTP_CODES: RangeInclusive<u32> = 200..=499;
/// The same for the target groups of Network Load Balancers.
pub const NETWORK_HTTP_CODES: RangeInclusive<u32> = 200..=599;
/// The gRPC status codes that a health check may expect. Source: ELB API, `Matcher`.
pub const GRPC_CODES: RangeInclusive<u32> = 0..=99;

/// Parses status codes such as `200`, `200,202` or `200-299`. Returns `None` if `text` is malformed or has a code
/// outside `allowed`.
pub fn codes(text: &str, allowed: RangeInclusive<u32>) -> Option<Vec<wire::StatusCodes>> {
    let code = |text: &str| text.parse::<u32>().ok().filter(|code| allowed.contains(code));
    let one = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let codes = wire::StatusCodes { first: code(first)?, last: code(last)? };
        (codes.first <= codes.last).then_some(codes)
    };
    text.split(',').map(one).collect()
}

mod reference;
#[cfg(test)]
mod tests;

pub use reference::table;
