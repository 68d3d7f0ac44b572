//! Serves saved task credentials while the agent is not running. It is part of the resolver process, which outlives the agent.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use axum::routing::get;
use axum::{Router, extract};
use berth_process::clock::Clock;
use berth_process::net::{self, Protocol};
use berth_process::shutdown::Shutdown;
use berth_types::servicediscovery::connect_network::PROXY;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::address::{ADDRESS, PORT, STANDARD_PORT};
use super::credentials::Kind;
use super::id::IdSigner;
use super::{FILE, credentials, load_stored};
use crate::diversion::Diversion;
use crate::task_files::TaskFiles;

/// The redirect to the server that serves task credentials while the agent is down. That server listens on the task
/// endpoint's reserved port, at another address of this host.
const DIVERSION: Diversion = Diversion { table: "berth-standby", port: PORT };
/// The interval between checks that the agent is listening.
const POLL: Duration = Duration::from_millis(500);
/// The response when the standby server cannot serve a request. AWS SDKs retry on this status.
const UNAVAILABLE: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "berth-agent is not running\n");

/// Diverts new connections for the task endpoint to the standby server if `is_on`, and otherwise back to the agent.
/// Returns whether that succeeded.
pub(crate) async fn set_diverted(is_on: bool) -> bool {
    DIVERSION.set(if is_on { &[(ADDRESS, STANDARD_PORT)] } else { &[] }).await
}

/// Runs the standby credentials server for the agent whose endpoint settings are stored in `dir`. Does nothing unless
/// that agent serves the standard port, 80. Never returns.
pub(crate) async fn run(dir: &Path) -> Infallible {
    if let Some(known) = load_stored(&dir.join(FILE)).filter(|known| known.port == PORT)
        && let Some(files) = TaskFiles::open(&known.instance_id)
        && let Ok(listen) = net::bind((PROXY, PORT).into())
    {
        let (routes, scope) = (router(IdSigner::new(&known.key_hex), files).into(), Shutdown::new());
        // Neither future ever completes: the server returns only if its TLS setup fails, and it does not use TLS.
        let _ = tokio::join!(net::serve_as(Protocol::Http1, routes, listen, None, &scope), watch_agent());
    }
    std::future::pending().await
}

/// Diverts task endpoint connections to the standby credentials server while the agent is not listening. This covers
/// crashes: an agent that shuts down cleanly diverts them itself.
async fn watch_agent() {
    let mut applied = None;
    loop {
        let connected =
            timeout(POLL, TcpStream::connect((ADDRESS, PORT))).await.map(|result| result.map(drop));
        let is_down = matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused);
        if applied != Some(is_down) && set_diverted(is_down).await {
            applied = Some(is_down);
        }
        sleep(POLL).await;
    }
}

fn router(id_signer: IdSigner, files: TaskFiles) -> Router {
    let shared = Arc::new((id_signer, files, Clock::system()));
    let mut router = Router::new();
    for kind in [Kind::Default, Kind::Berth] {
        let shared = Arc::clone(&shared);
        let respond = move |extract::Path(id): extract::Path<String>| async move {
            let (id_signer, files, clock) = &*shared;
            let saved = id_signer
                .credentials(&id)
                .and_then(|task_id| credentials::load(files, task_id, kind, clock.unix_ms()));
            saved.as_ref().map_or_else(|| UNAVAILABLE.into_response(), credentials::to_response)
        };
        router = router.route(kind.route(), get(respond));
    }
    router.fallback(async || UNAVAILABLE)
}
