//! Auto Scaling groups: what callers want, and what the planner has recorded.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::asg::v1 as pb;
use serde::{Deserialize, Serialize};

use super::driver::ErrorCode;
use super::tuning::Tuning;
use crate::core::id::{ClusterName, Generation};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::attribute::Attributes;
use crate::ecs::resource::Capacity;

/// A group, as its callers define it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// Unique in its region.
    pub name: String,
    /// The UUID in its ARN.
    pub id: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// Rises with every change of the group, of its desired capacity or of the set of its active machines.
    pub generation: Generation,
    /// The driver that creates its machines.
    pub driver: String,
    /// `MinSize`.
    pub min: u32,
    /// `MaxSize`.
    pub max: u32,
    /// `DesiredCapacity`.
    pub desired: u32,
    /// The zones, from `AvailabilityZones` or the subnets. Never empty.
    pub zones: Vec<String>,
    /// `None` for the group of a managed instances provider.
    pub template: Option<TemplateRef>,
    /// The overrides of a mixed instances policy. They replace the template's instance type.
    pub instance_types: Vec<String>,
    /// `NewInstancesProtectedFromScaleIn`.
    pub protects_new_instances: bool,
    /// `HealthCheckGracePeriod`.
    pub grace_s: u32,
    /// `MaxInstanceLifetime`. Zero for none.
    pub max_lifetime_s: u32,
    /// `TerminationPolicies`.
    pub termination: Vec<Termination>,
    /// Suspended processes, by AWS's names.
    pub suspended: BTreeSet<String>,
    /// By key.
    pub tags: BTreeMap<String, GroupTag>,
    /// Parsed from the `berth:` tags.
    pub tuning: Tuning,
    /// Fields that are only returned.
    pub spec: Wire<pb::AutoScalingGroup>,
    /// Its machines are being removed, and then it is.
    pub is_deleting: bool,
}

/// A version of a launch template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateRef {
    /// The template's id.
    pub id: String,
    /// A number, `$Latest` or `$Default`.
    pub version: String,
}

/// The value of a group's tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTag {
    /// May be empty.
    pub value: String,
    /// `PropagateAtLaunch`.
    pub propagates: bool,
}

/// Which machine of a zone a scale-in removes first. Without a policy it is an outdated one, then the one with the fewest tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Termination {
    /// `OldestInstance`.
    Oldest,
    /// `NewestInstance`.
    Newest,
    /// `OldestLaunchTemplate`.
    OldestTemplate,
}

/// What the planner and the drivers have found out about a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The cluster that its new machines join.
    pub cluster: Option<ClusterName>,
    /// Why the desired capacity last changed.
    pub cause: String,
    /// Launches that have failed since the last one succeeded.
    pub failures: u32,
    /// No machine is launched while this lasts.
    pub launch_backoff: Option<Backoff>,
    /// No machine is drained while this lasts.
    pub delete_backoff: Option<Backoff>,
    /// Until when a shape is not tried in a zone, by shape and zone.
    pub sold_out: BTreeMap<(String, String), Backoff>,
    /// What the last machine of each shape really offered.
    pub profiles: BTreeMap<String, Profile>,
    /// The machine whose tasks fit on the others, and since when.
    pub candidate: Option<(String, Timestamp)>,
}

/// A pause after a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The class of the failure.
    pub code: ErrorCode,
    /// The failure, as a sentence.
    pub reason: String,
    /// `None` lasts until the group or its template changes.
    pub until: Option<Timestamp>,
    /// The template version that failed.
    pub template: Option<(String, u32)>,
}

/// What a machine registered with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The template version that it was launched from.
    pub template: Option<(String, u32)>,
    /// Its resources.
    pub capacity: Capacity,
    /// Its agent's attributes.
    pub attributes: Attributes,
}

// === impl Group ===

impl Group {
    /// Whether a process such as `Launch` is suspended.
    pub fn is_suspended(&self, process: &str) -> bool {
        self.suspended.contains(process)
    }
}

// === impl Backoff ===

impl Backoff {
    /// Whether it has not expired.
    pub fn lasts_at(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}
