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
use berth_model::servicediscovery::view::connect::PROXY;
use berth_process::clock::Clock;
use berth_process::net::{self, Protocol};
use berth_process::shutdown::Shutdown;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::address::{ADDRESS, PORT, STANDARD_PORT};
use super::id::Ids;
use super::{FILE, credentials, recall};
use crate::detour::Detour;
use crate::task_files::TaskFiles;

/// The same reserved port as the endpoint's, at another address of this host.
const DETOUR: Detour = Detour { table: "berth-standby", port: PORT };
/// How often to check whether the agent listens.
const POLL: Duration = Duration::from_millis(500);
/// AWS's SDKs retry on this status.
const UNAVAILABLE: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "berth-agent is not running\n");

/// Sends new connections for the endpoint to the standby, or to the agent again. Returns whether that worked.
pub(crate) async fn switch(is_on: bool) -> bool {
    DETOUR.set(if is_on { &[(ADDRESS, STANDARD_PORT)] } else { &[] }).await
}

/// Stands by for the agent whose endpoint is recorded in `folder`, if that one has the standard port.
pub(crate) async fn run(folder: &Path) -> Infallible {
    if let Some(known) = recall(&folder.join(FILE)).filter(|known| known.port == PORT)
        && let Some(files) = TaskFiles::open(&known.instance_id)
        && let Ok(listen) = net::bind((PROXY, PORT).into())
    {
        let (routes, scope) = (router(Ids::new(&known.key_hex), files).into(), Shutdown::new());
        // Without TLS, neither of them ends.
        let _ = tokio::join!(net::serve_as(Protocol::Http1, routes, listen, None, &scope), watch_agent());
    }
    std::future::pending().await
}

/// An agent that shuts down switches by itself. This is for one that crashes.
async fn watch_agent() {
    let mut applied = None;
    loop {
        let connected =
            timeout(POLL, TcpStream::connect((ADDRESS, PORT))).await.map(|result| result.map(drop));
        let is_down = matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused);
        if applied != Some(is_down) && switch(is_down).await {
            applied = Some(is_down);
        }
        sleep(POLL).await;
    }
}

fn router(ids: Ids, files: TaskFiles) -> Router {
    let shared = Arc::new((ids, files, Clock::system()));
    let respond = move |extract::Path(id): extract::Path<String>| async move {
        let (ids, files, clock) = &*shared;
        let saved =
            ids.credentials(&id).and_then(|task_id| credentials::load(files, task_id, clock.unix_ms()));
        saved.as_ref().map_or_else(|| UNAVAILABLE.into_response(), credentials::show)
    };
    Router::new().route("/v2/credentials/{id}", get(respond)).fallback(async || UNAVAILABLE)
}
