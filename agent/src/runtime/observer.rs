//! What the container runtime tells Runtime Monitoring: which containers it starts, and which commands it runs in them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use async_trait::async_trait;
use tokio::sync::watch;

use super::Mount;

/// What a container was created with, which decides what is normal for it.
#[derive(Clone, Default)]
pub struct Profile {
    pub runtime_id: String,
    pub labels: BTreeMap<String, String>,
    pub image: String,
    pub is_privileged: bool,
    pub added_capabilities: Vec<String>,
    /// The program and arguments of the health check. Empty if there is none.
    pub health_check: Vec<String>,
    /// The mounts whose source is a path on the host.
    pub mounts: Vec<Mount>,
    /// The directories of the root file system, the writable one first. Empty if the runtime does not name them.
    pub layers: Vec<PathBuf>,
    /// The main process, if the container is running.
    pub pid: Option<u32>,
    /// When the container was last started.
    pub started_at_ms: Option<i64>,
}

/// For whom a command runs. Empty if it is for Berth itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub principal: String,
    pub session_id: String,
}

/// What is known about the process of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecProcess {
    Unknown,
    Started { pid: u32 },
    Failed,
}

/// Is told about processes before they exist.
#[async_trait]
pub trait Observer: Send + Sync {
    /// Returns whether it wants profiles and process ids, which cost further calls to the runtime.
    fn is_active(&self) -> bool;
    /// Called before a container starts. It cannot prevent that, and returns within a bounded time.
    async fn before_start(&self, profile: Profile);
    /// Called before a command starts. The runtime drops the sender once it has said all that it knows.
    fn before_exec(&self, runtime_id: &str, caller: &Caller) -> watch::Sender<ExecProcess>;
}
