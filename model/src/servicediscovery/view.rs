//! Read-only queries on the state of Cloud Map.

use crate::servicediscovery::Tables;
use crate::state::State;

pub mod alias;
pub mod connect;
pub mod dns;
mod egress;
pub mod instances;

// === impl State ===

impl State {
    /// Namespaces and names.
    pub fn discovery(&self) -> &Tables {
        &self.discovery
    }
}
