//! Read-only queries on the state of CodeDeploy.

use crate::codedeploy::Tables;
use crate::state::State;

// === impl State ===

impl State {
    /// Deployments by CodeDeploy.
    pub fn codedeploy(&self) -> &Tables {
        &self.codedeploy
    }
}
