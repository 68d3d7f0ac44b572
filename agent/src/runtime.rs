//! The interface between the agent and a container runtime, in ECS's terms.
//!
//! Operations are idempotent: an agent that lost a response repeats the call and gets the same outcome. A runtime lists
//! and changes only containers that have the label of its own instance.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use berth_proto::agent::v1::{ImageAvailability, RegistryCredentials};
use berth_proto::ecs::v1 as ecs;
use berth_types::core::mask::Mask;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::step::Health;
use bytes::Bytes;
use futures::stream::BoxStream;
use tokio_util::sync::CancellationToken;

pub use crate::disk::DiskUsage;
pub use backlog::{Backlog, UnreadBytes};

pub mod access;
mod backlog;
pub(crate) mod denial;
pub mod docker;
pub mod image_name;
pub(crate) mod interfaces;
pub mod label;
pub mod observer;
pub mod progress;
pub(crate) mod secret_names;
pub mod sim;
pub(crate) mod size;

/// An error from the container runtime.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// The outcome of the operation is unknown, and it should be retried.
    #[error("the container runtime is not responding: {0}")]
    Unavailable(String),
    /// There is no such container, image or volume.
    #[error("{0}")]
    NotFound(String),
    /// A host port that the container needs is still taken; another container may be about to release it.
    #[error("{0}")]
    PortTaken(String),
    /// The runtime rejected the operation.
    #[error("{0}")]
    Rejected(String),
}

/// The resources and capabilities of a host and its container runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// The number of CPU cores.
    pub cpus: u32,
    pub memory_mib: u64,
    /// The size in MiB of the disk that holds images and containers, if it is known.
    pub disk_mib: Option<u64>,
    /// The operating system, as ECS spells it: `linux` or `windows`.
    pub os_type: String,
    /// The CPU architecture, as ECS spells it: `x86_64` or `arm64`.
    pub cpu_architecture: String,
    /// Version of the runtime.
    pub version: String,
    /// The log drivers that containers can use.
    pub log_drivers: Vec<String>,
    /// The drivers that volumes can use.
    pub volume_drivers: Vec<String>,
    /// The container runtime's capabilities other than log drivers, as names of instance attributes.
    pub capabilities: Vec<String>,
    /// Whether containers outlive a restart of the runtime, if it says so.
    pub live_restore: Option<bool>,
}

/// An image on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The runtime's id of the image.
    pub id: String,
    /// The `sha256:…` digest of the image's manifest in the registry. Empty if the image was never in a registry.
    pub digest: String,
    /// Whether the image was pulled from the built-in registry.
    pub is_builtin: bool,
    /// Whether the image is known to have a HEALTHCHECK.
    pub has_health_check: bool,
    /// The image's architecture, if it is not this host's.
    pub foreign_architecture: Option<&'static str>,
}

/// A directory or volume that is mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// A path on the host, or the name of a volume.
    pub source: String,
    /// The mount point inside the container.
    pub container_path: String,
    pub read_only: bool,
}

/// A volume that a task needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The volume's name, which is unique on the host.
    pub name: String,
    /// Labels that identify the volume later. A volume with a task's label is removed with that task.
    pub labels: BTreeMap<String, String>,
    /// The volume driver. If empty, the runtime's default driver is used.
    pub driver: String,
    /// Options for the volume driver.
    pub options: BTreeMap<String, String>,
    /// Whether the volume is provisioned externally. If so, a missing volume is an error and is not created.
    pub must_exist: bool,
}

/// The resource limits that all containers of a task share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskLimits {
    pub memory_mib: Option<u32>,
    /// The CPU limit, in ECS CPU units.
    pub cpu_units: Option<u32>,
    /// The task's relative CPU weight under contention, already clamped to the runtime's range.
    pub cpu_shares: i64,
}

/// The parameters for creating one container. Settings that come unchanged from the task definition are read from
/// `definition`.
#[derive(Clone, Default)]
pub struct ContainerSpec {
    /// The container's name, which is unique on the host.
    pub name: String,
    /// Berth's labels ([`label`]) and the labels from the container definition.
    pub labels: BTreeMap<String, String>,
    /// The container definition, with overrides applied.
    pub definition: ecs::ContainerDefinition,
    /// The container's network mode. Never [`ecs::NetworkMode::Unspecified`].
    pub network_mode: ecs::NetworkMode,
    /// The container whose namespaces this container joins: the network namespace in `awsvpc` mode, and the process and
    /// IPC namespaces if `pid_mode` and `ipc_mode` say so.
    pub namespaces_of: Option<String>,
    /// The gVisor sandbox to run the container in, identified by the runtime id of the sandbox's first container. An
    /// empty string creates a new sandbox.
    pub sandbox: Option<String>,
    /// The process namespace that the container uses.
    pub pid_mode: ecs::PidMode,
    /// The IPC namespace that the container uses.
    pub ipc_mode: ecs::IpcMode,
    /// The name of the cgroup that enforces the task-level limits on this container, as returned by
    /// [`Runtime::create_task_cgroup`].
    pub limited_by: Option<String>,
    /// CPU shares, already clamped to the runtime's range.
    pub cpu_shares: i64,
    /// The container's CPU limit, if the task has one.
    pub cpu_limit_units: Option<u32>,
    /// The container's hard memory limit.
    pub memory_limit_mib: Option<u32>,
    /// The size limit of the container's writable layer, if the runtime can enforce one.
    pub disk_limit_mib: Option<u32>,
    /// The GPUs that are reserved for the container.
    pub gpu_ids: Vec<String>,
    /// Links to other containers as `NAME:ALIAS`, where `NAME` is the container's unique name on the host.
    pub links: Vec<String>,
    /// Containers whose volumes are also mounted into this container, by their unique names on the host.
    pub volumes_from: Vec<String>,
    /// The host directories and volumes to mount.
    pub mounts: Vec<Mount>,
    /// Host ports that must not be chosen for the container's port ranges, because other containers use them or may do
    /// so later.
    pub taken_ports: Arc<Requirements>,
    /// Files that the agent created on the host for the container. They must exist whenever it starts.
    pub files: Vec<Mount>,
    /// The time between SIGTERM and SIGKILL.
    pub stop_timeout: Duration,
}

/// The lifecycle state of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The container has never been started.
    Created,
    Running,
    Exited,
}

/// The state of a container, as the runtime reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub runtime_id: String,
    pub labels: BTreeMap<String, String>,
    pub status: Status,
    /// The exit code, once the container has exited.
    pub exit_code: Option<i32>,
    /// Whether the container was killed for exceeding its memory limit.
    pub out_of_memory: bool,
    /// Set if [`Runtime::evict_leaks`] has killed the container since its last start.
    pub eviction: Option<crate::reserve::Eviction>,
    /// The result of the container's health check.
    pub health: Health,
    /// When the container was last started.
    pub started_at_ms: Option<i64>,
    /// When the container last exited.
    pub finished_at_ms: Option<i64>,
    /// The host ports that are mapped to the container.
    pub network_bindings: Vec<ecs::NetworkBinding>,
    /// The id of the container's main process, while it runs on this host.
    pub pid: Option<u32>,
}

/// Details of a container that only the runtime knows, for metadata requests from inside the task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The container's name on the host.
    pub name: String,
    /// The runtime's id of the container's image.
    pub image_id: String,
    pub labels: BTreeMap<String, String>,
    /// The creation time, in RFC 3339 format.
    pub created_at: String,
    /// The sources of the container's mounts, keyed by their path inside the container.
    pub mounts: BTreeMap<String, String>,
    /// The container's networks, keyed by network mode.
    pub networks: BTreeMap<String, Network>,
    /// The result of the latest health check.
    pub health: Option<HealthDetails>,
}

/// The addresses of a container in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    pub ipv4: Vec<String>,
    pub ipv6: Vec<String>,
    /// The MAC address of the container's interface.
    pub mac: String,
}

/// The result of a container's latest health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthDetails {
    /// The time of the result, in RFC 3339 format.
    pub since: Option<String>,
    /// The exit code of the health check command.
    pub exit_code: Option<i64>,
    /// The output of the health check command.
    pub output: Option<String>,
}

/// A container in a listing. It has fewer fields than [`Container`], and is cheaper to get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedContainer {
    pub runtime_id: String,
    pub labels: BTreeMap<String, String>,
    pub status: Status,
}

/// A running container with writable mounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writer {
    pub runtime_id: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Whether this instance created it.
    pub is_own: bool,
    pub is_paused: bool,
    /// The names of its volumes, and the host paths of its bind mounts.
    pub sources: Vec<String>,
}

/// A runtime event about a container of this instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Events may have been missed, so the state of all containers must be compared with the runtime's.
    Resync,
    /// A container exited.
    Exited {
        runtime_id: String,
        exit_code: i32,
        /// The time of the exit.
        at_ms: i64,
    },
    /// A container's health status changed.
    Health {
        runtime_id: String,
        /// The new health status.
        health: Health,
    },
}

/// Selects the part of a container's log to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Whether to keep streaming new output.
    pub follow: bool,
    /// The number of lines to read from the end, or `None` for all lines.
    pub tail: Option<u32>,
    /// Skips records older than this time, in nanoseconds since 1970.
    pub since_ns: Option<i64>,
}

/// A chunk of a container's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// Whether the record was written to standard error.
    pub is_stderr: bool,
    /// When the record was written, in nanoseconds since 1970.
    pub at_ns: i64,
    pub bytes: Bytes,
    /// Whether log data before this record was discarded without being read.
    pub is_after_gap: bool,
}

/// A container runtime, which runs the containers of one instance.
#[async_trait]
pub trait Runtime: access::ContainerAccess + Send + Sync + 'static {
    /// Returns whether containers are only simulated. If so, the resources that they would be given need not exist.
    fn is_simulated(&self) -> bool {
        false
    }
    /// Checks the runtime's health with a cheap request that reads its container table. A ping is not enough, because a
    /// deadlocked Docker still responds to it.
    async fn probe(&self) -> Result<(), Error> {
        self.list().await.map(drop)
    }
    /// Returns the host as the latest [`Self::probe`] found it, without its disk. `None` if it cannot change.
    fn observed_host(&self) -> Option<Host> {
        None
    }
    /// Returns whether the runtime is stalled: a call to create, start or stop a container is overdue, and no container
    /// has started since.
    fn is_stalled(&self) -> bool {
        false
    }
    /// Returns the secret values that a container was created with.
    async fn secrets(&self, _runtime_id: &str) -> Result<Mask, Error> {
        Ok(Mask::default())
    }
    /// Returns the host's resources and the runtime's capabilities.
    async fn host(&self) -> Result<Host, Error>;
    /// Returns the image, or `None` if it is not on the host.
    async fn image(&self, reference: &str) -> Result<Option<Image>, Error>;
    /// Returns the bytes that each image takes on disk, by id. A shared layer counts for each of its images.
    async fn image_sizes(&self) -> Result<BTreeMap<String, u64>, Error>;
    /// Asks an image's registry whether [`Self::pull`] would succeed with these credentials. It downloads no layer.
    async fn check_registry(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<ImageAvailability, Error>;
    /// Returns whether a registry accepts a login, which is not stored.
    async fn check_login(
        &self,
        registry: &str,
        credentials: &RegistryCredentials,
    ) -> Result<ImageAvailability, Error>;
    /// Pulls an image with the given registry credentials, and reports to `progress` while it does.
    async fn pull(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        progress: &progress::PullProgress,
    ) -> Result<(), Error>;
    /// Pulls `from`, a digest reference at the agent's loopback registry. Afterwards the image's only name is `name`.
    async fn pull_as(
        &self,
        from: &str,
        credentials: &RegistryCredentials,
        name: &str,
        progress: &progress::PullProgress,
    ) -> Result<(), Error>;
    /// Gives an image another name.
    async fn tag(&self, image: &str, name: &str) -> Result<(), Error>;
    /// Creates an image from the files in a tar archive, with `program` as the binary to run.
    async fn import(&self, reference: &str, archive: Vec<u8>, program: &str) -> Result<(), Error>;
    /// Removes an image. Returns false, and keeps the image, if a container uses it.
    async fn remove_image(&self, reference: &str) -> Result<bool, Error>;
    /// Creates a volume if it does not exist. Returns an error instead if the volume is missing and has `must_exist`
    /// set.
    async fn create_volume(&self, volume: &Volume) -> Result<(), Error>;
    /// Whether a volume exists.
    async fn has_volume(&self, _name: &str) -> Result<bool, Error> {
        Ok(true)
    }
    /// Lists the running containers with writable mounts, also those that this instance did not create.
    async fn writers(&self) -> Result<Vec<Writer>, Error> {
        Ok(Vec::new())
    }
    /// Returns the task-scoped volumes of this instance, as a map from volume name to task id.
    async fn task_volumes(&self) -> Result<BTreeMap<String, String>, Error>;
    /// Removes a volume, unless a container uses it.
    async fn remove_volume(&self, name: &str) -> Result<(), Error>;
    /// Creates the cgroup that enforces a task's limits on all its containers together, and returns its name for
    /// [`ContainerSpec::limited_by`]. Idempotent. Returns `None` if the runtime cannot enforce such limits.
    async fn create_task_cgroup(&self, _task_id: &str, _limits: TaskLimits) -> Result<Option<String>, Error> {
        Ok(None)
    }
    /// Returns the ids of this instance's tasks that have task-level limits.
    async fn tasks_with_cgroups(&self) -> Vec<String> {
        Vec::new()
    }
    /// Removes a task's cgroup, unless one of the task's processes is still running.
    async fn remove_task_cgroup(&self, _task_id: &str) -> Result<(), Error> {
        Ok(())
    }
    /// Creates a container and returns its id. If an earlier attempt already created it, returns that container's id.
    async fn create(&self, launch: &ContainerSpec) -> Result<String, Error>;
    /// Starts a container. Succeeds if it is already running.
    async fn start(&self, runtime_id: &str) -> Result<(), Error>;
    /// Signals a container to stop, kills it after the timeout, and waits until it has exited. `None` uses the
    /// container's own stop timeout.
    async fn stop(&self, runtime_id: &str, timeout: Option<Duration>) -> Result<(), Error>;
    /// Sends SIGKILL to a container, without its stop signal.
    async fn kill(&self, runtime_id: &str) -> Result<(), Error>;
    /// Pauses a running container. Succeeds if it is already paused.
    async fn pause(&self, _runtime_id: &str) -> Result<(), Error> {
        Err(Error::Rejected("this runtime cannot pause containers".to_owned()))
    }
    /// Resumes a paused container. Succeeds if it is not paused.
    async fn resume(&self, _runtime_id: &str) -> Result<(), Error> {
        Ok(())
    }
    /// Removes a container that is not running. Succeeds if it does not exist.
    async fn remove(&self, runtime_id: &str) -> Result<(), Error>;
    /// Returns the state of a container, or `None` if this instance has no container with this id.
    async fn inspect(&self, runtime_id: &str) -> Result<Option<Container>, Error>;
    /// Returns whether the runtime reports that a container ran out of memory when it exited. The report can arrive
    /// after the exit.
    async fn reports_out_of_memory(&self, _runtime_id: &str, _exited_at_ms: i64) -> bool {
        false
    }
    /// Keeps killing the containers that would exhaust the host's memory. Returns if the host is not protected.
    async fn evict_leaks(&self, _tasks: &dyn crate::reserve::Reservations) {}
    /// Measures the memory of a protected host that tasks could not have, even if none ran.
    fn system_memory_mib(&self) -> Option<u32> {
        None
    }
    /// Lists all containers of this instance.
    async fn list(&self) -> Result<Vec<ListedContainer>, Error>;
    /// Returns an endless stream of future container events. Only one reader may consume events at a time.
    fn events(&self) -> BoxStream<'static, Event>;
    /// Streams the log of a container.
    fn logs(&self, runtime_id: &str, options: LogOptions) -> BoxStream<'static, Result<LogRecord, Error>>;
    /// Streams a container's log as it is written, starting at `since_ns` (nanoseconds since 1970), for a reader that
    /// must keep up. The stream ends once `ended` is cancelled and everything has been read. If it ends earlier, the
    /// caller must follow the log again. `backlog` reports the unread amount, if the runtime can measure it.
    fn follow_log(
        &self,
        runtime_id: &str,
        since_ns: Option<i64>,
        _ended: CancellationToken,
        backlog: Backlog,
    ) -> BoxStream<'static, Result<LogRecord, Error>> {
        backlog.set_probe(|| None);
        self.logs(runtime_id, LogOptions { follow: true, tail: None, since_ns })
    }
    /// Returns further details of a container of this instance, or `None` if there is no container with this id.
    async fn describe(&self, runtime_id: &str) -> Result<Option<Details>, Error>;
    /// Returns a container's current resource usage in Docker's stats format, or `None` if it is not running.
    async fn stats(&self, runtime_id: &str) -> Result<Option<serde_json::Value>, Error>;
    /// Returns the size in bytes of a container's writable layer, or `None` if it is unknown. This is slow, because it
    /// examines every file.
    async fn writable_layer_bytes(&self, _runtime_id: &str) -> Result<Option<u64>, Error> {
        Ok(None)
    }
    /// Returns how full the runtime's disk is, or `None` if that is unknown.
    async fn disk_usage(&self) -> Option<DiskUsage>;
    /// Returns the directories on this host in which the runtime stores its data. Empty if they are unknown.
    async fn data_directories(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}

// === impl ContainerSpec ===

impl fmt::Debug for ContainerSpec {
    /// Prints only the name, because the container's environment may contain secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Launch").field("name", &self.name).finish_non_exhaustive()
    }
}
