//! The limits of CodeDeploy, and what happens when each is reached.

/// Applications of CodeDeploy in a region; one more is refused.
pub const CODE_APPLICATIONS: usize = 1_000;

/// Deployments of CodeDeploy in a region; older ones are forgotten.
pub const CODE_DEPLOYMENTS: usize = 2_000;

/// Deployment configurations that users create in a region; one more is rejected. Source: CodeDeploy quotas.
pub const DEPLOYMENT_CONFIGS: usize = 200;
