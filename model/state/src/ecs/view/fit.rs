//! Decides whether a task fits on a container instance. Every placement condition is implemented here, once.
//!
//! The placer checks all instances with this module, `apply` checks the chosen instance again, and placement
//! explanations list the conditions that failed. The resource conditions are in [`fits`], which the agent also calls.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, ServiceName};
use berth_types::ec2::network::{BEHIND_NAT, TASK_ENI, VPC_CAPABILITY};
use berth_types::ecs::attribute::{CPU_ARCHITECTURE, Expression, expression};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::Impairment;
use berth_types::ecs::lease;
use berth_types::ecs::limits::TASKS_PER_INSTANCE;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::Facts;
use berth_types::volume::obstacle::Obstacle;

use crate::ec2::view::subnet;
use crate::ecs::view::service_group;
use crate::state::State;
use crate::volume::view::placement::Pins;

mod images;

use images::BuiltImage;
pub use images::Images;

/// The conditions that an instance must meet to run a task. Built once from the task's definition and placement rules,
/// then checked against many instances.
pub struct Conditions<'a> {
    attributes: &'a [String],
    architecture: Option<&'a str>,
    /// The images that must be built for the instance's architecture.
    images: Vec<BuiltImage>,
    /// The `memberOf` expressions, as text and parsed. An expression that fails to parse (`None`) matches no instance.
    expressions: Vec<(&'a str, Option<Expression>)>,
    /// The instance must be in one of these subnets. An empty list allows any instance.
    subnets: &'a [String],
    distinct_instance: bool,
    volumes: Pins,
    /// The hosts of the other members of the service's group, each with a member's name.
    group_hosts: BTreeMap<InstanceId, ServiceName>,
    needs_fencing: bool,
    /// Set if faults of starts exclude an instance. If it is true, so do faults of the network.
    rejects_faults: Option<bool>,
    /// The service whose faults count, if any do.
    faults_of: Option<ServiceKey>,
    /// Whether load balancers connect to the task at its host's address, which is outside the task network.
    is_host_target: bool,
}

/// A container instance that is a candidate for placement, and its current load.
#[derive(Clone, Copy)]
pub struct InstanceLoad<'a> {
    /// The replicated state, in which the instance's tasks are looked up.
    pub view: &'a State,
    pub instance: &'a ContainerInstance,
    /// The resources that the instance's tasks reserve.
    pub reserved: &'a Requirements,
    /// The number of running and pending tasks on the instance.
    pub tasks: u32,
    /// The number of tasks on the instance that have not stopped and share the new task's service or task group.
    pub group: u32,
    /// The task group of the tasks that the current plan has already placed on the instance, if any. Those tasks are
    /// not in the replicated state yet.
    pub placed_group: Option<&'a str>,
    /// A DAEMON service that is waiting to place its task on this instance, if any. That task must be placed before
    /// other tasks.
    pub awaited_daemon: Option<&'a ServiceName>,
}

// === impl Conditions ===

impl<'a> Conditions<'a> {
    /// Combines the conditions of a task definition with the placement constraints of the service or the request.
    pub fn new(facts: &'a Facts, constraints: &'a [Constraint]) -> Self {
        let mut conditions = Self {
            attributes: &facts.required_attributes,
            architecture: facts.cpu_architecture.as_deref(),
            images: Vec::new(),
            expressions: Vec::new(),
            subnets: &[],
            distinct_instance: false,
            volumes: Pins::default(),
            group_hosts: BTreeMap::new(),
            needs_fencing: false,
            rejects_faults: None,
            faults_of: None,
            is_host_target: false,
        };
        for constraint in facts.constraints.iter().chain(constraints) {
            match constraint {
                Constraint::DistinctInstance => conditions.distinct_instance = true,
                Constraint::InSubnets(subnets) => conditions.subnets = subnets,
                Constraint::MemberOf(text) => {
                    conditions.expressions.push((text, Expression::parse(text).ok()));
                }
            }
        }
        conditions
    }

    /// Adds the placement conditions that depend on the replicated state: where the task's volumes are, and whether the
    /// host must support fencing because the service sets `atMostOne`.
    pub fn in_state(
        self,
        view: &State,
        cluster: &ClusterName,
        service: Option<&Service>,
        facts: &Facts,
    ) -> Self {
        let volumes = Pins::new(view, cluster, service, &crate::volume::view::claims(view, service, facts));
        let is_host_target = service.is_some_and(|service| !service.spec.load_balancers.is_empty())
            && !facts.required_attributes.iter().any(|name| name == TASK_ENI);
        let group_hosts =
            service.map(|service| service_group::taken_hosts(view, service)).unwrap_or_default();
        Self {
            volumes,
            group_hosts,
            is_host_target,
            needs_fencing: service.is_some_and(|service| service.settings.at_most_one),
            ..self
        }
    }

    /// Adds the condition that the task's images in the built-in registry are built for the instance's architecture. A
    /// `runtimePlatform` in the task definition replaces this condition.
    pub fn with_images(self, view: &State, images: Images<'_>) -> Self {
        if self.architecture.is_some() { self } else { Self { images: images.look_up(view), ..self } }
    }

    /// Records that a task was placed on `instance`. Returns whether the placement bound the task's volumes to that
    /// instance, in which case further tasks fit nowhere else.
    pub fn placed_on(&mut self, instance: InstanceId) -> bool {
        self.volumes.bind(instance)
    }

    /// Makes a fault of starts exclude an instance, and also a fault of the network if the task `uses_network`. Only the
    /// placer decides this, because it depends on the other instances.
    pub fn reject_faulty_hosts(&mut self, uses_network: bool, service: Option<&ServiceKey>) {
        self.rejects_faults = Some(uses_network);
        self.faults_of = service.cloned();
    }

    /// Returns whether the instance is in the wrong place for the task: its volumes are elsewhere, its group has a
    /// member there, or load balancers could not connect to it there.
    pub(crate) fn is_misplaced_on(&self, instance: &ContainerInstance) -> bool {
        (self.is_host_target && instance.attributes.has(BEHIND_NAT))
            || self.group_hosts.contains_key(&instance.id)
            || self
                .volumes
                .obstacles(instance)
                .any(|(_, obstacle)| matches!(obstacle, Obstacle::Elsewhere(_)))
    }

    /// Returns whether each task must run on a different instance (`distinctInstance`).
    pub fn is_distinct(&self) -> bool {
        self.distinct_instance
    }

    /// Returns whether the instance meets every condition for the task.
    pub fn are_met(&self, instance_load: &InstanceLoad<'_>, needs: &Requirements) -> bool {
        self.for_each_failure(instance_load, needs, |_| ControlFlow::Break(())).is_continue()
    }

    /// Returns the first reason why the task does not fit on the instance, or `None` if it fits.
    pub fn first_reason(&self, instance_load: &InstanceLoad<'_>, needs: &Requirements) -> Option<Reason> {
        let mut first = None;
        let _ = self.for_each_failure(instance_load, needs, |reason| {
            first = Some(reason);
            ControlFlow::Break(())
        });
        first
    }

    /// Returns all reasons why the task does not fit on the instance.
    pub fn reasons(&self, instance_load: &InstanceLoad<'_>, needs: &Requirements) -> Vec<Reason> {
        let mut reasons = Vec::new();
        let _ = self.for_each_failure(instance_load, needs, |reason| {
            reasons.push(reason);
            ControlFlow::Continue(())
        });
        reasons
    }

    /// Returns whether the instance matches the task's attributes, architecture, `memberOf` constraints and subnets,
    /// regardless of its free resources.
    pub fn match_instance(&self, view: &State, instance: &ContainerInstance) -> bool {
        let situation = InstanceLoad::of(view, instance);
        self.attributes.iter().all(|name| instance.has_attribute(name))
            && self.architecture.is_none_or(|needed| instance.attribute(CPU_ARCHITECTURE) == Some(needed))
            && self.image_obstacle(instance).is_none()
            && self.expressions.iter().all(|(_, expression)| holds(expression.as_ref(), &situation))
            && self.is_in_subnets(&situation)
            && !self.lacks_vpcs(&situation)
    }

    /// Returns the architectures that the task is built for, if the instance has another one.
    pub fn foreign_architecture(&self, instance: &ContainerInstance) -> Option<String> {
        if let Some(Reason::ImagePlatform { built_for, .. }) = self.image_obstacle(instance) {
            return Some(built_for);
        }
        self.architecture
            .filter(|needed| instance.attribute(CPU_ARCHITECTURE) != Some(needed))
            .map(str::to_owned)
    }

    /// Returns the first image that is not built for the instance's architecture, as a reason.
    fn image_obstacle(&self, instance: &ContainerInstance) -> Option<Reason> {
        if self.images.is_empty() {
            return None;
        }
        let has = instance.attribute(CPU_ARCHITECTURE)?;
        let image = self.images.iter().find(|image| image.excludes(has))?;
        let built_for: Vec<&str> = image.architectures.iter().map(String::as_str).collect();
        Some(Reason::ImagePlatform {
            image: image.name.clone(),
            built_for: built_for.join(" and "),
            has: has.to_owned(),
        })
    }

    /// Returns whether the task needs a user-created VPC, which the instance's agent is too old to isolate.
    fn lacks_vpcs(&self, instance_load: &InstanceLoad<'_>) -> bool {
        !self.subnets.is_empty()
            && !instance_load.instance.has_attribute(VPC_CAPABILITY)
            && (instance_load.instance.predates_vpcs()
                || self.subnets.iter().any(|id| subnet::is_in_custom_vpc(instance_load.view, id)))
    }

    fn is_in_subnets(&self, instance_load: &InstanceLoad<'_>) -> bool {
        let includes = |id: &String| subnet::includes(instance_load.view, id, instance_load.instance);
        self.subnets.is_empty() || self.subnets.iter().any(includes)
    }

    /// Checks the conditions in ECS's order (state and resources first, then constraints) and calls `refuse` for each
    /// one that fails.
    fn for_each_failure(
        &self,
        instance_load: &InstanceLoad<'_>,
        needs: &Requirements,
        mut refuse: impl FnMut(Reason) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let instance = instance_load.instance;
        if instance.placement_status() != InstanceStatus::Active {
            refuse(Reason::NotActive(instance.placement_status()))?;
        }
        if !instance.is_heard() {
            refuse(Reason::Disconnected)?;
        } else if let Some(impairment) = instance.health.impairment() {
            refuse(Reason::Impaired(impairment))?;
        } else if let Some(kind) = self
            .rejects_faults
            .and_then(|network| instance.health.deterrent(network, self.faults_of.as_ref()))
        {
            refuse(Reason::Impaired(Impairment::Fault(kind)))?;
        }
        for name in self.attributes.iter().filter(|name| !instance.has_attribute(name)) {
            refuse(Reason::Attribute(name.clone()))?;
        }
        if self.needs_fencing && !instance.has_attribute(lease::CAPABILITY) {
            refuse(Reason::Attribute(lease::CAPABILITY.to_owned()))?;
        }
        if self.is_host_target && instance.attributes.has(BEHIND_NAT) {
            refuse(Reason::BehindNat)?;
        }
        for (name, obstacle) in self.volumes.obstacles(instance) {
            refuse(Reason::Volume(name.to_owned(), obstacle))?;
        }
        if let Some(member) = self.group_hosts.get(&instance.id) {
            refuse(Reason::GroupMember(member.clone()))?;
        }
        if let Some(needed) = self.architecture {
            let has = instance.attribute(CPU_ARCHITECTURE).unwrap_or_default();
            if has != needed {
                refuse(Reason::Architecture { needed: needed.to_owned(), has: has.to_owned() })?;
            }
        }
        if let Some(reason) = self.image_obstacle(instance) {
            refuse(reason)?;
        }
        if let Err(shortages) = fits(needs, &instance.capacity, instance_load.reserved) {
            for shortage in shortages {
                refuse(Reason::Short(shortage))?;
            }
        }
        if usize::try_from(instance_load.tasks).unwrap_or(usize::MAX) >= TASKS_PER_INSTANCE {
            refuse(Reason::Full(instance_load.tasks))?;
        }
        if let Some(daemon) = instance_load.awaited_daemon {
            refuse(Reason::AwaitsDaemon(daemon.clone()))?;
        }
        for (text, expression) in &self.expressions {
            if !holds(expression.as_ref(), instance_load) {
                refuse(Reason::MemberOf((*text).to_owned()))?;
            }
        }
        if self.lacks_vpcs(instance_load) {
            refuse(Reason::Attribute(VPC_CAPABILITY.to_owned()))?;
        }
        if !self.is_in_subnets(instance_load) {
            refuse(Reason::MemberOf(subnet::explain(instance_load.view, self.subnets)))?;
        }
        if self.distinct_instance && instance_load.group > 0 {
            refuse(Reason::DistinctInstance)?;
        }
        ControlFlow::Continue(())
    }
}

fn holds(expression: Option<&Expression>, instance_load: &InstanceLoad<'_>) -> bool {
    expression.is_some_and(|expression| expression.evaluate(instance_load))
}

// === impl InstanceLoad ===

impl<'a> InstanceLoad<'a> {
    /// Returns the instance's load as recorded in the replicated state. The count of tasks in the same service or task
    /// group is left at zero.
    pub fn of(view: &'a State, instance: &'a ContainerInstance) -> Self {
        Self {
            view,
            instance,
            reserved: &instance.held,
            tasks: instance.running_count + instance.pending_count,
            group: 0,
            placed_group: None,
            awaited_daemon: None,
        }
    }
}

impl expression::Instance for InstanceLoad<'_> {
    fn instance(&self) -> &ContainerInstance {
        self.instance
    }

    fn zone_alias(&self) -> Option<String> {
        let letter = self.view.vpcs().letters().of(self.instance.zone())?;
        Some(format!("{}{letter}", self.view.scope().region))
    }

    fn has_group(&self, test: &dyn Fn(&str) -> bool) -> bool {
        // Task groups are scoped to a cluster, and another cluster may also have tasks on this instance.
        let own = |task: &&Arc<Task>| !task.is_stopped() && task.cluster == self.instance.cluster;
        let mut on_it = self.view.tasks_on(self.instance.id).filter(own);
        self.placed_group.is_some_and(test) || on_it.any(|task| test(&task.group))
    }
}

#[cfg(test)]
mod tests;
