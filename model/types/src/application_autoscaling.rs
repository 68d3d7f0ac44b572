//! Application Auto Scaling for ECS services: scalable targets with their policies and scheduled actions, and the
//! resulting scaling activities.
//!
//! Functions over metric samples decide how many tasks a service should have ([`target_tracking`], [`step`]), and a
//! schedule can change its bounds ([`crate::core::schedule`]). Every change of the desired count is stored as an
//! [`Activity`], together with the inputs of the decision.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::autoscaling::v1 as pb;
use berth_proto::cloudwatch::v1 as watch;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::{Generation, ServiceKey};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod custom;
pub mod limits;
pub mod sample;
pub mod sleep;
pub mod step;
pub mod target_tracking;

use sleep::Lifetime;
use step::StepScaling;

/// The only `ServiceNamespace` that Berth can scale.
pub const NAMESPACE: &str = "ecs";
/// The only `ScalableDimension` that Berth can scale.
pub const DIMENSION: &str = "ecs:service:DesiredCount";

/// The Application Auto Scaling state of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    #[serde(default)]
    pub targets: OrdMap<ServiceKey, Arc<Target>>,
    /// The scaling activities of each service, newest last, bounded by [`limits::ACTIVITIES_PER_SERVICE`]. They are
    /// retained after the scalable target is deregistered.
    #[serde(default)]
    pub activities: OrdMap<ServiceKey, Vector<Arc<Activity>>>,
    /// The ACTIVE services that sleep when idle, or expire. They need no scalable target.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub lifetimes: OrdMap<ServiceKey, Lifetime>,
}

/// A scalable target: an ECS service whose desired count is scaled automatically.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Target {
    /// The id in the scalable target's ARN.
    pub id: String,
    pub service: ServiceKey,
    /// The minimum and maximum desired count.
    pub bounds: Bounds,
    /// The role ARN from the request, or the service-linked role by default.
    pub role_arn: String,
    /// The kinds of scaling that are suspended.
    pub suspended: Suspended,
    pub created_at: Timestamp,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// The scaling policies, by name.
    #[serde(default)]
    pub policies: BTreeMap<String, Policy>,
    /// The scheduled actions, by name.
    #[serde(default)]
    pub schedules: BTreeMap<String, ScheduledAction>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// The minimum and maximum desired count of a service, both inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    pub min: u32,
    pub max: u32,
}

/// The kinds of scaling that are suspended for a scalable target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspended {
    /// Whether policies are prevented from removing tasks.
    pub scaling_in: bool,
    /// Whether policies are prevented from adding tasks.
    pub scaling_out: bool,
    /// Whether scheduled actions are suspended.
    pub schedules: bool,
}

/// A scaling policy, which adjusts a service's desired count to its load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// The id in the policy's ARN and in the names of its alarms.
    pub id: String,
    pub created_at: Timestamp,
    /// The policy's configuration from the request, which the API returns unchanged.
    pub spec: Wire<pb::ScalingPolicy>,
    /// The scaling rule parsed from `spec`.
    pub rule: Rule,
}

/// The type and parameters of a scaling policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// Target tracking: holds a metric near a target value.
    Track(TargetTracking),
    /// Step scaling: adjusts the desired count in steps when an alarm fires.
    Step(StepScaling),
    /// Predictive scaling, which has no effect.
    Predictive,
}

/// The parameters of a target tracking policy, which holds a metric near a target value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TargetTracking {
    pub metric: Metric,
    /// The target value of the metric.
    pub target: f64,
    /// The cooldown after a scale-out. During the cooldown, the policy scales out again only if it needs more tasks
    /// than the desired count that the previous scale-out set.
    pub out_cooldown: Duration,
    /// The cooldown after a scale-in, during which the policy does not scale in again.
    pub in_cooldown: Duration,
    /// If true, the policy never scales in (`DisableScaleIn`).
    pub only_out: bool,
}

/// The metric that a target tracking policy uses to measure a service's load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Metric {
    /// CPU usage, as a percentage of the CPU that the service's tasks reserve.
    Cpu,
    /// Memory usage, as a percentage of the memory that the service's tasks reserve.
    Memory,
    /// The number of requests per minute to a target group, per task.
    Requests {
        /// The ARN of the target group.
        target_group: String,
    },
    /// The result of CloudWatch metric queries, treated as a per-task value.
    Custom {
        /// The metric queries. Exactly one of them has `ReturnData` set.
        queries: Vec<Wire<watch::MetricDataQuery>>,
    },
}

/// A scheduled change to the minimum or maximum desired count of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScheduledAction {
    /// The id in the scheduled action's ARN.
    pub id: String,
    /// When the action was created or last updated.
    pub created_at: Timestamp,
    /// The schedule expression from the request, such as `rate(1 hour)`.
    pub schedule: String,
    /// The name of the schedule's time zone. Empty means UTC.
    pub timezone: String,
    /// The action does not run before this time.
    pub start: Option<Timestamp>,
    /// The action does not run after this time.
    pub end: Option<Timestamp>,
    /// The new minimum count, or `None` to leave it unchanged.
    pub min: Option<u32>,
    /// The new maximum count, or `None` to leave it unchanged.
    pub max: Option<u32>,
    /// When the action last ran, or `None` if it has not run yet.
    #[serde(default)]
    pub fired_at: Option<Timestamp>,
}

/// A scaling activity: a change of a service's desired count, or a record of why a change was blocked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// The activity id, formatted as a UUID.
    pub id: String,
    /// When the scaling decision was made.
    pub at: Timestamp,
    /// The desired count before the activity.
    pub from: u32,
    /// The desired count after the activity.
    pub to: u32,
    /// The minimum and maximum count in effect for the decision.
    pub bounds: Bounds,
    /// The policy or scheduled action that triggered the activity.
    pub cause: Cause,
    /// A human-readable description of the measurements behind the decision.
    pub inputs: String,
    /// Why the desired count did not change, or `None` if it did.
    #[serde(default)]
    pub obstacle: Option<NotScaledReason>,
}

/// The trigger of a scaling activity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Policy {
        name: String,
        /// The name of the alarm that is reported as having triggered the policy.
        alarm: String,
    },
    Schedule {
        name: String,
    },
    /// The service had no request for its idle time.
    Idle,
    /// A sleeping service is needed again.
    Wake,
}

/// Why the desired count did not change although a policy wanted to scale. Source: Application Auto Scaling API,
/// `NotScaledReason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotScaledReason {
    /// The service already has its maximum number of tasks.
    AlreadyAtMaxCapacity,
}

/// A change to the Application Auto Scaling state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a scalable target, or replaces it with its next generation.
    PutTarget(Box<Target>),
    /// Deletes a scalable target, with its policies and scheduled actions.
    DeleteTarget(ServiceKey),
    /// Sets a service's desired count, or records why it could not be scaled. Proposed by the scaling planner.
    Scale(Scaling),
    /// Runs a scheduled action. Proposed by the scaling planner.
    Fire(Firing),
    /// Replaces a service's idle time and expiry. It follows the service's creation or update in the same log entry.
    SetLifetime { service: ServiceKey, idle_s: Option<u32>, expires_at: Option<Timestamp> },
    /// Deletes the scalable target of a service that expires. It precedes the service's deletion in the same log entry,
    /// and rejects the entry if the service has changed.
    Expire { service: ServiceKey, generation: Generation },
}

/// A planner's decision about a service's desired count.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scaling {
    pub service: ServiceKey,
    /// The generation of the service that the planner saw.
    pub generation: Generation,
    /// The activity to record, which holds the new desired count.
    pub activity: Activity,
}

/// One run of a scheduled action that is due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Firing {
    pub service: ServiceKey,
    /// The generation of the scalable target that the planner saw.
    pub generation: Generation,
    /// The name of the scheduled action.
    pub action: String,
    /// The time of this run.
    pub at: Timestamp,
    /// The new bounds. `None` while scheduled actions are suspended, in which case this run is skipped.
    pub bounds: Option<Bounds>,
    /// The change to the desired count, if the current count lies outside the new bounds.
    pub scaling: Option<Scaling>,
}

// === impl Command ===

impl Command {
    /// Returns the minimum feature level at which this command may be written to the Raft log.
    pub fn level(&self) -> u32 {
        let is_custom = |policy: &Policy| {
            matches!(&policy.rule, Rule::Track(TargetTracking { metric: Metric::Custom { .. }, .. }))
        };
        match self {
            Self::SetLifetime { .. } | Self::Expire { .. } => sleep::LEVEL,
            Self::Scale(scaling) if matches!(scaling.activity.cause, Cause::Idle | Cause::Wake) => {
                sleep::LEVEL
            }
            Self::PutTarget(target) if target.policies.values().any(is_custom) => 9,
            Self::PutTarget(_) | Self::DeleteTarget(_) | Self::Scale(_) | Self::Fire(_) => 8,
        }
    }
}

// === impl Tables ===

impl Tables {
    /// Returns true if all tables are empty.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.activities.is_empty() && self.lifetimes.is_empty()
    }

    /// Returns all scalable targets, ordered by service.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.values().map(AsRef::as_ref)
    }

    /// Returns the scalable target of a service.
    pub fn target(&self, service: &ServiceKey) -> Option<&Target> {
        self.targets.get(service).map(AsRef::as_ref)
    }

    /// Returns the scaling activities of a service, newest first.
    pub fn activities<'a>(&'a self, service: &ServiceKey) -> impl Iterator<Item = &'a Activity> + use<'a> {
        self.activities.get(service).into_iter().flat_map(|list| list.iter().rev()).map(AsRef::as_ref)
    }

    /// Removes the scalable target and the activities of a service that was permanently deleted.
    pub fn remove_service(&mut self, service: &ServiceKey) {
        self.targets.remove(service);
        self.activities.remove(service);
    }

    /// Returns the services that have scaling activities.
    pub fn scaled_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.activities.keys()
    }
}

// === impl Target ===

impl Target {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.scalable_target(&self.id)
    }

    /// Returns the service's `ResourceId`, in the form `service/CLUSTER/NAME`.
    pub fn resource_id(&self) -> String {
        resource_id(&self.service)
    }

    /// Returns the ARN of one of the target's scaling policies.
    pub fn policy_arn(&self, name: &str, policy: &Policy, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scalingPolicy:{}:resource/{NAMESPACE}/{}:policyName/{name}",
            policy.id,
            self.resource_id()
        ))
    }

    /// Returns the ARN of one of the target's scheduled actions.
    pub fn action_arn(&self, name: &str, action: &ScheduledAction, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scheduledAction:{}:resource/{NAMESPACE}/{}:scheduledActionName/{name}",
            action.id,
            self.resource_id()
        ))
    }

    /// Returns the name of the high or the low alarm that represents a target tracking policy.
    pub fn alarm(&self, policy: &Policy, is_high: bool) -> String {
        let side = if is_high { "High" } else { "Low" };
        format!("TargetTracking-{}-Alarm{side}-{}", self.resource_id(), policy.id)
    }
}

/// Returns a service's `ResourceId`, in the form `service/CLUSTER/NAME`.
pub fn resource_id(service: &ServiceKey) -> String {
    format!("service/{service}")
}

// === impl Bounds ===

impl Bounds {
    /// Clamps a task count to the bounds.
    pub fn clamp(self, count: u32) -> u32 {
        count.clamp(self.min, self.max.max(self.min))
    }
}

// === impl Activity ===

impl Activity {
    /// Returns the activity's `Description` text for the API.
    pub fn description(&self) -> String {
        match self.obstacle {
            None => format!("Setting desired count to {}.", self.to),
            Some(_) => "Attempting to scale due to alarm triggered".to_owned(),
        }
    }

    /// Returns the activity's `Cause` text, in the wording that AWS tools recognise.
    pub fn cause(&self) -> String {
        match &self.cause {
            Cause::Policy { name, alarm } => {
                format!("monitor alarm {alarm} in state ALARM triggered policy {name}")
            }
            Cause::Idle => "the service went to sleep".to_owned(),
            Cause::Wake => "the service woke up".to_owned(),
            Cause::Schedule { name } => {
                let Bounds { min, max } = self.bounds;
                format!(
                    "scheduled action name {name} was triggered: minimum capacity {min}, maximum capacity {max}"
                )
            }
        }
    }
}

// === impl NotScaledReason ===

impl NotScaledReason {
    /// Returns the reason code as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AlreadyAtMaxCapacity => "AlreadyAtMaxCapacity",
        }
    }
}

// === impl Metric ===

impl std::fmt::Display for Metric {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Cpu => "CPU",
            Self::Memory => "memory",
            Self::Requests { .. } => "requests a minute for each task",
            Self::Custom { .. } => "the metric",
        })
    }
}
