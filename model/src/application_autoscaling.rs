//! Services that grow and shrink with their load, as Application Auto Scaling has them: what people asked for, and what came of it.
//!
//! How many tasks a service should have is decided by functions over samples ([`target_tracking`], [`step`]); its bounds may follow the clock
//! ([`crate::core::schedule`]). Every change of a count is kept as an [`Activity`] with what it was decided from.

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

pub(crate) mod apply;
pub mod custom;
pub mod limits;
pub mod plan;
pub mod sample;
pub mod step;
pub mod target_tracking;
pub mod validate;
mod view;

use step::Steps;

/// The one kind of resource that is scaled here.
pub const NAMESPACE: &str = "ecs";
/// What is scaled of it.
pub const DIMENSION: &str = "ecs:service:DesiredCount";

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    #[serde(default)]
    pub(crate) targets: OrdMap<ServiceKey, Arc<Target>>,
    /// Of each service, the newest last; bounded by [`limits::ACTIVITIES_PER_SERVICE`]. They outlive their target.
    #[serde(default)]
    pub(crate) activities: OrdMap<ServiceKey, Vector<Arc<Activity>>>,
}

/// A service whose count may change by itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Target {
    /// Stands in ARNs.
    pub id: String,
    /// Which it is.
    pub service: ServiceKey,
    /// Between which counts.
    pub bounds: Bounds,
    /// As it was given.
    pub role_arn: String,
    /// What is held up.
    pub suspended: Suspended,
    /// When it was made.
    pub created_at: Timestamp,
    /// What people mark it with.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// By name.
    #[serde(default)]
    pub policies: BTreeMap<String, Policy>,
    /// By name.
    #[serde(default)]
    pub schedules: BTreeMap<String, ScheduledAction>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// The fewest and the most tasks that a service is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// The fewest.
    pub min: u32,
    /// The most.
    pub max: u32,
}

/// What does not happen for now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspended {
    /// Fewer tasks by policies.
    pub scaling_in: bool,
    /// More tasks by policies.
    pub scaling_out: bool,
    /// Whatever the clock asks for.
    pub schedules: bool,
}

/// By what a count follows the load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// Stands in ARNs and in the names of its alarms.
    pub id: String,
    /// When it was made.
    pub created_at: Timestamp,
    /// What it was made with, as it is shown.
    pub spec: Wire<pb::ScalingPolicy>,
    /// What that means.
    pub rule: Rule,
}

/// How a policy decides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// It keeps a metric near a value.
    Track(Tracking),
    /// Alarms have it go a step.
    Step(Steps),
}

/// Keeps a metric near a value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tracking {
    /// The metric.
    pub metric: Metric,
    /// The value.
    pub target: f64,
    /// How long a count that was raised is not raised further, but for a higher one.
    pub out_cooldown: Duration,
    /// How long a count that was lowered is not lowered further.
    pub in_cooldown: Duration,
    /// It never takes tasks away.
    pub only_out: bool,
}

/// What the load of a service is measured by.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Metric {
    /// Percent of the CPU that its tasks reserve.
    Cpu,
    /// Percent of the memory that its tasks reserve.
    Memory,
    /// Requests a minute that a target group gets, for each task.
    Requests {
        /// The ARN of the group.
        target_group: String,
    },
    /// What queries of metrics come to, for each task.
    Custom {
        /// One of them is returned.
        queries: Vec<Wire<watch::MetricDataQuery>>,
    },
}

/// New bounds at a time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScheduledAction {
    /// Stands in its ARN.
    pub id: String,
    /// When it was made, or changed last.
    pub created_at: Timestamp,
    /// As it was given.
    pub schedule: String,
    /// The name of a time zone; UTC when it is empty.
    pub timezone: String,
    /// Not before.
    pub start: Option<Timestamp>,
    /// Not after.
    pub end: Option<Timestamp>,
    /// What becomes of the bounds; what is absent stays.
    pub min: Option<u32>,
    /// As above.
    pub max: Option<u32>,
    /// For which time it was carried out last.
    #[serde(default)]
    pub fired_at: Option<Timestamp>,
}

/// A change of a count, or why there was none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// In the shape of a UUID.
    pub id: String,
    /// When it was decided.
    pub at: Timestamp,
    /// How many tasks were wanted before.
    pub from: u32,
    /// How many are wanted now.
    pub to: u32,
    /// Within which bounds.
    pub bounds: Bounds,
    /// Who decided it.
    pub cause: Cause,
    /// What was measured: for people.
    pub inputs: String,
    /// Why nothing changed, if nothing did.
    #[serde(default)]
    pub obstacle: Option<Obstacle>,
}

/// Who decided on an activity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A policy.
    Policy {
        /// Its name.
        name: String,
        /// The name of the alarm that stands for its decision.
        alarm: String,
    },
    /// A scheduled action.
    Schedule {
        /// Its name.
        name: String,
    },
}

/// Why a count stayed though a policy wanted another. Source: Application Auto Scaling API, `NotScaledReason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// There are as many as there may be.
    AlreadyAtMaxCapacity,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Makes a target, or replaces it by its next generation.
    PutTarget(Box<Target>),
    /// Takes a target out, with its policies and schedules.
    DeleteTarget(ServiceKey),
    /// Gives a service another count, or keeps why not. From the scaling planner.
    Scale(Scaling),
    /// Carries out a scheduled action. From the same.
    Fire(Firing),
}

/// A count that was decided on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scaling {
    /// The service.
    pub service: ServiceKey,
    /// The generation of the service that the planner saw.
    pub generation: Generation,
    /// What it came to.
    pub activity: Activity,
}

/// A scheduled action whose time has come.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Firing {
    /// The service.
    pub service: ServiceKey,
    /// The generation of the target that the planner saw.
    pub generation: Generation,
    /// The name of the action.
    pub action: String,
    /// For which time.
    pub at: Timestamp,
    /// The bounds that follow; none when actions are suspended: then its time is lost.
    pub bounds: Option<Bounds>,
    /// The count that follows, if it is another.
    pub scaling: Option<Scaling>,
}

// === impl Command ===

impl Command {
    /// From which level on it may be in the log.
    pub(crate) fn level(&self) -> u32 {
        let is_custom = |policy: &Policy| {
            matches!(&policy.rule, Rule::Track(Tracking { metric: Metric::Custom { .. }, .. }))
        };
        match self {
            Self::PutTarget(target) if target.policies.values().any(is_custom) => 9,
            Self::PutTarget(_) | Self::DeleteTarget(_) | Self::Scale(_) | Self::Fire(_) => 8,
        }
    }
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing that anybody could ask for.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.activities.is_empty()
    }

    /// Every target, by service.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.values().map(AsRef::as_ref)
    }

    /// The target of a service.
    pub fn target(&self, service: &ServiceKey) -> Option<&Target> {
        self.targets.get(service).map(AsRef::as_ref)
    }

    /// What became of a service, the newest first.
    pub fn activities<'a>(&'a self, service: &ServiceKey) -> impl Iterator<Item = &'a Activity> + use<'a> {
        self.activities.get(service).into_iter().flat_map(|list| list.iter().rev()).map(AsRef::as_ref)
    }

    /// A service is gone for good.
    pub(crate) fn forget(&mut self, service: &ServiceKey) {
        self.targets.remove(service);
        self.activities.remove(service);
    }

    /// The services that have activities.
    pub fn scaled(&self) -> impl Iterator<Item = &ServiceKey> {
        self.activities.keys()
    }
}

// === impl Target ===

impl Target {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.scalable_target(&self.id)
    }

    /// What the API calls the service.
    pub fn resource_id(&self) -> String {
        resource_id(&self.service)
    }

    /// The ARN of one of its policies.
    pub fn policy_arn(&self, name: &str, policy: &Policy, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scalingPolicy:{}:resource/{NAMESPACE}/{}:policyName/{name}",
            policy.id,
            self.resource_id()
        ))
    }

    /// The ARN of one of its scheduled actions.
    pub fn action_arn(&self, name: &str, action: &ScheduledAction, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scheduledAction:{}:resource/{NAMESPACE}/{}:scheduledActionName/{name}",
            action.id,
            self.resource_id()
        ))
    }

    /// The name of one of the two alarms that stand for a policy which keeps a metric near a value.
    pub fn alarm(&self, policy: &Policy, is_high: bool) -> String {
        let side = if is_high { "High" } else { "Low" };
        format!("TargetTracking-{}-Alarm{side}-{}", self.resource_id(), policy.id)
    }
}

/// What the API calls a service.
pub fn resource_id(service: &ServiceKey) -> String {
    format!("service/{service}")
}

// === impl Bounds ===

impl Bounds {
    /// The nearest count that is allowed.
    pub fn clamp(self, count: u32) -> u32 {
        count.clamp(self.min, self.max.max(self.min))
    }
}

// === impl Activity ===

impl Activity {
    /// What people hear of it.
    pub fn description(&self) -> String {
        match self.obstacle {
            None => format!("Setting desired count to {}.", self.to),
            Some(_) => "Attempting to scale due to alarm triggered".to_owned(),
        }
    }

    /// Who decided it, in words that tools know.
    pub fn cause(&self) -> String {
        match &self.cause {
            Cause::Policy { name, alarm } => {
                format!("monitor alarm {alarm} in state ALARM triggered policy {name}")
            }
            Cause::Schedule { name } => {
                let Bounds { min, max } = self.bounds;
                format!(
                    "scheduled action name {name} was triggered: minimum capacity {min}, maximum capacity {max}"
                )
            }
        }
    }
}

// === impl Obstacle ===

impl Obstacle {
    /// As the API spells it.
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
