//! Defines which settings of a service a rollback restores.

use berth_proto::ecs::v1 as pb;

use super::Service;
use crate::core::id::DeploymentId;
use crate::core::wire::Wire;
use crate::ecs::capacity_provider::{is_custom, is_fargate};

/// Returns the service's `current` settings, with the revision-specific ones restored from `revision`.
pub fn reverted(current: &Wire<pb::Service>, revision: &Wire<pb::Service>) -> Wire<pb::Service> {
    let then = revision.to_owned_message();
    let mut spec = pb::Service {
        load_balancers: then.load_balancers,
        service_registries: then.service_registries,
        service_connect_configuration: then.service_connect_configuration,
        monitoring: then.monitoring,
        platform_version: then.platform_version,
        platform_family: then.platform_family,
        volume_configurations: then.volume_configurations,
        network_configuration: then.network_configuration,
        ..current.to_owned_message()
    };
    if changes_providers(current, revision) {
        spec.launch_type = then.launch_type;
        spec.capacity_provider_strategy = then.capacity_provider_strategy;
        // Fargate allows no placement constraints or strategies, so a switch to or from Fargate also changed those
        // settings. Restore them together with the capacity provider strategy.
        if is_fargate(current) != is_fargate(revision) {
            spec.placement_constraints = then.placement_constraints;
            spec.placement_strategy = then.placement_strategy;
        }
    }
    Wire::new(spec)
}

/// Returns whether two revisions have different capacity provider strategies, and at least one uses a user-created
/// provider. The result is always false below feature level 15, so using it in the state machine cannot make older
/// controllers diverge.
pub fn changes_providers(one: &pb::Service, other: &pb::Service) -> bool {
    let (one, other) = (&one.capacity_provider_strategy, &other.capacity_provider_strategy);
    (is_custom(one) || is_custom(other)) && one != other
}

// === impl Service ===

impl Service {
    /// Returns the settings that hold a deployment's launch type and capacity provider strategy. A deployment that is
    /// being replaced keeps its own capacity providers.
    pub fn launch_spec(&self, deployment: DeploymentId) -> &Wire<pb::Service> {
        let revision = self.records.revisions.get(&deployment).map(|revision| &revision.spec);
        revision.filter(|then| changes_providers(&self.spec, then)).unwrap_or(&self.spec)
    }
}
