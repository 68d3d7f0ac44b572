//! A read-only OCI registry on a loopback port, for the duration of one pull.
//!
//! Every local process can connect, so it requires a random password that only the container runtime gets. It serves
//! one manifest and the content that the manifest refers to. `Range` is ignored, because the agent itself resumes
//! interrupted downloads from the controllers.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::entropy::Entropy;
use berth_process::net::{self, Listen as _, Protocol};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::RegistryCredentials;
use futures::TryStreamExt as _;
use http::StatusCode;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, WWW_AUTHENTICATE};
use parking_lot::Mutex;
use serde::Deserialize;
use subtle::ConstantTimeEq as _;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tonic::{Code, Status};

use super::source::Source;

const USERNAME: &str = "berth";
const DIGEST_HEADER: &str = "docker-content-digest";

/// The loopback registry for one pull. It stops listening when dropped.
pub(super) struct Endpoint {
    address: SocketAddr,
    credentials: RegistryCredentials,
    served: Arc<EndpointState>,
    _stop: DropGuard,
}

struct EndpointState {
    source: Arc<Source>,
    /// The expected `Authorization` header.
    authorization: String,
    /// The digests that may be requested, with their sizes.
    known: Mutex<BTreeMap<String, u64>>,
    was_reached: AtomicBool,
    failure: Mutex<Option<String>>,
    abort: CancellationToken,
}

/// The blobs and manifests that a manifest or an index refers to.
#[derive(Default, Deserialize)]
struct References {
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
}

// === impl Endpoint ===

impl Endpoint {
    /// Serves the image whose manifest or index has this digest.
    pub(super) fn open(
        source: Source,
        digest: &str,
        entropy: &Entropy,
        shutdown: &Shutdown,
    ) -> io::Result<Self> {
        let listen = net::bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let address = listen.local_addr()?;
        let password = format!("{:032x}", entropy.u128());
        let served = Arc::new(EndpointState {
            source: Arc::new(source),
            authorization: format!("Basic {}", STANDARD.encode(format!("{USERNAME}:{password}"))),
            known: Mutex::new(BTreeMap::from([(digest.to_owned(), 0)])),
            was_reached: AtomicBool::new(false),
            failure: Mutex::default(),
            abort: CancellationToken::new(),
        });
        let router = Router::new()
            .route("/v2/", get(async || "{}"))
            .route("/v2/image/manifests/{digest}", get(manifest))
            .route("/v2/image/blobs/{digest}", get(blob))
            .fallback(async || unknown("NAME_UNKNOWN"))
            .layer(middleware::from_fn_with_state(served.clone(), authenticate))
            .with_state(served.clone());
        let scope = shutdown.child();
        let stop = scope.token().clone().drop_guard();
        scope.clone().spawn("pull endpoint", OnError::Log, async move {
            net::serve_as(Protocol::Http1, Routes::from(router), listen, None, &scope).await
        });
        let credentials = RegistryCredentials { username: USERNAME.to_owned(), password };
        Ok(Self { address, credentials, served, _stop: stop })
    }

    /// Returns the repository name that the container runtime pulls from.
    pub(super) fn repository(&self) -> String {
        format!("{}/image", self.address)
    }

    pub(super) fn credentials(&self) -> &RegistryCredentials {
        &self.credentials
    }

    /// Returns whether the container runtime has sent a request.
    pub(super) fn was_reached(&self) -> bool {
        self.served.was_reached.load(Relaxed)
    }

    /// Returns the last error from the controllers. The container runtime's own message would only name the loopback
    /// address.
    pub(super) fn failure(&self) -> Option<String> {
        self.served.failure.lock().clone()
    }

    /// Completes when the pull can no longer succeed, so that the caller need not wait for the container runtime's
    /// retries.
    pub(super) async fn aborted(&self) {
        self.served.abort.cancelled().await;
    }
}

// === impl EndpointState ===

impl EndpointState {
    fn size(&self, digest: &str) -> Option<u64> {
        self.known.lock().get(digest).copied()
    }

    fn record_error(&self, status: &Status) {
        *self.failure.lock() = Some(status.message().to_owned());
    }

    fn fail(&self, status: &Status) {
        self.record_error(status);
        self.abort.cancel();
    }
}

async fn authenticate(State(served): State<Arc<EndpointState>>, request: Request, next: Next) -> Response {
    served.was_reached.store(true, Relaxed);
    let given = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes()).unwrap_or_default();
    let mut response = if bool::from(given.ct_eq(served.authorization.as_bytes())) {
        next.run(request).await
    } else {
        let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="berth""#)];
        (challenge, error(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "authentication required"))
            .into_response()
    };
    let version = http::HeaderValue::from_static("registry/2.0");
    response.headers_mut().insert("docker-distribution-api-version", version);
    response
}

async fn manifest(State(served): State<Arc<EndpointState>>, Path(digest): Path<String>) -> Response {
    if served.size(&digest).is_none() {
        return unknown("MANIFEST_UNKNOWN");
    }
    let manifest = match served.source.manifest(&digest).await {
        Ok(manifest) => manifest,
        // Do not abort the pull: the container runtime may tolerate a missing manifest for another platform.
        Err(status) if status.code() == Code::NotFound => {
            served.record_error(&status);
            return unknown("MANIFEST_UNKNOWN");
        }
        Err(status) => {
            served.fail(&status);
            return error(StatusCode::BAD_GATEWAY, "UNKNOWN", status.message());
        }
    };
    // Ignore parse errors, because the container runtime reports an invalid manifest itself.
    let References { config, layers, manifests } =
        serde_json::from_slice(&manifest.content).unwrap_or_default();
    let descriptors = config.into_iter().chain(layers.into_iter().chain(manifests).flatten());
    served.known.lock().extend(descriptors.map(|descriptor| (descriptor.digest, descriptor.size)));
    ([(CONTENT_TYPE, manifest.media_type)], [(DIGEST_HEADER, digest)], manifest.content).into_response()
}

/// Serves a blob. The manifest gives the blob's size, so the response headers can be sent at once, even if the
/// controller has queued the download.
async fn blob(State(served): State<Arc<EndpointState>>, Path(digest): Path<String>) -> Response {
    let Some(size) = served.size(&digest) else { return unknown("BLOB_UNKNOWN") };
    let content =
        served.source.clone().blob(digest.clone(), size).inspect_err(move |status| served.fail(status));
    let headers = [(CONTENT_TYPE, "application/octet-stream".to_owned()), (CONTENT_LENGTH, size.to_string())];
    (headers, [(DIGEST_HEADER, digest)], Body::from_stream(content)).into_response()
}

fn unknown(code: &str) -> Response {
    error(StatusCode::NOT_FOUND, code, "not part of this image")
}

fn error(status: StatusCode, code: &str, message: &str) -> Response {
    let body = serde_json::json!({ "errors": [{ "code": code, "message": message }] });
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
