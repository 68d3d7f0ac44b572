//! An index from target groups to their targets, which is updated incrementally at a cost that depends on how much
//! changed.
//!
//! Each update compares the new view with the previous one. The tables are persistent maps, so the comparison skips the
//! nodes that both views share.

use core::net::{Ipv4Addr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_types::core::diff::changes;
use berth_types::core::id::{ServiceKey, TaskId};
use berth_types::ecs::task::Task;
use berth_types::elbv2::{LoadBalancer, TargetGroup};

use super::hosts::{Hosts, Identity};
use super::target::{registered, routed_tasks};
use crate::state::State;

/// An incrementally updated index from target groups to their targets.
#[derive(Debug, Default)]
pub struct Members {
    /// The view of the state that the index was last updated to.
    pub view: State,
    pub hosts: Hosts,
    /// The ARNs of the target groups that a listener forwards to.
    used: BTreeSet<String>,
    /// The address and id of the running tasks in each target group, grouped by service.
    groups: BTreeMap<String, BTreeMap<ServiceKey, Vec<(SocketAddr, TaskId)>>>,
    /// For each service, the target groups in which its tasks are indexed.
    services: BTreeMap<ServiceKey, BTreeSet<String>>,
}

/// The resources that may have changed since the previous view.
#[derive(Debug, Default)]
pub struct DirtySet {
    pub services: BTreeSet<ServiceKey>,
    /// The ARNs of affected target groups, and the names of affected Service Connect groups.
    pub groups: BTreeSet<String>,
    /// The names of the load balancers that changed.
    pub(crate) balancers: BTreeSet<String>,
    /// The names of the hosts whose container instances or task addresses changed.
    pub(crate) hosts: BTreeSet<String>,
    pub has_instances: bool,
    /// Whether any task gained or lost an IP address.
    pub(crate) has_addresses: bool,
}

// === impl Members ===

impl Members {
    /// Updates the index to another view of the same region, and returns the resources that may have changed.
    pub fn update(&mut self, view: &State) -> DirtySet {
        let old = std::mem::replace(&mut self.view, view.clone());
        let mut touched = DirtySet::default();
        let mut machines = self.compare_instances(&old, view, &mut touched);
        for (_, before, now) in changes(&old.tasks, &view.tasks) {
            touched.services.extend(before.or(now).and_then(|task| task.service()));
            let client = |task: Option<&Arc<Task>>| {
                let task = task.filter(|task| !task.is_stopped())?;
                Some((task.observed.address?, task.instance))
            };
            if client(before) != client(now) {
                touched.has_addresses = true;
                machines.extend(before.into_iter().chain(now).filter_map(|task| view.host_address_of(task)));
            }
        }
        let names = machines.into_iter().flat_map(|address| self.hosts.names(view, address));
        touched.hosts.extend(names.map(str::to_owned));
        touched.services.extend(changes(&old.services, &view.services).map(|(key, ..)| key.clone()));
        self.compare_balancing(&old, view, &mut touched);
        for key in &touched.services {
            self.index(view, key, &mut touched.groups);
        }
        touched
    }

    /// Returns whether a listener forwards to the target group `arn`.
    pub fn is_used(&self, arn: &str) -> bool {
        self.used.contains(arn)
    }

    /// Returns the services that have running tasks in the target group `arn`.
    pub fn services(&self, arn: &str) -> impl Iterator<Item = &ServiceKey> {
        self.groups.get(arn).into_iter().flat_map(BTreeMap::keys)
    }

    /// Returns the address and id of each running task in the target group `arn`.
    pub fn tasks(&self, arn: &str) -> impl Iterator<Item = (SocketAddr, TaskId)> {
        self.groups.get(arn).into_iter().flat_map(BTreeMap::values).flatten().copied()
    }

    /// Returns all targets of a target group, each with its task, or with `None` if it was registered manually.
    pub fn targets(&self, group: &TargetGroup, arn: &str) -> BTreeMap<SocketAddr, Option<TaskId>> {
        let manual = registered(&self.view, group).filter_map(|(_, address)| Some((address?, None)));
        manual.chain(self.tasks(arn).map(|(address, task)| (address, Some(task)))).collect()
    }

    /// Updates the host index for the container instances that changed, and returns the addresses of their machines.
    fn compare_instances(
        &mut self,
        old: &State,
        view: &State,
        dirty_set: &mut DirtySet,
    ) -> BTreeSet<Ipv4Addr> {
        let mut machines = BTreeSet::new();
        for (id, before, now) in changes(&old.instances, &view.instances) {
            let [before, now] = [before, now].map(|instance| instance.map(|it| Identity::of(it)));
            if before == now {
                continue;
            }
            self.hosts.replace(*id, before.as_ref(), now.as_ref());
            dirty_set.has_instances = true;
            dirty_set.services.extend(view.tasks_on(*id).filter_map(|task| task.service()));
            for identity in before.iter().chain(&now) {
                dirty_set.hosts.extend(identity.name.map(str::to_owned));
                machines.extend(identity.address);
            }
        }
        if dirty_set.has_instances {
            // A manually registered target can name an instance, so its address may have changed.
            let manual = view.elb.groups().filter(|group| !group.targets.is_empty());
            dirty_set.groups.extend(manual.map(|group| group.arn(view.scope())));
        }
        machines
    }

    fn compare_balancing(&mut self, old: &State, view: &State, dirty_set: &mut DirtySet) {
        let mut has_classic = false;
        for (name, before, now) in changes(&old.elb.balancers, &view.elb.balancers) {
            dirty_set.balancers.insert(name.clone());
            has_classic |= before.into_iter().chain(now).any(|balancer| balancer.classic.is_some());
        }
        if !dirty_set.balancers.is_empty() {
            let used = view.elb.balancers().flat_map(LoadBalancer::groups).map(str::to_owned).collect();
            dirty_set.groups.extend(self.used.symmetric_difference(&used).cloned());
            self.used = used;
        }
        for (_, before, now) in changes(&old.elb.groups, &view.elb.groups) {
            for group in before.into_iter().chain(now) {
                let arn = group.arn(view.scope());
                has_classic |= group.is_classic();
                dirty_set.services.extend(self.services(&arn).cloned());
                dirty_set.groups.insert(arn);
            }
        }
        for (name, ..) in changes(&old.elb.health, &view.elb.health) {
            dirty_set.groups.extend(view.elb.groups.get(name).map(|group| group.arn(view.scope())));
        }
        if has_classic {
            // The listeners of a Classic Load Balancer determine which target groups a task is in, so index all
            // load-balanced services again.
            let balanced = view.services().filter(|service| service.is_balanced());
            dirty_set.services.extend(balanced.map(|service| service.key.clone()));
        }
    }

    /// Rebuilds the index entries for one service's tasks, and adds its previous and current target groups to
    /// `touched`.
    fn index(&mut self, view: &State, key: &ServiceKey, touched: &mut BTreeSet<String>) {
        for arn in self.services.remove(key).unwrap_or_default() {
            if self.groups.get_mut(&arn).is_some_and(|group| group.remove(key).is_some() && group.is_empty())
            {
                self.groups.remove(&arn);
            }
            touched.insert(arn);
        }
        let service =
            view.service(key).filter(|service| service.is_balanced() || service.has_connect_ports());
        let Some(service) = service else { return };
        let groups = routed_tasks(view, service);
        touched.extend(groups.keys().cloned());
        self.services.insert(key.clone(), groups.keys().cloned().collect());
        for (arn, tasks) in groups {
            let tasks = tasks.into_iter().map(|(address, task)| (address, task.id)).collect();
            self.groups.entry(arn).or_default().insert(key.clone(), tasks);
        }
    }
}
