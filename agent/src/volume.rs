//! Persistent volumes on this host: which copies it has, and the tools that copy them.

use berth_proto::agent::v1::PersistentVolume;

use crate::runtime::{Listed, label};

pub mod registry;
pub mod tool;
pub(crate) mod toolbox;
mod tree;

/// The attribute that ECS requires for `configuredAtLaunch` volumes.
pub const LAUNCH_CAPABILITY: &str = "ecs.capability.storage.ebs-task-volume-attach";

/// Whether a container belongs to a task with this volume.
pub(crate) fn is_used_by(volume: &PersistentVolume, container: &Listed) -> bool {
    container.labels.get(label::VOLUMES).is_some_and(|names| names.split(',').any(|name| name == volume.name))
}
