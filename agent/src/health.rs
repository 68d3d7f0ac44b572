//! Health checks of this host's container runtime, proxy, starts and disks. The session reports the results.
//!
//! A component is impaired once it has passed no check for a whole timeout period. It recovers only after passing
//! several checks in a row quickly, so a component that is merely slow does not flap.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::presence::{self, Status};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::host_health::Proxy;
use berth_proto::agent::v1::{HostFault, HostHealth, PeerCheck, PublicPort, SilentPeers, host_fault};
use berth_types::ec2::network::Block;
use berth_types::ecs::instance_health::{Checks, FailedCheck};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::limits::{PROXY_TIMEOUT, RUNTIME_TIMEOUT};
use crate::pause::PauseContainers;
use crate::runtime::Runtime;

mod faults;
mod space;
mod starts;
mod writes;

/// The interval between health checks.
const INTERVAL: Duration = Duration::from_secs(2);
/// The number of consecutive successful checks that end an impairment. Each check must finish within half the timeout.
const HEALTHY_THRESHOLD: u32 = 3;

/// The current results of the host's health checks.
#[derive(Debug, Default)]
pub struct Health {
    current: Mutex<HostHealth>,
    starts: Mutex<starts::Evidence>,
    /// Whether a disk has taken no writes for long enough that the controllers have stored the fault.
    is_disk_reported: AtomicBool,
    progress: Notify,
    public_ports: Mutex<Vec<PublicPort>>,
    silent_peers: watch::Sender<SilentPeers>,
}

// === impl Health ===

impl Health {
    /// Spawns the health checks, which run until shutdown. `deployment` identifies the installation whose proxy is
    /// checked.
    pub(crate) fn start(
        self: &Arc<Self>,
        runtime: Arc<dyn Runtime>,
        pauses: Arc<PauseContainers>,
        deployment: String,
        shutdown: &Shutdown,
    ) {
        let (health, token) = (Arc::clone(self), shutdown.token().clone());
        shutdown.spawn("health checks", OnError::Shutdown, async move {
            let checks = futures::future::join(
                health.check_runtime(&*runtime, &pauses),
                health.check_proxy(&deployment),
            );
            token.run_until_cancelled(checks).await;
            Ok::<(), Infallible>(())
        });
    }

    pub(crate) fn current(&self) -> HostHealth {
        self.current.lock().clone()
    }

    /// Records that the host has a fault of this kind, or with `None` that it has none. `message` says what is wrong and
    /// names the cure. Repeated calls are cheap, and only the start and the end of a fault are logged.
    pub(crate) fn set_fault(&self, kind: host_fault::Kind, message: Option<String>) {
        let had_fault = {
            let faults = &mut self.current.lock().faults;
            let before = faults.len();
            faults.retain(|fault| fault.kind() != kind);
            let had_fault = faults.len() < before;
            faults.extend(message.clone().map(|message| HostFault { kind: kind.into(), message }));
            faults.sort_by_key(|fault| fault.kind);
            had_fault
        };
        match (had_fault, message) {
            // Not a warning, because the controllers raise the alarm: they record an event and show the host as IMPAIRED.
            (false, Some(fault)) => tracing::info!(?kind, fault, "this host has a fault"),
            (true, None) => tracing::info!(?kind, "a fault of this host has ended"),
            _ => {}
        }
    }

    pub(crate) fn is_disk_reported(&self) -> bool {
        self.is_disk_reported.load(Ordering::Relaxed)
    }

    fn fault(&self, kind: host_fault::Kind) -> Option<String> {
        self.current
            .lock()
            .faults
            .iter()
            .find(|fault| fault.kind() == kind)
            .map(|fault| fault.message.clone())
    }

    /// Returns the ports of other hosts that the controllers want checked.
    pub(crate) fn public_ports(&self) -> Vec<PublicPort> {
        self.public_ports.lock().clone()
    }

    pub(crate) fn set_public_ports(&self, ports: &[PublicPort]) {
        *self.public_ports.lock() = ports.iter().take(FailedCheck::PER_HOST).cloned().collect();
    }

    pub(crate) fn set_path_checks(&self, paths: Vec<PeerCheck>) {
        let checks = &mut self.current.lock().peer_checks;
        *checks = paths.into_iter().chain(checks.drain(..).filter(|check| check.port != 0)).collect();
    }

    pub(crate) fn set_port_checks(&self, ports: Vec<PeerCheck>) {
        let checks = &mut self.current.lock().peer_checks;
        checks.retain(|check| check.port == 0);
        checks.extend(ports);
    }

    /// Records which neighbouring hosts have just stopped answering probes.
    pub(crate) fn set_silent_peers(&self, blocks: &[Block]) {
        let now = SilentPeers { blocks: blocks.iter().map(Block::to_string).collect() };
        self.silent_peers.send_if_modified(|known| std::mem::replace(known, now) != *known);
    }

    /// Returns a watch of the silent neighbours for a new session. If there are any, it starts as changed.
    pub(crate) fn silent_peers(&self) -> watch::Receiver<SilentPeers> {
        let mut peers = self.silent_peers.subscribe();
        if !peers.borrow().blocks.is_empty() {
            peers.mark_changed();
        }
        peers
    }

    /// Returns an error with the reason if this host is impaired and gets no new tasks.
    pub(crate) fn readiness(&self) -> Result<(), String> {
        let impairment = Checks::from(&self.current()).impairment().map(|it| it.message().to_owned());
        self.fault(host_fault::Kind::Writes).or(impairment).map_or(Ok(()), Err)
    }

    /// Records that the session loop has sent a heartbeat or tried to connect.
    pub(crate) fn note_progress(&self) {
        self.progress.notify_one();
    }

    /// Completes once the session loop has made progress since the last call.
    pub(crate) async fn progress(&self) {
        self.progress.notified().await;
    }

    async fn check_runtime(&self, runtime: &dyn Runtime, pause_containers: &PauseContainers) {
        let needs_trial = AtomicBool::new(false);
        let last_error = Mutex::new(None::<String>);
        let check = || async {
            let error = runtime.probe().await.err().map(|error| error.to_string());
            let has_responded = error.is_none();
            *last_error.lock() = error;
            has_responded
                && can_start(runtime.is_stalled(), &needs_trial, pause_containers.probe_runtime()).await
        };
        let report = |is_impaired: bool| {
            let was_impaired = std::mem::replace(&mut self.current.lock().is_runtime_impaired, is_impaired);
            match (was_impaired, is_impaired) {
                (false, true) => {
                    // There is no error if a call hangs.
                    let error = last_error.lock().clone();
                    tracing::warn!(
                        error = error.as_deref(),
                        "the container runtime is not responding; this host gets no new tasks"
                    )
                }
                (true, false) => tracing::info!("the container runtime has recovered"),
                _ => {}
            }
        };
        monitor(RUNTIME_TIMEOUT, check, report).await;
    }

    async fn check_proxy(&self, deployment: &str) {
        // A host need not have a proxy, so start monitoring only once one appears.
        while presence::check(deployment, INTERVAL).await == Status::Absent {
            sleep(INTERVAL).await;
        }
        let last = Mutex::new(Status::Healthy);
        let check = || async {
            let status = presence::check(deployment, PROXY_TIMEOUT / 2).await;
            *last.lock() = status;
            status == Status::Healthy
        };
        let report = |is_impaired: bool| {
            let proxy = match *last.lock() {
                _ if !is_impaired => Proxy::Unspecified,
                Status::Healthy => return,
                Status::Unresponsive => Proxy::Unresponsive,
                Status::Absent => Proxy::Stopped,
            };
            if proxy != self.current().proxy() {
                self.current.lock().set_proxy(proxy);
                match proxy {
                    Proxy::Unspecified => tracing::info!("berth-proxy has recovered"),
                    Proxy::Unresponsive => {
                        tracing::warn!("berth-proxy is not responding; this host gets no new tasks")
                    }
                    Proxy::Stopped => tracing::info!("berth-proxy is no longer running on this host"),
                }
            }
        };
        monitor(PROXY_TIMEOUT, check, report).await;
    }
}

/// Returns whether the runtime can start containers. While runtime calls are overdue, `trial` decides this by starting
/// a test container, so that one stuck container does not mark the whole host as impaired. After a failure, the test is
/// repeated until it passes, even when no call is overdue: the stuck calls may merely have timed out.
async fn can_start(is_stalled: bool, needs_trial: &AtomicBool, trial: impl Future<Output = bool>) -> bool {
    let passed = !(is_stalled || needs_trial.load(Ordering::Relaxed)) || trial.await;
    needs_trial.store(!passed, Ordering::Relaxed);
    passed
}

/// Runs `check` in an endless loop, and calls `report` with whether the component is impaired.
async fn monitor<F: Future<Output = bool>>(limit: Duration, check: impl Fn() -> F, report: impl Fn(bool)) {
    let mut successes = 0;
    loop {
        let mut success = pin!(async {
            while !check().await {
                sleep(INTERVAL).await;
            }
        });
        // Add up poll intervals instead of measuring elapsed time, so that time during which the agent was suspended
        // does not count.
        let mut waited = Duration::ZERO;
        while timeout(INTERVAL, &mut success).await.is_err() {
            waited += INTERVAL;
            if waited >= limit {
                report(true);
            }
        }
        successes = if waited < limit / 2 { HEALTHY_THRESHOLD.min(successes + 1) } else { 0 };
        if successes == HEALTHY_THRESHOLD {
            report(false);
        }
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates successive health checks, and returns the changes of the impaired status. `script` gives each check's
    /// duration in seconds, and a negative number makes the check fail.
    async fn changes(script: &[i64]) -> Vec<bool> {
        let (script, seen) = (Mutex::new(script.iter().copied()), Mutex::new(vec![false]));
        let check = || async {
            let seconds = script.lock().next().unwrap_or(0);
            let _ = timeout(Duration::from_secs(seconds.unsigned_abs()), std::future::pending::<()>()).await;
            seconds >= 0
        };
        let running = monitor(RUNTIME_TIMEOUT, check, |is_impaired| seen.lock().push(is_impaired));
        timeout(Duration::from_secs(1_000), running).await.unwrap_err();
        let mut seen = seen.into_inner();
        seen.dedup();
        seen.split_off(1)
    }

    #[tokio::test]
    async fn only_a_test_container_that_starts_ends_a_stall() {
        let needs_trial = AtomicBool::new(false);
        let check = |is_stalled, starts| can_start(is_stalled, &needs_trial, std::future::ready(starts));
        assert!(check(false, false).await, "no test without a stall");
        assert!(!check(true, false).await);
        assert!(!check(false, false).await, "the stuck calls have only timed out");
        assert!(check(false, true).await);
        assert!(check(false, false).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_runtime_is_marked_impaired_once_and_a_slow_one_is_not() {
        assert!(changes(&[15, 19, 0, 17, 19]).await.is_empty(), "slow");
        assert!(changes(&[-1; 4]).await.is_empty(), "restarted");
        assert_eq!(changes(&[100]).await, [true, false], "hung");
        assert_eq!(changes(&[-1; 10]).await, [true, false], "down");
        assert_eq!(changes(&[21, 19, 19, 19, 21, 0, 0, 21]).await, [true, false], "close to the timeout");
    }
}
