//! The `nofile` limit of containers whose definition sets none.
//!
//! Containers inherit containerd's limits. Before containerd 2 its soft limit equalled its hard limit; now it is 1,024.
//! The agent sets both to containerd's hard limit, which lowers nothing. A `default-ulimits` in Docker's settings wins.

use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, ResourcesUlimits};
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::sync::OnceCell;

use super::defaults::Defaults;
use super::error::to_runtime_error;
use crate::runtime::{ContainerSpec, Error};

const NOFILE: &str = "nofile";
/// The minor API version from which Docker names containerd's socket. Older versions do not run on containerd 2.
const API_MINOR: usize = 46;

/// Finds the limit once for each run of Docker.
pub(super) struct OpenFiles {
    pub(super) defaults: Defaults,
    limit: Mutex<Arc<OnceCell<Option<i64>>>>,
}

/// Sets the limit that [`OpenFiles::default_limit`] returned.
pub(super) fn apply(limit: Option<i64>, body: &mut ContainerCreateBody) {
    if limit.is_some() {
        let ulimits = body.host_config.get_or_insert_default().ulimits.get_or_insert_default();
        ulimits.push(ResourcesUlimits { name: Some(NOFILE.to_owned()), soft: limit, hard: limit });
    }
}

// === impl OpenFiles ===

impl OpenFiles {
    pub(super) fn new(instance_id: &str) -> Self {
        Self { defaults: Defaults::new(instance_id), limit: Mutex::default() }
    }

    pub(super) fn forget(&self) {
        *self.limit.lock() = Arc::default();
        self.defaults.forget();
    }

    /// Returns the limit to set for a container. `None` leaves it to the definition or to Docker.
    pub(super) async fn default_limit(
        &self,
        client: &Client,
        container_spec: &ContainerSpec,
        is_local: bool,
    ) -> Result<Option<i64>, Error> {
        let has_own =
            container_spec.definition.ulimits.iter().any(|limit| limit.name() == ecs::UlimitName::Nofile);
        if has_own || !is_local || client.client_version().minor_version < API_MINOR {
            return Ok(None);
        }
        let cell = self.limit.lock().clone();
        let image = container_spec.definition.image();
        match cell.get_or_try_init(|| self.find(client, image)).await {
            Ok(limit) => Ok(*limit),
            Err(error @ Error::Unavailable(_)) => Err(error),
            // The container's own creation reports what is wrong with its image. The next container tries again.
            Err(_) => Ok(None),
        }
    }

    async fn find(&self, client: &Client, image: &str) -> Result<Option<i64>, Error> {
        let about = client.info().await.map_err(to_runtime_error)?;
        let Some(socket) = about.containerd.and_then(|containerd| containerd.address) else {
            return Ok(None);
        };
        let Some(limit) = hard_limit(&socket).await else { return Ok(None) };
        let ulimits = self.defaults.get(client, image).await?.ulimits.unwrap_or_default();
        Ok(ulimits.iter().all(|limit| limit.name.as_deref() != Some(NOFILE)).then_some(limit))
    }
}

/// Returns the hard limit of the process that listens on a socket, if the agent can see that process.
async fn hard_limit(socket: &str) -> Option<i64> {
    let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
    let limits = tokio::fs::read_to_string(format!("/proc/{pid}/limits")).await.ok()?;
    let row = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    row.split_whitespace().nth(1)?.parse().ok()
}
