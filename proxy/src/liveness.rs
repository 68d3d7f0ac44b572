//! Liveness checks that show systemd and this host's agent that the proxy is not hung.

use std::convert::Infallible;

use berth_process::presence;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::watchdog::Watchdog;

use crate::traffic::Traffic;

/// Starts the watchdog and the responder for the agent's liveness checks. Both succeed while the routing table can be
/// read and every client thread is running.
pub(crate) fn start(traffic: &Traffic, deployment: String, region: Option<String>, shutdown: &Shutdown) {
    let (traffic, token) = (traffic.clone(), shutdown.token().clone());
    let probe = move || {
        let traffic = traffic.clone();
        async move {
            drop(traffic.routes());
            traffic.threads().ping().await;
        }
    };
    let watched = probe.clone();
    Watchdog::start(shutdown).require("the routing table or a client thread", move || Box::pin(watched()));
    shutdown.spawn("liveness", OnError::Shutdown, async move {
        token.run_until_cancelled(presence::respond(&deployment, region.as_deref(), probe)).await;
        Ok::<(), Infallible>(())
    });
}
