//! Where requests reach whoever gets them: tasks of services, and what was registered by hand.

use core::net::{Ipv4Addr, SocketAddrV4};

use berth_proto::ecs::v1 as ecs;

use crate::ecs::service::Service;
use crate::ecs::task::{PortBinding, Task};
use crate::elbv2::{LoadBalancer, Target, TargetGroup};
use crate::servicediscovery::view::connect;
use crate::state::State;

/// A place where requests reach somebody: the ARN of a target group, and an address.
pub type Place = (String, SocketAddrV4);

/// Where requests reach a task of a service, as far as that is known: from load balancers, and from who asked for a name.
pub fn places(view: &State, service: &Service, task: &Task) -> Vec<Place> {
    let place = |(given, arn): (&ecs::LoadBalancer, &str)| {
        let group = view.elb().group(arn, view.scope());
        let is_udp = group.is_some_and(|group| group.spec.protocol() == "UDP");
        let port = u16::try_from(given.container_port()).ok()?;
        let address = reach(view, task, (given.container_name(), port), Some(is_udp))?;
        Some((arn.to_owned(), address))
    };
    let balanced = service.balancers_of(task).filter(|(_, arn)| !arn.is_empty()).filter_map(place);
    let classic =
        service.balancers_of(task).filter_map(|(given, _)| view.elb().classic(given.load_balancer_name()));
    let classic = classic.flat_map(|balancer| classic_places(view, balancer, task));
    balanced.chain(classic).chain(connect::places(view, service, task)).collect()
}

/// A task is behind each listener of a Classic Load Balancer whose instance port it has bound on its host.
fn classic_places<'a>(
    view: &'a State,
    balancer: &'a LoadBalancer,
    task: &'a Task,
) -> impl Iterator<Item = Place> + 'a {
    balancer.groups().filter_map(move |arn| {
        let port = u16::try_from(view.elb().group(arn, view.scope())?.spec.port()).ok()?;
        let mut bindings = task.observed.containers.iter().flat_map(|container| &container.bindings);
        bindings.find(|binding| binding.host_port == port && !binding.udp)?;
        Some((arn.to_owned(), SocketAddrV4::new(view.address_of(task)?, port)))
    })
}

/// Where a port of a container is reached, for UDP, for TCP, or for whatever it is.
pub fn reach(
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

/// Where those are that were registered by hand; nothing for an instance that is not there.
pub fn registered<'a>(
    view: &'a State,
    group: &'a TargetGroup,
) -> impl Iterator<Item = (&'a Target, Option<SocketAddrV4>)> {
    group.targets.iter().map(move |target| {
        let address = target.id.parse::<Ipv4Addr>().ok().or_else(|| {
            let is_it = |id: &str| id == target.id;
            let mut hosts = view.instances().filter(|host| host.connected);
            let host = hosts.find(|host| {
                host.spec.ec2_instance_id.as_deref().is_some_and(is_it) || is_it(&host.id.to_string())
            })?;
            host.address.or_else(|| host.network.map(|place| place.address))
        });
        (target, address.map(|address| SocketAddrV4::new(address, target.port)))
    })
}

// === impl Service ===

impl Service {
    /// The load balancers that a task is behind, those of its task set or its revision, each with the ARN of the target group that it is in.
    pub fn balancers_of(&self, task: &Task) -> impl Iterator<Item = (&ecs::LoadBalancer, &str)> {
        let set = self.task_sets.iter().find(|set| Some(set.id()) == task.deployment());
        let revision = task.deployment().and_then(|id| self.records.revisions.get(&id));
        let revision = revision.filter(|_| set.is_none());
        let plain = match (set, revision) {
            (Some(set), _) => set.spec.load_balancers.as_slice(),
            (None, Some(_)) => &[],
            (None, None) => &self.spec.load_balancers,
        };
        let plain = plain.iter().map(|balancer| (balancer, balancer.target_group_arn()));
        plain.chain(revision.into_iter().flat_map(|revision| revision.balancers()))
    }

    /// The ARNs of the target groups that it or its task sets name, alternate ones included.
    pub(crate) fn target_groups(&self) -> impl Iterator<Item = &str> {
        let of_sets = self.task_sets.iter().flat_map(|set| &set.spec.load_balancers);
        self.spec.load_balancers.iter().chain(of_sets).flat_map(|balancer| {
            let alternate = balancer.advanced_configuration.iter();
            alternate
                .map(ecs::AdvancedConfiguration::alternate_target_group_arn)
                .chain([balancer.target_group_arn()])
        })
    }

    /// Whether [`Self::balancers_of`] may return this target group for any of its tasks, those of earlier revisions included.
    pub(crate) fn may_be_in(&self, arn: &str) -> bool {
        let revisions = self.records.revisions.values().flat_map(|revision| revision.balancers());
        self.target_groups().chain(revisions.map(|(_, group)| group)).any(|group| group == arn)
    }

    /// Whether any of its tasks may be behind a load balancer.
    pub fn is_balanced(&self) -> bool {
        let of = |spec: &ecs::Service| !spec.load_balancers.is_empty();
        let revisions = self.deployments.iter().filter_map(|one| self.records.revisions.get(&one.id));
        of(&self.spec)
            || revisions.into_iter().any(|revision| of(&revision.spec))
            || self.task_sets.iter().any(|set| !set.spec.load_balancers.is_empty())
    }
}
