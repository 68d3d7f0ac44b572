//! The state of a region, and the indexes that make lookups cheap.
//!
//! Tables are persistent maps, so cloning the whole state only increments a few reference counts. This lets every
//! applied batch publish a [`View`], and lets snapshots be written while the log advances. Only `apply` changes the
//! state.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::access::grace::Grace;
use berth_types::acm::Certificate;
use berth_types::core::arn::Scope;
use berth_types::core::id::{
    ClusterName, Family, InstanceId, Region, Revision, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use berth_types::core::name_map::NameMap;
use berth_types::core::time::Timestamp;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::capacity_provider::CapacityProvider;
use berth_types::ecs::cluster::{Cluster, ClusterStatus};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::gateway;
use berth_types::ecs::quota::{ClusterQuota, Usage};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::logs::LogGroup;
use berth_types::secretsmanager::Secret;
use berth_types::ssm::parameter::Parameter;
use berth_types::volume::Volume;
use berth_types::{application_autoscaling, cloudwatch, codedeploy, elbv2, servicediscovery};
use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

mod digest;
mod history;
mod index;
mod installation;
mod intern;
pub mod invariant;
mod listing;
mod region;
mod restore;
pub mod shared;
pub mod snapshot;
mod tasks;
mod usage;
mod vacancy;

pub use history::{EndedResource, HistoryEntry};
pub(crate) use index::Index;
pub use installation::Installation;
pub use listing::TaskSet;

/// An immutable view of the whole installation at one revision.
pub type View = Arc<Installation>;

/// An immutable view of one region at one revision.
pub type RegionView = Arc<State>;

/// The state of one region. Data that all regions share is in [`Installation`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The index of the last Raft log entry applied to this state.
    pub(crate) revision: Revision,
    /// When the installation was last restored from a backup or recovered from one controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restored_at: Option<berth_types::core::time::Timestamp>,
    /// Which workloads keep the access rules from before an upgrade.
    #[serde(default, skip_serializing_if = "Grace::is_pending")]
    pub grace: Grace,
    /// The partition, region and account that appear in ARNs.
    pub(crate) scope: Scope,
    pub clusters: OrdMap<ClusterName, Cluster>,
    /// A quota outlives its cluster, because the cluster's own administrator may delete and recreate that.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub quotas: OrdMap<ClusterName, ClusterQuota>,
    #[serde(default, skip_serializing_if = "berth_types::ecs::quarantine::Tables::is_empty")]
    pub quarantine: berth_types::ecs::quarantine::Tables,
    pub(crate) families: OrdMap<Family, u32>,
    pub task_definitions: OrdMap<TaskDefinitionKey, Arc<TaskDefinition>>,
    pub services: OrdMap<ServiceKey, Arc<Service>>,
    pub instances: OrdMap<InstanceId, Arc<ContainerInstance>>,
    pub tasks: OrdMap<TaskId, Arc<Task>>,
    #[serde(default)]
    pub(crate) capacity_providers: NameMap<CapacityProvider>,
    /// ECS account settings, keyed by principal and setting name. An empty principal holds the account-wide default.
    #[serde(default)]
    pub(crate) account_settings: OrdMap<(String, String), String>,
    /// The tasks that are protected from scale-in, and when each protection expires.
    #[serde(default)]
    pub protections: OrdMap<TaskId, Timestamp>,
    /// The room that services keep for their missing tasks, oldest first.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) kept_room: OrdMap<ServiceKey, Vector<berth_types::ecs::room::KeptRoom>>,
    /// Systems Manager parameters, keyed by name.
    #[serde(default)]
    pub parameters: NameMap<Arc<Parameter>>,
    /// Secrets Manager secrets, keyed by name.
    #[serde(default)]
    pub secrets: NameMap<Arc<Secret>>,
    /// Security groups, keyed by id.
    #[serde(default)]
    pub security_groups: NameMap<Arc<SecurityGroup>>,
    /// Log groups, keyed by name.
    #[serde(default)]
    pub log_groups: NameMap<Arc<LogGroup>>,
    /// Resource policies of CloudWatch Logs.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub log_policies: berth_types::logs::Policies,
    /// The Elastic Load Balancing tables.
    #[serde(default, skip_serializing_if = "elbv2::Tables::is_empty")]
    pub(crate) elb: elbv2::Tables,
    /// The Cloud Map (service discovery) tables.
    #[serde(default, skip_serializing_if = "servicediscovery::Tables::is_empty")]
    pub(crate) discovery: servicediscovery::Tables,
    /// The Application Auto Scaling tables.
    #[serde(default, skip_serializing_if = "application_autoscaling::Tables::is_empty")]
    pub autoscaling: application_autoscaling::Tables,
    /// CloudWatch alarms.
    #[serde(default, skip_serializing_if = "cloudwatch::Tables::is_empty")]
    pub cloudwatch: cloudwatch::Tables,
    /// The CodeDeploy tables.
    #[serde(default, skip_serializing_if = "codedeploy::Tables::is_empty")]
    pub(crate) codedeploy: codedeploy::Tables,
    #[serde(default, skip_serializing_if = "gateway::Tables::is_empty")]
    pub gateways: gateway::Tables,
    /// ACM certificates, keyed by id.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub certificates: NameMap<Arc<Certificate>>,
    /// Persistent volumes, keyed by cluster and name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub volumes: OrdMap<(ClusterName, String), Arc<Volume>>,
    /// ECR repositories and images.
    #[serde(default, skip_serializing_if = "berth_types::ecr::Tables::is_empty")]
    pub ecr: berth_types::ecr::Tables,
    /// Auto Scaling groups and their machines.
    #[serde(default, skip_serializing_if = "berth_types::autoscaling::Tables::is_empty")]
    pub asg: berth_types::autoscaling::Tables,
    #[serde(default, skip_serializing_if = "berth_types::ec2::launch_template::Tables::is_empty")]
    pub launch_templates: berth_types::ec2::launch_template::Tables,
    /// VPCs and their resources.
    #[serde(default, skip_serializing_if = "berth_types::ec2::vpc::Tables::is_empty")]
    pub(crate) vpcs: berth_types::ec2::vpc::Tables,
    /// ECS managed daemons.
    #[serde(default, skip_serializing_if = "berth_types::ecs::daemon::Tables::is_empty")]
    pub(crate) daemons: berth_types::ecs::daemon::Tables,
    /// CloudFormation stacks.
    #[serde(default, skip_serializing_if = "berth_types::cloudformation::Tables::is_empty")]
    pub stacks: berth_types::cloudformation::Tables,
    /// The EventBridge tables, and the outbox of pending deliveries.
    #[serde(default, skip_serializing_if = "berth_types::events::Tables::is_empty")]
    pub events: berth_types::events::Tables,
    /// EventBridge Scheduler schedules, and the runs of scheduled jobs.
    #[serde(default, skip_serializing_if = "berth_types::schedules::Tables::is_empty")]
    pub schedules: berth_types::schedules::Tables,
    /// SNS topics and subscriptions.
    #[serde(default, skip_serializing_if = "berth_types::sns::Tables::is_empty")]
    pub sns: berth_types::sns::Tables,
    #[serde(default, skip_serializing_if = "berth_types::guardduty::Tables::is_empty")]
    pub guardduty: berth_types::guardduty::Tables,
    #[serde(default, skip_serializing_if = "berth_types::placeholder::Tables::is_empty")]
    pub placeholders: berth_types::placeholder::Tables,
    #[serde(default, skip_serializing_if = "berth_types::ingress::Tables::is_empty")]
    pub ingress: berth_types::ingress::Tables,
    #[serde(default, skip_serializing_if = "berth_types::project::Tables::is_empty")]
    pub projects: berth_types::project::Tables,
    /// When each cluster, service or container instance became INACTIVE, and when each task stopped. The reaper deletes
    /// them after a retention period.
    pub ended_at: OrdMap<EndedResource, Timestamp>,
    pub history: Vector<HistoryEntry>,
    /// The identity of this region. `None` for the installation's home region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<Region>,
    /// Lookup indexes, rebuilt from the tables after a snapshot is read.
    #[serde(skip)]
    pub index: Index,
}

// === impl State ===

impl State {
    /// Returns the index of the last Raft log entry applied to this state.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the partition, region and account that appear in ARNs.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Returns the Auto Scaling groups and their machines.
    pub fn asg(&self) -> &berth_types::autoscaling::Tables {
        &self.asg
    }

    pub fn launch_templates(&self) -> &berth_types::ec2::launch_template::Tables {
        &self.launch_templates
    }

    /// Returns the tables of ECS managed daemons.
    pub fn daemons(&self) -> &berth_types::ecs::daemon::Tables {
        &self.daemons
    }

    /// Returns the user-created capacity provider with this name.
    pub fn capacity_provider(&self, name: &str) -> Option<&CapacityProvider> {
        self.capacity_providers.get(name)
    }

    /// Returns all user-created capacity providers, ordered by name.
    pub fn capacity_providers(&self) -> impl Iterator<Item = &CapacityProvider> {
        self.capacity_providers.values()
    }

    /// Returns the account setting stored for `principal`, or the account-wide one if `principal` is `None`.
    pub fn account_setting(&self, principal: Option<&str>, name: &str) -> Option<&str> {
        let key = (principal.unwrap_or_default().to_owned(), name.to_owned());
        self.account_settings.get(&key).map(String::as_str)
    }

    /// Returns when a task's scale-in protection expires, or `None` if it is not protected at `now`.
    pub fn protected_until(&self, id: TaskId, now: Timestamp) -> Option<Timestamp> {
        self.protections.get(&id).copied().filter(|until| now < *until)
    }

    /// Returns the cluster with this name, whatever its status.
    pub fn cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.clusters.get(name)
    }

    /// Returns the cluster with this name if it is ACTIVE.
    pub fn active_cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.cluster(name).filter(|cluster| cluster.status == ClusterStatus::Active)
    }

    /// Returns all clusters, ordered by name.
    pub fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.clusters.values()
    }

    /// Returns the highest revision that a task definition family ever had, or 0 for an unknown family.
    pub fn last_revision(&self, family: &Family) -> u32 {
        self.families.get(family).copied().unwrap_or(0)
    }

    /// Returns one revision of a task definition.
    pub fn task_definition(&self, key: &TaskDefinitionKey) -> Option<&Arc<TaskDefinition>> {
        self.task_definitions.get(key)
    }

    /// Returns all task definitions, ordered by family and revision.
    pub fn task_definitions(&self) -> impl DoubleEndedIterator<Item = &Arc<TaskDefinition>> {
        self.task_definitions.values()
    }

    /// Returns the revisions of a task definition family, oldest first.
    pub fn family(&self, family: &Family) -> impl DoubleEndedIterator<Item = &Arc<TaskDefinition>> {
        let key = |revision| TaskDefinitionKey { family: family.clone(), revision };
        self.task_definitions.range(key(0)..=key(u32::MAX)).map(|(_, definition)| definition)
    }

    /// Returns the service with this key, whatever its status.
    pub fn service(&self, key: &ServiceKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    /// Returns all services, ordered by cluster and name.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// Returns the services of a cluster, ordered by name.
    pub fn services_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Service>> {
        let first = ServiceKey { cluster: cluster.clone(), name: ServiceName::new("") };
        self.services
            .range(first..)
            .take_while(move |(key, _)| key.cluster == *cluster)
            .map(|(_, service)| service)
    }

    /// Returns the ACTIVE DAEMON services of a cluster, ordered by name.
    pub fn daemons_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Service>> {
        let first = ServiceKey { cluster: cluster.clone(), name: ServiceName::new("") };
        let keys = self.index.daemons.range(first..).take_while(move |key| key.cluster == *cluster);
        keys.filter_map(|key| self.services.get(key))
            .filter(|service| service.status == ServiceStatus::Active)
    }

    /// Returns the container instance with this id, whatever its status.
    pub fn instance(&self, id: InstanceId) -> Option<&Arc<ContainerInstance>> {
        self.instances.get(&id)
    }

    /// Returns the ARN of a container instance, which includes its cluster. If the instance no longer exists, the ARN
    /// uses the caller's cluster, `asking`.
    pub fn instance_arn(&self, id: InstanceId, asking: &ClusterName) -> String {
        let cluster = self.instance(id).map_or(asking, |instance| &instance.cluster);
        self.scope.container_instance(cluster, id)
    }

    /// Returns all container instances, ordered by id.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<ContainerInstance>> {
        self.instances.values()
    }

    /// Returns the container instances of a cluster, ordered by id.
    pub fn instances_in<'a>(
        &'a self,
        cluster: &'a ClusterName,
    ) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
        let ids = self.index.instances_by_cluster.get(cluster);
        let count = ids.map_or(0, OrdSet::len);
        // Scanning the table is several times faster per entry than lookups by id, so scan if the cluster has most of
        // the region's container instances.
        let walk = count * 2 > self.instances.len();
        let walked =
            walk.then(|| self.instances.values().filter(move |instance| instance.cluster == *cluster));
        let looked_up = ids.filter(|_| !walk).into_iter().flatten().filter_map(|id| self.instances.get(id));
        walked.into_iter().flatten().chain(looked_up)
    }

    /// Returns the INACTIVE or stopped resources that the reaper has not deleted yet, each with the time at which it
    /// ended.
    pub fn ended(&self) -> impl Iterator<Item = (&EndedResource, Timestamp)> {
        self.ended_at.iter().map(|(what, at)| (what, *at))
    }

    /// Returns the history of events in the region, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &HistoryEntry> {
        self.history.iter()
    }

    /// Returns the task definition revisions that are in use by a service or by a task that has not stopped.
    pub fn definitions_in_use(&self) -> BTreeSet<&TaskDefinitionKey> {
        let by_tasks = self.tasks.values().filter(|task| !task.is_stopped()).map(|task| &task.definition);
        let by_services = self.services.values().flat_map(|service| &service.deployments);
        let by_daemons =
            self.services.values().filter_map(|it| berth_types::ecs::daemon::rollback_definition(it));
        by_tasks.chain(by_services.map(|deployment| &deployment.task_definition)).chain(by_daemons).collect()
    }

    pub fn put_task(&mut self, mut task: Task) {
        self.intern_task(&mut task);
        self.index.add(&task);
        self.update_usage(&task, Usage::add_task);
        if let Some(old) = self.tasks.insert(task.id, Arc::new(task)) {
            self.update_usage(&old, Usage::remove_task);
        }
    }

    pub(crate) fn remove_task(&mut self, id: TaskId) -> Option<Arc<Task>> {
        let task = self.tasks.remove(&id)?;
        self.index.remove(&task);
        self.update_usage(&task, Usage::remove_task);
        self.protections.remove(&id);
        Some(task)
    }

    pub fn put_service(&mut self, service: Service) {
        self.index.update_service(&service);
        self.services.insert(service.key.clone(), Arc::new(service));
    }

    pub(crate) fn remove_service(&mut self, key: &ServiceKey) {
        self.services.remove(key);
        self.gateways.express.remove(key);
        self.daemons.daemons.remove(key);
        self.index.daemons.remove(key);
        self.index.update_target_groups(key, None);
    }

    pub fn put_instance(&mut self, instance: ContainerInstance) {
        if let Some(old) = self.instances.get(&instance.id) {
            self.index.remove_instance(old);
        }
        self.index.add_instance(&instance);
        self.recount_instance(instance.id, |state| {
            drop(state.instances.insert(instance.id, Arc::new(instance)))
        });
    }

    pub(crate) fn remove_instance(&mut self, id: InstanceId) {
        if let Some(instance) = self.instances.remove(&id) {
            self.index.remove_instance(&instance);
        }
    }

    /// Rebuilds the indexes from the tables.
    pub(crate) fn rebuild_index(&mut self) {
        self.index = Index::default();
        let ids: Vec<TaskId> = self.tasks.keys().copied().collect();
        for id in ids {
            self.intern_stored_task(id);
            if let Some(task) = self.tasks.get(&id).cloned() {
                self.index.add(&task);
                self.update_usage(&task, Usage::add_task);
            }
        }
        for service in self.services.values() {
            self.index.update_service(service);
        }
        for group in self.security_groups.values() {
            self.index.add_group(group);
        }
        for name in self.discovery.services() {
            self.index.add_name(name);
        }
        for instance in self.instances.values() {
            self.index.add_instance(instance);
        }
    }
}
