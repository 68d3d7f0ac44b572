//! systemd's watchdog (`WatchdogSec=`).
//!
//! A keep-alive is sent only after a probe has passed through the main loops of the process. Probes do not depend on other
//! processes: a restart does not bring back a quorum or a container runtime.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use sd_notify::NotifyState;

use crate::shutdown::{OnError, Shutdown};

/// Keep-alives per timeout, which leaves most of the timeout to a slow probe.
const KEEP_ALIVES: u32 = 6;

/// Completes once the process has shown progress.
type Probe = dyn Fn() -> BoxFuture<'static, ()> + Send + Sync;

/// The watchdog of this process.
#[derive(Clone, Default)]
pub struct Watchdog(Arc<OnceLock<Box<Probe>>>);

// === impl Watchdog ===

impl Watchdog {
    /// Starts sending keep-alives if systemd asks for them. Until a probe is set, they show only that tasks are scheduled.
    pub fn start(shutdown: &Shutdown) -> Self {
        let watchdog = Self::default();
        if let Some(timeout) = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero()) {
            let (running, token) = (watchdog.clone(), shutdown.token().clone());
            shutdown.spawn("watchdog", OnError::Shutdown, async move {
                token.run_until_cancelled(running.run(timeout, notify)).await;
                Ok::<(), Infallible>(())
            });
        }
        watchdog
    }

    /// Makes every further keep-alive wait for `probe`. Only the first call has an effect.
    pub fn require(&self, probe: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        drop(self.0.set(Box::new(probe)));
    }

    async fn run(&self, timeout: Duration, notify: impl Fn()) {
        loop {
            if let Some(probe) = self.0.get() {
                probe().await;
            }
            notify();
            tokio::time::sleep(timeout / KEEP_ALIVES).await;
        }
    }
}

fn notify() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Watchdog]) {
        tracing::warn!(%error, "cannot send a keep-alive to systemd's watchdog");
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keep_alives_stop_while_the_probe_hangs() {
        let (watchdog, lock) = (Watchdog::default(), Arc::new(tokio::sync::Mutex::new(())));
        let count = async || {
            let sent = Cell::new(0);
            let running = watchdog.run(Duration::from_secs(60), || sent.set(sent.get() + 1));
            tokio::time::timeout(Duration::from_secs(55), running).await.unwrap_err();
            sent.get()
        };
        assert_eq!(count().await, 6, "during start-up");
        let needed = lock.clone();
        watchdog.require(move || Box::pin(futures::FutureExt::map(needed.clone().lock_owned(), drop)));
        let deadlock = lock.lock().await;
        assert_eq!(count().await, 0);
        drop(deadlock);
        assert_eq!(count().await, 6);
    }
}
