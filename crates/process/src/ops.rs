//! The plain HTTP endpoints for operators: `/metrics`, `/healthz` and `/readyz`.
//!
//! They expose no secrets and require no credentials, and listen on loopback by default. `/healthz` reports only that
//! the process is running, because restarting it when a dependency is down would make things worse. `/readyz` reports
//! whether the process should be sent work.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::net::{BoxedIo, Listen, TcpListen};
use crate::shutdown::Shutdown;

/// Whether the process is ready to receive work, and why. Clones share the value.
#[derive(Clone)]
pub struct Readiness {
    state: Arc<watch::Sender<Ready>>,
    probe: Arc<OnceLock<Box<Probe>>>,
}

/// A check of whether the process could serve a request right now. The error is the reason why it could not.
type Probe = dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync;

/// The metrics registry of a process, which is unset during startup. Clones share the registry.
#[derive(Clone, Default)]
pub struct Metrics(Arc<OnceLock<Registry>>);

/// The value of a [`Readiness`] at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ready {
    /// Whether the process should be sent work.
    pub ready: bool,
    /// A human-readable explanation of `ready`.
    pub reason: String,
}

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The delay after a failed accept (for example, out of file descriptors). Retrying immediately would busy-loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time limit of a readiness probe. Clients of `/readyz` rarely wait much longer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a running scrape may continue after shutdown begins.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Serves `metrics` and the state of `readiness` on `listen` until `shutdown`.
pub async fn serve(
    listen: TcpListen,
    metrics: impl Into<Metrics>,
    readiness: Readiness,
    shutdown: &Shutdown,
) -> io::Result<()> {
    serve_boxed(listen, router(metrics.into(), readiness), shutdown.token().clone()).await
}

/// Like [`serve`], with further `routes` of this kind of process.
pub async fn serve_with(
    listen: TcpListen,
    metrics: impl Into<Metrics>,
    readiness: Readiness,
    routes: Router,
    shutdown: &Shutdown,
) -> io::Result<()> {
    serve_boxed(listen, router(metrics.into(), readiness).merge(routes), shutdown.token().clone()).await
}

/// Returns the server as a boxed future, so that the HTTP server code is compiled once in this crate, not in every
/// calling crate.
fn serve_boxed(
    listen: TcpListen,
    router: Router,
    token: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    let stopping = token.clone();
    let server =
        axum::serve(Accept(listen), router).with_graceful_shutdown(async move { stopping.cancelled().await });
    Box::pin(async move {
        tokio::select! {
            biased;
            // Not cancel-safe, which is fine: dropping the server closes whatever is still open after the grace period.
            served = server.into_future() => served,
            // Cancel-safe: the token stays cancelled.
            () = async { token.cancelled().await; tokio::time::sleep(SHUTDOWN_GRACE).await } => Ok(()),
        }
    })
}

fn router(served: Metrics, readiness: Readiness) -> Router {
    Router::new()
        .route("/metrics", get(metrics).with_state(served))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready).with_state(readiness))
}

async fn metrics(State(metrics): State<Metrics>) -> Response {
    let Some(registry) = metrics.0.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "starting\n").into_response();
    };
    let mut text = String::new();
    match prometheus_client::encoding::text::encode(&mut text, registry) {
        Ok(()) => ([(header::CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(error) => {
            warn!(%error, "cannot encode the metrics");
            (StatusCode::INTERNAL_SERVER_ERROR, "cannot encode the metrics\n").into_response()
        }
    }
}

async fn ready(State(readiness): State<Readiness>) -> (StatusCode, String) {
    let Ready { ready, reason } = readiness.check().await;
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{reason}\n"))
}

// === impl Readiness ===

impl Readiness {
    /// Creates a [`Readiness`] that starts as not ready.
    #[expect(clippy::new_without_default, reason = "callers should create the not-ready state explicitly")]
    pub fn new() -> Self {
        let said = watch::Sender::new(Ready { ready: false, reason: "starting".to_owned() });
        Self { state: Arc::new(said), probe: Arc::default() }
    }

    /// Sets a probe that `/readyz` runs before it reports the process as ready.
    pub fn set_probe(
        &self,
        probe: impl Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync + 'static,
    ) {
        // If a probe is already set, it is not replaced.
        drop(self.probe.set(Box::new(probe)));
    }

    /// Returns the current readiness. If the process is marked as ready, first runs the readiness probe, and returns
    /// not ready if the probe fails or times out.
    async fn check(&self) -> Ready {
        let said = self.current();
        let Some(probe) = self.probe.get().filter(|_| said.ready) else { return said };
        match tokio::time::timeout(PROBE_TIMEOUT, probe()).await {
            Ok(Ok(())) => said,
            Ok(Err(reason)) => Ready { ready: false, reason },
            Err(_elapsed) => Ready { ready: false, reason: "no response within a second".to_owned() },
        }
    }

    /// Sets whether the process should be sent work, and the reason.
    pub fn set_ready(&self, ready: bool, reason: impl Into<String>) {
        let now = Ready { ready, reason: reason.into() };
        self.state.send_if_modified(|current| {
            let changed = *current != now;
            *current = now;
            changed
        });
    }

    /// Returns the readiness that was last set, without running the probe.
    pub fn current(&self) -> Ready {
        self.state.borrow().clone()
    }

    /// Subscribes to changes of the readiness.
    pub fn watch(&self) -> watch::Receiver<Ready> {
        self.state.subscribe()
    }
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Readiness").field(&self.current()).finish()
    }
}

// === impl Metrics ===

impl Metrics {
    /// Sets the registry that `/metrics` serves.
    pub fn set(&self, registry: Registry) {
        // If a registry is already set, it is not replaced.
        drop(self.0.set(registry));
    }
}

impl From<Registry> for Metrics {
    fn from(registry: Registry) -> Self {
        let metrics = Self::default();
        metrics.set(registry);
        metrics
    }
}

/// Adapts [`TcpListen`] to axum's listener trait, whose `accept` cannot fail.
struct Accept(TcpListen);

// === impl Accept ===

impl axum::serve::Listener for Accept {
    type Io = BoxedIo;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoxedIo, SocketAddr) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => warn!(%error, "cannot accept a connection"),
            }
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::net::bind;
    use crate::shutdown::{OnError, Shutdown};

    const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

    fn start(shutdown: &Shutdown, readiness: &Readiness) -> SocketAddr {
        let listen = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listen.local_addr().unwrap();
        let mut registry = Registry::default();
        let counter = Counter::<u64>::default();
        counter.inc_by(3);
        registry.register("berth_rounds", "Rounds of planning", counter);
        let (scope, readiness) = (shutdown.clone(), readiness.clone());
        shutdown.spawn(
            "ops",
            OnError::Shutdown,
            async move { serve(listen, registry, readiness, &scope).await },
        );
        address
    }

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: berth\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn readyz_follows_set_ready_and_healthz_does_not() {
        let (shutdown, readiness) = (Shutdown::new(), Readiness::new());
        let address = start(&shutdown, &readiness);
        let response = get(address, "/readyz").await;
        assert!(response.starts_with("HTTP/1.1 503 ") && response.ends_with("starting\n"), "{response}");
        readiness.set_ready(true, "following the leader");
        let response = get(address, "/readyz").await;
        assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("following the leader\n"));
        readiness.set_ready(false, "no leader");
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 503 "));
        assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200 "));
        readiness.set_ready(true, "following the leader");
        readiness.set_probe(|| Box::pin(async { Err("the leader is not responding".to_owned()) }));
        let response = get(address, "/readyz").await;
        assert!(
            response.starts_with("HTTP/1.1 503 ") && response.ends_with("the leader is not responding\n")
        );
        shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
    }

    #[tokio::test]
    async fn metrics_are_open_metrics_text() {
        let shutdown = Shutdown::new();
        let address = start(&shutdown, &Readiness::new());
        let response = get(address, "/metrics").await;
        assert!(response.contains(&format!("content-type: {OPEN_METRICS}")), "{response}");
        assert!(response.contains("\nberth_rounds_total 3\n") && response.ends_with("# EOF\n"), "{response}");
        shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
    }

    #[tokio::test]
    async fn an_idle_connection_does_not_delay_shutdown() {
        let shutdown = Shutdown::new();
        let address = start(&shutdown, &Readiness::new());
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(b"GET /hea").await.unwrap();
        assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200 "));
        shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
    }

    #[test]
    fn readiness_notifies_watchers_only_of_changes() {
        let readiness = Readiness::new();
        let mut watch = readiness.watch();
        readiness.set_ready(false, "starting");
        assert!(!watch.has_changed().unwrap());
        readiness.set_ready(true, "serving");
        assert!(watch.has_changed().unwrap());
        assert_eq!(*watch.borrow_and_update(), Ready { ready: true, reason: "serving".to_owned() });
    }
}
