//! Auto Scaling groups: their configuration, and the status that the planner records for them.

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

/// The configuration of an Auto Scaling group, as set through the API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// The group's name, which is unique in its region.
    pub name: String,
    /// The UUID in the group's ARN.
    pub id: String,
    pub created_at: Timestamp,
    /// Incremented whenever the group's configuration, its desired capacity or its set of active machines changes.
    pub generation: Generation,
    /// The name of the driver that creates the group's machines.
    pub driver: String,
    /// The minimum number of machines (`MinSize`).
    pub min: u32,
    /// The maximum number of machines (`MaxSize`).
    pub max: u32,
    /// The desired number of machines (`DesiredCapacity`).
    pub desired: u32,
    /// The zones, from `AvailabilityZones` or the subnets. Never empty.
    pub zones: Vec<String>,
    /// The launch template, or `None` for the group of a managed instances capacity provider.
    pub template: Option<TemplateRef>,
    /// The overrides of a mixed instances policy. They replace the template's instance type.
    pub instance_types: Vec<String>,
    /// Whether new machines are protected from scale-in (`NewInstancesProtectedFromScaleIn`).
    pub protects_new_instances: bool,
    /// The `HealthCheckGracePeriod`, in seconds.
    pub grace_s: u32,
    /// The `MaxInstanceLifetime`, in seconds. 0 means no limit.
    pub max_lifetime_s: u32,
    /// The `TerminationPolicies`, which choose the machines to remove on scale-in.
    pub termination: Vec<TerminationPolicy>,
    /// The suspended scaling processes, by their AWS names, such as `Launch`.
    pub suspended: BTreeSet<String>,
    pub tags: BTreeMap<String, GroupTag>,
    /// Berth-specific settings, parsed from the group's `berth:` tags.
    pub tuning: Tuning,
    /// The group's remaining API fields, stored so that responses can return them.
    pub spec: Wire<pb::AutoScalingGroup>,
    /// True while the group is being deleted. Its machines are removed first, and then the group itself.
    pub is_deleting: bool,
}

/// A reference to a version of a launch template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateRef {
    /// The template's id.
    pub id: String,
    /// A version number, `$Latest` or `$Default`.
    pub version: String,
}

/// The value of a group's tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTag {
    /// The tag's value, which may be empty.
    pub value: String,
    /// Whether the tag is copied to new machines (`PropagateAtLaunch`).
    pub propagates: bool,
}

/// A termination policy, which selects the machine in a zone to remove first on scale-in. Without a policy, outdated
/// machines are removed first, then the machine with the fewest tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TerminationPolicy {
    /// Removes the oldest machine (`OldestInstance`).
    Oldest,
    /// Removes the newest machine (`NewestInstance`).
    Newest,
    /// Removes machines that were launched from an outdated launch template (`OldestLaunchTemplate`).
    OldestTemplate,
}

/// The observed state of a group, recorded from the planner's findings and the results of driver calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The ECS cluster that the group's new machines join.
    pub cluster: Option<ClusterName>,
    /// Why the desired capacity last changed.
    pub cause: String,
    /// The number of failed launches since the last successful launch.
    pub failures: u32,
    /// While this backoff lasts, the group launches no machines.
    pub launch_backoff: Option<Backoff>,
    /// The backoff after a rejected deletion. While it lasts, scale-in and the replacement of outdated machines are
    /// paused.
    pub delete_backoff: Option<Backoff>,
    /// The backoffs for machine types that the driver has no capacity for, keyed by machine type and zone.
    pub sold_out: BTreeMap<(String, String), Backoff>,
    /// The resources and attributes that the latest machine of each type actually registered, by the name of the
    /// machine type.
    pub profiles: BTreeMap<String, Profile>,
    /// The machine that consolidation would remove, because its tasks would fit on the other machines. Holds the
    /// machine's id and the time at which it became the candidate.
    pub candidate: Option<(String, Timestamp)>,
}

/// A pause after a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The category of the driver error.
    pub code: ErrorCode,
    /// A description of the failure, as a sentence.
    pub reason: String,
    /// When the backoff ends. With `None`, it lasts until the group or its launch template changes.
    pub until: Option<Timestamp>,
    /// The id and version number of the launch template in use when the failure occurred.
    pub template: Option<(String, u32)>,
}

/// The resources and attributes that a machine's agent registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The id and version number of the launch template that the machine was launched from.
    pub template: Option<(String, u32)>,
    pub capacity: Capacity,
    pub attributes: Attributes,
}

// === impl Group ===

impl Group {
    /// Returns whether a scaling process such as `Launch` is suspended.
    pub fn is_suspended(&self, process: &str) -> bool {
        self.suspended.contains(process)
    }
}

// === impl Backoff ===

impl Backoff {
    /// Returns whether the backoff is still in effect at `now`.
    pub fn is_active_at(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}
