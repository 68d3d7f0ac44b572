//! Service Connect: service ports that other tasks reach by name, through the proxy on their own host.
//!
//! Each port has a virtual IP that is the same on every host. The port's DNS name resolves to that address, and the
//! local proxy accepts the connections. So a client does not need to know the hosts and ports of the service's tasks,
//! and is not affected if a task was just lost.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use berth_proto::traffic::v1 as wire;
use berth_types::core::arn::fnv128;
use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::ecs::service::endpoints::connect_ports;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::servicediscovery::connect_network::{PORT_GROUP, RANGE};
use berth_types::servicediscovery::{CloudMapService, Tables};

use super::egress::RestrictedTasks;
use crate::elbv2::view::table::AllowedSources;
use crate::elbv2::view::target::{TargetEndpoint, container_address};
use crate::state::State;

/// The port on which a proxy accepts mTLS tunnels from other proxies to the tasks on its host.
pub(crate) const TUNNEL_PORT: u16 = 7_413;

/// The default request timeout and idle timeouts, in seconds. Source: ECS API, `TimeoutConfiguration`.
const REQUEST_S: u32 = 15;
const IDLE_HTTP_S: u32 = 300;
const IDLE_TCP_S: u32 = 3_600;
/// The value used for a disabled timeout: one year.
const NO_TIMEOUT_S: u32 = 365 * 24 * 3_600;

/// The header that marks a request as test traffic, unless the service configures another. Source: ECS API,
/// `ServiceConnectTestTrafficRules`.
pub const TEST_HEADER: &str = "x-amzn-ecs-blue-green-test";

/// The id prefix of the implicit security groups for UDP ports.
pub(crate) const UDP_PORT_GROUP: &str = "sg-connectudp";

/// If fewer than this percentage of targets are healthy, the health results are assumed to be wrong, and all targets
/// receive requests.
const MIN_HEALTHY_PERCENT: u32 = 50;

/// A Service Connect port of an ECS service.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint<'a> {
    /// The ECS service that exposes the port.
    pub service: &'a Service,
    /// The port's entry in the service's Service Connect configuration.
    pub config: &'a ecs::ServiceConnectService,
    /// The port's Cloud Map service, which holds its virtual IP.
    pub name: &'a CloudMapService,
}

/// Looks up a port mapping by name in a task definition, and returns it with its container's name.
pub fn port<'a>(definition: &'a TaskDefinition, name: &str) -> Option<(&'a str, &'a ecs::PortMapping)> {
    let containers = definition.definition.container_definitions.iter();
    let mut ports = containers
        .flat_map(|container| container.port_mappings.iter().map(|mapping| (container.name(), mapping)));
    ports.find(|(_, mapping)| mapping.name() == name)
}

/// Returns the name of a Service Connect port's target group in the proxies' routing table.
fn group(service: &ServiceKey, discovery_name: &str) -> String {
    format!("connect/{}/{}/{discovery_name}", service.cluster, service.name)
}

/// Returns the name of the target group for a new service revision that does not have all traffic yet. The name cannot
/// collide with that of another port's target group, because discovery names cannot contain `@`.
fn next_group(group: &str) -> String {
    format!("{group}@next")
}

/// Returns a port's discovery name, which defaults to its port name.
pub fn discovery_name(given: &ecs::ServiceConnectService) -> &str {
    Some(given.discovery_name()).filter(|name| !name.is_empty()).unwrap_or_else(|| given.port_name())
}

/// Returns an unused virtual IP, or `None` if the range is exhausted.
pub fn free_address(tables: &Tables, seed: &str) -> Option<Ipv4Addr> {
    let used: BTreeSet<Ipv4Addr> = tables.services().filter_map(|name| name.endpoint).collect();
    // The search starts at a hash of the name, so that a name which is deleted and recreated normally gets the same
    // address.
    let count = usize::try_from(RANGE.len()).unwrap_or(1);
    let begin = usize::try_from(fnv128(seed.as_bytes()) % u128::from(RANGE.len())).unwrap_or(0);
    RANGE
        .task_addresses()
        .skip(begin)
        .chain(RANGE.task_addresses())
        .take(count)
        .find(|address| !used.contains(address))
}

/// Returns all Service Connect ports in the region.
pub fn endpoints(view: &State) -> impl Iterator<Item = Endpoint<'_>> {
    view.discovery().services().filter_map(|name| endpoint(view, name))
}

/// Returns the Service Connect ports of one ECS service.
pub fn endpoints_of<'a>(view: &'a State, key: &ServiceKey) -> impl Iterator<Item = Endpoint<'a>> + use<'a> {
    view.owned_cloud_map_services(key).filter_map(|name| endpoint(view, name))
}

/// Returns the Service Connect port that a Cloud Map service represents, if any.
pub fn endpoint<'a>(view: &'a State, name: &'a CloudMapService) -> Option<Endpoint<'a>> {
    let service = view.service(name.owner.as_ref()?).map(AsRef::as_ref)?;
    let service = Some(service).filter(|service| service.status == ServiceStatus::Active)?;
    let config = connect_ports(&service.spec).iter().find(|config| discovery_name(config) == name.name)?;
    Some(Endpoint { service, config, name })
}

/// Returns the target group and address of each Service Connect port of a task.
pub fn task_targets(view: &State, service: &Service, task: &Task) -> Vec<TargetEndpoint> {
    let Some(definition) = view.task_definition(&task.definition) else { return Vec::new() };
    let is_next = service.traffic_split().is_some_and(|division| task.deployment() == Some(division.next));
    let place = |given: &ecs::ServiceConnectService| {
        let (container, mapping) = port(definition, given.port_name())?;
        let port = u16::try_from(mapping.container_port?).ok()?;
        let address = container_address(view, task, (container, port), Some(false))?;
        let group = group(&service.key, discovery_name(given));
        Some((if is_next { next_group(&group) } else { group }, address.into()))
    };
    service.connect_ports_of(task).iter().filter_map(place).collect()
}

/// Returns a service's `serviceConnectResources` for API responses.
pub fn resources(view: &State, service: &Service) -> Vec<ecs::ServiceConnectServiceResource> {
    let own = endpoints_of(view, &service.key);
    let resource = |endpoint: Endpoint<'_>| ecs::ServiceConnectServiceResource {
        discovery_name: Some(endpoint.name.name.clone()),
        discovery_arn: Some(endpoint.name.arn(view.scope())),
    };
    own.map(resource).collect()
}

/// Returns the Service Connect configuration of one deployment of a service, for API responses.
pub fn deployment_configuration(
    service: &Service,
    deployment: DeploymentId,
) -> Option<ecs::ServiceConnectConfiguration> {
    let revision = service.records.revisions.get(&deployment);
    revision.map_or(&service.spec, |revision| &revision.spec).service_connect_configuration.clone()
}

/// Returns the proxy listeners of all Service Connect ports, and their target groups without targets.
pub fn listeners(view: &State) -> (Vec<wire::Listener>, Vec<wire::TargetGroup>) {
    let outward = RestrictedTasks::of(view);
    let (listeners, groups): (Vec<_>, Vec<_>) =
        endpoints(view).filter_map(|endpoint| endpoint.listener(view, &outward)).unzip();
    (listeners, groups.into_iter().flatten().collect())
}

/// Returns the listener for mTLS tunnels between proxies, if any of the target groups requires TLS.
pub fn tunnel_listener(groups: &[wire::TargetGroup]) -> Option<wire::Listener> {
    let is_needed = groups.iter().any(|group| group.is_secure);
    is_needed.then(|| wire::Listener {
        port: TUNNEL_PORT.into(),
        is_passage: true,
        ..wire::Listener::default()
    })
}

/// Builds the listener rule that routes test traffic to the new revision's target group.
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
    /// Returns the DNS name and port that clients use to connect to this endpoint.
    pub fn alias(&self, view: &State) -> Option<(String, u16)> {
        let alias = self.config.client_aliases.first();
        let given = alias.and_then(|alias| alias.port);
        let own = || {
            let definition = view.task_definition(&self.service.task_definition)?;
            port(definition, self.config.port_name())?.1.container_port
        };
        let port = u16::try_from(given.or_else(own)?).ok()?;
        let name = alias.map(ecs::ServiceConnectClientAlias::dns_name).filter(|name| !name.is_empty());
        let namespace = &view.discovery().namespace(&self.name.namespace)?.name;
        Some((name.map_or_else(|| format!("{}.{namespace}", self.name.name), str::to_owned), port))
    }

    /// Whether the port's traffic must be encrypted between hosts.
    pub fn is_secure(&self) -> bool {
        self.config.tls.is_some()
    }

    /// Returns the name of the port's target group in the proxies' routing table.
    pub fn group(&self) -> String {
        group(&self.service.key, &self.name.name)
    }

    /// Whether the port has an `appProtocol`, so that proxies balance its requests instead of its TCP connections.
    pub fn is_http(&self, view: &State) -> bool {
        let definition = view.task_definition(&self.service.task_definition);
        let mapping = definition.and_then(|definition| port(definition, self.config.port_name()));
        mapping.is_some_and(|(_, mapping)| mapping.app_protocol() != ecs::ApplicationProtocol::Unspecified)
    }

    pub(super) fn listener(
        &self,
        view: &State,
        restricted_tasks: &RestrictedTasks<'_>,
    ) -> Option<(wire::Listener, Vec<wire::TargetGroup>)> {
        let (_, alias_port) = self.alias(view)?;
        let definition = view.task_definition(&self.service.task_definition)?;
        let (_, mapping) = port(definition, self.config.port_name())?;
        let protocol = match mapping.app_protocol() {
            ecs::ApplicationProtocol::Http => wire::Protocol::Http1,
            ecs::ApplicationProtocol::Http2 => wire::Protocol::Http2,
            ecs::ApplicationProtocol::Grpc => wire::Protocol::Grpc,
            ecs::ApplicationProtocol::Unspecified => wire::Protocol::Tcp,
        };
        let is_tcp = protocol == wire::Protocol::Tcp;
        let arn = self.group();
        let timeout = self.config.timeout.unwrap_or_default();
        let seconds =
            |given: Option<i32>, default: u32| match given.and_then(|given| u32::try_from(given).ok()) {
                Some(0) => NO_TIMEOUT_S,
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
        if let Some(division) = self.service.traffic_split() {
            let next = next_group(&arn);
            shares[0].weight = ALL - division.share;
            shares.push(wire::Share { target_group: next.clone(), weight: division.share });
            if division.receives_test_traffic && !is_tcp {
                let default = Some(forward(shares.clone()));
                rules = vec![
                    test_rule(self.config, &next),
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
            connect_log: super::access_log::settings(self.service).filter(|_| !is_tcp),
            barred: restricted_tasks.blocked_addresses(
                view,
                self,
                u16::try_from(mapping.container_port?).ok()?,
            ),
            ..wire::Listener::default()
        };
        let group = |arn| wire::TargetGroup {
            arn,
            protocol: protocol.into(),
            // Targets are not actively probed. The health check only sets the protocol in which connections are opened.
            health_check: Some(wire::HealthCheck {
                protocol: protocol.into(),
                ..wire::HealthCheck::default()
            }),
            algorithm: wire::Algorithm::LeastOutstandingRequests.into(),
            least_healthy_percent: MIN_HEALTHY_PERCENT,
            is_judged_by_answers: true,
            // Without active health checks, this only makes proxies report the responses of each target.
            verifies_targets: self.service.has_project_defaults(),
            is_secure: self.is_secure(),
            ..wire::TargetGroup::default()
        };
        Some((listener, arns.into_iter().map(group).collect()))
    }

    /// Returns the sources that the service's security groups allow to connect, or `None` if access is unrestricted.
    /// The proxy must enforce this list, because security group rules are not otherwise applied to proxied traffic.
    fn sources(&self, view: &State, mapping: &ecs::PortMapping) -> Option<Vec<String>> {
        let network = self.service.spec.network_configuration.as_ref();
        let groups = crate::ec2::view::network::groups(view, network?.awsvpc_configuration.as_ref()?);
        let port = u16::try_from(mapping.container_port?).ok()?;
        AllowedSources::new(view, &groups).sources(port, false)
    }
}

// === impl State ===

impl State {
    /// Returns a task's DNS search domain: the name of its service's Service Connect namespace, or else of its
    /// cluster's default namespace.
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

/// Returns the id of the implicit security group that admits the proxies of other hosts to a task's port. A task with
/// restrictive security groups needs this extra group. The proxies then enforce the rules of the task's own groups.
pub fn security_group(port: u16) -> String {
    format!("{PORT_GROUP}{port}")
}

/// Returns the implicit security groups that admit proxies to a task: for its Service Connect ports and, if it has
/// network aliases, its published ports.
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

/// Returns the container ports of a task that are exposed through Service Connect.
pub fn ports(view: &State, task: &Task) -> BTreeSet<u16> {
    let service = task.service().and_then(|key| view.service(&key));
    let Some((service, definition)) = service.zip(view.task_definition(&task.definition)) else {
        return BTreeSet::new();
    };
    let port = |given: &ecs::ServiceConnectService| port(definition, given.port_name())?.1.container_port;
    let all = service.connect_ports_of(task).iter().filter_map(port);
    all.filter_map(|port| u16::try_from(port).ok()).collect()
}

/// Whether a target belongs to a Service Connect target group, not to a load balancer's target group.
pub(crate) fn is_service_connect_target((group, _): &TargetEndpoint) -> bool {
    group.starts_with("connect/")
}
