//! Read-only queries on the state of Cloud Map.

use berth_types::core::id::ServiceKey;
use berth_types::servicediscovery::{CloudMapService, Tables};

use crate::state::State;

pub mod access_log;
pub(crate) mod admission;
pub mod alias;
pub mod connect;
pub mod dns;
mod egress;
pub mod instances;
pub mod table;
pub mod tracker;

// === impl State ===

impl State {
    /// Returns the Cloud Map tables.
    pub fn discovery(&self) -> &Tables {
        &self.discovery
    }

    /// Returns the Cloud Map services that an ECS service owns, sorted by id.
    pub fn owned_cloud_map_services<'a>(
        &'a self,
        key: &ServiceKey,
    ) -> impl Iterator<Item = &'a CloudMapService> + use<'a> {
        let ids = self.index.names_by_owner.get(key);
        ids.into_iter().flatten().filter_map(|id| self.discovery.name(id))
    }
}
