//! The host's operating system: reboots it when the controllers allow that, and holds up a shutdown until the tasks have
//! stopped (ADR 89).

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::{BootReport, HostOrders};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::engine::Handle;
use crate::program::run;
use crate::runtime::{Runtime, Status};

pub(crate) mod addresses;

/// Debian's and Ubuntu's packages create this file, and a boot removes it.
const REBOOT_REQUIRED: &str = "/run/reboot-required";
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);

/// The controllers give a host that shuts down 90 s. `TimeoutStopSec` of the agent's unit covers both timeouts.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(100);
/// A little longer than the longest stop timeout of ECS.
const STOP_TIMEOUT: Duration = Duration::from_secs(130);
/// A host that shuts down waits this long for a session. Finding another controller takes less.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

/// What a session sends and receives about the host. The default is a simulated host, which reports nothing.
#[derive(Debug, Default)]
pub struct System {
    report: Mutex<BootReport>,
    /// `None` without a session, and with controllers that are too old to send any.
    orders: watch::Sender<Option<HostOrders>>,
    reboot_command: String,
}

impl System {
    pub(crate) fn start(reboot_command: String, shutdown: &Shutdown) -> Arc<Self> {
        let boot_id = crate::boot::current().unwrap_or_default().trim().to_owned();
        let report = BootReport {
            can_reboot: !reboot_command.is_empty() && !boot_id.is_empty(),
            is_reboot_required: Path::new(REBOOT_REQUIRED).exists(),
            boot_id,
            ..BootReport::default()
        };
        let system = Arc::new(Self { report: report.into(), reboot_command, ..Self::default() });
        let (running, token) = (Arc::clone(&system), shutdown.token().clone());
        shutdown.spawn("host orders", OnError::Shutdown, async move {
            token.run_until_cancelled(running.run()).await;
            Ok::<(), Infallible>(())
        });
        system
    }

    pub(crate) fn report(&self) -> BootReport {
        self.report.lock().clone()
    }

    pub(crate) fn set_orders(&self, orders: Option<HostOrders>) {
        self.orders.send_replace(orders);
    }

    /// Carries out the controllers' orders. Never returns.
    async fn run(&self) {
        let (mut changes, mut has_rebooted, mut floating) = (self.orders.subscribe(), false, None);
        loop {
            self.report.lock().is_reboot_required = Path::new(REBOOT_REQUIRED).exists();
            let orders = changes.borrow_and_update().clone();
            if let Some(orders) = orders {
                // Repeated while there are any, because a restart of the host's network removes them.
                if !orders.floating_ips.is_empty() || floating.as_ref() != Some(&orders.floating_ips) {
                    addresses::accept(&orders.floating_ips).await;
                }
                let report = self.report();
                let must_reboot = report.can_reboot
                    && !report.is_shutting_down
                    && orders.released_boot_id == report.boot_id;
                if must_reboot != std::mem::replace(&mut has_rebooted, must_reboot) {
                    let error = if must_reboot { self.reboot().await.err() } else { None };
                    self.report.lock().error = error.unwrap_or_default();
                }
                floating = Some(orders.floating_ips);
            }
            // Cancel-safe: the next pass reads the orders anyway.
            let _ = timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Called when the agent is told to stop. If the whole system is stopping, returns only when no container runs.
    pub(crate) async fn prepare_exit(&self, engine: &Handle, runtime: &dyn Runtime) {
        if runtime.is_simulated() || !is_stopping().await {
            return;
        }
        tracing::info!("the host is shutting down; stopping its tasks");
        self.report.lock().is_shutting_down = true;
        let _ = timeout(RELEASE_TIMEOUT, self.await_release()).await;
        if timeout(STOP_TIMEOUT, stop_everything(engine, runtime)).await.is_err() {
            tracing::warn!("some containers did not stop before the shutdown");
        }
    }

    async fn reboot(&self) -> Result<(), String> {
        tracing::info!(command = self.reboot_command, "rebooting the host");
        match run("sh", &["-c", &self.reboot_command], "").await {
            // The shutdown can cut off the command that has caused it.
            Err(error) if !is_stopping().await => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits while the controllers move the host's traffic and tasks.
    async fn await_release(&self) {
        let (boot_id, mut connected_at) = (self.report().boot_id, Instant::now());
        while connected_at.elapsed() < SESSION_TIMEOUT {
            match &*self.orders.borrow() {
                Some(orders) if orders.released_boot_id == boot_id => return,
                Some(_) => connected_at = Instant::now(),
                None => {}
            }
            sleep(POLL).await;
        }
    }
}

async fn is_stopping() -> bool {
    Path::new("/run/systemd/system").exists()
        && run("systemctl", &["show", "--property=SystemState", "--value"], "")
            .await
            .is_ok_and(|it| it.trim() == "stopping")
}

/// With `live-restore`, Docker leaves its containers to the end of the shutdown. There they get SIGTERM instead of their
/// stop signal, and one that ignores it holds up the host for 90 s.
async fn stop_everything(engine: &Handle, runtime: &dyn Runtime) {
    while engine.active().await.is_some_and(|active| !active.tasks.is_empty()) {
        engine.stop_all().await;
        sleep(POLL).await;
    }
    for container in runtime.list().await.unwrap_or_default().iter().filter(|it| it.status == Status::Running)
    {
        // What fails here is left to the system.
        let _ = runtime.stop(&container.runtime_id, None).await;
    }
}
