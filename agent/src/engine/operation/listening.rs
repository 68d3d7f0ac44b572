//! Waits until a task listens on its service ports, to which other tasks connect by name.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use berth_process::backoff::exponential;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::{Operator, Outcome};
use crate::listening;
use crate::runtime::Status;
use crate::task::Task;

/// How long to wait for a task to listen on its service ports. After that it is reported as running anyway, because its
/// definition may have the wrong port.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(120);
/// The initial and the maximum interval between checks of a task's ports.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

// === impl Operator ===

impl Operator {
    /// Returns an operation that completes when the task listens on all its service ports, or the wait times out.
    pub(crate) fn await_ports(self: &Arc<Self>, task: &Task) -> BoxFuture<'static, Outcome> {
        let operator = Arc::clone(self);
        let id = task.desired().id.clone();
        let ports = task.desired().awaited_ports.clone();
        let address = task.address();
        let containers: Vec<String> =
            task.containers().iter().filter_map(|container| container.runtime_id.clone()).collect();

        async move {
            let begun = Instant::now();
            let mut checks = 0;
            while begun.elapsed() < LISTEN_TIMEOUT {
                let is_listening = match address {
                    // Never connect to a simulated task's address, which may belong to a real machine.
                    _ if operator.runtime.is_simulated() => true,
                    Some(address) => all_accept_connections(address, &ports).await,
                    None => operator.all_listen(&containers, &ports).await,
                };
                if is_listening {
                    return Outcome::Listening(id);
                }
                sleep(exponential(INITIAL_POLL_INTERVAL, MAX_POLL_INTERVAL, checks)).await;
                checks += 1;
            }

            tracing::info!(
                task = id,
                ?ports,
                "the task is not listening on its service ports; reporting it as running anyway"
            );
            Outcome::Listening(id)
        }
        .boxed()
    }

    /// Returns whether every port has a listener in one of the running containers. Also returns true if no container is
    /// running, because there is nothing left to wait for.
    async fn all_listen(&self, containers: &[String], ports: &[u16]) -> bool {
        let mut open = Vec::new();
        let mut is_any_running = false;
        for container in containers {
            let Ok(found) = self.runtime.inspect(container).await else { return false };
            let Some(found) = found.filter(|found| found.status == Status::Running) else { continue };
            is_any_running = true;
            if let Some(pid) = found.pid {
                open.extend(listening::ports(pid));
            }
        }
        !is_any_running || ports.iter().all(|port| open.contains(port))
    }
}

/// Returns whether `address` accepts connections on every port. An `awsvpc` task is probed by connecting, because it
/// may run in a sandbox whose sockets the host cannot see.
async fn all_accept_connections(address: Ipv4Addr, ports: &[u16]) -> bool {
    for port in ports {
        let connected = timeout(MAX_POLL_INTERVAL, crate::network::dial((address, *port).into())).await;
        if !matches!(connected, Ok(Ok(_))) {
            return false;
        }
    }
    true
}
