//! Queries on capacity providers: their Auto Scaling groups, the resources that use them, and the tasks that wait for
//! their capacity.

use std::borrow::Cow;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_types::autoscaling::Group;
use berth_types::core::arn::kind_and_name;
use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::capacity_provider::{ATTRIBUTE, CapacityProvider};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::PlacementRules;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::ecs::task_definition::Facts;

use super::fargate;
use super::launch::LaunchSettings;
use crate::state::State;

/// The text that precedes the name in the ARN of an Auto Scaling group.
const GROUP_NAME: &str = ":autoScalingGroupName/";

/// The settings with which a capacity provider manages its Auto Scaling group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Whether managed scaling is enabled.
    pub is_scaling: bool,
    /// The target utilisation of the group, in percent (`targetCapacity` in the API).
    pub target_percent: u32,
    /// The fewest instances that one scaling step adds (`minimumScalingStepSize` in the API).
    pub min_step: u32,
    /// The most instances that one scaling step adds (`maximumScalingStepSize` in the API).
    pub max_step: u32,
    /// Whether managed termination protection is enabled.
    pub protects_instances: bool,
    /// Whether managed draining is enabled.
    pub drains_instances: bool,
    /// How long a managed instance may be idle before it is removed (`scaleInAfter` in the API). `Duration::MAX` means
    /// never.
    pub scale_in_after: Option<Duration>,
}

/// The source of new container instances for a task that fits on no existing instance.
#[derive(Clone, Copy, Debug)]
pub enum CapacitySource<'a> {
    /// A capacity provider with managed scaling.
    Provider(&'a CapacityProvider),
    /// The Auto Scaling group that provides hosts for Fargate tasks.
    Fargate(&'a Group),
}

/// Returns the capacity provider of an Auto Scaling group. If several providers named the group before it existed,
/// returns the oldest.
pub fn of_group<'a>(view: &'a State, group: &str) -> Option<&'a CapacityProvider> {
    let names_it = |provider: &&CapacityProvider| group_name(provider).as_deref() == Some(group);
    view.capacity_providers().filter(names_it).min_by_key(|provider| provider.created_at)
}

/// Returns the Auto Scaling group of a capacity provider. A provider without a group has only the instances that were
/// added by hand.
pub fn group_of<'a>(view: &'a State, provider: &CapacityProvider) -> Option<&'a Group> {
    let group = view.asg().group(&group_name(provider)?)?;
    of_group(view, &group.name).is_some_and(|owner| owner.name == provider.name).then_some(&**group)
}

/// Rejects a new capacity provider whose Auto Scaling group exists and already belongs to another provider.
pub fn check_group_is_free(view: &State, new: &CapacityProvider) -> Result<(), ApiError> {
    let group = group_name(new).filter(|name| view.asg().group(name).is_some());
    match group.and_then(|name| of_group(view, &name)) {
        None => Ok(()),
        Some(owner) => Err(ApiError::client(format!(
            "The specified Auto Scaling group ARN is already being used by another capacity provider: {}. Specify a \
             unique Auto Scaling group ARN and try again.",
            owner.name
        ))),
    }
}

/// Returns the name of the Auto Scaling group that a capacity provider refers to. The group need not exist.
pub fn group_name(provider: &CapacityProvider) -> Option<String> {
    if provider.is_managed_instances() {
        // The group's name includes the capacity provider's creation time, to avoid reusing the group of a deleted
        // provider with the same name. That group may still have machines.
        return Some(format!("ecs-{:.200}-{:x}", provider.name, provider.created_at.unix_ms()));
    }
    let reference = provider.spec.auto_scaling_group_provider.as_ref()?.auto_scaling_group_arn();
    match reference.strip_prefix("arn:") {
        Some(arn) => arn.split_once(GROUP_NAME).map(|(_, name)| name.to_owned()),
        None => Some(reference.to_owned()),
    }
}

/// Returns the settings of a capacity provider, with defaults filled in.
pub fn settings(provider: &CapacityProvider) -> Settings {
    let group = provider.spec.auto_scaling_group_provider.as_ref();
    let scaling = group.and_then(|group| group.managed_scaling).unwrap_or_default();
    let number = |value: Option<i32>, default| value.map_or(default, i32::unsigned_abs);
    let managed = provider.spec.managed_instances_provider.as_ref();
    let after = managed.and_then(|managed| managed.infrastructure_optimization?.scale_in_after);
    Settings {
        is_scaling: managed.is_some() || scaling.status() == pb::ManagedScalingStatus::Enabled,
        target_percent: number(scaling.target_capacity, 100),
        min_step: number(scaling.minimum_scaling_step_size, 1),
        max_step: number(scaling.maximum_scaling_step_size, 10_000),
        protects_instances: group.is_some_and(|it| {
            it.managed_termination_protection() == pb::ManagedTerminationProtection::Enabled
        }),
        drains_instances: group.is_none_or(|group| group.managed_draining() != pb::ManagedDraining::Disabled),
        scale_in_after: after
            .map(|seconds| u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs)),
    }
}

/// Returns the cluster that owns the named capacity provider, or else the first cluster that lists it.
pub fn used_by<'a>(view: &'a State, name: &str) -> Option<&'a ClusterName> {
    let owner = view.capacity_provider(name).and_then(|provider| provider.cluster.as_ref());
    owner.or_else(|| listed_by(view, name).next().map(|cluster| &cluster.name))
}

/// Returns the ACTIVE clusters that have the named capacity provider in their provider list or default strategy.
pub fn listed_by<'a>(view: &'a State, name: &str) -> impl Iterator<Item = &'a Cluster> {
    view.clusters()
        .filter(move |cluster| view.active_cluster(&cluster.name).is_some() && lists(cluster, name))
}

/// Returns whether a cluster has the named capacity provider in its provider list or default strategy.
pub fn lists(cluster: &Cluster, name: &str) -> bool {
    cluster.spec.capacity_providers.iter().any(|used| used == name)
        || is_in_strategy(&cluster.spec.default_capacity_provider_strategy, name)
}

/// Returns the Managed Instances capacity providers that belong to a cluster.
pub fn owned_by<'a>(view: &'a State, cluster: &ClusterName) -> impl Iterator<Item = &'a CapacityProvider> {
    view.capacity_providers().filter(move |provider| provider.cluster.as_ref() == Some(cluster))
}

/// Returns the names of all capacity providers that a cluster can use.
pub fn available_in(view: &State, cluster: &Cluster) -> Vec<String> {
    let owned = owned_by(view, &cluster.name).map(|provider| &provider.name);
    cluster.spec.capacity_providers.iter().chain(owned).cloned().collect()
}

/// Returns a description, such as `service web`, of a service, daemon or task in the cluster that uses the named
/// capacity provider.
pub fn usage_in(view: &State, cluster: &ClusterName, name: &str) -> Option<String> {
    let uses = |service: &Service| {
        let sets = service.task_sets.iter().map(|set| set.id());
        let mut all = service.deployments.iter().map(|deployment| deployment.id).chain(sets);
        let of_daemon = |id| {
            view.daemons()
                .settings(&service.key, id)
                .is_some_and(|it| it.providers.iter().any(|it| it == name))
        };
        all.any(|id| is_in_strategy(LaunchSettings::strategy_of(service, id), name) || of_daemon(id))
    };
    let mut active = view.services_in(cluster).filter(|service| service.status == ServiceStatus::Active);
    if let Some(service) = active.find(|service| uses(service)) {
        let (kind, name) = kind_and_name(&service.key);
        return Some(format!("{kind} {name}"));
    }
    let mut tasks = view.tasks_in(cluster).filter(|task| task.shown_desired() == DesiredStatus::Running);
    tasks.find(|task| task.pool() == Some(name)).map(|task| format!("task {}", task.id))
}

/// Returns whether the named capacity provider has an Auto Scaling group, or a container instance in the cluster.
pub fn has_capacity(view: &State, cluster: &ClusterName, name: &str) -> bool {
    let mut instances = view.instances_in(cluster).filter(|it| it.status != InstanceStatus::Inactive);
    view.capacity_provider(name).is_some_and(|provider| group_of(view, provider).is_some())
        || instances.any(|instance| instance.attribute(ATTRIBUTE) == Some(name))
}

/// Returns a hint for an unplaceable task that has no capacity provider strategy: one of the cluster's providers would
/// have scaled out if the task had a strategy. Returns `None` if no provider has managed scaling.
pub fn strategy_hint(view: &State, cluster: &ClusterName) -> Option<String> {
    let names = available_in(view, view.cluster(cluster)?);
    let mut providers = names.iter().filter_map(|name| view.capacity_provider(name));
    let name = &providers.find(|provider| settings(provider).is_scaling)?.name;
    Some(format!(
        "The capacity provider {name} does not scale out for tasks without a capacity provider strategy."
    ))
}

/// Returns the queued tasks that an Auto Scaling group must add capacity for. `cluster` is the cluster that the group's
/// machines join. No task is returned for more than one group.
pub fn queued_tasks<'a>(view: &'a State, group: &'a Group, cluster: &'a ClusterName) -> Vec<&'a Task> {
    let provider = of_group(view, &group.name).filter(|provider| settings(provider).is_scaling);
    let mut waiting = Vec::new();
    for queue in view.queues() {
        let pool = provider.filter(|_| queue == cluster).map(|provider| provider.name.as_str());
        let backs = group.tuning.backs_fargate
            && fargate::backing_group(view, queue).is_some_and(|backer| backer.name == group.name);
        if pool.is_none() && !backs {
            continue;
        }
        let is_own = |task: &&Task| {
            if fargate::is_fargate_task(task) { backs } else { pool.is_some() && task.pool() == pool }
        };
        let is_free = |task: &&Task| {
            let service = task.service().and_then(|key| view.service(&key)).map(AsRef::as_ref);
            view.task_definition(&task.definition)
                .is_some_and(|it| !is_pinned(view, queue, service, &it.facts))
        };
        // The cluster's groups share its quota, so each of them also counts the tasks that wait for the others.
        let mut budget = view.budget(queue);
        let is_within_quota = |task: &&Task| {
            budget.quota.is_unlimited()
                || (CapacitySource::of_task(view, task).is_some()
                    && is_free(task)
                    && budget.admit(&task.needs))
        };
        let queued = view.queued_in(queue).map(AsRef::as_ref).filter(is_within_quota);
        waiting.extend(queued.filter(is_own).filter(is_free));
    }
    waiting
}

/// Returns the placement rules of a task, including the constraint of its capacity provider.
pub fn rules_of<'a>(task: &'a Task, view: &'a State) -> Cow<'a, PlacementRules> {
    match task.service().and_then(|key| view.service(&key)).zip(task.deployment()) {
        Some((service, deployment)) => LaunchSettings::of(view, service, deployment).rules(task.pool()),
        None => task.scheduling.rules.as_deref().map_or_else(Cow::default, Cow::Borrowed),
    }
}

/// Returns whether a persistent volume binds a task to one instance, so that adding an instance cannot help to place
/// it. `facts` holds the requirements derived from the task definition.
pub fn is_pinned(view: &State, cluster: &ClusterName, service: Option<&Service>, facts: &Facts) -> bool {
    let claims = crate::volume::view::claims(view, service, facts);
    claims.iter().any(|claim| view.volume(cluster, &claim.name).is_some_and(|volume| volume.host.is_some()))
}

fn is_in_strategy(strategy: &[pb::CapacityProviderStrategyItem], name: &str) -> bool {
    strategy.iter().any(|item| item.capacity_provider() == name)
}

// === impl CapacitySource ===

impl<'a> CapacitySource<'a> {
    /// Returns the source of new instances for a Fargate task, or for a task of the capacity provider `pool`. Returns
    /// `None` if there is no source, in which case the task does not wait for capacity.
    pub fn of(view: &'a State, cluster: &ClusterName, is_fargate: bool, pool: Option<&str>) -> Option<Self> {
        if is_fargate {
            return fargate::backing_group(view, cluster).map(Self::Fargate);
        }
        view.capacity_provider(pool?).filter(|provider| settings(provider).is_scaling).map(Self::Provider)
    }

    /// Returns the capacity provider or Fargate group that can add instances for an existing task. See [`Self::of`].
    pub fn of_task(view: &'a State, task: &Task) -> Option<Self> {
        Self::of(view, &task.cluster, fargate::is_fargate_task(task), task.pool())
    }

    /// Returns whether the Auto Scaling group can still add instances to the cluster.
    pub fn can_grow(self, view: &State, cluster: &ClusterName) -> bool {
        self.growable_group(view, cluster).is_ok()
    }

    /// Returns the name for use in messages: `capacity provider NAME` or `Auto Scaling group NAME`.
    pub fn name(self) -> String {
        match self {
            Self::Provider(provider) => format!("capacity provider {}", provider.name),
            Self::Fargate(group) => format!("Auto Scaling group {}", group.name),
        }
    }

    /// Returns why no new instance is being added, as a sentence with a leading space. The string is empty if no reason
    /// is known.
    pub fn blocked_reason(self, view: &State, cluster: &ClusterName) -> String {
        let failure = |group: &Group| {
            let backoff = view.asg().status(&group.name)?.launch_backoff.as_ref()?;
            Some(format!(" The group {} failed to launch an instance: {}", group.name, backoff.reason))
        };
        self.growable_group(view, cluster)
            .map_or_else(|why| format!(" {why}"), |it| failure(it).unwrap_or_default())
    }

    /// Returns the Auto Scaling group, or the reason why it cannot add instances.
    fn growable_group(self, view: &'a State, cluster: &ClusterName) -> Result<&'a Group, String> {
        let group = match self {
            Self::Fargate(group) => group,
            Self::Provider(provider) => group_of(view, provider).ok_or_else(|| {
                let name = &provider.name;
                format!(
                    "The provider has no Auto Scaling group: add hosts with the attribute {ATTRIBUTE}={name}."
                )
            })?,
        };
        let (name, max) = (&group.name, group.max);
        let joins = view.asg().status(name).and_then(|status| status.cluster.as_ref());
        let joined = view.asg().machines_of(name).filter(|it| it.is_active() && !it.is_starting()).count();
        if group.is_deleting {
            Err(format!("The group {name} is being deleted."))
        } else if let (Self::Provider(_), Some(other)) = (self, joins.filter(|joins| *joins != cluster)) {
            Err(format!("The machines of the group {name} join the cluster {other}."))
        } else if group.is_suspended("Launch") {
            Err(format!("The process Launch of the group {name} is suspended."))
        } else if u32::try_from(joined).unwrap_or(u32::MAX) >= max {
            Err(format!("The group {name} has reached its maximum size of {max}."))
        } else {
            Ok(group)
        }
    }
}
