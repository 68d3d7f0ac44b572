//! Ends a process that makes no progress, so that its supervisor restarts it.
//!
//! An async task sends liveness probes through the main loops of the process. A thread outside every runtime watches
//! that task, so it also detects a deadlock of all runtime threads. The thread counts its own ticks instead of
//! measuring time, so a pause or suspension of the process counts as only one tick and is not mistaken for a hang. Each
//! round of probes also sends a keep-alive to systemd (`WatchdogSec=`), so systemd catches a process that is never
//! resumed.
//!
//! Probes do not depend on other processes, because restarting this process would not bring back a quorum or a
//! container runtime.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sd_notify::NotifyState;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::shutdown::{OnError, Shutdown};

/// How many times the probes run within one watchdog timeout. Running them often leaves most of the timeout for a slow
/// probe.
const ROUNDS: u32 = 6;

/// The watchdog timeout without systemd. It is far longer than any scheduling delay on an overloaded host.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The minimum watchdog timeout under systemd. The process's own timeout is set below systemd's, so that the process
/// can log what is stuck before systemd kills it.
const MIN_TIMEOUT: Duration = Duration::from_secs(15);

const TICK: Duration = Duration::from_secs(1);

/// The component name that the watchdog reports if it times out while no liveness probe is in progress. In that case
/// the task that runs the probes is itself not being scheduled.
const RUNTIME: &str = "the runtime's threads";

/// A liveness probe. Its future completes once a component of the process has made progress.
type Probe = dyn Fn() -> BoxFuture<'static, ()> + Send + Sync;

type NamedProbe = (&'static str, Arc<Probe>);

/// The watchdog of this process.
#[derive(Clone, Default)]
pub struct Watchdog {
    probes: Arc<Mutex<Vec<NamedProbe>>>,
}

/// The progress of the probing task, as read by the watchdog thread.
struct Progress {
    waits_for: &'static str,
    /// The number of watchdog ticks (one per second) since the task that runs the liveness probes last made progress.
    ticks: u64,
}

// === impl Watchdog ===

impl Watchdog {
    /// Starts the watchdog, which runs until `shutdown`. Until a probe is added, it checks only that tasks are
    /// scheduled. It does nothing on a single-threaded runtime, where time may be simulated.
    pub fn start(shutdown: &Shutdown) -> Self {
        let watchdog = Self::default();
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return watchdog;
        }
        let systemd = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero());
        let timeout = systemd.map_or(TIMEOUT, |timeout| (timeout * 3 / 4).max(MIN_TIMEOUT));
        let progress = Arc::new(Mutex::new(Progress { waits_for: RUNTIME, ticks: 0 }));
        let watched = Arc::downgrade(&progress);
        let watching = std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            if let Some(stuck) = watch(&watched, timeout.as_secs(), || std::thread::sleep(TICK)) {
                end_process(stuck, timeout);
            }
        });
        if let Err(error) = watching {
            tracing::warn!(%error, "cannot start the watchdog");
        }
        let (running, token) = (watchdog.clone(), shutdown.token().clone());
        shutdown.spawn("watchdog", OnError::Shutdown, async move {
            let pause = systemd.unwrap_or(TIMEOUT) / ROUNDS;
            token.run_until_cancelled(running.run(&progress, pause, notify_if(systemd.is_some()))).await;
            Ok::<(), Infallible>(())
        });
        watchdog
    }

    /// Adds a probe. If the probe hangs, `name` is logged as the stuck component.
    pub fn require(
        &self,
        name: &'static str,
        probe: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) {
        self.probes.lock().push((name, Arc::new(probe)));
    }

    async fn run(&self, progress: &Mutex<Progress>, pause: Duration, notify: impl Fn()) {
        loop {
            let probes = self.probes.lock().clone();
            for (name, probe) in probes {
                *progress.lock() = Progress { waits_for: name, ticks: 0 };
                probe().await;
            }
            *progress.lock() = Progress { waits_for: RUNTIME, ticks: 0 };
            notify();
            tokio::time::sleep(pause).await;
        }
    }
}

/// Returns the name of the stuck component after `ticks` ticks without progress, or `None` once the probing task has
/// ended.
fn watch(progress: &Weak<Mutex<Progress>>, ticks: u64, mut tick: impl FnMut()) -> Option<&'static str> {
    loop {
        tick();
        let progress = progress.upgrade()?;
        let mut progress = progress.lock();
        progress.ticks += 1;
        if progress.ticks >= ticks {
            return Some(progress.waits_for);
        }
    }
}

fn end_process(stuck: &'static str, timeout: Duration) -> ! {
    // Log from another thread, because logging itself may be stuck.
    let seconds = timeout.as_secs();
    let report = move || tracing::error!(stuck, seconds, "the process has made no progress; exiting");
    drop(std::thread::Builder::new().spawn(report));
    std::thread::sleep(TICK);
    std::process::exit(1)
}

fn notify_if(is_expected: bool) -> impl Fn() {
    move || {
        if is_expected && let Err(error) = sd_notify::notify(&[NotifyState::Watchdog]) {
            tracing::warn!(%error, "cannot send a keep-alive to systemd's watchdog");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn progress() -> Arc<Mutex<Progress>> {
        Arc::new(Mutex::new(Progress { waits_for: RUNTIME, ticks: 0 }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_that_hangs_stops_the_keep_alives_and_is_named() {
        let (watchdog, lock) = (Watchdog::default(), Arc::new(tokio::sync::Mutex::new(())));
        let progress = progress();
        let count = async || {
            let sent = Cell::new(0);
            let running = watchdog.run(&progress, Duration::from_secs(10), || sent.set(sent.get() + 1));
            tokio::time::timeout(Duration::from_secs(55), running).await.unwrap_err();
            sent.get()
        };
        assert_eq!(count().await, 6, "during start-up");
        let needed = lock.clone();
        watchdog.require("first", || Box::pin(async {}));
        watchdog
            .require("lock", move || Box::pin(futures::FutureExt::map(needed.clone().lock_owned(), drop)));
        let deadlock = lock.lock().await;
        assert_eq!(count().await, 0);
        assert_eq!(watch(&Arc::downgrade(&progress), 120, || ()), Some("lock"));
        drop(deadlock);
        assert_eq!(count().await, 6);
    }

    #[test]
    fn a_runtime_that_runs_no_task_is_stuck_after_the_last_tick() {
        let (progress, mut ticks) = (progress(), 0);
        assert_eq!(watch(&Arc::downgrade(&progress), 120, || ticks += 1), Some(RUNTIME));
        assert_eq!(ticks, 120);
    }

    #[test]
    fn a_slow_process_is_watched_until_its_task_ends() {
        let progress = progress();
        let (watched, mut task, mut ticks) = (Arc::downgrade(&progress), Some(progress), 0);
        let tick = || {
            ticks += 1;
            task = task.take().filter(|_| ticks < 1_000);
            task.iter().filter(|_| ticks % 100 == 0).for_each(|progress| progress.lock().ticks = 0);
        };
        assert_eq!(watch(&watched, 120, tick), None);
    }
}
