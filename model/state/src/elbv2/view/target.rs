//! Resolves the addresses of targets: the tasks of services, and manually registered targets.

use core::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{PortBinding, Task};
use berth_types::elbv2::health::Verdict;
use berth_types::elbv2::{LoadBalancer, Target, TargetGroup, TaskTargetStatus};

use crate::ecs::view::readiness;
use crate::servicediscovery::view::connect;
use crate::state::State;

/// A target's location: the ARN of its target group, and its address.
pub type TargetEndpoint = (String, SocketAddr);

/// Returns the target groups and addresses, as far as they are known, at which a service's task receives traffic from
/// load balancers and Service Connect.
pub fn target_endpoints(view: &State, service: &Service, task: &Task) -> Vec<TargetEndpoint> {
    let place = |(given, arn): (&ecs::LoadBalancer, &str)| {
        let group = view.elb().group(arn, view.scope());
        let is_udp = group.is_some_and(|group| group.spec.protocol() == "UDP");
        let port = u16::try_from(given.container_port()).ok()?;
        let address = container_address(view, task, (given.container_name(), port), Some(is_udp))?;
        // A task on a host without IPv6 still serves, at its IPv4 address.
        let ipv6 = task.ipv6_address().filter(|_| group.is_some_and(TargetGroup::is_ipv6));
        Some((arn.to_owned(), ipv6.map_or(SocketAddr::V4(address), |own| (own, port).into())))
    };
    let balanced = service.balancers_of(task).filter(|(_, arn)| !arn.is_empty()).filter_map(place);
    let classic =
        service.balancers_of(task).filter_map(|(given, _)| view.elb().classic(given.load_balancer_name()));
    let classic = classic.flat_map(|balancer| classic_endpoints(view, balancer, task));
    balanced.chain(classic).chain(connect::task_targets(view, service, task)).collect()
}

/// Returns the tasks of a service that are in the routing table, with their addresses, by target group.
pub(super) fn routed_tasks<'a>(
    view: &'a State,
    service: &'a Service,
) -> BTreeMap<String, Vec<(SocketAddr, &'a Task)>> {
    let mut groups: BTreeMap<String, Vec<(SocketAddr, &Task)>> = BTreeMap::new();
    for task in view.tasks_of(&service.key).filter(|task| view.gets_requests(task)) {
        for (arn, address) in target_endpoints(view, service, task) {
            groups.entry(arn).or_default().push((address, task));
        }
    }
    groups.values_mut().for_each(|targets| readiness::retain_routed(view, service, targets));
    groups
}

/// Returns the container ports on which all ready tasks of a service pass their checks, or `None` if no task is ready. If the
/// service now sends the requests of such a target group to another container port, that one is included too.
pub(crate) fn served_ports(view: &State, service: &Service) -> Option<BTreeSet<u16>> {
    let passes = |task: &Task, (arn, address): &TargetEndpoint| {
        let group = view.elb().group(arn, view.scope()).filter(|group| group.spec.protocol() != "UDP");
        let health = group.and_then(|group| view.elb().health(&group.name));
        health.and_then(|health| health.verdict(*address, Some(task.id))).is_some_and(Verdict::is_healthy)
    };
    let served_by = |task: &Task| -> BTreeSet<(String, u16)> {
        let endpoints = target_endpoints(view, service, task).into_iter();
        endpoints
            .filter(|endpoint| passes(task, endpoint))
            .map(|(arn, address)| (arn, address.port()))
            .collect()
    };
    let running = view.tasks_of(&service.key).filter(|task| view.gets_requests(task));
    let ready = running.filter(|task| task.standing == Some(TaskTargetStatus::Healthy));
    let served: BTreeMap<String, u16> =
        ready.map(|task| served_by(task)).reduce(|common, own| &common & &own)?.into_iter().collect();

    let balancers = service.spec.load_balancers.iter();
    let kept = balancers.filter(|balancer| served.contains_key(balancer.target_group_arn()));
    let new_ports = kept.filter_map(|balancer| u16::try_from(balancer.container_port()).ok());
    Some(served.values().copied().chain(new_ports).collect())
}

/// Returns a task's targets behind a Classic Load Balancer: one for each listener whose instance port the task has
/// bound on its host.
fn classic_endpoints<'a>(
    view: &'a State,
    balancer: &'a LoadBalancer,
    task: &'a Task,
) -> impl Iterator<Item = TargetEndpoint> + 'a {
    balancer.groups().filter_map(move |arn| {
        let port = u16::try_from(view.elb().group(arn, view.scope())?.spec.port()).ok()?;
        let mut bindings = task.observed.containers.iter().flat_map(|container| &container.bindings);
        bindings.find(|binding| binding.host_port == port && !binding.udp)?;
        Some((arn.to_owned(), SocketAddr::from((view.address_of(task)?, port))))
    })
}

/// Returns the address at which a container's port can be reached. `is_udp` selects a UDP or a TCP port binding, and
/// `None` accepts either.
pub fn container_address(
    view: &State,
    task: &Task,
    (container, port): (&str, u16),
    is_udp: Option<bool>,
) -> Option<SocketAddrV4> {
    if let Some(own) = task.observed.address {
        return Some(SocketAddrV4::new(own, port));
    }
    let seen = task.observed.containers.iter().find(|seen| seen.name == container)?;
    let is_it =
        |one: &&PortBinding| one.container_port == port && is_udp.is_none_or(|is_udp| one.udp == is_udp);
    let binding = seen.bindings.iter().find(is_it)?;
    Some(SocketAddrV4::new(view.address_of(task)?, binding.host_port))
}

/// Returns the manually registered targets of a group with their addresses. The address is `None` for an instance that
/// does not exist or is disconnected.
pub fn registered<'a>(
    view: &'a State,
    group: &'a TargetGroup,
) -> impl Iterator<Item = (&'a Target, Option<SocketAddr>)> {
    group.targets.iter().map(move |target| {
        let literal = target.id.parse::<IpAddr>().ok().filter(|it| it.is_ipv6() == group.is_ipv6());
        let address = literal.or_else(|| {
            let is_it = |id: &str| id == target.id;
            let mut hosts = view.instances().filter(|host| host.connected);
            let host = hosts.find(|host| {
                host.spec.ec2_instance_id.as_deref().is_some_and(is_it) || is_it(&host.id.to_string())
            })?;
            host.address.or_else(|| host.network.map(|place| place.address)).map(IpAddr::V4)
        });
        (target, address.map(|address| SocketAddr::new(address, target.port)))
    })
}
