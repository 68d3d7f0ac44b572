//! Whether a task fits on an instance: every condition, once.
//!
//! The placer asks it of all instances, `apply` of the one that was chosen, and what is shown to people who ask why a
//! task is not placed is the same list read for its reasons. The resources among the conditions are [`fits`], which the
//! agent asks as well.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::core::id::{ClusterName, InstanceId, ServiceName};
use crate::ec2::network::VPC_CAPABILITY;
use crate::ec2::view::subnet;
use crate::ecs::attribute::{CPU_ARCHITECTURE, Expression, expression};
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::ecs::lease;
use crate::ecs::limits::TASKS_PER_INSTANCE;
use crate::ecs::placement::Constraint;
use crate::ecs::placement::refusal::Reason;
use crate::ecs::resource::{Requirements, fits};
use crate::ecs::service::Service;
use crate::ecs::task::Task;
use crate::ecs::task_definition::Facts;
use crate::state::State;
use crate::volume;
use crate::volume::view::placement::Pins;

/// What a task asks of an instance: read once from its definition and its rules, asked of many instances.
pub struct Conditions<'a> {
    attributes: &'a [String],
    architecture: Option<&'a str>,
    /// As written, and as read; one that cannot be read holds nowhere.
    expressions: Vec<(&'a str, Option<Expression>)>,
    /// The instance must be in one of them, unless there are none.
    subnets: &'a [String],
    distinct_instance: bool,
    volumes: Pins,
    needs_fencing: bool,
}

/// An instance, and what is on it.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    /// Where the tasks on it are.
    pub view: &'a State,
    /// The instance.
    pub instance: &'a ContainerInstance,
    /// What its tasks hold.
    pub held: &'a Requirements,
    /// Tasks that run on it or are on their way.
    pub tasks: u32,
    /// Those of the same service or group that are not over.
    pub group: u32,
    /// The group of tasks that were placed here and are not in the view yet.
    pub placed_group: Option<&'a str>,
    /// A DAEMON service whose task comes first.
    pub awaits: Option<&'a ServiceName>,
}

// === impl Conditions ===

impl<'a> Conditions<'a> {
    /// The conditions of a definition, and of whoever asks for a task of it.
    pub fn new(facts: &'a Facts, constraints: &'a [Constraint]) -> Self {
        let mut conditions = Self {
            attributes: &facts.required_attributes,
            architecture: facts.cpu_architecture.as_deref(),
            expressions: Vec::new(),
            subnets: &[],
            distinct_instance: false,
            volumes: Pins::default(),
            needs_fencing: false,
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

    /// Adds what depends on the state: where the task's volumes are, and whether its service needs fencing.
    pub fn in_state(
        self,
        view: &State,
        cluster: &ClusterName,
        service: Option<&Service>,
        facts: &Facts,
    ) -> Self {
        let volumes = Pins::new(view, cluster, service, &volume::view::claims(view, service, facts));
        Self { volumes, needs_fencing: service.is_some_and(|service| service.settings.at_most_one), ..self }
    }

    /// A task was placed on this instance. Returns whether that bound its volumes, so that other instances no longer fit.
    pub fn placed_on(&mut self, instance: InstanceId) -> bool {
        self.volumes.bind(instance)
    }

    /// Whether each task is to have an instance of its own.
    pub fn is_distinct(&self) -> bool {
        self.distinct_instance
    }

    /// Whether the instance can take the task.
    pub fn admit(&self, situation: &Situation<'_>, needs: &Requirements) -> bool {
        self.each(situation, needs, |_| ControlFlow::Break(())).is_continue()
    }

    /// What is in the way first.
    pub fn first_reason(&self, situation: &Situation<'_>, needs: &Requirements) -> Option<Reason> {
        let mut first = None;
        let _ = self.each(situation, needs, |reason| {
            first = Some(reason);
            ControlFlow::Break(())
        });
        first
    }

    /// All that is in the way.
    pub fn reasons(&self, situation: &Situation<'_>, needs: &Requirements) -> Vec<Reason> {
        let mut reasons = Vec::new();
        let _ = self.each(situation, needs, |reason| {
            reasons.push(reason);
            ControlFlow::Continue(())
        });
        reasons
    }

    /// Whether the instance is one that such tasks are meant for, however much is free on it.
    pub fn match_instance(&self, view: &State, instance: &ContainerInstance) -> bool {
        let situation = Situation::of(view, instance);
        self.attributes.iter().all(|name| instance.has_attribute(name))
            && self.architecture.is_none_or(|needed| instance.attribute(CPU_ARCHITECTURE) == Some(needed))
            && self.expressions.iter().all(|(_, expression)| holds(expression.as_ref(), &situation))
            && self.is_in_subnets(&situation)
            && !self.lacks_vpcs(&situation)
    }

    /// Whether the task is to be in a created VPC, which the instance's agent is too old to isolate.
    fn lacks_vpcs(&self, situation: &Situation<'_>) -> bool {
        !self.subnets.is_empty()
            && !situation.instance.has_attribute(VPC_CAPABILITY)
            && (situation.instance.predates_vpcs()
                || self.subnets.iter().any(|id| subnet::is_of_created_vpc(situation.view, id)))
    }

    fn is_in_subnets(&self, situation: &Situation<'_>) -> bool {
        let includes = |id: &String| subnet::includes(situation.view, id, situation.instance);
        self.subnets.is_empty() || self.subnets.iter().any(includes)
    }

    /// Runs the conditions in ECS's order: state and resources first, then constraints.
    fn each(
        &self,
        situation: &Situation<'_>,
        needs: &Requirements,
        mut refuse: impl FnMut(Reason) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let instance = situation.instance;
        if instance.status != InstanceStatus::Active {
            refuse(Reason::NotActive(instance.status))?;
        }
        if !instance.has_agent() {
            refuse(Reason::Disconnected)?;
        } else if let Some(impairment) = instance.health.checks.impairment() {
            refuse(Reason::Impaired(impairment))?;
        }
        for name in self.attributes.iter().filter(|name| !instance.has_attribute(name)) {
            refuse(Reason::Attribute(name.clone()))?;
        }
        if self.needs_fencing && !instance.has_attribute(lease::CAPABILITY) {
            refuse(Reason::Attribute(lease::CAPABILITY.to_owned()))?;
        }
        for (name, obstacle) in self.volumes.obstacles(instance) {
            refuse(Reason::Volume(name.to_owned(), obstacle))?;
        }
        if let Some(needed) = self.architecture {
            let has = instance.attribute(CPU_ARCHITECTURE).unwrap_or_default();
            if has != needed {
                refuse(Reason::Architecture { needed: needed.to_owned(), has: has.to_owned() })?;
            }
        }
        if let Err(shortages) = fits(needs, &instance.capacity, situation.held) {
            for shortage in shortages {
                refuse(Reason::Short(shortage))?;
            }
        }
        if usize::try_from(situation.tasks).unwrap_or(usize::MAX) >= TASKS_PER_INSTANCE {
            refuse(Reason::Full(situation.tasks))?;
        }
        if let Some(daemon) = situation.awaits {
            refuse(Reason::AwaitsDaemon(daemon.clone()))?;
        }
        for (text, expression) in &self.expressions {
            if !holds(expression.as_ref(), situation) {
                refuse(Reason::MemberOf((*text).to_owned()))?;
            }
        }
        if self.lacks_vpcs(situation) {
            refuse(Reason::Attribute(VPC_CAPABILITY.to_owned()))?;
        }
        if !self.is_in_subnets(situation) {
            refuse(Reason::MemberOf(subnet::explain(situation.view, self.subnets)))?;
        }
        if self.distinct_instance && situation.group > 0 {
            refuse(Reason::DistinctInstance)?;
        }
        ControlFlow::Continue(())
    }
}

fn holds(expression: Option<&Expression>, situation: &Situation<'_>) -> bool {
    expression.is_some_and(|expression| expression.holds(situation))
}

// === impl Situation ===

impl<'a> Situation<'a> {
    /// An instance as the view has it, for a task of which no other is counted.
    pub fn of(view: &'a State, instance: &'a ContainerInstance) -> Self {
        Self {
            view,
            instance,
            held: &instance.held,
            tasks: instance.running_count + instance.pending_count,
            group: 0,
            placed_group: None,
            awaits: None,
        }
    }
}

impl expression::Instance for Situation<'_> {
    fn instance(&self) -> &ContainerInstance {
        self.instance
    }

    fn zone_alias(&self) -> Option<String> {
        let letter = self.view.vpcs().letters().of(self.instance.zone())?;
        Some(format!("{}{letter}", self.view.scope().region))
    }

    fn has_group(&self, test: &dyn Fn(&str) -> bool) -> bool {
        // Groups are their cluster's; another may have tasks here as well.
        let own = |task: &&Arc<Task>| !task.is_stopped() && task.cluster == self.instance.cluster;
        let mut on_it = self.view.tasks_on(self.instance.id).filter(own);
        self.placed_group.is_some_and(test) || on_it.any(|task| test(&task.group))
    }
}

#[cfg(test)]
mod tests;
