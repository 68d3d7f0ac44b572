//! The deployment settings that planners read, parsed once from a service's deployment configuration.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use super::rollout::Stage;
use super::shifting::ShiftStrategy;
use crate::core::id::TaskDefinitionKey;
use crate::core::wire::Wire;

/// A service's deployment configuration, except for the minimum and maximum percentages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeploymentSettings {
    /// The deployment circuit breaker. `None` if it is disabled.
    #[serde(default)]
    pub breaker: Option<CircuitBreaker>,
    /// The criteria for a deployment to succeed before all its tasks are healthy. `None` waits for all tasks.
    #[serde(default)]
    pub early_success: Option<EarlySuccess>,
    /// The lifecycle hooks that a deployment waits for at its stages.
    #[serde(default)]
    pub hooks: Vec<Hook>,
    /// The CloudWatch alarms that fail a deployment when they fire. `None` if no alarms are monitored.
    #[serde(default)]
    pub alarms: Option<Alarms>,
    /// How traffic shifts to a new revision. `None` for rolling deployments.
    #[serde(default)]
    pub shifting: Option<ShiftStrategy>,
    /// If true, the service never runs two tasks at once, even when a host is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_most_one: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolling_update: Option<RollingUpdate>,
    /// Whether two versions may write to the service's persistent volumes at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_volumes: bool,
}

/// The pace of a rolling deployment, within its percentages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollingUpdate {
    /// The most tasks that are replaced at a time. 0 sets no limit.
    pub parallelism: u32,
    /// The wait after each batch but the last.
    pub delay: Duration,
    /// How long a new task must run before it counts as healthy.
    pub monitor: Duration,
}

/// The CloudWatch alarms that fail a deployment when they fire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarms {
    pub names: Vec<String>,
    /// Whether a firing alarm also rolls the service back to the last successful revision.
    pub rollback: bool,
}

/// The settings of the circuit breaker, which fails a deployment after too many task failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CircuitBreaker {
    /// Whether tripping the breaker also rolls the service back to the last successful revision.
    pub rollback: bool,
    /// Whether a task that becomes healthy resets the failure count.
    pub reset_on_healthy_task: bool,
    /// The number of failed tasks at which the breaker trips.
    pub threshold: Threshold,
}

/// The number of failed tasks at which the circuit breaker trips. Source: ECS API, `thresholdConfiguration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Threshold {
    /// A fixed number of tasks.
    Count(u32),
    /// A percentage of the desired count, clamped to between 3 and 200 tasks.
    BoundedPercent(u32),
    /// A percentage of the desired count, without an upper limit.
    UnboundedPercent(u32),
}

/// The criteria for a deployment to succeed before all its tasks are healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlySuccess {
    /// The percentage of the desired count that must be healthy.
    pub healthy_percent: u32,
    /// Whether the replaced tasks must be stopped before the deployment succeeds.
    pub after_cleanup: bool,
}

/// A deployment lifecycle hook: a webhook, task or pause that a deployment waits for at certain stages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hook {
    /// The `hookTargetArn` from the request. Empty for a pause hook.
    pub target_arn: String,
    /// The action that the hook performs.
    pub target: HookTarget,
    /// The deployment stages at which the hook runs.
    pub stages: Vec<Stage>,
    /// The maximum duration of one run of the hook.
    pub timeout: Duration,
    /// The action to take if the hook times out.
    pub on_timeout: HookAction,
    /// The user-defined `hookDetails` value that is sent to the webhook.
    pub details: Option<Wire<prost_types::Value>>,
}

/// The action that a lifecycle hook performs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HookTarget {
    /// Pauses the deployment until ContinueServiceDeployment is called.
    Pause,
    /// Calls this URL repeatedly until it reports success or failure.
    Webhook(String),
    /// Runs one task. The hook succeeds if the task's essential containers exit with 0.
    Task {
        /// The task definition to run. `None` uses the one that is being deployed.
        definition: Option<TaskDefinitionKey>,
        /// The overrides for the hook's task.
        overrides: Option<Wire<pb::TaskOverride>>,
    },
}

/// How a deployment proceeds after a lifecycle hook times out or a user resumes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HookAction {
    /// Continues the deployment as if the hook had succeeded.
    Continue,
    /// Rolls back to the last successful revision.
    RollBack,
}

// === impl DeploymentSettings ===

impl DeploymentSettings {
    /// Iterates over the lifecycle hooks that run at `stage`.
    pub fn hooks_at(&self, stage: Stage) -> impl Iterator<Item = &Hook> {
        self.hooks.iter().filter(move |hook| hook.stages.contains(&stage))
    }
}

// === impl CircuitBreaker ===

impl Default for CircuitBreaker {
    /// Returns ECS's default circuit breaker settings.
    fn default() -> Self {
        Self { rollback: false, reset_on_healthy_task: true, threshold: Threshold::BoundedPercent(50) }
    }
}

// === impl Threshold ===

impl Threshold {
    /// Returns the failure threshold for a service with this desired count. It is never 0, which would fail a
    /// deployment before it began.
    pub fn of(self, desired_count: u32) -> u32 {
        let share = |percent: u32| {
            let tasks = (u64::from(desired_count) * u64::from(percent)).div_ceil(100);
            u32::try_from(tasks).unwrap_or(u32::MAX)
        };
        match self {
            Self::Count(count) => count.max(1),
            Self::BoundedPercent(percent) => share(percent).clamp(3, 200),
            Self::UnboundedPercent(percent) => share(percent).max(1),
        }
    }
}

// === impl EarlySuccess ===

impl EarlySuccess {
    /// Returns the number of tasks that must be healthy for early success, rounded up.
    pub fn needed(self, desired_count: u32) -> u32 {
        let tasks = (u64::from(desired_count) * u64::from(self.healthy_percent)).div_ceil(100);
        u32::try_from(tasks).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_follow_the_desired_count_as_ecs_rounds_them() {
        use super::Threshold::{BoundedPercent, Count, UnboundedPercent};
        // Columns: threshold setting, desired count, expected number of failures.
        let rows = [
            (BoundedPercent(50), 1, 3),
            (BoundedPercent(50), 5, 3),
            (BoundedPercent(50), 7, 4),
            (BoundedPercent(50), 25, 13),
            (BoundedPercent(50), 400, 200),
            (BoundedPercent(50), 5000, 200),
            (BoundedPercent(100), 10, 10),
            (UnboundedPercent(50), 1, 1),
            (UnboundedPercent(50), 0, 1),
            (UnboundedPercent(50), 7, 4),
            (UnboundedPercent(50), 5000, 2500),
            (UnboundedPercent(200), 10, 20),
            (Count(1), 1000, 1),
            (Count(7), 1, 7),
        ];
        for (threshold, desired, expected) in rows {
            assert_eq!(threshold.of(desired), expected, "{threshold:?} of {desired}");
        }
    }

    #[test]
    fn early_success_rounds_up() {
        for (percent, desired, expected) in [(50, 3, 2), (0, 3, 0), (100, 3, 3), (1, 200, 2), (34, 3, 2)] {
            let early = EarlySuccess { healthy_percent: percent, after_cleanup: false };
            assert_eq!(early.needed(desired), expected, "{percent} % of {desired}");
        }
    }
}
