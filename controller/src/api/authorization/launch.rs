//! The condition keys that describe how tasks will run: their size, capacity providers and network.
//!
//! They include overrides and defaults, so that a request cannot avoid a `Deny` by leaving a field out.

use berth_proto::ecs::v1 as ecs;
use berth_state::ecs::view::name;
use berth_types::core::arn::resource_part;
use berth_validation::ecs::launch::default_strategy;
use berth_validation::ecs::task_definition::size;

use super::{Needs, Resource, Workload};

/// The CPU or the memory of a workload.
struct Size {
    key: &'static str,
    defined: Option<u32>,
    overridden: Option<u32>,
    /// The sum over the containers, with their overrides.
    of_containers: u64,
}

fn sizes(Workload { definition, overrides }: Workload<'_>) -> [Size; 2] {
    let (mut cpu_units, mut memory_mib) = (0, 0);
    let amount = |value: Option<i32>| value.and_then(|it| u64::try_from(it).ok()).unwrap_or(0);
    for own in &definition.container_definitions {
        let change = overrides.and_then(|all| all.container_overrides.iter().find(|it| it.name == own.name));
        let limit = change.and_then(|it| it.memory).or(own.memory);
        let reservation = change.and_then(|it| it.memory_reservation).or(own.memory_reservation);
        cpu_units += amount(change.and_then(|it| it.cpu).or(own.cpu));
        memory_mib += amount(limit.max(reservation));
    }
    [
        Size {
            key: "ecs:task-cpu",
            defined: size::cpu_units(definition.cpu()).ok(),
            overridden: overrides.and_then(|it| size::cpu_units(it.cpu()).ok()),
            of_containers: cpu_units,
        },
        Size {
            key: "ecs:task-memory",
            defined: size::memory_mib(definition.memory()).ok(),
            overridden: overrides.and_then(|it| size::memory_mib(it.memory()).ok()),
            of_containers: memory_mib,
        },
    ]
}

// === impl Needs ===

impl Needs<'_> {
    /// Sets `ecs:task-cpu` and `ecs:task-memory`. Without a task-level size the key is absent, as on AWS, so that a
    /// policy can demand one. The request must then also be allowed with the sum over its containers.
    pub(super) fn size_keys(&mut self, workload: Workload<'_>) {
        for Size { key, defined, overridden, of_containers } in sizes(workload) {
            self.optional_key(key, defined);
            self.add_key(key, overridden);
            if overridden.or(defined).is_none() && of_containers > 0 {
                self.implied.push((key, of_containers));
            }
        }
    }

    /// Sets `ecs:capacity-provider` for a request that has neither a strategy nor a launch type.
    pub(crate) fn default_provider_key(&mut self, cluster: &str, definition: &str) {
        let view = self.view;
        let cluster = name::active_cluster(Some(cluster), view);
        if let (Ok(cluster), Ok(Some(definition))) = (cluster, name::task_definition(definition, view)) {
            self.provider_key(default_strategy(cluster, definition, view));
        }
    }

    /// Sets the keys of service settings that are not in the request itself, such as those that a rollback restores.
    pub(crate) fn service_keys(&mut self, settings: &ecs::Service) {
        self.provider_key(&settings.capacity_provider_strategy);
        self.network_keys(settings.network_configuration.as_ref());
        if let Some(connect) = &settings.service_connect_configuration {
            self.add_key("ecs:enable-service-connect", [connect.enabled()]);
            self.add_key("ecs:namespace", connect.namespace.as_ref());
        }
    }

    /// Sets the keys of a network configuration that is not in the request itself.
    pub(crate) fn network_keys(&mut self, network: Option<&ecs::NetworkConfiguration>) {
        if let Some(network) = network.and_then(|network| network.awsvpc_configuration.as_ref()) {
            self.add_key("ecs:subnet", &network.subnets);
            self.add_key(
                "ecs:auto-assign-public-ip",
                [network.assign_public_ip() == ecs::AssignPublicIp::Enabled],
            );
        }
    }

    fn provider_key(&mut self, strategy: &[ecs::CapacityProviderStrategyItem]) {
        let view = self.view;
        let names =
            strategy.iter().filter_map(|it| resource_part("capacity-provider", it.capacity_provider()).ok());
        self.add_key("ecs:capacity-provider", names.map(|name| view.scope().capacity_provider(name)));
    }
}

// === impl Resource ===

impl Resource {
    /// Replaces the request's size keys with those of a further workload.
    pub(super) fn with_size_of(self, workload: Workload<'_>) -> Self {
        sizes(workload).into_iter().fold(self, |resource, size| {
            let value = size.overridden.or(size.defined).map_or(size.of_containers, u64::from);
            resource.add_key(size.key, (value > 0).then_some(value))
        })
    }
}
