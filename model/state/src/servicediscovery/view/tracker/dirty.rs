//! Compares two states of a region to find the parts of the DNS name table that must be recomputed.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::diff::changes;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskDefinitionKey, TaskId};
use berth_types::core::name_map::NameMap;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ec2::vpc::Resource;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::gateway::{Gateway, Route};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::LoadBalancer;
use berth_types::servicediscovery::{CloudMapService, Namespace};
use imbl::OrdMap;

use super::access::Access;
use crate::servicediscovery::view::egress::restricts_egress;
use crate::servicediscovery::view::table::Table;
use crate::state::State;

/// The state tables on which DNS names depend. They share their nodes with the state, so cloning them is cheap.
#[derive(Debug, Default)]
pub(super) struct Inputs {
    tasks: OrdMap<TaskId, Arc<Task>>,
    services: OrdMap<ServiceKey, Arc<Service>>,
    instances: OrdMap<InstanceId, Arc<ContainerInstance>>,
    definitions: OrdMap<TaskDefinitionKey, Arc<TaskDefinition>>,
    clusters: OrdMap<ClusterName, Cluster>,
    groups: NameMap<Arc<SecurityGroup>>,
    vpcs: NameMap<Arc<Resource>>,
    namespaces: NameMap<Arc<Namespace>>,
    names: NameMap<Arc<CloudMapService>>,
    balancers: NameMap<Arc<LoadBalancer>>,
    gateways: NameMap<Arc<Gateway>>,
    routes: OrdMap<(ServiceKey, String), Arc<Route>>,
}

/// The parts of the DNS name table that a state change has made outdated.
#[derive(Default)]
pub(super) struct DirtySet {
    pub services: BTreeSet<ServiceKey>,
    /// The ids of the Cloud Map services to recompute.
    pub(super) sources: BTreeSet<String>,
    /// The ids of the security groups whose network aliases, if they have any, must be recomputed.
    pub(super) networks: BTreeSet<String>,
    pub(super) has_all_networks: bool,
    pub(super) has_zones: bool,
    pub(super) has_balancers: bool,
}

// === impl Inputs ===

impl Inputs {
    pub(super) fn of(view: &State) -> Self {
        Self {
            tasks: view.tasks.clone(),
            services: view.services.clone(),
            instances: view.instances.clone(),
            definitions: view.task_definitions.clone(),
            clusters: view.clusters.clone(),
            groups: view.security_groups.clone(),
            vpcs: view.vpcs.resources.clone(),
            namespaces: view.discovery.namespaces.clone(),
            names: view.discovery.names.clone(),
            balancers: view.elb.balancers.clone(),
            gateways: view.gateways.gateways.clone(),
            routes: view.gateways.routes.clone(),
        }
    }

    pub(super) fn is_identical(&self, other: &Self) -> bool {
        self.tasks.ptr_eq(&other.tasks)
            && self.services.ptr_eq(&other.services)
            && self.instances.ptr_eq(&other.instances)
            && self.definitions.ptr_eq(&other.definitions)
            && self.clusters.ptr_eq(&other.clusters)
            && self.groups.ptr_eq(&other.groups)
            && self.vpcs.ptr_eq(&other.vpcs)
            && self.namespaces.ptr_eq(&other.namespaces)
            && self.names.ptr_eq(&other.names)
            && self.balancers.ptr_eq(&other.balancers)
            && self.gateways.ptr_eq(&other.gateways)
            && self.routes.ptr_eq(&other.routes)
    }
}

// === impl DirtySet ===

impl DirtySet {
    /// Returns the parts of the table that the changes from `old` to `view` affect. Also updates the address sets in
    /// `table`.
    pub(super) fn between(old: &Inputs, view: &State, access: &mut Access, table: &mut Table) -> Self {
        let mut marks = Self {
            has_balancers: !old.balancers.ptr_eq(&view.elb.balancers)
                || !old.groups.ptr_eq(&view.security_groups)
                || !old.gateways.ptr_eq(&view.gateways.gateways)
                || !old.routes.ptr_eq(&view.gateways.routes),
            has_all_networks: changes(&old.clusters, &view.clusters).next().is_some(),
            ..Self::default()
        };
        marks.sources.extend(changes(&old.names, &view.discovery.names).map(|(id, ..)| id.clone()));
        for (id, ..) in changes(&old.namespaces, &view.discovery.namespaces) {
            (marks.has_zones, marks.has_all_networks) = (true, true);
            marks.sources.extend(view.discovery().services_in(id).map(|name| name.id.clone()));
        }
        marks.add_services(old, view);
        let mut tasks = BTreeSet::new();
        for (id, before, now) in changes(&old.tasks, &view.tasks) {
            access.index(before.map(AsRef::as_ref), now.map(AsRef::as_ref));
            before.into_iter().chain(now).for_each(|task| marks.add_task(view, task));
            tasks.insert(*id);
        }
        let has_hosts = marks.add_instances(old, view);
        let has_egress = marks.add_groups(old, view, access, &mut tasks);
        let has_classes = access.update_tasks(view, tasks, table);
        let has_vpcs = changes(&old.vpcs, &view.vpcs.resources).next().is_some();
        if has_egress || has_classes || has_vpcs || (has_hosts && access.has_outdated_blocks(view)) {
            access.clear_block_cache();
            let owned = view.discovery().services().filter(|name| name.owner.is_some());
            marks.sources.extend(owned.map(|name| name.id.clone()));
        }
        marks
    }

    fn add_task(&mut self, view: &State, task: &Task) {
        self.services.extend(task.service());
        // Network aliases are scoped by security group, so mark every group that the task refers to by id or by name,
        // in any VPC.
        for one in task.network.iter().flat_map(|network| &network.security_groups) {
            let by_name = view.index.groups_by_name.get(one).into_iter().flatten();
            self.networks.extend(by_name.chain([one]).cloned());
        }
    }

    fn add_services(&mut self, old: &Inputs, view: &State) {
        for (key, before, now) in changes(&old.services, &view.services) {
            self.services.insert(key.clone());
            // A change of namespace affects the service's network aliases, because their DNS entries list the search
            // domain of each task.
            if before.and_then(|it| it.namespace()) != now.and_then(|it| it.namespace()) {
                view.tasks_of(key).for_each(|task| self.add_task(view, task));
            }
        }
        let changed = changes(&old.definitions, &view.task_definitions);
        let gone: BTreeSet<_> = changed.filter(|(_, _, now)| now.is_none()).map(|(key, ..)| key).collect();
        if !gone.is_empty() {
            let users = view.services().filter(|service| gone.contains(&service.task_definition));
            self.services.extend(users.map(|service| service.key.clone()));
        }
    }

    /// Marks services for recomputation if they have tasks on a host whose connectivity, address or status changed.
    /// Returns whether the addresses that hosts use may have changed.
    fn add_instances(&mut self, old: &Inputs, view: &State) -> bool {
        let mut has_hosts = false;
        for (id, before, now) in changes(&old.instances, &view.instances) {
            let reach = |host: &Arc<ContainerInstance>| {
                let avoided = (host.are_tasks_withdrawn(), host.health.verdict.exceptions.clone());
                (host.connected, host.address, host.network, host.status, avoided)
            };
            let is_moved = before.map(reach) != now.map(reach);
            if is_moved {
                self.services.extend(view.tasks_on(*id).filter_map(|task| task.service()));
            }
            has_hosts |= is_moved || before.map(|it| &it.attributes) != now.map(|it| &it.attributes);
        }
        has_hosts
    }

    /// Marks everything that depends on a changed security group for recomputation, and adds to `tasks` the tasks whose
    /// address sets may have changed. Returns whether any restrictive egress rules changed.
    fn add_groups(
        &mut self,
        old: &Inputs,
        view: &State,
        access: &Access,
        tasks: &mut BTreeSet<TaskId>,
    ) -> bool {
        let (mut references, mut has_egress) = (BTreeSet::new(), false);
        for (id, before, now) in changes(&old.groups, &view.security_groups) {
            self.networks.insert(id.clone());
            let egress = [before, now].map(|group| {
                group.filter(|it| restricts_egress(it)).map(|it| (&it.egress, &it.listed_egress))
            });
            has_egress |= egress[0] != egress[1];
            let is_same_to_tasks = before.map(|it| (&it.name, &it.vpc_id, restricts_egress(it)))
                == now.map(|it| (&it.name, &it.vpc_id, restricts_egress(it)));
            for group in before.into_iter().chain(now) {
                references.extend([group.id.as_str(), group.name.as_str()]);
                if !is_same_to_tasks {
                    tasks.extend(access.tasks_in_group(group));
                }
            }
        }
        if !references.is_empty() {
            let users = view.services().filter(|service| {
                let network = service.spec.network_configuration.as_ref();
                let named =
                    network.and_then(|it| it.awsvpc_configuration.as_ref()).map(|it| &it.security_groups);
                // A service that lists no security groups is in the default group of its VPC.
                service.has_aliases()
                    || named.is_some_and(|all| {
                        all.is_empty() || all.iter().any(|it| references.contains(it.as_str()))
                    })
            });
            self.services.extend(users.map(|service| service.key.clone()));
        }
        has_egress
    }
}
