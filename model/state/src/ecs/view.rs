//! Read-only queries on the state of ECS.

use berth_proto::ecs::v1 as pb;
use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::ecs::gateway::{Association, Gateway, Tables};

use crate::state::State;

pub mod capacity_provider;
pub mod cluster;
pub mod daemon;
pub mod fargate;
pub mod fault;
pub mod fit;
pub mod gpu;
pub mod heir;
pub mod kept_room;
pub mod launch;
pub mod mobility;
pub mod name;
pub mod placement;
pub mod planned_stop;
pub mod quarantine;
pub mod readiness;
pub mod room;
pub mod service_group;
pub mod strategy;
pub mod task_count;

// === impl State ===

impl State {
    /// Returns the tables of gateways and of their routes to services.
    pub fn gateways(&self) -> &Tables {
        &self.gateways
    }

    /// Returns the load balancers in `all` that the user configured on the service, leaving out those that a gateway
    /// created for it.
    pub fn user_balancers(&self, key: &ServiceKey, all: &[pb::LoadBalancer]) -> Vec<pb::LoadBalancer> {
        let is_made = |one: &pb::LoadBalancer| {
            self.gateways.routes_of(key).any(|route| route.is_used_by(std::slice::from_ref(one)))
        };
        all.iter().filter(|one| !is_made(one)).cloned().collect()
    }

    /// Returns the gateways whose association with a cluster is ACTIVE, ordered by name.
    pub fn gateways_of<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Gateway> {
        let is_used = |gateway: &&Gateway| gateway.clusters.get(cluster) == Some(&Association::Active);
        self.gateways.gateways().filter(is_used)
    }
}
