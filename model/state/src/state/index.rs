//! Secondary indexes on the state. They are derived from the tables and never stored.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::quota::Usage;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::servicediscovery::CloudMapService;
use imbl::{OrdMap, OrdSet};

/// The secondary indexes of one region, such as task ids by cluster, by service and by container instance.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Index {
    pub(crate) tasks_by_cluster: OrdMap<ClusterName, OrdSet<TaskId>>,
    pub(crate) tasks_by_service: OrdMap<ServiceKey, OrdSet<TaskId>>,
    pub(crate) tasks_by_instance: OrdMap<InstanceId, OrdSet<TaskId>>,
    pub(crate) standalone_by_cluster: OrdMap<ClusterName, OrdSet<TaskId>>,
    /// Standalone tasks by cluster and task group. The spread strategy and `distinctInstance` count tasks per group.
    pub(crate) standalone_by_group: OrdMap<(ClusterName, Arc<str>), OrdSet<TaskId>>,
    /// Queued tasks, which wait for placement.
    pub(crate) queued_by_cluster: OrdMap<ClusterName, OrdSet<TaskId>>,
    pub(crate) instances_by_cluster: OrdMap<ClusterName, OrdSet<InstanceId>>,
    /// Instances by the prefix length and the first address of their block. Registration looks blocks up on Raft's
    /// threads, where reading every instance would delay heartbeats when a whole fleet joins.
    instances_by_block: OrdMap<u8, OrdSet<(Ipv4Addr, InstanceId)>>,
    /// Instances whose host has an address other than a loopback address.
    pub routable_instances: OrdSet<InstanceId>,
    /// Tasks that were started as replacements for other tasks (`scheduling.replaces`).
    pub(crate) moved_by_cluster: OrdMap<ClusterName, OrdSet<TaskId>>,
    /// Tasks that have an IP address from their VPC subnet, including stopped tasks.
    pub(crate) tasks_by_address: OrdSet<(Ipv4Addr, TaskId)>,
    /// What each cluster's tasks count for against its quota.
    pub(crate) usage: OrdMap<ClusterName, Usage>,
    /// How many tasks of each cluster, including stopped ones, need so many MiB and CPU units. Placement leaves room for
    /// the largest.
    pub(crate) task_sizes: OrdMap<ClusterName, OrdMap<(u32, u32), u32>>,
    /// DAEMON services. Indexed because every placement looks them up.
    pub(crate) daemons: OrdSet<ServiceKey>,
    /// The services whose tasks may be in a target group, by the group's ARN.
    pub services_by_target_group: OrdMap<String, OrdSet<ServiceKey>>,
    /// The reverse of `services_by_target_group`, with sorted ARNs.
    target_groups_by_service: OrdMap<ServiceKey, Arc<[String]>>,
    /// Security group ids by group name. A name is unique only within a VPC.
    pub(crate) groups_by_name: OrdMap<String, OrdSet<String>>,
    /// The ids of the Cloud Map services that belong to an ECS service.
    pub(crate) names_by_owner: OrdMap<ServiceKey, OrdSet<String>>,
}

// === impl Index ===

impl Index {
    pub(super) fn add_instance(&mut self, instance: &ContainerInstance) {
        self.instances_by_cluster.entry(instance.cluster.clone()).or_default().insert(instance.id);
        if let Some(block) = instance.network.map(|network| network.block) {
            self.instances_by_block.entry(block.prefix()).or_default().insert((block.first(), instance.id));
        }
        if instance.address.is_some_and(|address| !address.is_loopback()) {
            self.routable_instances.insert(instance.id);
        }
    }

    pub(super) fn remove_instance(&mut self, instance: &ContainerInstance) {
        remove_from(&mut self.instances_by_cluster, &instance.cluster, &instance.id);
        if let Some(block) = instance.network.map(|network| network.block) {
            remove_from(&mut self.instances_by_block, &block.prefix(), &(block.first(), instance.id));
        }
        self.routable_instances.remove(&instance.id);
    }

    /// Returns the instances whose blocks overlap `block`, including deregistered ones.
    pub(crate) fn instances_overlapping(&self, block: Block) -> impl Iterator<Item = InstanceId> {
        self.instances_by_block.iter().flat_map(move |(prefix, instances)| {
            // Two CIDR blocks overlap only if the larger one contains the other.
            let larger = Block::containing(block.first(), block.prefix().min(*prefix));
            let from = instances.range((larger.first(), InstanceId::new(0))..);
            from.take_while(move |(first, _)| larger.contains(*first)).map(|(_, id)| *id)
        })
    }

    /// Records the target groups of a service, which is `None` if it was removed.
    pub(crate) fn update_target_groups(&mut self, key: &ServiceKey, service: Option<&Service>) {
        let new: BTreeSet<&str> = service.into_iter().flat_map(Service::possible_target_groups).collect();
        let old = self.target_groups_by_service.get(key).cloned().unwrap_or_default();
        if old.iter().eq(&new) {
            return;
        }
        old.iter().for_each(|arn| remove_from(&mut self.services_by_target_group, arn, key));
        for arn in &new {
            self.services_by_target_group.entry((*arn).to_owned()).or_default().insert(key.clone());
        }
        if new.is_empty() {
            self.target_groups_by_service.remove(key);
        } else {
            self.target_groups_by_service.insert(key.clone(), new.into_iter().map(str::to_owned).collect());
        }
    }

    pub(super) fn update_service(&mut self, service: &Service) {
        self.update_target_groups(&service.key, Some(service));
        if service.is_daemon() {
            self.daemons.insert(service.key.clone());
        } else {
            self.daemons.remove(&service.key);
        }
    }

    pub fn add_group(&mut self, group: &SecurityGroup) {
        self.groups_by_name.entry(group.name.clone()).or_default().insert(group.id.clone());
    }

    pub(crate) fn remove_group(&mut self, group: &SecurityGroup) {
        remove_from(&mut self.groups_by_name, &group.name, &group.id);
    }

    pub(crate) fn add_name(&mut self, cloud_map_service: &CloudMapService) {
        if let Some(owner) = &cloud_map_service.owner {
            self.names_by_owner.entry(owner.clone()).or_default().insert(cloud_map_service.id.clone());
        }
    }

    pub(crate) fn remove_name(&mut self, cloud_map_service: &CloudMapService) {
        if let Some(owner) = &cloud_map_service.owner {
            remove_from(&mut self.names_by_owner, owner, &cloud_map_service.id);
        }
    }

    pub(super) fn add(&mut self, task: &Task) {
        let id = task.id;
        if self.tasks_by_cluster.entry(task.cluster.clone()).or_default().insert(id).is_none() {
            self.count_size(task, 1);
        }
        match task.service() {
            Some(service) => {
                self.tasks_by_service.entry(service).or_default().insert(id);
            }
            None => {
                self.standalone_by_cluster.entry(task.cluster.clone()).or_default().insert(id);
                let group = (task.cluster.clone(), Arc::clone(&task.group));
                self.standalone_by_group.entry(group).or_default().insert(id);
            }
        }
        if task.is_placed() {
            self.tasks_by_instance.entry(task.instance).or_default().insert(id);
        }
        if let Some(address) = task.scheduling.interface.as_ref().and_then(|interface| interface.address()) {
            self.tasks_by_address.insert((address, id));
        }
        if task.is_queued() {
            self.queued_by_cluster.entry(task.cluster.clone()).or_default().insert(id);
        }
        if task.scheduling.replaces.is_some() {
            self.moved_by_cluster.entry(task.cluster.clone()).or_default().insert(id);
        }
    }

    pub(super) fn remove(&mut self, task: &Task) {
        let id = &task.id;
        self.count_size(task, -1);
        remove_from(&mut self.tasks_by_cluster, &task.cluster, id);
        match task.service() {
            Some(service) => remove_from(&mut self.tasks_by_service, &service, id),
            None => {
                remove_from(&mut self.standalone_by_cluster, &task.cluster, id);
                let group = (task.cluster.clone(), Arc::clone(&task.group));
                remove_from(&mut self.standalone_by_group, &group, id);
            }
        }
        remove_from(&mut self.tasks_by_instance, &task.instance, id);
        self.leave_queue(task);
        if let Some(address) = task.scheduling.interface.as_ref().and_then(|interface| interface.address()) {
            self.tasks_by_address.remove(&(address, *id));
        }
        if task.scheduling.replaces.is_some() {
            remove_from(&mut self.moved_by_cluster, &task.cluster, id);
        }
    }

    fn count_size(&mut self, task: &Task, change: i32) {
        let size = (task.needs.memory_mib, task.needs.cpu_units);
        let sizes = self.task_sizes.entry(task.cluster.clone()).or_default();
        match sizes.get(&size).unwrap_or(&0).saturating_add_signed(change) {
            0 => sizes.remove(&size),
            count => sizes.insert(size, count),
        };
        if sizes.is_empty() {
            self.task_sizes.remove(&task.cluster);
        }
    }

    /// Removes a task from the index of queued tasks. Does nothing if it was not queued.
    pub(crate) fn leave_queue(&mut self, task: &Task) {
        remove_from(&mut self.queued_by_cluster, &task.cluster, &task.id);
    }
}

/// Removes `value` from the set stored under `key`, and removes the key if its set becomes empty.
pub(super) fn remove_from<K: Ord + Clone, V: Ord + Clone>(
    index: &mut OrdMap<K, OrdSet<V>>,
    key: &K,
    value: &V,
) {
    if let Some(set) = index.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            index.remove(key);
        }
    }
}
