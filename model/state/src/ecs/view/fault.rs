//! Decides which faults of hosts matter to a task.

use berth_types::ec2::network::TASK_ENI;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::task_definition::Facts;

use crate::ecs::view::fit::Conditions;
use crate::state::State;

/// Returns whether a task depends on traffic between hosts: it has its own address, or its service is reached through a
/// load balancer or by name, or uses Service Connect.
pub fn uses_network(facts: &Facts, service: Option<&Service>) -> bool {
    let is_connected = |service: &Service| {
        !service.spec.load_balancers.is_empty()
            || !service.spec.service_registries.is_empty()
            || service.task_sets.iter().any(|set| !set.spec.load_balancers.is_empty())
            || service.spec.service_connect_configuration.as_ref().is_some_and(|it| it.enabled())
    };
    facts.required_attributes.iter().any(|name| name == TASK_ENI) || service.is_some_and(is_connected)
}

/// Returns whether a task's constraints and volumes allow it on `host`, whatever the host's health and load.
pub fn can_host(view: &State, conditions: &Conditions<'_>, host: &ContainerInstance) -> bool {
    conditions.match_instance(view, host) && !conditions.is_misplaced_on(host)
}
