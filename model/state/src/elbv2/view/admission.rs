//! Finds the ports at which a task's security groups keep out the proxies of its load balancers.
//!
//! This only explains. Agents enforce the rules (`agent::network::filter`), so change the two together.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::access::grace::Grace;
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::Subnet;
use berth_types::ecs::task::Task;
use berth_types::elbv2::{LoadBalancer, TargetGroup};

use crate::ec2::view::network::vpc_block;
use crate::ec2::view::vpc;
use crate::servicediscovery::view::connect;
use crate::state::State;

/// Returns what to change for each service or registered task that its load balancer reaches only in the grace period.
pub fn warnings(view: &State) -> BTreeSet<String> {
    if !matches!(view.grace(), Grace::Since(_)) {
        return BTreeSet::new();
    }
    let (mut found, mut deployments, mut by_address) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    for task in view
        .tasks()
        .filter(|task| !task.is_stopped() && task.network.is_some() && view.is_covered_by(view.grace(), task))
    {
        by_address.extend(task.observed.address.map(|address| (address.to_string(), task)));
        if let Some(key) = task.service()
            && deployments.insert((key.clone(), task.deployment()))
        {
            found.extend(
                of_service_task(view, task)
                    .map(|cause| (format!("service {}/{}", key.cluster, key.name), cause)),
            );
        }
    }
    for group in view.elb().groups() {
        found.extend(group.targets.iter().filter_map(|target| {
            let task = by_address.get(&target.id)?;
            Some((
                format!("task {}/{}", task.cluster, task.id),
                of_target(view, task, group, target.port, &connect::proxy_groups(view, task))?,
            ))
        }));
    }
    let region = &view.scope().region;
    found
        .iter()
        .map(|(who, cause)| {
            format!("{who} in {region} is reached only by the proxy of its own host: {cause}")
        })
        .collect()
}

/// Returns which security groups block the health checks or the traffic of a service's task, and what to change.
pub fn of_service_task(view: &State, task: &Task) -> Option<String> {
    let service = view.service(&task.service()?)?;
    let implicit = connect::proxy_groups(view, task);
    service.balancers_of(task).find_map(|(given, arn)| {
        of_target(
            view,
            task,
            view.elb().group(arn, view.scope())?,
            u16::try_from(given.container_port()).ok()?,
            &implicit,
        )
    })
}

/// Like [`of_service_task`], for a task that is a target of `target_group` at `port`, and has the `implicit` groups.
fn of_target(
    view: &State,
    task: &Task,
    target_group: &TargetGroup,
    port: u16,
    implicit: &BTreeSet<String>,
) -> Option<String> {
    let named = task.network.as_ref()?.security_groups.iter();
    let groups: Vec<&SecurityGroup> = named.filter_map(|name| view.security_group(name)).collect();
    let first = &groups.first()?.id;
    let spec = &target_group.spec;
    let is_ipv6 = target_group.is_ipv6() && task.ipv6_address().is_some();
    let checked = spec.health_check_port().parse().unwrap_or(port);
    let needed = [
        (spec.protocol() != "UDP" || checked != port).then_some(("health checks", Protocol::Tcp, checked)),
        (spec.protocol() != "UDP").then_some(("traffic", Protocol::Tcp, port)),
        spec.protocol().ends_with("UDP").then_some(("traffic", Protocol::Udp, port)),
    ];
    let (what, protocol, port) = needed.into_iter().flatten().find(|(_, protocol, port)| {
        let admits = |rule: &Rule| {
            [Protocol::Any, *protocol].contains(&rule.protocol)
                && rule.ports.is_none_or(|(from, to)| (from..=to).contains(port))
                && includes_host(view, task, &rule.peer, is_ipv6)
        };
        let port_group = if *protocol == Protocol::Udp {
            format!("{}{port}", connect::UDP_PORT_GROUP)
        } else {
            connect::security_group(*port)
        };
        !implicit.contains(&port_group) && !groups.iter().flat_map(|group| group.inbound()).any(admits)
    })?;
    let arn = target_group.arn(view.scope());
    let source = view.elb().balancers_using(&arn).find_map(|balancer| {
        source_groups(view, balancer).into_iter().find(|id| view.security_group(id).is_some())
    });
    let names: Vec<String> =
        groups.iter().map(|it| format!("(security-group {} {})", it.id, it.name)).collect();
    Some(format!(
        "no inbound rule of {} allows the {what} of (target-group {}) on port {port}. To allow it: berth \
         security-group authorize {first} --ingress --protocol {} --port {port} --from {}",
        names.join(" or "),
        target_group.name,
        protocol.as_str(),
        source.as_deref().unwrap_or(if is_ipv6 { "::/0" } else { "0.0.0.0/0" }),
    ))
}

/// Returns the security groups that a load balancer's connections to targets come from. As on AWS, an Application Load
/// Balancer that names none is in the default group of its VPC.
pub(crate) fn source_groups(view: &State, balancer: &LoadBalancer) -> Vec<String> {
    match &balancer.spec.vpc_id {
        Some(id) if balancer.spec.security_groups.is_empty() && !balancer.is_network() => {
            vec![vpc::default_group(view, id)]
        }
        _ => balancer.spec.security_groups.clone(),
    }
}

/// Returns whether the source of an inbound rule includes the task's host.
fn includes_host(view: &State, task: &Task, peer: &Peer, is_ipv6: bool) -> bool {
    match peer {
        Peer::Group(id) => view.elb().balancers().any(|balancer| source_groups(view, balancer).contains(id)),
        Peer::Addresses(block) => {
            !is_ipv6 && (block.prefix() == 0 || block_includes_host(view, task, *block))
        }
        Peer::Ipv6(block) => {
            let zones = view.elb().balancers().flat_map(|balancer| &balancer.spec.availability_zones);
            let mut subnets = zones.filter_map(|zone| vpc::subnet(view, zone.subnet_id())?.ipv6_cidr);
            is_ipv6 && (block.prefix() == 0 || subnets.any(|subnet| block.contains_block(subnet)))
        }
        Peer::PrefixList(_) => false,
    }
}

fn block_includes_host(view: &State, task: &Task, block: Block) -> bool {
    let vpc_id =
        vpc::vpc_of_subnets(view, task.network.iter().flat_map(|it| &it.subnets).map(String::as_str));
    let is_held =
        |subnet: &Subnet| subnet.vpc_id == vpc_id && subnet.cidr.is_some_and(|it| block.contains_block(it));
    let held: Vec<&str> =
        view.vpcs().all::<Subnet>().filter(|(_, it)| is_held(it)).map(|(id, _)| id).collect();
    let mut zones = view.elb().balancers().flat_map(|balancer| &balancer.spec.availability_zones);
    let is_literal =
        held.is_empty() || vpc_id == vpc::default_vpc_id(view) || vpc_block(view, &vpc_id, block).is_none();
    let host = view.instance(task.instance).and_then(|instance| instance.network).filter(|_| is_literal);
    zones.any(|zone| held.contains(&zone.subnet_id()))
        || host.is_some_and(|host| block.contains(host.address) || block.contains(host.block.first()))
}
