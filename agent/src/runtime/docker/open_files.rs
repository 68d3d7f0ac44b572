//! The `nofile` limit of containers whose definition sets none.
//!
//! Containers inherit containerd's limits. Before containerd 2 its soft limit equalled its hard limit; now it is 1,024.
//! The agent sets both to containerd's hard limit, which lowers nothing. A `default-ulimits` in Docker's settings wins.

use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, ResourcesUlimits};
use bollard::query_parameters::{CreateContainerOptions, RemoveContainerOptions};
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::sync::OnceCell;

use super::error::{is_status, to_runtime_error};
use crate::runtime::{ContainerSpec, Error};

const NOFILE: &str = "nofile";
/// The minor API version from which Docker names containerd's socket. Older versions do not run on containerd 2.
const API_MINOR: usize = 46;

/// Finds the limit once for each run of Docker.
pub(super) struct OpenFiles {
    /// The name of the container that shows Docker's defaults. It is never started.
    sample: String,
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
        Self { sample: format!("berth-limits-{instance_id}"), limit: Mutex::default() }
    }

    pub(super) fn forget(&self) {
        *self.limit.lock() = Arc::default();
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
        Ok(if self.has_default(client, image).await? { None } else { Some(limit) })
    }

    /// Returns whether Docker is configured with a default. Its API shows that only in a container's description.
    async fn has_default(&self, client: &Client, image: &str) -> Result<bool, Error> {
        // An interrupted attempt may have left the container behind.
        self.remove_sample(client).await?;
        let options = CreateContainerOptions { name: Some(self.sample.clone()), ..Default::default() };
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(vec!["true".to_owned()]),
            network_disabled: Some(true),
            ..Default::default()
        };
        client.create_container(Some(options), body).await.map_err(to_runtime_error)?;
        let described = client.inspect_container(&self.sample, None).await.map_err(to_runtime_error)?;
        let ulimits = described.host_config.and_then(|host| host.ulimits).unwrap_or_default();
        self.remove_sample(client).await?;
        Ok(ulimits.iter().any(|limit| limit.name.as_deref() == Some(NOFILE)))
    }

    async fn remove_sample(&self, client: &Client) -> Result<(), Error> {
        let options = RemoveContainerOptions { v: true, ..Default::default() };
        match client.remove_container(&self.sample, Some(options)).await {
            Err(error) if !is_status(&error, 404) => Err(to_runtime_error(error)),
            _ => Ok(()),
        }
    }
}

/// Returns the hard limit of the process that listens on a socket, if the agent can see that process.
async fn hard_limit(socket: &str) -> Option<i64> {
    let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
    let limits = tokio::fs::read_to_string(format!("/proc/{pid}/limits")).await.ok()?;
    let row = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    row.split_whitespace().nth(1)?.parse().ok()
}
