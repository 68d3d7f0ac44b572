//! The loops that look for faults of starts and of disks.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::host_fault::Kind;
use berth_proto::agent::v1::{PersistentVolume, persistent_volume};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::writes::Writes;
use super::{Health, INTERVAL, space, starts};
use crate::ledger::Ledger;
use crate::limits::WRITE_TEST_PERIOD;
use crate::pause::PauseContainers;
use crate::program;
use crate::runtime::Runtime;

/// The time between test containers while they fail.
const TRIAL_INTERVAL: Duration = Duration::from_secs(10);
/// The time between looks at Docker's firewall rules.
const RULES_INTERVAL: Duration = Duration::from_secs(15);
/// The time between looks at the disks.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
/// The number of test writes during which a broken disk is reported, also if the agent has to find another controller.
const REPORTED_AFTER_PERIODS: u32 = 4;

// === impl Health ===

impl Health {
    /// Spawns the checks of starts and disks, which run until shutdown. `data_dir` is the agent's data directory.
    pub(crate) fn start_fault_checks(
        self: &Arc<Self>,
        runtime: Arc<dyn Runtime>,
        pauses: Arc<PauseContainers>,
        (data_dir, ledger): (Option<PathBuf>, Arc<Ledger>),
        shutdown: &Shutdown,
    ) {
        let (health, token) = (Arc::clone(self), shutdown.token().clone());
        shutdown.spawn("fault checks", OnError::Shutdown, async move {
            let folders = Mutex::new(Vec::from_iter(data_dir));
            let checks = futures::future::join4(
                health.check_starts(&pauses),
                health.check_docker_rules(),
                health.check_space(&*runtime, &folders),
                health.check_writes(&ledger, &folders),
            );
            token.run_until_cancelled(Box::pin(checks)).await;
            Ok::<(), Infallible>(())
        });
    }

    /// Records why a container of a task could not be created or started.
    pub(crate) fn note_failed_start(&self, reason: &str) {
        self.starts.lock().note_failure(reason);
    }

    /// Records that the kernel would not set up a task's network interface.
    pub(crate) fn note_failed_network_setup(&self, error: &str) {
        self.starts.lock().note_failed_setup(error);
    }

    /// Records that a task got its network interface.
    pub(crate) fn note_network_setup(&self) {
        self.starts.lock().note_setup();
    }

    async fn check_starts(&self, pauses: &PauseContainers) {
        loop {
            let wants_trial = self.starts.lock().wants_trial();
            if wants_trial {
                let result = pauses.try_published_port().await;
                self.starts.lock().note_trial(result);
            }
            let fault = self.starts.lock().fault();
            self.set_fault(Kind::Starts, fault);
            sleep(if wants_trial { TRIAL_INTERVAL } else { INTERVAL }).await;
        }
    }

    async fn check_docker_rules(&self) {
        loop {
            let listing = program::run("nft", &["-j", "list", "chains"], "").await;
            if let Some(are_present) = listing.ok().as_deref().and_then(starts::has_docker_rules) {
                self.starts.lock().note_docker_rules(are_present);
            }
            sleep(RULES_INTERVAL).await;
        }
    }

    async fn check_writes(&self, ledger: &Ledger, folders: &Mutex<Vec<PathBuf>>) {
        let (mut writes, mut failed_periods) = (Writes::default(), 0_u32);
        loop {
            let (manifest, system) = (ledger.manifest(), folders.lock().clone());
            let host_path = |volume: &PersistentVolume| match &volume.source {
                Some(persistent_volume::Source::HostPath(path)) => Some(PathBuf::from(path)),
                _ => None,
            };
            // Docker's volumes are often on a disk of their own.
            let mut volumes = Vec::from_iter(system.iter().map(|folder| folder.join("volumes")));
            volumes.extend(manifest.tasks.values().flat_map(|task| &task.volumes).filter_map(host_path));
            let fault = writes.step(&system, &volumes);
            // Counts the failures of the agent's own folder, the last in `system`. Only that disk keeps the lease from
            // being renewed.
            let is_own_broken = system.last().is_some_and(|own| writes.is_broken(own));
            failed_periods = if is_own_broken { failed_periods.saturating_add(1) } else { 0 };
            self.is_disk_reported.store(failed_periods > REPORTED_AFTER_PERIODS, Ordering::Relaxed);
            self.set_fault(Kind::Writes, fault);
            sleep(WRITE_TEST_PERIOD).await;
        }
    }

    /// Also adds the runtime's folders to `folders`, once the runtime names them.
    async fn check_space(&self, runtime: &dyn Runtime, folders: &Mutex<Vec<PathBuf>>) {
        let (mut of_runtime, mut low_looks) = (Vec::<PathBuf>::new(), 0_u32);
        loop {
            if of_runtime.is_empty() {
                of_runtime = timeout(DISK_INTERVAL, runtime.data_directories()).await.unwrap_or_default();
                folders.lock().splice(..0, of_runtime.clone());
            }
            let paths = folders.lock().clone();
            // One look may catch a disk that is full only for a moment, as when a pull fails and is cleaned up.
            let was_full = low_looks >= 2;
            let look = move || paths.iter().find_map(|path| space::fault(path, was_full));
            let fault = tokio::task::spawn_blocking(look).await.ok().flatten();
            low_looks = if fault.is_some() { low_looks.saturating_add(1) } else { 0 };
            self.set_fault(Kind::Disk, fault.filter(|_| low_looks >= 2));
            sleep(DISK_INTERVAL).await;
        }
    }
}
