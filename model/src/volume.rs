//! Persistent volumes: the stored records and their commands.
//!
//! A volume lives on one instance. It is bound in the log entry that first places a task with it, and only an operator, or
//! a host that reports a newer copy, changes that. See ADR 37.

use std::collections::BTreeSet;

use berth_proto::agent::v1::{self as agent, persistent_volume};
use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Revision, ServiceName};
use crate::core::time::Timestamp;

pub(crate) mod apply;
pub mod limits;
pub mod obstacle;
pub mod validate;
pub mod view;

/// The attribute of instances whose agents support persistent volumes.
pub const CAPABILITY: &str = "berth.capability.persistent-volumes";

/// A persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Its cluster.
    pub cluster: ClusterName,
    /// Unique in the cluster.
    pub name: String,
    /// Where the data is on its host.
    pub source: Source,
    /// `None` after a release.
    pub host: Option<InstanceId>,
    /// The revision since which the copy on `host` is the valid one. Agents store it with their copies.
    pub epoch: Revision,
    /// A container has mounted it, so a missing copy is an error.
    pub has_data: bool,
    /// An operator chose the host, which overrides where tasks ran before the volume was persistent.
    pub is_host_chosen: bool,
    /// The services that have mounted it.
    pub services: BTreeSet<ServiceName>,
    /// When it was first bound.
    pub created_at: Timestamp,
    /// The current operation, or the last one.
    pub operation: Option<Operation>,
}

/// Where the data of a volume is on its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A local Docker volume.
    Docker(String),
    /// A directory or file of the host. Berth never deletes it.
    Path(String),
    /// A Docker volume with a driver or options of its own. Berth neither moves nor deletes it.
    Driver(String),
}

/// A task definition's use of a persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The volume.
    pub name: String,
    /// What the definition mounts.
    pub source: Source,
    /// Whether any container mounts it writable.
    pub is_writable: bool,
}

/// A task's use of a persistent volume, fixed when the task is placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// What it uses.
    pub claim: Claim,
    /// See [`Volume::epoch`].
    pub epoch: Revision,
    /// See [`Volume::has_data`].
    pub must_exist: bool,
}

/// Work on a volume during which no task may use it. Volumes that move together have the same id in theirs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Random.
    pub id: u64,
    /// What it does.
    pub kind: Kind,
    /// The volume's host when it began.
    pub from: Option<InstanceId>,
    /// The volume's host if it succeeds.
    pub to: InstanceId,
    /// The revision at which it began.
    pub epoch: Revision,
    /// How far it is.
    pub phase: Phase,
    /// How often the copy has begun. Each new leader begins it again.
    pub attempts: u32,
    /// How much has been copied.
    pub progress: Progress,
    /// SHA-256 of the verified archive; empty if nothing had to be copied.
    pub checksum: String,
    /// Why it failed, or what it left behind.
    pub message: String,
    /// When its last step was recorded.
    pub updated_at: Timestamp,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Copies the volume to another instance.
    Move,
    /// Copies it to a client.
    Backup,
    /// Replaces its content with an archive from a client.
    Restore,
    /// Removes it.
    Delete,
}

/// How far an operation is, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// Tasks are stopping.
    Stopping,
    /// All tasks were observed to stop.
    Copying,
    /// The copy matches its checksums.
    Verified,
    /// The volume is bound to the copy, and the source is being removed.
    CleaningUp,
    /// Done.
    Succeeded,
    /// Given up. The volume is where it was.
    Failed,
}

/// How much of an operation's data has been copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// So far.
    pub copied_bytes: u64,
    /// An estimate; 0 if unknown.
    pub total_bytes: u64,
}

/// A change to volumes of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The cluster.
    pub cluster: ClusterName,
    /// The volumes. All of them change, or none.
    pub names: Vec<String>,
    /// The change.
    pub action: Action,
}

/// What a command does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Starts an operation, and stops the tasks that use the volumes.
    Begin {
        /// See [`Operation::id`].
        id: u64,
        /// What it does.
        kind: Kind,
        /// The host that the request was validated against.
        from: Option<InstanceId>,
        /// See [`Operation::to`].
        to: InstanceId,
    },
    /// Records a step of the operation with this id.
    Advance(u64, Step),
    /// Binds the volume to whatever this instance has, or to none.
    Release(Option<InstanceId>),
    /// Removes the record of a released volume.
    Forget,
    /// Binds the volume to a copy that is newer than the record.
    Adopt {
        /// Who has the copy.
        host: InstanceId,
        /// Where it is there.
        source: Source,
        /// Its epoch.
        epoch: Revision,
    },
}

/// A step of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The operation is still being worked on.
    Heartbeat(Progress),
    /// The copy begins.
    Copy,
    /// The copy has this checksum, and matches it.
    Verify(String),
    /// The copy becomes the volume.
    Rebind,
    /// It succeeded, with a warning or none.
    Finish(String),
    /// It failed for this reason.
    Fail(String),
}

/// The name of the Docker volume that belongs to one task.
pub fn task_volume_name(task_id: &str, volume: &str) -> String {
    let allowed = |char: char| if char.is_ascii_alphanumeric() || char == '_' { char } else { '-' };
    format!("berth-{task_id}-{}", volume.chars().map(allowed).collect::<String>())
}

// === impl Volume ===

impl Volume {
    /// The operation in progress.
    pub fn active_operation(&self) -> Option<&Operation> {
        self.operation.as_ref().filter(|operation| operation.phase < Phase::Succeeded)
    }

    /// Whether a copy of this epoch is newer than anything that the record knows of.
    pub fn is_older_than(&self, epoch: Revision) -> bool {
        self.epoch < epoch && self.operation.as_ref().is_none_or(|operation| operation.epoch < epoch)
    }
}

// === impl Source ===

impl Source {
    /// The source of a task definition's volume, if its data outlives the task on the host.
    pub fn of(volume: &pb::Volume) -> Option<Self> {
        if let Some(path) =
            volume.host.as_ref().map(|host| host.source_path()).filter(|path| !path.is_empty())
        {
            return Some(Self::Path(path.to_owned()));
        }
        let docker =
            volume.docker_volume_configuration.as_ref().filter(|it| it.scope() == pb::Scope::Shared)?;
        let is_local = matches!(docker.driver(), "" | "local") && docker.driver_opts.is_empty();
        let name = volume.name().to_owned();
        Some(if is_local { Self::Docker(name) } else { Self::Driver(name) })
    }

    /// The source in a message between agent and controller.
    pub fn from_message(volume: &agent::PersistentVolume) -> Option<Self> {
        Some(match volume.source.clone()? {
            persistent_volume::Source::DockerVolume(name) => Self::Docker(name),
            persistent_volume::Source::HostPath(path) => Self::Path(path),
            persistent_volume::Source::DriverVolume(name) => Self::Driver(name),
        })
    }

    /// The inverse of [`Self::from_message`].
    pub fn to_message(&self) -> persistent_volume::Source {
        match self.clone() {
            Self::Docker(name) => persistent_volume::Source::DockerVolume(name),
            Self::Path(path) => persistent_volume::Source::HostPath(path),
            Self::Driver(name) => persistent_volume::Source::DriverVolume(name),
        }
    }

    /// The volume name or the path.
    pub fn as_str(&self) -> &str {
        let (Self::Docker(text) | Self::Path(text) | Self::Driver(text)) = self;
        text
    }
}

// === impl Claim ===

impl Claim {
    /// A claim for the volume `name`, if the definition mounts this source.
    pub fn of(definition: &pb::TaskDefinition, name: &str, source: &Source) -> Option<Self> {
        let volumes = definition.volumes.iter().filter(|volume| Source::of(volume).as_ref() == Some(source));
        let mounts = volumes.flat_map(|volume| {
            let mounts =
                definition.container_definitions.iter().flat_map(|container| &container.mount_points);
            mounts.filter(|mount| mount.source_volume() == volume.name())
        });
        let is_writable = mounts.map(|mount| !mount.read_only()).max()?;
        Some(Self { name: name.to_owned(), source: source.clone(), is_writable })
    }
}

// === impl Attachment ===

impl Attachment {
    /// As it stands in a manifest.
    pub fn to_message(&self, cluster: &ClusterName) -> agent::PersistentVolume {
        agent::PersistentVolume {
            cluster: cluster.to_string(),
            name: self.claim.name.clone(),
            source: Some(self.claim.source.to_message()),
            epoch: self.epoch,
            must_exist: self.must_exist,
        }
    }
}

// === impl Kind ===

impl Kind {
    /// As a noun in a sentence.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Delete => "delete",
        }
    }
}

// === impl Phase ===

impl Phase {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stopping => "STOPPING",
            Self::Copying => "COPYING",
            Self::Verified => "VERIFIED",
            Self::CleaningUp => "CLEANING_UP",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
        }
    }
}
