//! The routing table, compiled for lookups. It is immutable except for the targets of its groups. Unchanged listeners
//! are reused from the previous table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use prost::Message as _;
use wire::rule::Action as Told;

use crate::balancing::access::Access;
use crate::balancing::counters::{ErrorCounters, ListenerCounters};
use crate::balancing::group::Group;
use crate::balancing::rule::{Action, Forward, Matcher, Rule, select};
use crate::http::fault::ProxyError;
use crate::http::front::Front;
use crate::http::jwt::{JwtValidator, KeySet};
use crate::http::pattern::CidrBlock;
use crate::limits;
use crate::tls::server::ListenerTls;

/// A routing table, compiled for lookups.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// The TCP listeners, by socket address. A listener on 0.0.0.0 or :: serves every address of its family that is not
    /// in `virtual_ips` and has no listener of its own on that port.
    listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The UDP listeners, by socket address.
    udp_listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The virtual IPs. Each belongs to one load balancer.
    virtual_ips: BTreeSet<IpAddr>,
    pub(crate) groups: BTreeMap<String, Arc<Group>>,
    /// The error counters, by load balancer ARN.
    pub(crate) error_counters: BTreeMap<String, Arc<ErrorCounters>>,
    /// The responses to ACME HTTP-01 challenges, by challenge token.
    pub(crate) acme_responses: BTreeMap<String, String>,
    /// The JWT key sets, by the URL that publishes them.
    key_sets: BTreeMap<String, Arc<KeySet>>,
    /// This proxy's availability zone.
    pub(crate) zone: String,
    pub(crate) cookie_key: Vec<u8>,
    pub(crate) login: Option<wire::LoginSettings>,
    pub(crate) front: Front,
    /// The addresses of hosts and tasks that are not private.
    own_networks: Vec<CidrBlock>,
}

/// The parts of a routing table. Listeners and groups are reference-counted, so unchanged ones are shared between
/// versions.
#[derive(Debug)]
pub(crate) struct Parts<'a> {
    /// The settings that apply to the whole routing table. The listeners, groups and certificates in this message are
    /// ignored.
    pub(crate) settings: &'a wire::Table,
    pub(crate) listeners: Vec<Arc<wire::Listener>>,
    pub(crate) groups: Vec<Arc<wire::TargetGroup>>,
    pub(crate) certificates: Vec<wire::Certificate>,
}

/// The inputs that a listener was built from, stored so that an unchanged listener can be reused.
#[derive(Debug, Default)]
struct ListenerInputs {
    config: Arc<wire::Listener>,
    /// The target groups that the listener refers to. `None` marks a group that was not in the table.
    groups: BTreeMap<String, Option<Arc<Group>>>,
    /// The compiled matchers of the rules, keyed by their encoded conditions.
    matchers: BTreeMap<Vec<u8>, Arc<Matcher>>,
}

/// A socket address to listen on, and whether the socket is UDP.
pub(crate) type ListenSocket = (SocketAddr, bool);

/// A listener: which clients may connect to a port, and how their requests are routed.
#[derive(Debug)]
pub(crate) struct Listener {
    rules: Vec<Rule>,
    /// Whether any rule has a login.
    pub(crate) has_login: bool,
    pub(crate) http: wire::HttpSettings,
    access: Access,
    pub(crate) is_secure: bool,
    /// The listener's TLS configuration. `None` for a plaintext listener, and for a TLS listener that has no usable
    /// certificate.
    pub(crate) tls: Option<Arc<ListenerTls>>,
    /// The idle timeout of a listener that forwards connections without parsing them. `None` for an HTTP listener.
    pub(crate) stream: Option<Duration>,
    /// The load balancer or service whose access log records the requests. `None` disables access logging.
    pub(crate) access_log: Option<Arc<str>>,
    /// Counts the error responses that the proxy generated itself.
    pub(crate) error_counters: Arc<ErrorCounters>,
    /// Whether the listener accepts mTLS tunnels from other proxies.
    pub(crate) is_tunnel: bool,
    pub(crate) is_service_connect: bool,
    /// The ARN of the listener's load balancer. Empty for Service Connect.
    pub(crate) load_balancer: String,
    pub(crate) counters: Arc<ListenerCounters>,
    inputs: ListenerInputs,
}

/// Returns the wildcard socket address with the family and port of `at`.
fn wildcard_address(at: SocketAddr) -> SocketAddr {
    match at {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, at.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, at.port()).into(),
    }
}

fn is_shared<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}

fn listen_address(reported: &wire::Listener) -> Option<SocketAddr> {
    let address = if reported.address.is_empty() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED)
    } else {
        reported.address.parse().ok()?
    };
    Some(SocketAddr::new(address, u16::try_from(reported.port).ok()?))
}

// === impl Parts ===

impl<'a> Parts<'a> {
    pub(crate) fn of(table: &'a wire::Table) -> Self {
        Self {
            settings: table,
            listeners: table.listeners.iter().cloned().map(Arc::new).collect(),
            groups: table.target_groups.iter().cloned().map(Arc::new).collect(),
            certificates: table.certificates.clone(),
        }
    }
}

// === impl Routes ===

impl Routes {
    /// Builds the routes from a routing table and its target groups, reusing unchanged parts of the previous routes,
    /// `before`.
    pub(crate) fn new(parts: &Parts<'_>, groups: BTreeMap<String, Arc<Group>>, before: &Self) -> Self {
        let table = parts.settings;
        let (zone, cookie_key) = (table.zone.clone(), table.cookie_key.clone());
        let mut routes =
            Self { groups, acme_responses: table.proofs.clone(), zone, cookie_key, ..Self::default() };
        routes.login.clone_from(&table.login);
        routes.front = Front::of(table);
        routes.own_networks = CidrBlock::parse_all(&table.own_networks);
        for (url, text) in &table.key_sets {
            let known = before.key_sets.get(url).filter(|known| known.is_parsed_from(text));
            let keys = known.cloned().unwrap_or_else(|| Arc::new(KeySet::new(text)));
            routes.key_sets.insert(url.clone(), keys);
        }
        for reported in &parts.listeners {
            let Some(at) = listen_address(reported) else { continue };
            let listener = routes.listener(reported, &parts.certificates, before);
            let all = if reported.is_datagram { &mut routes.udp_listeners } else { &mut routes.listeners };
            all.insert(at, listener);
            routes.virtual_ips.extend(
                Some(at.ip()).filter(|address| !address.is_unspecified() && !reported.is_host_address),
            );
        }
        routes.virtual_ips.extend(table.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok()));
        routes
    }

    /// Returns the response to an ACME HTTP-01 challenge, if `path` names a known token. Source: RFC 8555, section 8.3.
    pub(crate) fn acme_response(&self, path: &str) -> Option<&str> {
        self.acme_responses.get(path.strip_prefix("/.well-known/acme-challenge/")?).map(String::as_str)
    }

    /// Returns the URLs of the JWT key sets that the controller should fetch again, and clears their stale flags.
    pub(crate) fn take_stale_key_sets(&self) -> Vec<String> {
        self.key_sets.iter().filter(|(_, keys)| keys.take_stale()).map(|(url, _)| url.clone()).collect()
    }

    /// Returns all listeners except the UDP listeners.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (&SocketAddr, &Arc<Listener>)> {
        self.listeners.iter()
    }

    /// Returns the listener for a TCP connection to the local address `at`.
    pub(crate) fn find(&self, at: SocketAddr) -> Option<&Arc<Listener>> {
        self.find_in(&self.listeners, at)
    }

    /// Returns the listener for a UDP datagram to the local address `at`.
    pub(crate) fn find_udp(&self, at: SocketAddr) -> Option<&Arc<Listener>> {
        self.find_in(&self.udp_listeners, at)
    }

    /// Returns whether a client at `peer` may connect to a listener at the address `local`.
    pub(crate) fn allows_client(&self, listener: &Listener, peer: SocketAddr, local: IpAddr) -> bool {
        listener.access.allows(peer.ip(), local, &self.own_networks)
    }

    /// Returns whether a load balancer or CDN in front may forward this client to `at`. Only the scheme counts, because
    /// security groups apply to the address that connects.
    pub(crate) fn allows_forwarded(&self, at: SocketAddr, client: IpAddr) -> bool {
        let Some(listener) = self.find(at).filter(|it| it.access.is_internal) else { return true };
        // A load balancer can be internal for one address family only, and the front may connect with the other.
        let is_public = |(address, other): (&SocketAddr, &Arc<Listener>)| {
            !other.access.is_internal
                && address.is_ipv4() == client.is_ipv4()
                && other.load_balancer == listener.load_balancer
        };
        listener.access.is_inside(client, &self.own_networks) || self.listeners().any(is_public)
    }

    fn find_in<'a>(
        &self,
        all: &'a BTreeMap<SocketAddr, Arc<Listener>>,
        at: SocketAddr,
    ) -> Option<&'a Arc<Listener>> {
        let common = || all.get(&wildcard_address(at)).filter(|_| !self.virtual_ips.contains(&at.ip()));
        all.get(&at).or_else(common)
    }

    /// Returns the sockets to bind. A wildcard socket also serves the listeners on specific addresses of the same port.
    pub(crate) fn listen_sockets(&self) -> BTreeSet<ListenSocket> {
        let mut places = BTreeSet::new();
        for (all, is_datagram) in [(&self.listeners, false), (&self.udp_listeners, true)] {
            for at in all.keys() {
                let common = wildcard_address(*at);
                places.insert((if all.contains_key(&common) { common } else { *at }, is_datagram));
            }
        }
        places
    }

    /// Returns the previous listener on the same address if none of its inputs has changed, and otherwise builds a new
    /// listener.
    fn listener(
        &mut self,
        told: &Arc<wire::Listener>,
        certificates: &[wire::Certificate],
        before: &Self,
    ) -> Arc<Listener> {
        let all = if told.is_datagram { &before.udp_listeners } else { &before.listeners };
        let previous = listen_address(told).and_then(|at| all.get(&at));
        let previous = previous.filter(|previous| previous.load_balancer == told.load_balancer);
        let known = previous.and_then(|previous| previous.tls.as_ref());
        let speaks_http = told.stream_idle_timeout_s == 0;
        let tls = told.tls.as_ref().and_then(|tls| ListenerTls::new(tls, certificates, speaks_http, known));
        let error_counters = if told.load_balancer.is_empty() {
            Arc::default()
        } else {
            let known = before.error_counters.get(&told.load_balancer).cloned().unwrap_or_default();
            Arc::clone(self.error_counters.entry(told.load_balancer.clone()).or_insert(known))
        };
        let is_same = |previous: &&Arc<Listener>| {
            let mut key_sets = told.rules.iter().filter_map(|rule| Some(&rule.token.as_ref()?.key_set));
            (Arc::ptr_eq(&previous.inputs.config, told) || previous.inputs.config == *told)
                && is_shared(known, tls.as_ref())
                && previous.inputs.groups.iter().all(|(arn, it)| is_shared(it.as_ref(), self.groups.get(arn)))
                && key_sets.all(|url| is_shared(before.key_sets.get(url), self.key_sets.get(url)))
        };
        if let Some(same) = previous.filter(is_same) {
            return Arc::clone(same);
        }
        let mut inputs = ListenerInputs { config: Arc::clone(told), ..ListenerInputs::default() };
        let old = previous.map(|previous| &previous.inputs);
        // With mutual TLS, the first rule rejects every request. It stays in force if TLS could not be set up.
        let skipped = usize::from(tls.as_ref().is_some_and(|tls| tls.client_auth.is_some()));
        let mut rules: Vec<Rule> =
            told.rules.iter().skip(skipped).map(|rule| self.rule(rule, &mut inputs, old)).collect();
        if rules.is_empty() {
            // Controllers of older Berth versions send only weighted target groups, without listener rules.
            let forward = Forward { shares: self.shares(&told.shares, &mut inputs), sticky_s: 0 };
            let action = Action::Forward(forward);
            rules.push(Rule {
                matcher: Arc::default(),
                action,
                priority: 0,
                jwt: None,
                login: None,
                idle_timeout_s: 0,
            });
        }
        Arc::new(Listener {
            has_login: rules.iter().any(|rule| rule.login.is_some()),
            rules,
            http: told.http.clone().unwrap_or_default(),
            access: Access::of(told),
            is_secure: told.tls.is_some(),
            tls,
            stream: Some(Duration::from_secs(told.stream_idle_timeout_s.into())).filter(|it| !it.is_zero()),
            access_log: Some(told.connect_log.as_ref().map_or(told.access_log.as_str(), |it| &it.source))
                .filter(|source| !source.is_empty())
                .map(Arc::from),
            error_counters,
            is_tunnel: told.is_passage,
            is_service_connect: told.is_of_names,
            load_balancer: told.load_balancer.clone(),
            counters: previous.map(|previous| Arc::clone(&previous.counters)).unwrap_or_default(),
            inputs,
        })
    }

    fn rule(
        &self,
        reported: &wire::Rule,
        listener_inputs: &mut ListenerInputs,
        old: Option<&ListenerInputs>,
    ) -> Rule {
        let key = wire::Rule {
            action: None,
            priority: 0,
            token: None,
            login: None,
            after_login: None,
            ..reported.clone()
        }
        .encode_to_vec();
        let known = listener_inputs.matchers.get(&key).or_else(|| old?.matchers.get(&key)).cloned();
        let matcher = known.unwrap_or_else(|| Arc::new(Matcher::new(reported)));
        listener_inputs.matchers.insert(key, Arc::clone(&matcher));
        let after_login = reported.after_login.clone().filter(|_| reported.login.is_some()).and_then(|it| {
            [it.forward.map(Told::Forward), it.redirect.map(Told::Redirect), it.reply.map(Told::Reply)]
                .into_iter()
                .flatten()
                .next()
        });
        let action = match after_login.as_ref().or(reported.action.as_ref()) {
            Some(Told::Redirect(redirect)) => Action::Redirect(redirect.clone()),
            Some(Told::Reply(reply)) => Action::FixedResponse(reply.clone()),
            Some(Told::Forward(forward)) => {
                let shares = self.shares(&forward.shares, listener_inputs);
                Action::Forward(Forward { shares, sticky_s: forward.sticky_s })
            }
            // An action that this proxy does not recognise forwards to no target group.
            None => Action::Forward(Forward::default()),
        };
        let jwt = reported.token.as_ref().map(|token| JwtValidator::new(token, &self.key_sets));
        Rule {
            matcher,
            action,
            priority: reported.priority,
            idle_timeout_s: reported.idle_timeout_s,
            jwt,
            login: reported.login.clone().map(Box::new),
        }
    }

    fn shares(
        &self,
        reported: &[wire::Share],
        listener_inputs: &mut ListenerInputs,
    ) -> Vec<(Arc<Group>, u64)> {
        let share = |share: &wire::Share| {
            let group = self.groups.get(&share.target_group).cloned();
            listener_inputs.groups.insert(share.target_group.clone(), group.clone());
            Some((group?, share.weight.into()))
        };
        reported.iter().filter_map(share).collect()
    }
}

// === impl Listener ===

impl Listener {
    /// Returns the first rule whose conditions all match the request.
    pub(crate) fn rule(&self, head: &mut http::request::Parts, peer: IpAddr) -> Result<&Rule, ProxyError> {
        select(&self.rules, head, peer)
    }

    pub(crate) fn connect_log(&self) -> Option<&wire::ConnectLog> {
        self.inputs.config.connect_log.as_ref()
    }

    /// Returns the source under which connections are logged, if they are.
    pub(crate) fn connection_log(&self) -> Option<&str> {
        Some(self.inputs.config.connection_log.as_str()).filter(|source| !source.is_empty())
    }

    pub(crate) fn logins(&self) -> impl Iterator<Item = &wire::Login> {
        self.rules.iter().filter_map(|rule| rule.login.as_deref())
    }

    /// Returns the default rule, which is last and has no conditions.
    pub(crate) fn default(&self) -> Option<&Rule> {
        self.rules.last()
    }

    /// Returns the overall timeout of a request, if there is one.
    pub(crate) fn request_timeout(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.http.request_timeout_s.into())).filter(|whole| !whole.is_zero())
    }

    /// Returns how long a connection or a response may be idle.
    pub(crate) fn idle_timeout(&self) -> Duration {
        match self.http.idle_timeout_s {
            0 => limits::IDLE_TIMEOUT,
            seconds => Duration::from_secs(seconds.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_front_may_forward_clients_of_the_family_that_is_public() {
        let listener = |address: &str, is_internal| wire::Listener {
            port: 80,
            address: address.to_owned(),
            is_internal,
            ..wire::Listener::default()
        };
        let table = wire::Table {
            listeners: vec![listener("", true), listener("::", false)],
            ..wire::Table::default()
        };
        let routes = Routes::new(&Parts::of(&table), BTreeMap::new(), &Routes::default());
        let allows =
            |client: &str| routes.allows_forwarded(([10, 0, 0, 1], 80).into(), client.parse().unwrap());
        assert!(allows("2001:db8::7") && !allows("192.0.2.7"));
    }

    #[test]
    fn a_virtual_ip_is_not_served_by_wildcard_listeners() {
        let listener = |address: &str, port, idle_timeout_s| wire::Listener {
            port,
            address: address.to_owned(),
            http: Some(wire::HttpSettings { idle_timeout_s, ..wire::HttpSettings::default() }),
            ..wire::Listener::default()
        };
        let all = vec![listener("", 80, 1), listener("10.0.0.1", 80, 2), listener("10.0.0.2", 443, 3)];
        let table = wire::Table { listeners: all, ..wire::Table::default() };
        let routes = Routes::new(&Parts::of(&table), BTreeMap::new(), &Routes::default());
        let found = |text: &str| {
            let found = routes.find(text.parse().expect("the socket address is valid"));
            found.map_or(0, |listener| listener.idle_timeout().as_secs())
        };
        assert_eq!([found("10.9.9.9:80"), found("10.0.0.1:80"), found("10.0.0.2:443")], [1, 2, 3]);
        assert_eq!([found("10.0.0.2:80"), found("10.0.0.1:443"), found("10.9.9.9:443")], [0, 0, 0]);
        let places: Vec<String> = routes.listen_sockets().iter().map(|(at, _)| at.to_string()).collect();
        assert_eq!(places, ["0.0.0.0:80", "10.0.0.2:443"]);
    }

    #[test]
    fn unchanged_conditions_reuse_their_compiled_matcher() {
        let condition = wire::Condition {
            part: wire::Part::Path.into(),
            patterns: vec!["/a*".to_owned()],
            ..wire::Condition::default()
        };
        let rule = wire::Rule { conditions: vec![condition], ..wire::Rule::default() };
        let listener = wire::Listener { port: 80, rules: vec![rule], ..wire::Listener::default() };
        let mut table = wire::Table { listeners: vec![listener], ..wire::Table::default() };
        let first = Routes::new(&Parts::of(&table), BTreeMap::new(), &Routes::default());
        table.listeners[0].is_internal = true;
        let second = Routes::new(&Parts::of(&table), BTreeMap::new(), &first);
        let matcher = |routes: &Routes| {
            Arc::clone(&routes.find(([0; 4], 80).into()).expect("port 80 has a listener").rules[0].matcher)
        };
        assert!(Arc::ptr_eq(&matcher(&first), &matcher(&second)));
    }
}
