//! The host's operating system: reboots it when the controllers allow that, and holds up a shutdown until the tasks have
//! stopped (docs/design/stopping-tasks.md).

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::{BootReport, HostOrders};
use futures::future::join;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::engine::Handle;
use crate::program::run;
use crate::runtime::{Runtime, Status};

pub(crate) mod addresses;
mod locks;

/// Debian's and Ubuntu's packages create this file, and a boot removes it.
const REBOOT_REQUIRED: &str = "/run/reboot-required";
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const LOCK_INTERVAL: Duration = Duration::from_secs(5);
/// How often the reboot command may fail. The lock that made systemd refuse may be gone before the agent sees it.
const ATTEMPTS: u32 = 3;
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
            token.run_until_cancelled(join(running.follow_addresses(), running.follow_reboots())).await;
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

    /// Accepts the floating IPs that the controllers name. Never returns.
    async fn follow_addresses(&self) {
        let (mut changes, mut floating) = (self.orders.subscribe(), None);
        loop {
            let orders = changes.borrow_and_update().clone();
            if let Some(orders) = orders {
                // Repeated while there are any, because a restart of the host's network removes them.
                if !orders.floating_ips.is_empty() || floating.as_ref() != Some(&orders.floating_ips) {
                    addresses::accept(&orders.floating_ips).await;
                }
                floating = Some(orders.floating_ips);
            }
            // Cancel-safe: the next pass reads the orders anyway.
            let _ = timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Reports whether the host needs a reboot and what prevents it, and reboots when it may. Never returns.
    async fn follow_reboots(&self) {
        let (mut changes, mut attempts) = (self.orders.subscribe(), 0);
        loop {
            let lock = if self.report().can_reboot { locks::holder().await } else { None };
            self.reboot_if_released(lock, &mut attempts).await;
            // Cancel-safe: the next pass reads the orders anyway.
            let _ = timeout(LOCK_INTERVAL, changes.changed()).await;
        }
    }

    async fn reboot_if_released(&self, lock: Option<String>, attempts: &mut u32) {
        let report = {
            let mut report = self.report.lock();
            report.is_reboot_required = Path::new(REBOOT_REQUIRED).exists();
            report.blocked_by = lock.unwrap_or_default();
            report.clone()
        };
        let Some(orders) = self.orders.borrow().clone() else { return };
        if !report.can_reboot || report.is_shutting_down || orders.released_boot_id != report.boot_id {
            *attempts = 0;
            self.report.lock().error.clear();
        } else if report.blocked_by.is_empty() && *attempts < ATTEMPTS {
            *attempts += 1;
            match self.reboot().await {
                Ok(()) => *attempts = ATTEMPTS,
                Err(error) if *attempts == ATTEMPTS => self.report.lock().error = error,
                Err(error) => tracing::info!(error, "the reboot was refused, and will be tried again"),
            }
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
        let is_alone = self.orders.borrow().is_none();
        if timeout(STOP_TIMEOUT, stop_everything(engine, runtime, is_alone)).await.is_err() {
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
///
/// Without controllers, nobody would replace the tasks, so those of services are only suspended.
async fn stop_everything(engine: &Handle, runtime: &dyn Runtime, is_alone: bool) {
    while engine.active().await.is_some_and(|active| active.tasks.len() > active.suspended) {
        if is_alone {
            engine.suspend_all().await;
        } else {
            engine.stop_all().await;
        }
        sleep(POLL).await;
    }
    for container in runtime.list().await.unwrap_or_default().iter().filter(|it| it.status == Status::Running)
    {
        // What fails here is left to the system.
        let _ = runtime.stop(&container.runtime_id, None).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reboot_waits_for_a_lock_and_is_retried_after_a_refusal() {
        for (refusals, runs, has_failed) in [(0, 1, false), (2, 3, false), (9, 3, true)] {
            let log = tempfile::NamedTempFile::new().unwrap();
            let (path, count) = (log.path().display(), || std::fs::read(log.path()).unwrap().len());
            let system = System {
                report: BootReport { boot_id: "1".into(), can_reboot: true, ..Default::default() }.into(),
                reboot_command: format!("echo >>{path}; [ $(wc -l <{path}) -gt {refusals} ]"),
                ..System::default()
            };
            system.set_orders(Some(HostOrders { released_boot_id: "1".into(), ..Default::default() }));
            let mut attempts = 0;
            system.reboot_if_released(Some("apt".into()), &mut attempts).await;
            assert_eq!((count(), system.report().blocked_by.as_str()), (0, "apt"));
            for _ in 0..5 {
                system.reboot_if_released(None, &mut attempts).await;
            }
            assert_eq!((count(), !system.report().error.is_empty()), (runs, has_failed));
        }
    }
}
