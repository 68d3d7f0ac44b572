//! The limits of CodeDeploy, and what happens when each is reached.
//!
//! Manual section: CodeDeploy.

/// The maximum number of CodeDeploy applications in a region; further applications are rejected.
pub const CODE_APPLICATIONS: usize = 1_000;

/// The number of CodeDeploy deployments that a region retains; the oldest are dropped.
pub const CODE_DEPLOYMENTS: usize = 2_000;

/// The maximum number of custom deployment configurations in a region; further ones are rejected. Source: CodeDeploy
/// quotas.
pub const DEPLOYMENT_CONFIGS: usize = 200;
