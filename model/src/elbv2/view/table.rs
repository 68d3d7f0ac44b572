//! What proxies serve: the table of a region, made anew from the state. A proxy knows nothing of ECS or ELB.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;

use super::target::{places, registered};
use crate::ec2::network::Block;
use crate::ec2::security_group::{Peer, Protocol, Rule as GroupRule};
use crate::ec2::view::network;
use crate::elbv2::{Listener, LoadBalancer, TargetGroup, attribute, is_http, is_secure, shares, tls_policy};
use crate::servicediscovery::view::connect::{self, is_of_names};
use crate::state::State;

/// What proxies serve that understand everything. The keys of certificates are for who can open them.
pub fn table(view: &State) -> wire::Table {
    let tables = view.elb();
    let used: BTreeSet<&str> = tables.balancers().flat_map(LoadBalancer::groups).collect();
    let of = |balancer| {
        let reach = Reach::of(view, balancer);
        balancer.listeners.iter().flat_map(move |one| {
            let transports: &[bool] = match one.spec.protocol() {
                "UDP" => &[true],
                "TCP_UDP" => &[false, true],
                _ => &[false],
            };
            let made = transports.iter().map(|is_datagram| listener(balancer, one, &reach, *is_datagram));
            made.flat_map(|made| on_host_addresses(balancer, made)).collect::<Vec<_>>()
        })
    };
    let (named, mut named_groups) = connect::listeners(view);
    let passage = connect::passage(&named_groups);
    let listeners = tables.balancers().flat_map(of).chain(named).chain(passage).collect();
    let secure = named_groups.iter().filter(|group| group.is_secure).map(|group| group.arn.clone());
    let secure: BTreeSet<String> = secure.collect();
    let mut hosts: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    let mut targets: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut zones: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for service in view.services().filter(|service| service.is_balanced() || service.is_connected()) {
        let serving = view.tasks_of(&service.key).filter(|task| task.is_running() && view.is_reachable(task));
        for task in serving {
            let zone = view.instance(task.instance).map(|host| host.zone()).unwrap_or_default();
            for place in places(view, service, task) {
                let (is_named, (group, address)) = (is_of_names(&place), place);
                if secure.contains(&group) {
                    // Rather not at all than in the clear.
                    let Some(host) = view.host_of(task) else { continue };
                    hosts.entry(group.clone()).or_default().insert(address.to_string(), host.to_string());
                }
                if is_named && !zone.is_empty() {
                    zones.entry(group.clone()).or_default().insert(address.to_string(), zone.to_owned());
                }
                targets.entry(group).or_default().push(address.to_string());
            }
        }
    }
    for group in &mut named_groups {
        group.targets = targets.remove(&group.arn).unwrap_or_default();
        group.zones = zones.remove(&group.arn).unwrap_or_default();
        group.hosts = hosts.remove(&group.arn).unwrap_or_default();
    }
    let aliased = view.services().filter(|service| service.has_aliases());
    let published: BTreeSet<&str> =
        aliased.flat_map(|service| &service.spec.load_balancers).map(|one| one.target_group_arn()).collect();
    let group = |group: &TargetGroup| {
        let arn = group.arn(view.scope());
        used.contains(arn.as_str()).then(|| {
            let mut targets = targets.remove(&arn).unwrap_or_default();
            let by_hand = registered(view, group).filter_map(|(_, address)| address);
            targets.extend(by_hand.map(|address| address.to_string()));
            targets.sort_unstable();
            targets.dedup();
            // A UDP port of a Compose service has no TCP port that a health check could use.
            let is_unchecked = group.spec.protocol() == "UDP" && published.contains(arn.as_str());
            let mut served = target_group(group, arn, targets);
            if let Some(check) = served.health_check.as_mut().filter(|_| is_unchecked) {
                check.interval_ms = 0;
            }
            served
        })
    };
    let target_groups = tables.groups().filter_map(group).chain(named_groups).collect();
    let named = tables.balancers().flat_map(|balancer| &balancer.listeners).flat_map(Listener::certificates);
    let named: BTreeSet<&str> = named.collect();
    let certificate = |arn: &str| {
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
    };
    let certificates = named.into_iter().filter_map(certificate).collect();
    let requests = view.certificates().filter_map(|certificate| certificate.request.as_ref());
    let proofs = requests.flat_map(|request| request.proofs.clone()).collect();
    wire::Table { listeners, target_groups, certificates, proofs, ..wire::Table::default() }
}

/// From where the ports of a load balancer are reached.
pub(crate) struct Reach<'a> {
    is_internal: bool,
    /// What its security groups let in; nothing where one of them restricts nothing.
    ingress: Option<Vec<&'a GroupRule>>,
    /// The VPC of its security groups. Empty for the default VPC.
    vpc_id: String,
    view: &'a State,
}

// === impl Reach ===

impl<'a> Reach<'a> {
    fn of(view: &'a State, balancer: &LoadBalancer) -> Self {
        let is_internal = balancer.spec.scheme() == "internal";
        Self { is_internal, ..Self::new(view, &balancer.spec.security_groups) }
    }

    /// From where that is reached which is in these groups.
    pub(crate) fn new(view: &'a State, groups: &[String]) -> Self {
        let groups = groups.iter().map(|group| view.security_group(group));
        // One that nobody made restricts nothing.
        let made: Option<Vec<_>> = groups.collect::<Option<_>>().filter(|made: &Vec<_>| !made.is_empty());
        let vpc_id = made.iter().flatten().find_map(|group| group.vpc_id.clone()).unwrap_or_default();
        let ingress = made.map(|made| made.into_iter().flat_map(|group| &group.ingress).collect());
        Self { is_internal: false, ingress, vpc_id, view }
    }

    /// The addresses that may connect to a port; nothing where all may.
    pub(crate) fn sources(&self, port: u16, is_datagram: bool) -> Option<Vec<String>> {
        let asked = if is_datagram { Protocol::Udp } else { Protocol::Tcp };
        let rules = self.ingress.as_ref()?.iter().filter(|rule| {
            let is_in = |(from, to): (u16, u16)| (from..=to).contains(&port);
            (rule.protocol == Protocol::Any || rule.protocol == asked) && rule.ports.is_none_or(is_in)
        });
        let mut sources = BTreeSet::new();
        for rule in rules {
            match &rule.peer {
                Peer::Addresses(block) if block.prefix() == 0 => return None,
                Peer::Addresses(block) => sources.extend(self.addresses(*block).iter().map(Block::to_string)),
                Peer::Group(id) => sources.extend(self.members(id)),
                Peer::Ipv6(_) | Peer::PrefixList(_) => {}
            }
        }
        Some(sources.into_iter().collect())
    }

    /// Whom a block in a rule means. Tasks reach an internal load balancer on another host from their host's address.
    fn addresses(&self, block: Block) -> Vec<Block> {
        let mut blocks = network::meaning(self.view, &self.vpc_id, block);
        if self.is_internal && network::vpc_block(self.view, &self.vpc_id, block) == Some(block) {
            let hosts = self.view.instances().filter(|host| host.connected).filter_map(|host| host.network);
            blocks.extend(hosts.map(|place| Block::around(place.address, 32)));
        }
        blocks
    }

    /// The addresses of the tasks in a security group.
    fn members(&self, id: &str) -> impl Iterator<Item = String> {
        let is_it = move |named: &String| self.view.security_group(named).is_some_and(|group| group.id == id);
        let tasks = self.view.tasks().filter(|task| !task.is_stopped());
        let inside = tasks.filter(move |task| {
            task.network.as_ref().is_some_and(|network| network.security_groups.iter().any(is_it))
        });
        inside.filter_map(|task| Some(Block::around(task.observed.address?, 32).to_string()))
    }
}

fn listener(
    balancer: &LoadBalancer,
    listener: &Listener,
    reach: &Reach<'_>,
    is_datagram: bool,
) -> wire::Listener {
    let default = pb::Rule { actions: listener.spec.default_actions.clone(), ..pb::Rule::default() };
    let rules = listener.rules.iter().map(|(priority, one)| rule(*priority, &one.spec));
    let rules = rules.chain([rule(0, &default)]);
    let default_shares = match listener.spec.default_actions.last() {
        Some(action) if !sticks(action) => shares(&listener.spec.default_actions).map(share).collect(),
        _ => Vec::new(),
    };
    let sources = reach.sources(listener.port, is_datagram);
    let is_logged = !balancer.is_network() && balancer.attributes().flag(attribute::ACCESS_LOGS);
    wire::Listener {
        port: listener.port.into(),
        shares: default_shares,
        rules: rules.collect(),
        is_restricted: sources.is_some(),
        sources: sources.unwrap_or_default(),
        is_internal: reach.is_internal,
        http: Some(http(balancer, listener)),
        tls: is_secure(listener.spec.protocol()).then(|| tls(balancer, listener)),
        stream_idle_timeout_s: balancer.listener_attributes(listener).number(attribute::TCP_IDLE_TIMEOUT),
        is_datagram,
        address: balancer.address.map(|address| address.to_string()).unwrap_or_default(),
        access_log: if is_logged { balancer.arn(reach.view.scope()) } else { String::new() },
        is_of_names: false,
        barred: Vec::new(),
        is_passage: false,
        is_host_address: false,
        load_balancer: balancer.arn(reach.view.scope()),
    }
}

/// One listener for each host address that the load balancer is bound to, if it is bound to any.
fn on_host_addresses(balancer: &LoadBalancer, listener: wire::Listener) -> Vec<wire::Listener> {
    if balancer.address.is_some() || balancer.spec.host_addresses.is_empty() {
        return vec![listener];
    }
    let bound = |address: &String| wire::Listener {
        address: address.clone(),
        is_host_address: true,
        ..listener.clone()
    };
    balancer.spec.host_addresses.iter().map(bound).collect()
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
    }
}

fn http(balancer: &LoadBalancer, listener: &Listener) -> wire::HttpSettings {
    let own = balancer.attributes();
    let answers = balancer.listener_attributes(listener);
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
        keeps_host: own.flag(attribute::KEEP_HOST),
        drops_invalid_headers: own.flag(attribute::DROP_INVALID),
        response_headers: answers.headers().map(header).collect(),
        hides_server: !answers.flag(attribute::SERVER),
        request_timeout_s: 0,
    }
}

fn target_group(group: &TargetGroup, arn: String, targets: Vec<String>) -> wire::TargetGroup {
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
        // Connections have no cookies: their clients come back by their address.
        _ => wire::Stickiness { duration_s: own.number(attribute::STICKY_S), cookie: String::new() },
    });
    wire::TargetGroup {
        arn,
        targets,
        health_check: Some(health_check(&group.spec)),
        algorithm: algorithm.into(),
        slow_start_s: own.number(attribute::SLOW_START),
        stickiness,
        least_healthy: own.number(attribute::LEAST_HEALTHY),
        least_healthy_percent: own.number(attribute::LEAST_HEALTHY_PERCENT),
        tells_client: own.flag(attribute::PROXY_PROTOCOL),
        is_secure: is_secure(group.spec.protocol()),
        protocol: protocol(&group.spec).into(),
        is_judged_by_answers: false,
        zones: BTreeMap::new(),
        hosts: BTreeMap::new(),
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
            codes(matcher.http_code(), HTTP_CODES)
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
        // What is checked before stands before it.
        action: rule.actions.last().map(action),
        priority,
        token: rule.actions.iter().find_map(|action| action.jwt_validation_config.as_ref()).map(token),
    }
}

fn token(check: &pb::JwtValidationConfig) -> wire::Token {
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
        shares: shares(std::slice::from_ref(action)).map(share).collect(),
        sticky_s: sticky.and_then(|config| u32::try_from(config.duration_seconds()).ok()).unwrap_or(0),
    })
}

fn stickiness(action: &pb::Action) -> Option<&pb::TargetGroupStickinessConfig> {
    action.forward_config.as_ref()?.target_group_stickiness_config.as_ref()
}

fn sticks(action: &pb::Action) -> bool {
    stickiness(action).is_some_and(pb::TargetGroupStickinessConfig::enabled)
}

fn share((group, weight): (&str, u32)) -> wire::Share {
    wire::Share { target_group: group.to_owned(), weight }
}

/// A condition, which was stored with what it asks for in the member of its field.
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
    let values = |part: wire::Part, config: &Option<pb::ValuesConfig>| wire::Condition {
        part: part.into(),
        patterns: config.clone().unwrap_or_default().values,
        ..wire::Condition::default()
    };
    match condition.field() {
        "host-header" => patterns(wire::Part::Host, &condition.host_header_config),
        "path-pattern" => patterns(wire::Part::Path, &condition.path_pattern_config),
        "http-request-method" => values(wire::Part::Method, &condition.http_request_method_config),
        "source-ip" => values(wire::Part::Source, &condition.source_ip_config),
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

/// What a health check may expect. Source: ELB API, `Matcher`.
pub const HTTP_CODES: RangeInclusive<u32> = 200..=499;
/// The same of gRPC.
pub const GRPC_CODES: RangeInclusive<u32> = 0..=99;

/// Reads `200`, `200,202` and `200-299`; nothing where it is none of them.
pub fn codes(text: &str, allowed: RangeInclusive<u32>) -> Option<Vec<wire::StatusCodes>> {
    let code = |text: &str| text.parse::<u32>().ok().filter(|code| allowed.contains(code));
    let one = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let codes = wire::StatusCodes { first: code(first)?, last: code(last)? };
        (codes.first <= codes.last).then_some(codes)
    };
    text.split(',').map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_codes_are_given_one_by_one_and_as_ranges() {
        let read = |text: &str| {
            codes(text, HTTP_CODES).map(|all| all.iter().map(|one| (one.first, one.last)).collect::<Vec<_>>())
        };
        assert_eq!(read("200"), Some(vec![(200, 200)]));
        assert_eq!(read("200,302"), Some(vec![(200, 200), (302, 302)]));
        assert_eq!(read("200-299,404"), Some(vec![(200, 299), (404, 404)]));
        for wrong in ["", "2", "299-200", "200-", "ok", "200 ", "500"] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
    }
}
