//! The parts of messages that are an interface, because AWS's API or an earlier version of Berth has no field for what
//! they say. The code that writes a phrase and the code that reads it both take it from here.
//!
//! A phrase never changes: stored data has it, and programs of other versions send or expect it. Give new facts a field.

/// ECS's `rolloutStateReason` of the deployment to which a service returns, after the cause of the rollback.
pub const ROLLING_BACK: &str = "rolling back to deploymentId";
/// The same, where it begins a sentence.
pub const ROLLING_BACK_SENTENCE: &str = "Rolling back to deploymentId";
/// ECS's name for what has failed a deployment whose tasks do not start.
pub const CIRCUIT_BREAKER: &str = "circuit breaker";
/// The start of ECS's error for a RunTask that found no instance at all.
pub const NO_INSTANCES: &str = "No Container Instances";
/// The start of ECS's error for a task without `enableExecuteCommand`.
pub const EXEC_NOT_ENABLED: &str = "The execute command failed because execute command was not enabled";
/// The ECS agent's error for a secret that it cannot retrieve.
pub const SECRET_NOT_RETRIEVED: &str =
    "unable to pull secrets or registry auth: execution resource retrieval failed";

/// The start of a release's note that is a warning.
pub const WARNING: &str = "warning: ";
/// The start of a release's reason while a service's release command runs.
pub const RELEASE_COMMAND_WAIT: &str = "waiting for the release command";
/// Tells a full registry from a layer that is too large. Both are a `LimitExceededException`.
pub const STORE_FULL: &str = "blob store is full";
/// In the refusal to remove a controller whose data the others still copy.
pub const STILL_COPYING: &str = "is copying";
/// An agent's error for attaching to a container that has ended.
pub const CONTAINER_EXITED: &str = "the container has exited";
/// In the event of a service that waits for its cluster's quota.
pub const QUOTA: &str = "quota";

/// Returns the start of ECS's reason for a deployment that the alarm has failed.
pub fn alarm_detected(alarm: &str) -> String {
    format!("alarm detected: {alarm} is")
}

/// Returns whether a deployment's `rolloutStateReason` says that its service is returning to it.
pub fn is_rollback(reason: &str) -> bool {
    reason.contains(ROLLING_BACK) || reason.contains(ROLLING_BACK_SENTENCE)
}
