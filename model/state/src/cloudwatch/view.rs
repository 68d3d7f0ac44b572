//! Read-only queries on the state of CloudWatch.

use berth_types::cloudwatch::Tables;

use crate::state::State;

// === impl State ===

impl State {
    /// Returns the region's CloudWatch alarms, mute rules and dashboards.
    pub fn cloudwatch(&self) -> &Tables {
        &self.cloudwatch
    }
}
