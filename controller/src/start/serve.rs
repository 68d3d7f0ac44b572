//! The controller's listeners, its readiness check and its ready file.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use berth_process::net::{self, Listen, Protocol};
use berth_process::ops::{self, Metrics, Readiness};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::start_failure::{self, Records, Server};
use berth_process::tls;
use berth_raft::Consensus;
use tonic::service::Routes;

use super::Error;
use crate::threads::Threads;

/// Keeps the readiness check up to date. The controller is ready while there is a leader that a quorum confirms,
/// because calls would fail otherwise.
pub(super) fn follow_readiness(consensus: &Consensus, readiness: Readiness, shutdown: &Shutdown) {
    let requested = consensus.clone();
    readiness.set_probe(move || {
        let consensus = requested.clone();
        Box::pin(async move {
            let view = consensus.linearize().await.map_err(|error| error.to_string())?;
            if view.cluster_id().is_empty() { Err("the cluster is bootstrapping".to_owned()) } else { Ok(()) }
        })
    });
    let (mut leadership, token) = (consensus.leadership(), shutdown.token().clone());
    shutdown.spawn("readiness", OnError::Shutdown, async move {
        let follow = async {
            loop {
                let leader = leadership.borrow_and_update().leader.as_ref().map(|leader| leader.id);
                match leader {
                    Some(leader) => readiness.set_ready(true, format!("controller {leader} is the leader")),
                    None => readiness.set_ready(false, "there is no leader"),
                }
                if leadership.changed().await.is_err() {
                    break;
                }
            }
        };
        token.run_until_cancelled(follow).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

/// Records why the startup check waits, as the cause of a start that has failed so far.
pub(super) async fn record_wait(readiness: &Readiness) -> std::convert::Infallible {
    // The check sets a reason only if it waits. The sender is alive, so this cannot fail.
    drop(readiness.watch().changed().await);
    let records = Records::of_this_host();
    loop {
        tokio::time::sleep(start_failure::INTERVAL).await;
        records.write(Server::Controller, &readiness.current().reason);
    }
}

pub(super) fn serve_ops(listen: net::TcpListen, metrics: Metrics, readiness: Readiness, shutdown: &Shutdown) {
    let serving = shutdown.clone();
    shutdown.spawn("ops", OnError::Shutdown, async move {
        ops::serve(listen, metrics, readiness, &serving).await
    });
}

pub(super) fn serve_aws(
    listen: impl Listen,
    routes: Routes,
    certificate: Option<tls::ServerCertificate>,
    threads: &Threads,
    shutdown: &Shutdown,
) {
    let (serving, _entered) = (shutdown.clone(), threads.enter());
    shutdown.spawn("aws", OnError::Shutdown, async move {
        net::serve_with(Protocol::Http1, routes, listen, certificate, &serving).await
    });
}

pub(super) fn local_address(listen: &impl Listen, flag: &str) -> Result<String, Error> {
    let address = listen.local_addr().map_err(|source| listen_error(flag, source))?;
    Ok(address.to_string())
}

/// Returns the address at which clients reach a listener. A wildcard IP is replaced with the controller's advertised
/// host.
pub(super) fn advertised_address(listened: &str, advertised: &str) -> String {
    match (listened.parse::<SocketAddr>(), advertised.rsplit_once(':')) {
        (Ok(at), Some((host, _))) if at.ip().is_unspecified() => format!("{host}:{}", at.port()),
        _ => listened.to_owned(),
    }
}

pub(super) fn listen_error(address: impl ToString, source: io::Error) -> Error {
    Error::Listen { address: address.to_string(), source }
}

/// Writes the controller's addresses to the ready file, atomically.
pub(super) fn write_ready_file(path: Option<&Path>, addresses: &serde_json::Value) -> Result<(), Error> {
    let Some(path) = path else { return Ok(()) };
    let failed = |source| Error::ReadyFile { path: path.to_owned(), source };
    let draft = path.with_extension("tmp");
    std::fs::write(&draft, addresses.to_string()).map_err(failed)?;
    std::fs::rename(&draft, path).map_err(failed)
}
