//! Negotiates the Docker API version, and does so again when Docker is replaced by a version that rejects it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bollard::{API_DEFAULT_VERSION, Docker};
use parking_lot::Mutex;

use super::error::{VERSION_REJECTIONS, to_runtime_error};
use crate::limits;
use crate::runtime::Error;

/// The client for one Docker daemon.
#[derive(Default)]
pub(super) struct Connection {
    client: Mutex<Option<Docker>>,
    /// The value of [`VERSION_REJECTIONS`] when the client's version was negotiated.
    rejections: AtomicU64,
}

// === impl Connection ===

impl Connection {
    /// Returns a client. Negotiates its version on first use, and after Docker has rejected a version.
    pub(super) async fn client(&self, endpoint: &str) -> Result<Docker, Error> {
        match self.cached() {
            Some(client) if self.rejections.load(Relaxed) == VERSION_REJECTIONS.load(Relaxed) => Ok(client),
            _ => self.negotiate(endpoint).await,
        }
    }

    /// Returns the latest client, if there is one.
    pub(super) fn cached(&self) -> Option<Docker> {
        self.client.lock().clone()
    }

    /// Replaces the client by one with the highest version that Docker and the agent both support.
    pub(super) async fn negotiate(&self, endpoint: &str) -> Result<Docker, Error> {
        let (rejections, timeout_s) = (VERSION_REJECTIONS.load(Relaxed), limits::QUERY_TIMEOUT.as_secs());
        let connected = if endpoint.starts_with("unix://") {
            Docker::connect_with_unix(endpoint, timeout_s, API_DEFAULT_VERSION)
        } else {
            Docker::connect_with_http(endpoint, timeout_s, API_DEFAULT_VERSION)
        };
        let client =
            connected.map_err(to_runtime_error)?.negotiate_version().await.map_err(to_runtime_error)?;
        *self.client.lock() = Some(client.clone());
        self.rejections.store(rejections, Relaxed);
        Ok(client)
    }
}
