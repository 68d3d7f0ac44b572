//! Determines where the tasks of a deployment or a task set run: launch type, capacity provider strategy and placement
//! rules.

use std::borrow::Cow;

use berth_proto::ecs::v1 as pb;
use berth_types::core::id::DeploymentId;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::{self, CapacityProvider};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::{PlacementRules, parse};
use berth_types::ecs::service::Service;
use berth_types::ecs::service::revert::{changes_providers, reverted};
use berth_types::ecs::service::task_set::TaskSet;
use berth_types::ecs::task::Task;

use super::fargate;
use crate::ec2::view::subnet;
use crate::state::State;

/// The launch type, capacity provider strategy and placement rules of a deployment or a task set.
pub struct LaunchSettings<'a> {
    pub is_fargate: bool,
    /// The capacity provider strategy. Empty if a launch type is used instead.
    pub strategy: &'a [pb::CapacityProviderStrategyItem],
    /// The placement rules, without the constraint of a capacity provider.
    rules: Cow<'a, PlacementRules>,
}

/// Returns the placement rules that a service has after a rollback to `revision`.
pub fn reverted_rules<'a>(service: &'a Service, revision: &Wire<pb::Service>) -> Cow<'a, PlacementRules> {
    if !changes_providers(&service.spec, revision) {
        return Cow::Borrowed(&service.placement);
    }
    let spec = reverted(&service.spec, revision);
    let mut rules = if fargate::is_fargate_service(&spec) {
        fargate::rules()
    } else {
        // Parsing does not fail, because the constraints and strategies were validated before they were stored.
        parse::rules(&spec.placement_constraints, &spec.placement_strategy).unwrap_or_default()
    };
    rules.constraints.extend(subnet::constraint(spec.network_configuration.as_ref()));
    Cow::Owned(rules)
}

/// Returns the placement rules of a task set.
pub fn rules_of_set(service: &Service, set: &TaskSet) -> PlacementRules {
    let mut rules = if is_fargate_set(set) { fargate::rules() } else { service.placement.clone() };
    let of_service = service.spec.network_configuration.as_ref();
    let own = subnet::constraint(set.spec.network_configuration.as_ref().or(of_service));
    let of_service = subnet::constraint(of_service);
    rules.constraints.retain(|constraint| Some(constraint) != of_service.as_ref());
    rules.constraints.extend(own);
    rules
}

/// Restricts `rules` to the instances of the capacity provider `pool`, if there is one.
pub fn restrict_to_pool<'a>(
    mut rules: Cow<'a, PlacementRules>,
    pool: Option<&str>,
) -> Cow<'a, PlacementRules> {
    if let Some(provider) = pool {
        rules.to_mut().constraints.push(capacity_provider::constraint(provider));
    }
    rules
}

/// Records a new task's capacity provider, and the launch type that the provider implies.
pub fn assign(view: &State, task: &mut Task, provider: Option<&str>) {
    let Some(provider) = provider else { return };
    let mut spec = task.spec.as_ref().map(Wire::to_owned_message).unwrap_or_default();
    spec.capacity_provider_name = Some(provider.to_owned());
    if view.capacity_provider(provider).is_some_and(CapacityProvider::is_managed_instances) {
        spec.launch_type = Some(pb::LaunchType::ManagedInstances.into());
    }
    task.spec = Some(Wire::new(spec));
}

/// Returns whether an instance belongs to the capacity provider `pool`. Every instance matches `None`.
pub fn is_in_pool(instance: &ContainerInstance, pool: Option<&str>) -> bool {
    pool.is_none() || instance.attribute(capacity_provider::ATTRIBUTE) == pool
}

fn is_fargate_set(set: &TaskSet) -> bool {
    let strategy = &set.spec.capacity_provider_strategy;
    set.spec.launch_type() == pb::LaunchType::Fargate
        || !(strategy.is_empty() || capacity_provider::is_custom(strategy))
}

fn task_set(service: &Service, id: DeploymentId) -> Option<&TaskSet> {
    service.task_sets.iter().find(|set| set.id() == id)
}

// === impl LaunchSettings ===

impl<'a> LaunchSettings<'a> {
    /// Returns the launch settings of the deployment or task set `id`.
    pub fn of(view: &State, service: &'a Service, id: DeploymentId) -> Self {
        let (is_fargate, rules) = match task_set(service, id) {
            Some(set) => (is_fargate_set(set), Cow::Owned(rules_of_set(service, set))),
            None => {
                let spec = service.launch_spec(id);
                (fargate::is_fargate_service(spec), reverted_rules(service, spec))
            }
        };
        let strategy = Self::strategy_of(service, id);
        let rules =
            fargate::placement(rules, is_fargate.then_some(strategy), view.cluster(&service.key.cluster));
        Self { is_fargate, strategy, rules }
    }

    /// Returns the capacity provider strategy of the deployment or task set `id`.
    pub fn strategy_of(service: &'a Service, id: DeploymentId) -> &'a [pb::CapacityProviderStrategyItem] {
        match task_set(service, id) {
            Some(set) => &set.spec.capacity_provider_strategy,
            None => &service.launch_spec(id).capacity_provider_strategy,
        }
    }

    /// Returns the user-created capacity providers in the strategy, each of which has its own instances. If there are
    /// no such providers, returns a single `None`, which stands for all instances.
    pub fn pools(&self) -> Vec<Option<&'a str>> {
        if capacity_provider::is_custom(self.strategy) {
            self.strategy.iter().map(|item| Some(item.capacity_provider())).collect()
        } else {
            vec![None]
        }
    }

    /// Returns the placement rules for a task in `pool`, which is one of [`Self::pools`].
    pub fn rules(&self, pool: Option<&str>) -> Cow<'a, PlacementRules> {
        restrict_to_pool(self.rules.clone(), pool)
    }
}
