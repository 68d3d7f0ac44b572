//! Service Connect: ports of services that others reach by name, through the proxy of their own host.
//!
//! Each has an address that stands for it on every host: whoever asks for its name gets that, and the proxy there takes what comes. So it
//! makes no difference to a client on which hosts the tasks are, at which ports, or whether one of them was lost a moment ago.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use berth_proto::traffic::v1 as wire;

use super::egress::Outward;
use crate::core::arn::fnv128;
use crate::core::id::{DeploymentId, ServiceKey};
use crate::ec2::network::Block;
use crate::ecs::service::shifting::ALL;
use crate::ecs::service::{Service, ServiceStatus};
use crate::ecs::task::Task;
use crate::ecs::task_definition::TaskDefinition;
use crate::elbv2::view::table::Reach;
use crate::elbv2::view::target::{Place, reach};
use crate::servicediscovery::{Name, Tables};
use crate::state::State;

/// Addresses that stand for names: link-local, as that of the tasks' endpoint, and used by nobody else.
pub const RANGE: Block = Block::around(Ipv4Addr::new(169, 254, 176, 0), 20);

/// Where tasks reach what the proxy of their host serves at all of its addresses. No name of a port gets it, as it is the first of the range.
pub const PROXY: Ipv4Addr = Ipv4Addr::new(169, 254, 176, 0);

/// The port at which proxies take what others bring to the tasks of their host, over TLS.
pub(crate) const PASSAGE_PORT: u16 = 7_413;

/// How long a request may take, and how long a connection may be silent, in seconds. Source: ECS API, `TimeoutConfiguration`.
const REQUEST_S: u32 = 15;
const IDLE_HTTP_S: u32 = 300;
const IDLE_TCP_S: u32 = 3_600;
/// Where a timeout is switched off: longer than anything lasts.
const NEVER_S: u32 = 365 * 24 * 3_600;

/// How a request is a test where nothing is said. Source: ECS API, `ServiceConnectTestTrafficRules`.
pub const TEST_HEADER: &str = "x-amzn-ecs-blue-green-test";

/// Groups that nobody made are called so.
const PORT_GROUP: &str = "sg-connect";
/// The prefix of those for UDP ports.
pub(crate) const UDP_PORT_GROUP: &str = "sg-connectudp";

/// With more than this many of a hundred found to be ill, it is rather the finding that is wrong.
const LEAST_HEALTHY_PERCENT: u32 = 50;

/// A port that others reach by name.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint<'a> {
    /// Whose it is.
    pub service: &'a Service,
    /// How it was asked for.
    pub given: &'a ecs::ServiceConnectService,
    /// Its name, with the address that stands for it.
    pub name: &'a Name,
}

/// The port of a container that has a name in its definition.
pub fn port<'a>(definition: &'a TaskDefinition, name: &str) -> Option<(&'a str, &'a ecs::PortMapping)> {
    let containers = definition.definition.container_definitions.iter();
    let mut ports = containers
        .flat_map(|container| container.port_mappings.iter().map(|mapping| (container.name(), mapping)));
    ports.find(|(_, mapping)| mapping.name() == name)
}

/// Where the tasks of a service are reached by name, in a table of proxies.
fn group(service: &ServiceKey, discovery_name: &str) -> String {
    format!("connect/{}/{}/{discovery_name}", service.cluster, service.name)
}

/// Where those of a revision are that does not have all of the traffic yet. No name of a port has this sign.
fn next_group(group: &str) -> String {
    format!("{group}@next")
}

/// The name that a port is found by.
pub fn discovery_name(given: &ecs::ServiceConnectService) -> &str {
    Some(given.discovery_name()).filter(|name| !name.is_empty()).unwrap_or_else(|| given.port_name())
}

/// An address that stands for nothing yet; nothing when all do.
pub fn free_address(tables: &Tables, seed: &str) -> Option<Ipv4Addr> {
    let used: BTreeSet<Ipv4Addr> = tables.names().filter_map(|name| name.endpoint).collect();
    // Where the search begins follows from the name: who asks for one that was deleted and made again gets the same.
    let count = usize::try_from(RANGE.len()).unwrap_or(1);
    let begin = usize::try_from(fnv128(seed.as_bytes()) % u128::from(RANGE.len())).unwrap_or(0);
    RANGE
        .task_addresses()
        .skip(begin)
        .chain(RANGE.task_addresses())
        .take(count)
        .find(|address| !used.contains(address))
}

/// Every port that is reached by name.
pub fn endpoints(view: &State) -> impl Iterator<Item = Endpoint<'_>> {
    view.discovery().names().filter_map(|name| endpoint(view, name))
}

/// The ports of one service that are reached by name.
pub fn endpoints_of<'a>(view: &'a State, key: &ServiceKey) -> impl Iterator<Item = Endpoint<'a>> + use<'a> {
    view.names_of_service(key).filter_map(|name| endpoint(view, name))
}

/// The port that a Cloud Map service stands for, if any.
pub fn endpoint<'a>(view: &'a State, name: &'a Name) -> Option<Endpoint<'a>> {
    let service = view.service(name.owner.as_ref()?).map(AsRef::as_ref)?;
    let service = Some(service).filter(|service| service.status == ServiceStatus::Active)?;
    let given = connected(&service.spec).iter().find(|given| discovery_name(given) == name.name)?;
    Some(Endpoint { service, given, name })
}

/// What a service lets others reach, if it takes part.
fn connected(spec: &ecs::Service) -> &[ecs::ServiceConnectService] {
    let configuration = spec.service_connect_configuration.as_ref().filter(|it| it.enabled());
    configuration.map(|configuration| configuration.services.as_slice()).unwrap_or_default()
}

/// Where the ports of a task are that others reach by name.
pub fn places(view: &State, service: &Service, task: &Task) -> Vec<Place> {
    let Some(definition) = view.task_definition(&task.definition) else { return Vec::new() };
    let is_next = service.division().is_some_and(|division| task.deployment() == Some(division.next));
    let place = |given: &ecs::ServiceConnectService| {
        let (container, mapping) = port(definition, given.port_name())?;
        let port = u16::try_from(mapping.container_port?).ok()?;
        let address = reach(view, task, (container, port), Some(false))?;
        let group = group(&service.key, discovery_name(given));
        Some((if is_next { next_group(&group) } else { group }, address))
    };
    service.connected_of(task).iter().filter_map(place).collect()
}

/// The names by which a service is reached, as they are shown.
pub fn resources(view: &State, service: &Service) -> Vec<ecs::ServiceConnectServiceResource> {
    let own = endpoints_of(view, &service.key);
    let resource = |endpoint: Endpoint<'_>| ecs::ServiceConnectServiceResource {
        discovery_name: Some(endpoint.name.name.clone()),
        discovery_arn: Some(endpoint.name.arn(view.scope())),
    };
    own.map(resource).collect()
}

/// How a deployment of a service takes part.
pub fn shown(service: &Service, deployment: DeploymentId) -> Option<ecs::ServiceConnectConfiguration> {
    let revision = service.records.revisions.get(&deployment);
    revision.map_or(&service.spec, |revision| &revision.spec).service_connect_configuration.clone()
}

/// What proxies serve of it: the ports, and the groups behind them but for their targets.
pub fn listeners(view: &State) -> (Vec<wire::Listener>, Vec<wire::TargetGroup>) {
    let outward = Outward::of(view);
    let (listeners, groups): (Vec<_>, Vec<_>) =
        endpoints(view).filter_map(|endpoint| endpoint.listener(view, &outward)).unzip();
    (listeners, groups.into_iter().flatten().collect())
}

/// The port by which proxies reach each other, where any of these groups is reached so.
pub fn passage(groups: &[wire::TargetGroup]) -> Option<wire::Listener> {
    let is_needed = groups.iter().any(|group| group.is_secure);
    is_needed.then(|| wire::Listener {
        port: PASSAGE_PORT.into(),
        is_passage: true,
        ..wire::Listener::default()
    })
}

/// The rule by which tests find a revision that nobody else does.
fn test_rule(given: &ecs::ServiceConnectService, group: &str) -> wire::Rule {
    let mut rules = given.client_aliases.iter().filter_map(|alias| alias.test_traffic_rules.as_ref());
    let header = rules.find_map(|rules| rules.header.as_ref());
    let exact = header.and_then(|header| header.value.as_ref()).map(|value| value.exact().to_owned());
    wire::Rule {
        conditions: vec![wire::Condition {
            part: wire::Part::Header.into(),
            name: header.map_or(TEST_HEADER, |header| header.name()).to_owned(),
            patterns: vec![exact.filter(|text| !text.is_empty()).unwrap_or_else(|| "*".to_owned())],
            ..wire::Condition::default()
        }],
        action: Some(forward(vec![wire::Share { target_group: group.to_owned(), weight: 1 }])),
        priority: 1,
        ..wire::Rule::default()
    }
}

fn forward(shares: Vec<wire::Share>) -> wire::rule::Action {
    wire::rule::Action::Forward(wire::Forward { shares, sticky_s: 0 })
}

// === impl Endpoint ===

impl Endpoint<'_> {
    /// What other tasks ask for, and the port that they connect to.
    pub fn alias(&self, view: &State) -> Option<(String, u16)> {
        let alias = self.given.client_aliases.first();
        let given = alias.and_then(|alias| alias.port);
        let own = || {
            let definition = view.task_definition(&self.service.task_definition)?;
            port(definition, self.given.port_name())?.1.container_port
        };
        let port = u16::try_from(given.or_else(own)?).ok()?;
        let name = alias.map(ecs::ServiceConnectClientAlias::dns_name).filter(|name| !name.is_empty());
        let namespace = &view.discovery().namespace(&self.name.namespace)?.name;
        Some((name.map_or_else(|| format!("{}.{namespace}", self.name.name), str::to_owned), port))
    }

    /// Whether nothing of it may be in the clear between hosts.
    pub fn is_secure(&self) -> bool {
        self.given.tls.is_some()
    }

    /// What its tasks are called together in a table of proxies.
    pub fn group(&self) -> String {
        group(&self.service.key, &self.name.name)
    }

    /// Whether proxies divide its requests, and not its connections.
    pub fn speaks_http(&self, view: &State) -> bool {
        let definition = view.task_definition(&self.service.task_definition);
        let mapping = definition.and_then(|definition| port(definition, self.given.port_name()));
        mapping.is_some_and(|(_, mapping)| mapping.app_protocol() != ecs::ApplicationProtocol::Unspecified)
    }

    pub(super) fn listener(
        &self,
        view: &State,
        outward: &Outward<'_>,
    ) -> Option<(wire::Listener, Vec<wire::TargetGroup>)> {
        let (_, alias_port) = self.alias(view)?;
        let definition = view.task_definition(&self.service.task_definition)?;
        let (_, mapping) = port(definition, self.given.port_name())?;
        let protocol = match mapping.app_protocol() {
            ecs::ApplicationProtocol::Http => wire::Protocol::Http1,
            ecs::ApplicationProtocol::Http2 => wire::Protocol::Http2,
            ecs::ApplicationProtocol::Grpc => wire::Protocol::Grpc,
            ecs::ApplicationProtocol::Unspecified => wire::Protocol::Tcp,
        };
        let is_tcp = protocol == wire::Protocol::Tcp;
        let arn = self.group();
        let timeout = self.given.timeout.unwrap_or_default();
        let seconds =
            |given: Option<i32>, default: u32| match given.and_then(|given| u32::try_from(given).ok()) {
                Some(0) => NEVER_S,
                given => given.unwrap_or(default),
            };
        let idle_s = seconds(timeout.idle_timeout_seconds, if is_tcp { IDLE_TCP_S } else { IDLE_HTTP_S });
        let http = wire::HttpSettings {
            idle_timeout_s: idle_s,
            request_timeout_s: seconds(timeout.per_request_timeout_seconds, REQUEST_S),
            keeps_host: true,
            ..wire::HttpSettings::default()
        };
        let sources = self.sources(view, mapping);
        let mut shares = vec![wire::Share { target_group: arn.clone(), weight: 1 }];
        let (mut rules, mut arns) = (Vec::new(), vec![arn.clone()]);
        if let Some(division) = self.service.division() {
            let next = next_group(&arn);
            shares[0].weight = ALL - division.share;
            shares.push(wire::Share { target_group: next.clone(), weight: division.share });
            if division.has_tests && !is_tcp {
                let default = Some(forward(shares.clone()));
                rules = vec![
                    test_rule(self.given, &next),
                    wire::Rule { action: default, ..wire::Rule::default() },
                ];
            }
            arns.push(next);
        }
        let listener = wire::Listener {
            port: alias_port.into(),
            shares,
            rules,
            address: self.name.endpoint?.to_string(),
            is_restricted: sources.is_some(),
            sources: sources.unwrap_or_default(),
            http: Some(http),
            stream_idle_timeout_s: if is_tcp { idle_s } else { 0 },
            is_of_names: true,
            barred: outward.barred(view, self, u16::try_from(mapping.container_port?).ok()?),
            ..wire::Listener::default()
        };
        let group = |arn| wire::TargetGroup {
            arn,
            protocol: protocol.into(),
            // Nobody is asked how it is; connections are opened in its protocol.
            health_check: Some(wire::HealthCheck {
                protocol: protocol.into(),
                ..wire::HealthCheck::default()
            }),
            algorithm: wire::Algorithm::LeastOutstandingRequests.into(),
            least_healthy_percent: LEAST_HEALTHY_PERCENT,
            is_judged_by_answers: true,
            is_secure: self.is_secure(),
            ..wire::TargetGroup::default()
        };
        Some((listener, arns.into_iter().map(group).collect()))
    }

    /// Who may connect, where security groups of the tasks say so: what comes through a proxy passes no other rules.
    fn sources(&self, view: &State, mapping: &ecs::PortMapping) -> Option<Vec<String>> {
        let network = self.service.spec.network_configuration.as_ref();
        let groups = crate::ec2::view::network::groups(view, network?.awsvpc_configuration.as_ref()?);
        let port = u16::try_from(mapping.container_port?).ok()?;
        Reach::new(view, &groups).sources(port, false)
    }
}

// === impl Service ===

impl Service {
    /// The ports of a task that others reach by name, as its revision says.
    pub fn connected_of(&self, task: &Task) -> &[ecs::ServiceConnectService] {
        let revision = task.deployment().and_then(|id| self.records.revisions.get(&id));
        connected(revision.map_or(&self.spec, |revision| &revision.spec))
    }

    /// Whether others reach any of its tasks by name.
    pub fn is_connected(&self) -> bool {
        let revisions = self.deployments.iter().filter_map(|one| self.records.revisions.get(&one.id));
        let mut specs = revisions.map(|revision| &revision.spec).chain([&self.spec]);
        specs.any(|spec| !connected(spec).is_empty())
    }

    /// The namespace in which it takes part, as it was given.
    pub fn namespace(&self) -> Option<&str> {
        let configuration = self.spec.service_connect_configuration.as_ref().filter(|it| it.enabled());
        configuration.map(ecs::ServiceConnectConfiguration::namespace)
    }
}

// === impl State ===

impl State {
    /// The domain in which a task looks first for names without one: that of the namespace of its service, or of its cluster.
    pub fn search_domain(&self, task: &Task) -> Option<&str> {
        let service = task.service().and_then(|key| self.service(&key));
        let cluster = || {
            let defaults = self.cluster(&task.cluster)?.spec.service_connect_defaults.as_ref()?;
            Some(defaults.namespace())
        };
        let arn = service.and_then(|service| service.namespace()).or_else(cluster)?;
        let found = self.discovery().namespace(arn.rsplit('/').next()?)?;
        (found.arn(self.scope()) == arn).then_some(found.name.as_str())
    }
}

/// The group that lets proxies of other hosts in to a port, for tasks whose own groups let in only some: proxies ask whom these let in.
pub fn security_group(port: u16) -> String {
    format!("{PORT_GROUP}{port}")
}

/// The groups that admit proxies to a task: for its Service Connect ports and, with network aliases, its published ports.
pub fn proxy_groups(view: &State, task: &Task) -> BTreeSet<String> {
    let mut groups: BTreeSet<String> = ports(view, task).into_iter().map(security_group).collect();
    let service = task.service().and_then(|key| view.service(&key)).filter(|service| service.has_aliases());
    for (balancer, arn) in service.iter().flat_map(|service| service.balancers_of(task)) {
        let port = balancer.container_port();
        let protocol = view.elb().group(arn, view.scope()).map_or("", |group| group.spec.protocol());
        if protocol != "UDP" {
            groups.insert(format!("{PORT_GROUP}{port}"));
        }
        if protocol.ends_with("UDP") {
            groups.insert(format!("{UDP_PORT_GROUP}{port}"));
        }
    }
    groups
}

/// Whether a group is such.
pub fn is_port_group(id: &str) -> bool {
    id.starts_with(PORT_GROUP)
}

/// The TCP ports of a task that others reach over proxies.
pub fn ports(view: &State, task: &Task) -> BTreeSet<u16> {
    let service = task.service().and_then(|key| view.service(&key));
    let Some((service, definition)) = service.zip(view.task_definition(&task.definition)) else {
        return BTreeSet::new();
    };
    let port = |given: &ecs::ServiceConnectService| port(definition, given.port_name())?.1.container_port;
    let all = service.connected_of(task).iter().filter_map(port);
    all.filter_map(|port| u16::try_from(port).ok()).collect()
}

/// A place is none of a load balancer.
#[cfg(test)]
pub(crate) fn is_of_names((group, _): &Place) -> bool {
    group.starts_with("connect/")
}
