//! Network aliases: names by which the tasks of a security group reach a service on any port, as on a Docker network.
//!
//! The names resolve to a virtual IP address that lasts as long as the service, so a client may cache it. Each agent translates that address
//! to a task in its packet filter, before security groups are applied.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::core::id::ServiceKey;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::service::endpoints::network_aliases;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};
use berth_types::elbv2::TaskTargetStatus;
use berth_types::servicediscovery::CloudMapService;

use super::dns::{canonical, max_ttls};
use crate::ecs::view::readiness;
use crate::state::State;

/// The feature level of `roundRobin`, which an older controller would drop.
pub(crate) const ROUND_ROBIN_LEVEL: u32 = 27;

pub(crate) fn has_round_robin(spec: &ecs::Service) -> bool {
    network_aliases(spec.service_connect_configuration.as_ref())
        .iter()
        .any(|aliases| aliases.round_robin.is_some())
}

/// Returns the name of the Cloud Map service that reserves an ECS service's virtual IP.
pub fn reservation_name(key: &ServiceKey) -> String {
    format!("{}._vip", key.name)
}

/// Returns the alias network of every security group in which a service has aliases, by group id.
pub(super) fn networks(view: &State) -> BTreeMap<String, wire::AliasNetwork> {
    let mut networks: BTreeMap<String, wire::AliasNetwork> = BTreeMap::new();
    for (service, name) in services(view) {
        for (group, entry) in entries(view, service, name) {
            networks.entry(group.id.clone()).or_insert_with(|| network(group)).services.push(entry);
        }
    }
    if !networks.is_empty() {
        add_members(view, &mut networks);
    }
    networks
}

/// Returns an empty message for a security group's network aliases, without services or member tasks.
pub(super) fn network(group: &SecurityGroup) -> wire::AliasNetwork {
    wire::AliasNetwork { group_id: group.id.clone(), group_name: group.name.clone(), ..Default::default() }
}

/// Returns the service's network aliases, as one entry for each security group in which it has any.
pub(super) fn entries<'a>(
    view: &'a State,
    service: &Service,
    cloud_map_service: &CloudMapService,
) -> Vec<(&'a SecurityGroup, wire::AliasedService)> {
    let tasks = view.tasks_of(&service.key).filter(|task| !task.is_stopped());
    let mut replicas = Vec::from_iter(view.tasks_of(&service.key).filter(|task| {
        service.desired_count > 1
            && task.desired == DesiredStatus::Running
            && !task.is_stopped()
            && !task.scheduling.is_standby
    }));
    replicas.sort_by_key(|task| (task.created_at, task.id));
    let entry = wire::AliasedService {
        names: Vec::new(),
        is_round_robin: false,
        namespace: view
            .discovery()
            .namespace(&cloud_map_service.namespace)
            .map(|it| canonical(&it.name))
            .unwrap_or_default(),
        replicas: replicas.into_iter().map(|task| address(task).unwrap_or_default()).collect(),
        address: cloud_map_service.endpoint.map(|address| address.to_string()).unwrap_or_default(),
        targets: targets(view, service).into_iter().filter_map(address).collect(),
        host_names: view.tasks_of(&service.key).filter_map(|task| host_name(task)).collect(),
        tasks: tasks.filter_map(|task| address(task)).collect(),
    };
    let in_group = |aliases: &ecs::NetworkAliases| {
        let names = aliases.names.iter().map(|cloud_map_service| canonical(cloud_map_service)).collect();
        Some((
            view.security_group(aliases.security_group())?,
            wire::AliasedService { names, is_round_robin: aliases.round_robin(), ..entry.clone() },
        ))
    };
    service.aliases().iter().filter_map(in_group).collect()
}

/// Returns the DNS names `ALIAS.NAMESPACE`, which resolve to task addresses. They serve clients outside the alias
/// networks, and agents that do not support virtual IPs.
pub fn qualified_names(
    view: &State,
    service: &Service,
    cloud_map_service: &CloudMapService,
) -> Vec<wire::Name> {
    let instance = |task: &Task| {
        Some(wire::NamedInstance { id: task.id.to_string(), address: address(task)?, ..Default::default() })
    };
    let Some(namespace) = view.discovery().namespace(&cloud_map_service.namespace) else { return Vec::new() };
    let instances: Vec<_> = targets(view, service).into_iter().filter_map(instance).collect();
    let qualified = |alias: &String| wire::Name {
        name: canonical(&format!("{alias}.{}", namespace.name)),
        ttls_s: max_ttls("A"),
        instances: instances.clone(),
        ..wire::Name::default()
    };
    service.aliases().iter().flat_map(|aliases| &aliases.names).map(qualified).collect()
}

/// Returns the port that must accept connections before a task with network aliases counts as RUNNING. There is such a
/// port only if the task has exactly one port, no health check and no load balancer.
pub(super) fn awaited_port(view: &State, task: &Task) -> Option<u32> {
    let service = view.service(&task.service()?)?;
    let definition = view.task_definition(&task.definition)?;
    if !service.has_aliases() || service.is_balanced() || definition.facts.has_health_check() {
        return None;
    }
    let [only] = definition.definition.container_definitions.first()?.port_mappings.as_slice() else {
        return None;
    };
    u32::try_from(only.container_port?).ok().filter(|_| only.protocol() != ecs::TransportProtocol::Udp)
}

pub fn services(view: &State) -> impl Iterator<Item = (&Service, &CloudMapService)> {
    view.discovery().services().filter_map(|name| Some((service_of(view, name)?, name)))
}

/// Returns the ECS service whose virtual IP this Cloud Map service reserves, if any.
pub(super) fn service_of<'a>(view: &'a State, cloud_map_service: &CloudMapService) -> Option<&'a Service> {
    let service: &Service = view.service(cloud_map_service.owner.as_ref()?)?;
    if service.status != ServiceStatus::Active
        || !service.has_aliases()
        || cloud_map_service.name != reservation_name(&service.key)
    {
        return None;
    }
    let namespace = view.discovery().namespace(&cloud_map_service.namespace)?.arn(view.scope());
    (service.namespace() == Some(&namespace)).then_some(service)
}

fn add_members(view: &State, networks: &mut BTreeMap<String, wire::AliasNetwork>) {
    let ids: BTreeMap<String, String> =
        networks.values().map(|one| (one.group_name.clone(), one.group_id.clone())).collect();
    let mut domains = BTreeMap::new();
    for task in view.tasks().filter(|task| !task.is_stopped()) {
        for group in task.network.iter().flat_map(|network| &network.security_groups) {
            let Some(network) = networks.get_mut(ids.get(group).unwrap_or(group)) else { continue };
            let domain = domains
                .entry((&task.cluster, task.service()))
                .or_insert_with(|| canonical(view.search_domain(task).unwrap_or_default()));
            network.members.extend(address(task).map(|address| (address, domain.clone())));
        }
    }
}

fn host_name(task: &Task) -> Option<(String, String)> {
    let name = task.scheduling.host_name.as_deref().filter(|_| !task.is_stopped())?;
    Some((address(task)?, canonical(name)))
}

fn address(task: &Task) -> Option<String> {
    task.observed.address.map(|address| address.to_string())
}

/// Returns the service's tasks that receive new connections: those that rank highest in readiness. As in Docker, a task
/// that is still starting is reachable if there is no other task.
fn targets<'a>(view: &'a State, service: &'a Service) -> Vec<&'a Task> {
    let rank = |task: &Task| {
        // A task drains only once it has a standing, which a task without a load balancer gets too.
        let has_standing = task.standing == Some(TaskTargetStatus::Healthy);
        let is_ready = has_standing && readiness::of(view, service, task).is_ready();
        // Network aliases switch to a new service revision only after all other traffic has shifted to that revision.
        let is_live = service
            .traffic_split()
            .is_none_or(|it| (task.deployment() == Some(it.next)) == (it.share == ALL));
        let is_reached = view.is_reachable(task) && !view.is_bypassed(task);
        // If no task is ready, the version that has served comes before the one on trial.
        let is_proven =
            is_ready || service.open_trial().is_none_or(|trial| Some(trial.deployment) != task.deployment());
        (is_reached, is_ready, task.desired == DesiredStatus::Running, is_live, is_proven)
    };
    let tasks = view.tasks_of(&service.key).map(AsRef::as_ref);
    let mut tasks: Vec<&Task> = tasks
        .filter(|task: &&Task| {
            task.observed.address.is_some() && task.observed.last_status <= TaskStatus::Running
        })
        .filter(|task| view.is_reachable(task) || task.desired == DesiredStatus::Running)
        .collect();
    let best = tasks.iter().map(|task| rank(task)).max();
    tasks.retain(|task| Some(rank(task)) == best);
    tasks
}
