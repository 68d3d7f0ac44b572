//! The leader's background job that calls machine drivers. It keeps nothing: a new leader resumes each call from the state.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_driver::{Code, Drivers};
use berth_model::autoscaling::driver::{ErrorCode, Failure};
use berth_model::autoscaling::limits::MESSAGE_BYTES;
use berth_model::command::{Command, Outcome};
use berth_process::shutdown::Shutdown;
use futures::StreamExt as _;
use futures::future::{join_all, join3};
use futures::stream::FuturesUnordered;
use tokio::time::sleep;

use self::machine::{Job, Work};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Shared};

mod catalog;
mod machine;

/// How often the machines are scanned for calls to repeat, and the pause after a write has failed.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause after a scan, so that a busy cluster does not cause one for each log entry.
const SCAN_PAUSE: Duration = Duration::from_millis(50);
/// Calls of one kind that run at a time for each driver, so that one which hangs delays no other.
const CALLS: usize = 32;

/// See the module.
#[derive(Clone)]
pub(crate) struct Worker {
    shared: Arc<Shared>,
    drivers: Drivers,
}

/// A driver's error as it is stored.
fn failure(error: &berth_driver::Error) -> Failure {
    let code = match error.code {
        Code::Capacity => ErrorCode::Capacity,
        Code::Quota => ErrorCode::Quota,
        Code::Auth => ErrorCode::Auth,
        Code::Invalid => ErrorCode::Invalid,
        Code::Throttled => ErrorCode::Throttled,
        Code::Conflict => ErrorCode::Conflict,
        Code::Unknown => ErrorCode::Unknown,
    };
    let text = error.message.trim();
    let message = format!("{} ({})", &text[..text.floor_char_boundary(MESSAGE_BYTES)], error.code);
    Failure { code, message, retry_after_s: error.retry_after }
}

// === impl Worker ===

impl Worker {
    pub(crate) fn new(handlers: &Handlers, drivers: Drivers) -> Self {
        Self { shared: Arc::clone(handlers.shared()), drivers }
    }

    /// Runs for one leader's term. Calls that are in progress at its end are killed.
    pub(crate) async fn run(self, epoch: Shutdown) -> Result<(), Infallible> {
        let catalogs = join_all(self.drivers.iter().map(|driver| Box::pin(self.watch(driver))));
        let all = join3(catalogs, self.forget_drivers(), self.serve_machines());
        epoch.token().run_until_cancelled(Box::pin(all)).await;
        Ok(())
    }

    async fn serve_machines(&self) {
        let mut views = self.shared.parts.consensus.views();
        let (mut running, mut jobs) = (BTreeMap::new(), FuturesUnordered::new());
        loop {
            for job in self.due(&mut running) {
                jobs.push(Box::pin(async move {
                    if let Err(error) = self.work(&job).await {
                        tracing::debug!(%error, machine = job.machine.id, "a step of a machine was not recorded");
                        sleep(PERIOD).await;
                    }
                    job.machine.id.clone()
                }));
            }
            let changed = async {
                sleep(SCAN_PAUSE).await;
                matches!(tokio::time::timeout(PERIOD, views.changed()).await, Ok(Err(_)))
            };
            tokio::select! {
                // Cancel-safe: jobs stay in their set, and the next scan reads the newest view.
                Some(id) = jobs.next() => {
                    running.remove(&id);
                }
                has_ended = changed => if has_ended { return },
            }
        }
    }

    /// The jobs to start, which are added to `running`. A machine has at most one at a time.
    fn due(&self, running: &mut BTreeMap<String, (String, Work)>) -> Vec<Job> {
        let (whole, now, mut due) = (self.shared.parts.consensus.view(), self.shared.now(), Vec::new());
        let mut calls: BTreeMap<(String, Work), usize> = BTreeMap::new();
        running.values().for_each(|kind| *calls.entry(kind.clone()).or_default() += 1);
        for region in whole.every_region() {
            for machine in region.asg().machines().filter(|machine| !running.contains_key(&machine.id)) {
                let Some(work) = Work::due(machine, &whole, now) else { continue };
                let calls = calls.entry((machine.spec.driver.clone(), work)).or_default();
                if *calls < CALLS {
                    *calls += 1;
                    due.push(Job { region: region.region().cloned(), machine: Arc::clone(machine), work });
                }
            }
        }
        running.extend(
            due.iter().map(|job| (job.machine.id.clone(), (job.machine.spec.driver.clone(), job.work))),
        );
        due
    }

    /// Proposes a command and waits until it is applied here. Returns whether it changed anything.
    async fn commit(&self, command: Command) -> Result<bool, Error> {
        let (revision, outcome) = self.shared.parts.consensus.propose(command).await?;
        self.shared.caught_up(revision).await?;
        Ok(outcome != Outcome::Unchanged)
    }
}
