//! Read-only queries on the state of CloudWatch.

use crate::cloudwatch::Tables;
use crate::state::State;

// === impl State ===

impl State {
    /// Alarms.
    pub fn cloudwatch(&self) -> &Tables {
        &self.cloudwatch
    }
}
