//! The scaling policies and scheduled actions of groups. The arithmetic is that of Application Auto Scaling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::asg::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Group, SetDesired};
use crate::application_autoscaling::step::Steps;
use crate::application_autoscaling::{Activity, Tracking};
use crate::core::arn::Scope;
use crate::core::schedule::{Mistake, Schedule};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// Policies of a group; another is rejected. Source: EC2 Auto Scaling quotas.
pub const POLICIES_PER_GROUP: usize = 50;
/// Scheduled actions of a group; another is rejected. Source: the same.
pub const ACTIONS_PER_GROUP: usize = 125;
/// The namespace and name of a group's average CPU utilisation.
pub const CPU_METRIC: (&str, &str) = ("AWS/EC2", "CPUUtilization");
/// The same for memory. EC2 has no such metric, so it is the one that stacks get from the CloudWatch agent.
pub const MEMORY_METRIC: (&str, &str) = ("CWAgent", "mem_used_percent");
/// The dimension of both.
pub const DIMENSION: &str = "AutoScalingGroupName";

/// Source: EC2 Auto Scaling API, `DefaultCooldown`.
const DEFAULT_COOLDOWN_S: i32 = 300;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// By group name. A group without policies and actions has no entry.
    pub(crate) groups: OrdMap<String, Arc<Scaling>>,
}

/// What scales one group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaling {
    /// By name.
    pub policies: BTreeMap<String, Policy>,
    /// By name.
    pub actions: BTreeMap<String, Action>,
    /// The last time that a policy raised the desired capacity.
    pub last_out: Option<Activity>,
    /// The last time that a policy lowered it.
    pub last_in: Option<Activity>,
}

/// A scaling policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// The UUID in its ARN.
    pub id: String,
    /// As the caller gave it, with defaults filled in.
    pub spec: Wire<pb::ScalingPolicy>,
    /// What that means.
    pub rule: Rule,
}

/// How a policy decides. The cooldowns in it are zero: see [`Policy::pause`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// `TargetTrackingScaling`.
    Track(Tracking),
    /// `StepScaling`.
    Step(Steps),
    /// `SimpleScaling`: one step without bounds.
    Simple(Steps),
}

/// A scheduled action. It is removed after its last run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Action {
    /// The UUID in its ARN.
    pub id: String,
    /// As the caller gave it.
    pub spec: Wire<pb::ScheduledUpdateGroupAction>,
    /// When it runs next.
    pub next: Timestamp,
}

/// A change of these tables. It is rejected if the group does not exist.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates, replaces or, with `None`, deletes a policy.
    SetPolicy {
        /// The group.
        group: String,
        /// The policy's name.
        name: String,
        /// The policy.
        policy: Option<Box<Policy>>,
    },
    /// Creates, replaces or, with `None`, deletes scheduled actions.
    SetActions {
        /// The group.
        group: String,
        /// By name.
        actions: BTreeMap<String, Option<Action>>,
    },
    /// Applies a policy's decision, and records it for the cooldown.
    Scale {
        /// The new capacity.
        set: SetDesired,
        /// The decision.
        activity: Box<Activity>,
    },
    /// Runs a scheduled action, unless it has changed.
    Run {
        /// The group.
        group: String,
        /// The action's name.
        name: String,
        /// The action that it was decided from.
        seen: Box<Action>,
        /// When it runs again.
        next: Option<Timestamp>,
        /// `None` while scheduled actions are suspended: the run is skipped.
        set: Option<SetDesired>,
    },
}

// === impl Tables ===

impl Tables {
    /// What scales a group.
    pub fn of(&self, group: &str) -> Option<&Scaling> {
        self.groups.get(group).map(AsRef::as_ref)
    }

    /// The groups that have policies or scheduled actions, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Scaling)> {
        self.groups.iter().map(|(group, scaling)| (group.as_str(), &**scaling))
    }

    /// The group, the name and the policy of an ARN.
    pub fn policy_at<'a>(&'a self, arn: &'a str, scope: &Scope) -> Option<(&'a str, &'a str, &'a Policy)> {
        let (group, name) = split_policy_arn(arn)?;
        let policy = self.of(group)?.policies.get(name)?;
        (policy.arn(group, name, scope) == arn).then_some((group, name, policy))
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        self.groups.remove(group);
    }
}

/// The names of the group and the policy in a policy's ARN.
pub fn split_policy_arn(arn: &str) -> Option<(&str, &str)> {
    arn.strip_prefix("arn:")?.split_once(":autoScalingGroupName/")?.1.split_once(":policyName/")
}

// === impl Scaling ===

impl Scaling {
    /// When a policy last changed the desired capacity.
    pub fn last_change(&self) -> Option<Timestamp> {
        self.last_out.iter().chain(&self.last_in).map(|activity| activity.at).max()
    }

    /// The longest warm-up of its enabled target tracking policies. `None` if it has none.
    pub fn tracking_warmup(&self, group: &Group) -> Option<Duration> {
        let tracking = |policy: &&Policy| policy.spec.enabled() && matches!(policy.rule, Rule::Track(_));
        self.policies.values().filter(tracking).map(|policy| policy.pause(group)).max()
    }
}

// === impl Policy ===

impl Policy {
    /// Its ARN.
    pub fn arn(&self, group: &str, name: &str, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scalingPolicy:{}:autoScalingGroupName/{group}:policyName/{name}",
            self.id
        ))
    }

    /// The cooldown of a simple policy, or the instance warm-up of another. Both fall back on the group's, as on AWS.
    pub fn pause(&self, group: &Group) -> Duration {
        let own = match self.rule {
            Rule::Simple(_) => self.spec.cooldown,
            Rule::Track(_) | Rule::Step(_) => {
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
    /// Its ARN.
    pub fn arn(&self, group: &str, name: &str, scope: &Scope) -> String {
        scope.autoscaling(format_args!(
            "scheduledUpdateGroupAction:{}:autoScalingGroupName/{group}:scheduledActionName/{name}",
            self.id
        ))
    }

    /// Its recurrence, which has the five fields of crontab.
    pub fn schedule(&self) -> Result<Option<Schedule>, Mistake> {
        let (recurrence, zone) = (self.spec.recurrence(), self.spec.time_zone());
        if recurrence.is_empty() {
            return Schedule::parse_mute("cron(* * * * *)", zone).map(|_| None);
        }
        Schedule::parse_mute(&format!("cron({recurrence})"), zone).map(Some)
    }

    /// The first time of its recurrence after this one, up to its `EndTime`.
    pub fn after(&self, schedule: &Schedule, time: Timestamp) -> Option<Timestamp> {
        let end = self.spec.end_time.as_ref().map(Timestamp::from_message);
        schedule.next(time, time).filter(|next| end.is_none_or(|end| *next <= end))
    }
}
