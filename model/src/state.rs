//! The state of a region, and the indexes that make looking things up cheap.
//!
//! Tables are persistent maps: cloning the whole state costs a handful of reference counts, which is how every
//! applied batch can publish a [`View`] and snapshots can be written while the log goes on. Only `apply` changes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::acm::Certificate;
use crate::core::arn::Scope;
use crate::core::id::{
    ClusterName, Family, InstanceId, Region, Revision, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use crate::core::time::Timestamp;
use crate::ec2::security_group::SecurityGroup;
use crate::ecs::capacity_provider::CapacityProvider;
use crate::ecs::cluster::{Cluster, ClusterStatus};
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::gateway;
use crate::ecs::service::{Service, ServiceStatus};
use crate::ecs::task::Task;
use crate::ecs::task_definition::TaskDefinition;
use crate::logs::LogGroup;
use crate::secretsmanager::Secret;
use crate::ssm::parameter::Parameter;
use crate::volume::Volume;
use crate::{application_autoscaling, cloudwatch, codedeploy, elbv2, servicediscovery};

mod digest;
mod history;
mod index;
mod installation;
mod intern;
pub mod invariant;
mod listing;
mod region;
mod restore;
pub(crate) mod shared;
pub mod snapshot;
mod tasks;

pub use history::{Ended, HistoryEntry};
pub(crate) use index::Index;
use index::remove_from;
pub use installation::Installation;
pub use listing::TaskSet;

/// The whole installation at one revision. It never changes.
pub type View = Arc<Installation>;

/// One region at one revision. It never changes.
pub type RegionView = Arc<State>;

/// The state of one region. What all regions share is in [`Installation`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// Index of the last log entry in it.
    pub(crate) revision: Revision,
    /// When the cluster was last restored from a backup or recovered from one controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restored_at: Option<crate::core::time::Timestamp>,
    /// What stands in ARNs.
    pub(crate) scope: Scope,
    pub(crate) clusters: OrdMap<ClusterName, Cluster>,
    pub(crate) families: OrdMap<Family, u32>,
    pub(crate) task_definitions: OrdMap<TaskDefinitionKey, Arc<TaskDefinition>>,
    pub(crate) services: OrdMap<ServiceKey, Arc<Service>>,
    pub(crate) instances: OrdMap<InstanceId, Arc<ContainerInstance>>,
    pub(crate) tasks: OrdMap<TaskId, Arc<Task>>,
    #[serde(default)]
    pub(crate) capacity_providers: OrdMap<String, CapacityProvider>,
    /// By principal, empty for the account's own, and name.
    #[serde(default)]
    pub(crate) account_settings: OrdMap<(String, String), String>,
    /// Tasks that are protected from scale-in, and until when.
    #[serde(default)]
    pub(crate) protections: OrdMap<TaskId, Timestamp>,
    /// By name.
    #[serde(default)]
    pub(crate) parameters: OrdMap<String, Arc<Parameter>>,
    /// By name.
    #[serde(default)]
    pub(crate) secrets: OrdMap<String, Arc<Secret>>,
    /// By id.
    #[serde(default)]
    pub(crate) security_groups: OrdMap<String, Arc<SecurityGroup>>,
    /// By name.
    #[serde(default)]
    pub(crate) log_groups: OrdMap<String, Arc<LogGroup>>,
    /// Resource policies of CloudWatch Logs.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) log_policies: crate::logs::Policies,
    /// Load balancers.
    #[serde(default, skip_serializing_if = "elbv2::Tables::is_empty")]
    pub(crate) elb: elbv2::Tables,
    /// Names of services.
    #[serde(default, skip_serializing_if = "servicediscovery::Tables::is_empty")]
    pub(crate) discovery: servicediscovery::Tables,
    /// Services that grow and shrink with their load.
    #[serde(default, skip_serializing_if = "application_autoscaling::Tables::is_empty")]
    pub(crate) autoscaling: application_autoscaling::Tables,
    /// Alarms.
    #[serde(default, skip_serializing_if = "cloudwatch::Tables::is_empty")]
    pub(crate) cloudwatch: cloudwatch::Tables,
    /// Deployments by CodeDeploy.
    #[serde(default, skip_serializing_if = "codedeploy::Tables::is_empty")]
    pub(crate) codedeploy: codedeploy::Tables,
    /// Gateways.
    #[serde(default, skip_serializing_if = "gateway::Tables::is_empty")]
    pub(crate) gateways: gateway::Tables,
    /// By id.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) certificates: OrdMap<String, Arc<Certificate>>,
    /// By cluster and name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) volumes: OrdMap<(ClusterName, String), Arc<Volume>>,
    /// Repositories and images.
    #[serde(default, skip_serializing_if = "crate::ecr::Tables::is_empty")]
    pub(crate) ecr: crate::ecr::Tables,
    /// Auto Scaling groups and their machines.
    #[serde(default, skip_serializing_if = "crate::autoscaling::Tables::is_empty")]
    pub(crate) asg: crate::autoscaling::Tables,
    /// Launch templates.
    #[serde(default, skip_serializing_if = "crate::ec2::launch_template::Tables::is_empty")]
    pub(crate) launch_templates: crate::ec2::launch_template::Tables,
    /// VPCs and their resources.
    #[serde(default, skip_serializing_if = "crate::ec2::vpc::Tables::is_empty")]
    pub(crate) vpcs: crate::ec2::vpc::Tables,
    /// Managed daemons.
    #[serde(default, skip_serializing_if = "crate::ecs::daemon::Tables::is_empty")]
    pub(crate) daemons: crate::ecs::daemon::Tables,
    /// CloudFormation stacks.
    #[serde(default, skip_serializing_if = "crate::cloudformation::Tables::is_empty")]
    pub(crate) stacks: crate::cloudformation::Tables,
    /// EventBridge and the outbox.
    #[serde(default, skip_serializing_if = "crate::events::Tables::is_empty")]
    pub(crate) events: crate::events::Tables,
    /// Schedules, and the runs of jobs.
    #[serde(default, skip_serializing_if = "crate::schedules::Tables::is_empty")]
    pub(crate) schedules: crate::schedules::Tables,
    /// SNS topics.
    #[serde(default, skip_serializing_if = "crate::sns::Tables::is_empty")]
    pub(crate) sns: crate::sns::Tables,
    /// When INACTIVE things became so, for the reaper.
    pub(crate) ended_at: OrdMap<Ended, Timestamp>,
    pub(crate) history: Vector<HistoryEntry>,
    /// Which region this is, unless it is the deployment's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<Region>,
    /// Rebuilt from the tables after a snapshot is read.
    #[serde(skip)]
    pub(crate) index: Index,
}

// === impl State ===

impl State {
    /// Index of the last log entry in it.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// What stands in ARNs.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Auto Scaling groups and their machines.
    pub fn asg(&self) -> &crate::autoscaling::Tables {
        &self.asg
    }

    /// Launch templates.
    pub fn launch_templates(&self) -> &crate::ec2::launch_template::Tables {
        &self.launch_templates
    }

    /// Managed daemons.
    pub fn daemons(&self) -> &crate::ecs::daemon::Tables {
        &self.daemons
    }

    /// A capacity provider that somebody made.
    pub fn capacity_provider(&self, name: &str) -> Option<&CapacityProvider> {
        self.capacity_providers.get(name)
    }

    /// Every capacity provider that somebody made, by name.
    pub fn capacity_providers(&self) -> impl Iterator<Item = &CapacityProvider> {
        self.capacity_providers.values()
    }

    /// What was set for a principal, or for the account as a whole.
    pub fn account_setting(&self, principal: Option<&str>, name: &str) -> Option<&str> {
        let key = (principal.unwrap_or_default().to_owned(), name.to_owned());
        self.account_settings.get(&key).map(String::as_str)
    }

    /// Until when a task is protected from scale-in, if it is.
    pub fn protected_until(&self, id: TaskId, now: Timestamp) -> Option<Timestamp> {
        self.protections.get(&id).copied().filter(|until| now < *until)
    }

    /// A cluster, whatever its status.
    pub fn cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.clusters.get(name)
    }

    /// A cluster that is ACTIVE.
    pub fn active_cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.cluster(name).filter(|cluster| cluster.status == ClusterStatus::Active)
    }

    /// Every cluster, by name.
    pub fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.clusters.values()
    }

    /// The highest revision a family ever had; 0 when there is no such family.
    pub fn last_revision(&self, family: &Family) -> u32 {
        self.families.get(family).copied().unwrap_or(0)
    }

    /// A revision of a task definition.
    pub fn task_definition(&self, key: &TaskDefinitionKey) -> Option<&Arc<TaskDefinition>> {
        self.task_definitions.get(key)
    }

    /// Every revision, by family and revision.
    pub fn task_definitions(&self) -> impl DoubleEndedIterator<Item = &Arc<TaskDefinition>> {
        self.task_definitions.values()
    }

    /// The revisions of a family, oldest first.
    pub fn family(&self, family: &Family) -> impl DoubleEndedIterator<Item = &Arc<TaskDefinition>> {
        let key = |revision| TaskDefinitionKey { family: family.clone(), revision };
        self.task_definitions.range(key(0)..=key(u32::MAX)).map(|(_, definition)| definition)
    }

    /// A service, whatever its status.
    pub fn service(&self, key: &ServiceKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    /// Every service, by cluster and name.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// The services of a cluster, by name.
    pub fn services_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Service>> {
        let first = ServiceKey { cluster: cluster.clone(), name: ServiceName::new("") };
        self.services
            .range(first..)
            .take_while(move |(key, _)| key.cluster == *cluster)
            .map(|(_, service)| service)
    }

    /// The DAEMON services of a cluster that are ACTIVE, by name.
    pub fn daemons_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Service>> {
        let first = ServiceKey { cluster: cluster.clone(), name: ServiceName::new("") };
        let keys = self.index.daemons.range(first..).take_while(move |key| key.cluster == *cluster);
        keys.filter_map(|key| self.services.get(key))
            .filter(|service| service.status == ServiceStatus::Active)
    }

    /// An instance, whatever its status.
    pub fn instance(&self, id: InstanceId) -> Option<&Arc<ContainerInstance>> {
        self.instances.get(&id)
    }

    /// The ARN of an instance, which names its own cluster; of one that is gone, the cluster of who asks.
    pub fn instance_arn(&self, id: InstanceId, asking: &ClusterName) -> String {
        let cluster = self.instance(id).map_or(asking, |instance| &instance.cluster);
        self.scope.container_instance(cluster, id)
    }

    /// Every instance, by id.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<ContainerInstance>> {
        self.instances.values()
    }

    /// The instances of a cluster, by id.
    pub fn instances_in<'a>(
        &'a self,
        cluster: &'a ClusterName,
    ) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
        let ids = self.index.instances_by_cluster.get(cluster);
        let count = ids.map_or(0, OrdSet::len);
        // Walking the table is several times faster than looking up as many ids: worth it when most are wanted anyway.
        let walk = count * 2 > self.instances.len();
        let walked =
            walk.then(|| self.instances.values().filter(move |instance| instance.cluster == *cluster));
        let looked_up = ids.filter(|_| !walk).into_iter().flatten().filter_map(|id| self.instances.get(id));
        walked.into_iter().flatten().chain(looked_up)
    }

    /// Things that are over, and since when.
    pub fn ended(&self) -> impl Iterator<Item = (&Ended, Timestamp)> {
        self.ended_at.iter().map(|(what, at)| (what, *at))
    }

    /// What happened, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &HistoryEntry> {
        self.history.iter()
    }

    /// The revisions that a task or a service refers to.
    pub fn definitions_in_use(&self) -> BTreeSet<&TaskDefinitionKey> {
        let by_tasks = self.tasks.values().filter(|task| !task.is_stopped()).map(|task| &task.definition);
        let by_services = self.services.values().flat_map(|service| &service.deployments);
        let by_daemons = self.services.values().filter_map(|it| crate::ecs::daemon::rollback_definition(it));
        by_tasks.chain(by_services.map(|deployment| &deployment.task_definition)).chain(by_daemons).collect()
    }

    pub(crate) fn put_task(&mut self, mut task: Task) {
        self.share(&mut task);
        self.index.add(&task);
        self.tasks.insert(task.id, Arc::new(task));
    }

    pub(crate) fn remove_task(&mut self, id: TaskId) -> Option<Arc<Task>> {
        let task = self.tasks.remove(&id)?;
        self.index.remove(&task);
        self.protections.remove(&id);
        Some(task)
    }

    pub(crate) fn put_service(&mut self, service: Service) {
        self.index.note_service(&service);
        self.services.insert(service.key.clone(), Arc::new(service));
    }

    pub(crate) fn remove_service(&mut self, key: &ServiceKey) {
        self.services.remove(key);
        self.gateways.express.remove(key);
        self.daemons.daemons.remove(key);
        self.index.daemons.remove(key);
    }

    pub(crate) fn put_instance(&mut self, instance: ContainerInstance) {
        let ids = self.index.instances_by_cluster.entry(instance.cluster.clone()).or_default();
        ids.insert(instance.id);
        self.instances.insert(instance.id, Arc::new(instance));
    }

    pub(crate) fn remove_instance(&mut self, id: InstanceId) {
        if let Some(instance) = self.instances.remove(&id) {
            remove_from(&mut self.index.instances_by_cluster, &instance.cluster, &id);
        }
    }

    /// Rebuilds what is derived from the tables.
    pub(crate) fn rebuild_index(&mut self) {
        self.index = Index::default();
        let ids: Vec<TaskId> = self.tasks.keys().copied().collect();
        for id in ids {
            self.share_again(id);
            if let Some(task) = self.tasks.get(&id) {
                self.index.add(task);
            }
        }
        for service in self.services.values() {
            self.index.note_service(service);
        }
        for group in self.security_groups.values() {
            self.index.add_group(group);
        }
        for name in self.discovery.names() {
            self.index.add_name(name);
        }
        for instance in self.instances.values() {
            self.index.instances_by_cluster.entry(instance.cluster.clone()).or_default().insert(instance.id);
        }
    }
}
