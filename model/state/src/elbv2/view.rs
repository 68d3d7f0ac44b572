//! Read-only queries on the state of Elastic Load Balancing.

use berth_types::elbv2::Tables;

use crate::state::State;

pub mod admission;
mod domains;
mod families;
pub mod handover;
pub mod hosts;
pub mod login;
pub mod members;
mod mutual_tls;
pub mod routes;
pub mod table;
pub mod target;
pub mod weight;

// === impl State ===

impl State {
    /// Returns the region's load balancers and target groups.
    pub fn elb(&self) -> &Tables {
        &self.elb
    }
}
