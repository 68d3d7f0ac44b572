//! The reasons why a persistent volume can prevent the placement of a task.

use serde::{Deserialize, Serialize};

use crate::core::id::{InstanceId, TaskId};
use crate::volume::Kind;

/// The reason why a persistent volume prevents placing a task on an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Obstacle {
    /// The volume is bound to a different container instance, which has this id.
    Elsewhere(InstanceId),
    /// The volume's host is draining.
    HostDraining,
    /// The volume's host is not connected.
    HostLost,
    /// An operation on the volume is in progress.
    Busy(Kind),
    /// The task with this id writes to the volume and has not exited yet.
    Writer(TaskId),
    /// The volume's data is in this Docker volume or host path, but the task definition mounts a different one.
    OtherSource(String),
    /// The service has been using a different copy of the volume, on the container instance with this id.
    OtherCopy(InstanceId),
    /// The instance belongs to another cluster, whose Docker volume of the same name a Fargate task must not mount.
    OtherCluster,
}

// === impl Obstacle ===

impl Obstacle {
    /// Describes briefly why the volume `name` prevents a task's placement. The text omits instance ids, so that it is
    /// identical for all instances.
    pub fn summary(&self, name: &str) -> String {
        match self {
            Self::Elsewhere(_) => format!("volume {name} is on another instance"),
            Self::OtherCluster => format!("volume {name} belongs to another cluster"),
            Self::HostDraining | Self::HostLost => format!("holds volume {name}"),
            Self::Busy(_) | Self::Writer(_) => format!("volume {name} is busy"),
            Self::OtherSource(_) | Self::OtherCopy(_) => format!("volume {name} has two copies"),
        }
    }

    /// Explains in full why the volume `name` prevents a task's placement, and what the user can do about it.
    pub fn detail(&self, name: &str) -> String {
        match self {
            Self::Elsewhere(host) => format!("volume {name} is on container instance {host}"),
            Self::HostDraining => format!(
                "volume {name} is on a draining instance; run `berth volume move {name}`, or activate the instance"
            ),
            Self::HostLost => format!(
                "volume {name} is on an instance that is not connected; if it will not return, run `berth backup restore {name} --to \
                 INSTANCE`, or see docs/deploy/storage.md if the volume has no backup"
            ),
            Self::OtherCluster => format!("volume {name} needs an instance in its own cluster"),
            Self::Busy(kind) => format!("a {} of volume {name} is in progress", kind.as_str()),
            Self::Writer(task) => format!("task {task} still writes to volume {name}"),
            Self::OtherSource(source) => format!(
                "volume {name} is stored in {source}, which the task definition does not mount; `berth volume release {name}` \
                 accepts the new source"
            ),
            Self::OtherCopy(host) => format!(
                "the service has its own copy of volume {name} on container instance {host}; choose the copy to use with \
                 `berth volume release {name} --to INSTANCE`"
            ),
        }
    }
}
