//! Negotiates the Docker API version, and does so again when Docker is replaced by a version that rejects it.
//!
//! The client library negotiates a version but omits it from requests, so each Docker daemon would otherwise respond in
//! its own default version.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use axum::http::Uri;
use axum::http::uri::PathAndQuery;
use bollard::{API_DEFAULT_VERSION, BollardRequest, ClientVersion, Docker};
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
            pin(connected.map_err(to_runtime_error)?.negotiate_version().await.map_err(to_runtime_error)?);
        *self.client.lock() = Some(client.clone());
        self.rejections.store(rejections, Relaxed);
        Ok(client)
    }
}

/// Returns a client that puts the negotiated API version into every request path.
fn pin(client: Docker) -> Docker {
    let version = client.client_version();
    client.with_request_modifier(move |mut request: BollardRequest| {
        if let Some(uri) = versioned(request.uri(), version) {
            *request.uri_mut() = uri;
        }
        request
    })
}

fn versioned(uri: &Uri, version: ClientVersion) -> Option<Uri> {
    let requested = uri.path_and_query()?.as_str();
    let prefix = format!("/v{}.{}", version.major_version, version.minor_version);
    if requested.starts_with(&prefix) {
        return None;
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{prefix}{requested}")).ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_prefix_is_added_only_once() {
        let version = ClientVersion { major_version: 1, minor_version: 41 };
        let uri: Uri = "unix://2f72756e/containers/json?all=true".parse().unwrap();
        let reported = versioned(&uri, version).unwrap();
        assert_eq!(reported.to_string(), "unix://2f72756e/v1.41/containers/json?all=true");
        assert_eq!(versioned(&reported, version), None);
    }
}
