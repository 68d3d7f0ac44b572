//! Which settings of a service a rollback restores.

use berth_proto::ecs::v1 as pb;

use crate::core::wire::Wire;

/// The settings of a service with those that belong to a revision as that one had them.
pub(crate) fn reverted(current: &Wire<pb::Service>, revision: &Wire<pb::Service>) -> Wire<pb::Service> {
    let then = revision.to_owned_message();
    Wire::new(pb::Service {
        load_balancers: then.load_balancers,
        service_registries: then.service_registries,
        service_connect_configuration: then.service_connect_configuration,
        platform_version: then.platform_version,
        platform_family: then.platform_family,
        volume_configurations: then.volume_configurations,
        network_configuration: then.network_configuration,
        ..current.to_owned_message()
    })
}
