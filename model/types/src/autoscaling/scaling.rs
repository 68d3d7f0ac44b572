//! The scaling policies and scheduled actions of Auto Scaling groups. The scaling calculations are shared with
//! Application Auto Scaling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::asg::v1 as pb;
use serde::{Deserialize, Serialize};

use super::{Group, SetDesired};
use crate::application_autoscaling::step::StepScaling;
use crate::application_autoscaling::{Activity, TargetTracking};
use crate::core::arn::Scope;
use crate::core::name_map::NameMap;
use crate::core::schedule::{ParseScheduleError, Schedule};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The maximum number of scaling policies per group. Creating more is rejected. Source: EC2 Auto Scaling quotas.
pub const POLICIES_PER_GROUP: usize = 50;
/// The maximum number of scheduled actions per group. Creating more is rejected. Source: EC2 Auto Scaling quotas.
pub const ACTIONS_PER_GROUP: usize = 125;
/// The CloudWatch namespace and name of a group's average CPU utilisation.
pub const CPU_METRIC: (&str, &str) = ("AWS/EC2", "CPUUtilization");
/// The CloudWatch namespace and name of a group's average memory utilisation. EC2 has no such metric, so Berth uses the
/// CloudWatch agent's metric name, as stacks written for AWS expect.
pub const MEMORY_METRIC: (&str, &str) = ("CWAgent", "mem_used_percent");
/// The CloudWatch dimension of [`CPU_METRIC`] and [`MEMORY_METRIC`].
pub const DIMENSION: &str = "AutoScalingGroupName";

/// The default cooldown of a group. Source: EC2 Auto Scaling API, `DefaultCooldown`.
const DEFAULT_COOLDOWN_S: i32 = 300;

/// The scaling policies and scheduled actions of all Auto Scaling groups in a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// Keyed by group name. A group without policies or scheduled actions has no entry.
    pub groups: NameMap<Arc<Scaling>>,
}

/// The scaling policies and scheduled actions of one group, and its last policy-driven changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaling {
    /// The scaling policies, by name.
    pub policies: BTreeMap<String, Policy>,
    /// The scheduled actions, by name.
    pub actions: BTreeMap<String, Action>,
    /// The last activity in which a policy raised the desired capacity.
    pub last_out: Option<Activity>,
    /// The last activity in which a policy lowered the desired capacity.
    pub last_in: Option<Activity>,
}

/// A scaling policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// The UUID in the policy's ARN.
    pub id: String,
    /// The policy's configuration from the request, with defaults filled in.
    pub spec: Wire<pb::ScalingPolicy>,
    /// The scaling rule parsed from `spec`.
    pub rule: Rule,
}

/// The type and parameters of a group's scaling policy. The cooldown fields of the variants are always zero: use
/// [`Policy::pause`] instead.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// A `TargetTrackingScaling` policy.
    Track(TargetTracking),
    /// A `StepScaling` policy.
    Step(StepScaling),
    /// A `SimpleScaling` policy, represented as one step without bounds.
    Simple(StepScaling),
    /// A `PredictiveScaling` policy, which has no effect.
    Predictive,
}

/// A scheduled action. It is removed after its last run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Action {
    /// The UUID in the scheduled action's ARN.
    pub id: String,
    /// The action's configuration from the request.
    pub spec: Wire<pb::ScheduledUpdateGroupAction>,
    /// When the action runs next.
    pub next: Timestamp,
}

/// A change to a group's scaling policies or scheduled actions. Rejected if the group does not exist.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates, replaces or, with `None`, deletes a policy.
    SetPolicy {
        group: String,
        /// The policy's name.
        name: String,
        policy: Option<Box<Policy>>,
    },
    /// Creates, replaces or, with `None`, deletes scheduled actions.
    SetActions {
        group: String,
        /// The new scheduled actions, by name. `None` deletes the action.
        actions: BTreeMap<String, Option<Action>>,
    },
    /// Applies a policy's scaling decision, and records the decision so that the cooldown can be measured from it.
    Scale {
        /// The change to the desired capacity.
        set: SetDesired,
        /// The activity that records the policy's decision.
        activity: Box<Activity>,
    },
    /// Runs a scheduled action, unless the action was modified after this command was planned.
    Run {
        group: String,
        /// The action's name.
        name: String,
        /// The scheduled action as the planner read it, used to detect concurrent changes.
        seen: Box<Action>,
        /// When the action runs again, or `None` if this is its last run.
        next: Option<Timestamp>,
        /// The new group sizes. `None` while scheduled actions are suspended, in which case the run is skipped.
        set: Option<SetDesired>,
    },
}

// === impl Tables ===

impl Tables {
    /// Returns the scaling policies and scheduled actions of a group, if it has any.
    pub fn of(&self, group: &str) -> Option<&Scaling> {
        self.groups.get(group).map(AsRef::as_ref)
    }

    /// The groups that have policies or scheduled actions, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Scaling)> {
        self.groups.iter().map(|(group, scaling)| (group.as_str(), &**scaling))
    }

    /// Finds a scaling policy by ARN, and returns its group's name, its own name and the policy.
    pub fn policy_by_arn<'a>(
        &'a self,
        arn: &'a str,
        scope: &Scope,
    ) -> Option<(&'a str, &'a str, &'a Policy)> {
        let (group, name) = split_policy_arn(arn)?;
        let policy = self.of(group)?.policies.get(name)?;
        (policy.arn(group, name, scope) == arn).then_some((group, name, policy))
    }

    pub fn remove_group(&mut self, group: &str) {
        self.groups.remove(group);
    }
}

/// Extracts the group name and the policy name from a scaling policy's ARN.
pub fn split_policy_arn(arn: &str) -> Option<(&str, &str)> {
    arn.strip_prefix("arn:")?.split_once(":autoScalingGroupName/")?.1.split_once(":policyName/")
}

// === impl Scaling ===

impl Scaling {
    /// When a policy last changed the desired capacity.
    pub fn last_change(&self) -> Option<Timestamp> {
        self.last_out.iter().chain(&self.last_in).map(|activity| activity.at).max()
    }

    /// Returns the longest instance warm-up of the group's enabled target tracking policies, or `None` if it has no
    /// such policy.
    pub fn tracking_warmup(&self, group: &Group) -> Option<Duration> {
        let tracking = |policy: &&Policy| policy.spec.enabled() && matches!(policy.rule, Rule::Track(_));
        self.policies.values().filter(tracking).map(|policy| policy.pause(group)).max()
    }
}

// === impl Policy ===

impl Policy {
    pub fn arn(&self, group: &str, name: &str, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scalingPolicy:{}:autoScalingGroupName/{group}:policyName/{name}",
            self.id
        ))
    }

    /// Returns the cooldown of a simple policy, or the instance warm-up of any other policy. Both fall back to the
    /// group's defaults, as on AWS.
    pub fn pause(&self, group: &Group) -> Duration {
        let own = match self.rule {
            Rule::Simple(_) => self.spec.cooldown,
            Rule::Track(_) | Rule::Step(_) | Rule::Predictive => {
                let of_group = group.spec.default_instance_warmup.filter(|seconds| *seconds >= 0);
                self.spec.estimated_instance_warmup.or(of_group)
            }
        };
        let seconds = own.or(group.spec.default_cooldown).unwrap_or(DEFAULT_COOLDOWN_S);
        Duration::from_secs(seconds.unsigned_abs().into())
    }
}

// === impl Action ===

impl Action {
    pub fn arn(&self, group: &str, name: &str, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scheduledUpdateGroupAction:{}:autoScalingGroupName/{group}:scheduledActionName/{name}",
            self.id
        ))
    }

    /// Parses the action's `Recurrence`, a five-field crontab expression. Returns `None` for a one-off action.
    pub fn schedule(&self) -> Result<Option<Schedule>, ParseScheduleError> {
        let (recurrence, zone) = (self.spec.recurrence(), self.spec.time_zone());
        if recurrence.is_empty() {
            return Schedule::parse_mute("cron(* * * * *)", zone).map(|_| None);
        }
        Schedule::parse_mute(&format!("cron({recurrence})"), zone).map(Some)
    }

    /// Returns the action's first recurrence after `time`, or `None` if there is none up to its `EndTime`.
    pub fn next_after(&self, schedule: &Schedule, time: Timestamp) -> Option<Timestamp> {
        let end = self.spec.end_time.as_ref().map(Timestamp::from_message);
        schedule.next(time, time).filter(|next| end.is_none_or(|end| *next <= end))
    }
}
