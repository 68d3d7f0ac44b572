//! The leader's job that runs the operations of stacks.
//!
//! Creation, update, rollback and deletion are one algorithm: move the resources to a definition ([`converge`]), then delete
//! those that were retired ([`cleanup`]). Each step is in the log before its call, so a new leader continues from the state.

mod cleanup;
mod converge;
mod plan;
mod runner;
mod step;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::sleep;

use self::runner::Runner;
use crate::client::Job;

/// The pause after a scan, so that a busy cluster does not cause one for each log entry.
const SCAN_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a stack whose runner failed is tried again. Other stacks continue.
const QUARANTINE: Duration = Duration::from_secs(60);

/// Runs for one leader's term.
pub(crate) async fn run(job: Job) {
    let (mut views, mut running, mut runners) = (job.feed.views(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        let whole = views.borrow_and_update().clone();
        for region in whole.every_region() {
            for stack in region.stacks().stacks().filter(|stack| stack.running().is_some()) {
                if running.insert(stack.id.clone()) {
                    let runner = Runner::new(job.clone(), region.region().cloned(), stack.id.clone());
                    runners.push(Box::pin(guarded(runner, stack.id.clone())));
                }
            }
        }
        drop(whole);
        let changed = async {
            sleep(SCAN_PAUSE).await;
            views.changed().await
        };
        tokio::select! {
            // Cancel-safe: runners stay in their set, and the next scan reads the newest view.
            Some(id) = runners.next() => {
                running.remove(&id);
            }
            result = changed => if result.is_err() { return },
        }
    }
}

async fn guarded(runner: Runner, stack: String) -> String {
    match AssertUnwindSafe(Box::pin(runner.run())).catch_unwind().await {
        Ok(Ok(())) => return stack,
        Ok(Err(error)) => tracing::error!(%error, stack, "the operation of a stack cannot continue"),
        Err(_) => tracing::error!(stack, "the operation of a stack panicked"),
    }
    sleep(QUARANTINE).await;
    stack
}
