//! Persistent volumes: the stored records and their commands.
//!
//! A volume lives on one container instance. It is bound to that instance in the log entry that first places a task
//! with the volume. The binding changes only when an operator requests it, or when a host reports a newer copy of the
//! data. See docs/design/volumes-and-backups.md.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1::{self as agent, persistent_volume};
use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Revision, ServiceName};
use crate::core::time::Timestamp;

pub mod label;
pub mod limits;
pub mod obstacle;

/// The feature level from which a volume checks its writers at placement, and a deleted volume leaves no trace.
pub const WRITERS_LEVEL: u32 = 24;

/// The feature level from which services name their fellow writers, and writers keep their host names.
pub const FELLOWS_LEVEL: u32 = 31;

/// The capability attribute of container instances whose agents support persistent volumes.
pub const CAPABILITY: &str = "berth.capability.persistent-volumes";

/// The capability attribute of container instances whose agents can back up to a repository, and copy a volume in use.
pub const BACKUP_CAPABILITY: &str = "berth.capability.backups";

/// A persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub cluster: ClusterName,
    /// The volume name, unique within the cluster.
    pub name: String,
    /// Where the volume's data is stored on its host.
    pub source: Source,
    /// The container instance to which the volume is bound. `None` after the volume was released.
    pub host: Option<InstanceId>,
    /// The version of the volume's data: the revision of the cluster state at which the copy on `host` became the
    /// authoritative one. Agents store this number with their copies, so that copies can be ordered.
    pub epoch: Revision,
    /// Whether a container has mounted the volume. If so, a missing copy on the host is an error.
    pub has_data: bool,
    /// Whether an operator chose the volume's host. If so, placement ignores where tasks mounted the data before the
    /// volume became persistent.
    pub is_host_chosen: bool,
    /// The services that have mounted the volume.
    pub services: BTreeSet<ServiceName>,
    /// When the volume was first bound to a host, or released to start empty. This identifies its data: earlier backups
    /// under the same name are not its own.
    pub created_at: Timestamp,
    /// The operation in progress, or the most recent one.
    pub operation: Option<Operation>,
    /// The backup interval that a label has chosen, and the service or task definition family that has the label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_interval: Option<(label::Interval, String)>,
    /// `None` until a task is placed with the volume at [`WRITERS_LEVEL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writers: Option<Admitted>,
    /// Set from a rollback of the host's disk until the volume gets other data, or an operator accepts this data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The latest restore, which may have undone a migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub at: Timestamp,
    /// The instant whose data it has brought back. That of an archive, or of another volume's backup, says nothing.
    pub data_at: Option<Timestamp>,
}

/// The return of a disk to an earlier content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    pub noticed_at: Timestamp,
    /// When the counter on that disk was written, by the host's clock. Zero if it has none.
    pub written_at: Timestamp,
}

/// The writers that a volume has admitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// These services may start further tasks beside each other, whatever they declare.
    pub services: BTreeSet<ServiceName>,
    /// When a volume of an earlier version began to check its writers. Task definitions from before then are not checked.
    pub upgraded_at: Option<Timestamp>,
    /// The services that had left the volume when another one began to write to it, as after a rename.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced: BTreeSet<ServiceName>,
    /// The host name under which each service has written.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_names: BTreeMap<ServiceName, String>,
}

/// The storage that holds a volume's data on its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A local Docker volume.
    Docker(String),
    /// A directory or file of the host. Berth never deletes it.
    Path(String),
    /// A Docker volume with a custom driver or driver options. Berth neither moves nor deletes it.
    Driver(String),
}

/// A task definition's use of a persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The name of the persistent volume.
    pub name: String,
    /// The Docker volume or host path that the task definition mounts.
    pub source: Source,
    /// Whether any container mounts the volume read-write.
    pub is_writable: bool,
}

/// A task's use of a persistent volume, fixed when the task is placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub claim: Claim,
    /// The version of the volume's authoritative copy ([`Volume::epoch`]) when the task was placed.
    pub epoch: Revision,
    /// Whether the volume already held data when the task was placed ([`Volume::has_data`]). If so, a missing copy is
    /// an error.
    pub must_exist: bool,
}

/// A move, backup, restore or deletion of a volume, during which no task may use it, except in [`Phase::Preparing`].
/// Volumes that move together have the same operation id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// A random id that identifies the operation.
    pub id: u64,
    pub kind: Kind,
    /// The volume's host when the operation began.
    pub from: Option<InstanceId>,
    /// The host that the volume will be on if the operation succeeds.
    pub to: InstanceId,
    /// The revision of the cluster state at which the volume operation began.
    pub epoch: Revision,
    pub phase: Phase,
    /// The number of times that copying the data has been started. Each new Raft leader restarts the copying.
    pub attempts: u32,
    pub progress: Progress,
    /// SHA-256 of the verified archive; empty if nothing had to be copied.
    pub checksum: String,
    /// The reason for a failure, or a warning about data that a successful operation left behind.
    pub message: String,
    /// When the operation's last step was recorded.
    pub updated_at: Timestamp,
    #[serde(default, skip_serializing_if = "Method::is_archive")]
    pub method: Method,
}

/// How an operation gets its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// From one tar archive.
    #[default]
    Archive,
    /// A move that copies while the tasks run.
    Live,
    /// From the backup that an operator chose.
    Backup {
        /// The volume whose backup it is.
        of: String,
        id: String,
        /// Whether the replaced data is deleted. That of other volumes which are restored with it is always kept.
        discards_current: bool,
        /// Whether an earlier backup is restored if this one is damaged.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        falls_back: bool,
    },
    /// From the newest backup, because the volume's host is lost.
    Recovery,
}

/// The type of a volume operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Copies the volume to another instance.
    Move,
    /// Copies the volume to a client.
    Backup,
    /// Replaces the volume's content with an archive from a client.
    Restore,
    /// Deletes the volume.
    Delete,
}

/// The phases of a volume operation, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The data is being copied while the tasks still run.
    Preparing,
    /// The tasks that use the volume are stopping.
    Stopping,
    /// All tasks were observed to stop, and the data is being copied.
    Copying,
    /// The volume's new copy has been verified against its checksums.
    Verified,
    /// The volume now uses its new copy, and the original data is being removed.
    CleaningUp,
    Succeeded,
    /// The operation was abandoned. The volume stays on its original host.
    Failed,
}

/// The progress of a volume operation's copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub copied_bytes: u64,
    /// The estimated total size, or 0 if unknown.
    pub total_bytes: u64,
}

/// A change to volumes of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub cluster: ClusterName,
    /// The names of the volumes. The action applies atomically to all of them.
    pub names: Vec<String>,
    pub action: Action,
}

/// The change that a [`Command`] makes to its volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Starts an operation, and stops the tasks that use the volumes unless it is a live move. A restore from a backup
    /// creates the volume if it does not exist.
    Begin {
        /// The id of the new operation. See [`Operation::id`].
        id: u64,
        kind: Kind,
        /// The volume's host when the request was validated. The command is rejected if the host has changed since.
        from: Option<InstanceId>,
        /// The instance that will hold the volume if the operation succeeds.
        to: InstanceId,
        #[serde(default, skip_serializing_if = "Method::is_archive")]
        method: Method,
    },
    /// Records a step of the operation with this id.
    Advance(u64, Step),
    /// Releases the volume from its host. Binds it to the given instance, with whatever data exists there, or leaves it
    /// unbound if `None`.
    Release(Option<InstanceId>),
    /// Removes the record of a released volume.
    Forget,
    /// Accepts the data that a rollback has left.
    Accept,
    /// Binds the volume to a copy that a host has reported, because that copy's version is newer than the recorded one.
    Adopt {
        /// The container instance that has the copy of the volume.
        host: InstanceId,
        /// Where the volume's copy is stored on `host`.
        source: Source,
        /// The version number that the host stored with its copy of the volume.
        epoch: Revision,
    },
}

/// A step of a volume operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Records the progress of an operation that is still running.
    Heartbeat(Progress),
    /// Stops the tasks, for the last changes of a live move.
    Stop,
    /// Records the data that a restore has replaced as a volume of this name.
    Keep(String),
    /// Starts or restarts copying the data.
    Copy,
    /// Records that the copy was verified against this checksum.
    Verify(String),
    /// Records a [`Restore`] of the data from this instant.
    NoteRestore(Option<Timestamp>),
    /// Binds the volume to the new copy on the target host.
    Rebind,
    /// Marks the operation as succeeded, with a warning that may be empty.
    Finish(String),
    /// Marks the operation as failed, with the reason.
    Fail(String),
}

/// Returns the name of a task-scoped Docker volume.
pub fn task_volume_name(task_id: &str, volume: &str) -> String {
    let allowed = |char: char| if char.is_ascii_alphanumeric() || char == '_' { char } else { '-' };
    format!("berth-{task_id}-{}", volume.chars().map(allowed).collect::<String>())
}

// === impl Volume ===

impl Volume {
    /// Returns the operation in progress, if any.
    pub fn active_operation(&self) -> Option<&Operation> {
        self.operation.as_ref().filter(|operation| operation.phase < Phase::Succeeded)
    }

    /// Returns whether the volume has data on that host's disk. A driver may keep its data elsewhere.
    pub fn is_on_disk_of(&self, host: InstanceId) -> bool {
        self.host == Some(host) && self.has_data && !matches!(self.source, Source::Driver(_))
    }

    /// Returns whether the volume is data that a restore has replaced, and that no task has used since.
    pub fn is_kept_copy(&self) -> bool {
        self.backup_interval.as_ref().is_some_and(|(_, chooser)| chooser.is_empty())
    }

    /// Returns whether a copy of the volume with version `epoch` is newer than the versions recorded for the volume and
    /// for its last operation.
    pub fn is_older_than(&self, epoch: Revision) -> bool {
        self.epoch < epoch && self.operation.as_ref().is_none_or(|operation| operation.epoch < epoch)
    }
}

// === impl Method ===

impl Method {
    pub const fn is_archive(&self) -> bool {
        matches!(self, Self::Archive)
    }

    pub const fn reads_repository(&self) -> bool {
        matches!(self, Self::Backup { .. } | Self::Recovery)
    }
}

// === impl Action ===

impl Action {
    /// Whether the action needs the feature level of backups.
    pub const fn needs_backups(&self) -> bool {
        matches!(self, Self::Begin { method, .. } if !method.is_archive())
            || matches!(self, Self::Advance(_, Step::Stop | Step::Keep(_)))
    }

    pub const fn notes_restore(&self) -> bool {
        matches!(self, Self::Advance(_, Step::NoteRestore(_)))
    }

    pub const fn falls_back(&self) -> bool {
        matches!(self, Self::Begin { method: Method::Backup { falls_back: true, .. }, .. })
    }
}

// === impl Source ===

impl Source {
    /// Returns the source of a task definition's volume, or `None` if its data does not outlive the task on the host.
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

    /// Returns the source (Docker volume or host path) of a volume in a message between agent and controller.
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

    /// Returns the Docker volume name or the host path.
    pub fn as_str(&self) -> &str {
        let (Self::Docker(text) | Self::Path(text) | Self::Driver(text)) = self;
        text
    }
}

// === impl Claim ===

impl Claim {
    /// Returns a claim on the volume `name`, or `None` if no container of `definition` mounts `source`.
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
    /// Converts the attachment to its entry in an agent's manifest.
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
    /// Returns the lower-case name of the operation, for use in messages.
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
    /// Returns the phase's name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Preparing => "PREPARING",
            Self::Stopping => "STOPPING",
            Self::Copying => "COPYING",
            Self::Verified => "VERIFIED",
            Self::CleaningUp => "CLEANING_UP",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
        }
    }
}
