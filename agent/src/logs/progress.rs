//! Tracks how far each container's log has been sent. Positions are held in memory and periodically written to the
//! agent's on-disk store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::ledger::{self, Ledger, LogDestination, LogProgress};

/// Interval between writes of log positions to disk. After a crash, the agent resends at most one interval's worth of
/// events.
const PERIOD: Duration = Duration::from_secs(1);

/// The position up to which each container's log has been sent to one destination.
pub(super) struct Progress {
    ledger: Arc<Ledger>,
    destination: LogDestination,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_id: BTreeMap<String, LogProgress>,
    /// The ids of containers whose log position has not been written to disk yet.
    changed: BTreeSet<String>,
    /// Log positions that still have to be deleted from the agent's on-disk ledger.
    gone: Vec<LogProgress>,
}

// === impl Progress ===

impl Progress {
    /// Creates the log shipping progress tracker for `destination`, from its saved positions in `remembered`.
    pub(super) fn new(
        ledger: Arc<Ledger>,
        destination: LogDestination,
        remembered: &[LogProgress],
    ) -> Arc<Self> {
        let ours = remembered.iter().filter(|known| known.destination == destination);
        let by_id = ours.map(|known| (known.runtime_id.clone(), known.clone())).collect();
        Arc::new(Self { ledger, destination, state: Mutex::new(State { by_id, ..State::default() }) })
    }

    /// Saves changed log positions to the agent's disk periodically, and once more at shutdown.
    pub(super) async fn persist_periodically(
        self: Arc<Self>,
        token: CancellationToken,
    ) -> Result<(), ledger::Error> {
        while token.run_until_cancelled(tokio::time::sleep(PERIOD)).await.is_some() {
            self.write().await?;
        }
        self.write().await
    }

    /// Returns the timestamp of a container's last sent event, or `None` if no event has been sent.
    pub(super) fn position_ns(&self, runtime_id: &str) -> Option<i64> {
        self.state.lock().by_id.get(runtime_id).map(|known| known.position_ns).filter(|at| *at > 0)
    }

    /// Returns whether a container has exited and its whole log has been sent.
    pub(super) fn is_done(&self, runtime_id: &str) -> bool {
        self.state.lock().by_id.get(runtime_id).is_some_and(|known| known.is_done)
    }

    pub(super) fn mark_sent(&self, runtime_id: &str, position_ns: i64) {
        self.change(runtime_id, |known| {
            known.position_ns = known.position_ns.max(position_ns);
            known.is_done = false;
        });
    }

    pub(super) fn mark_done(&self, runtime_id: &str) {
        self.change(runtime_id, |known| known.is_done = true);
    }

    pub(super) fn retain(&self, is_there: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let gone: Vec<_> = state.by_id.extract_if(.., |id, _| !is_there(id)).collect();
        for (id, known) in gone {
            state.changed.remove(&id);
            state.gone.push(known);
        }
    }

    fn change(&self, runtime_id: &str, change: impl FnOnce(&mut LogProgress)) {
        let mut state = self.state.lock();
        let known = state.by_id.entry(runtime_id.to_owned()).or_insert_with(|| LogProgress {
            runtime_id: runtime_id.to_owned(),
            destination: self.destination,
            ..LogProgress::default()
        });
        change(known);
        state.changed.insert(runtime_id.to_owned());
    }

    async fn write(&self) -> Result<(), ledger::Error> {
        let (changed, gone) = {
            let mut state = self.state.lock();
            let ids = std::mem::take(&mut state.changed);
            let changed: Vec<_> = ids.iter().filter_map(|id| state.by_id.get(id).cloned()).collect();
            (changed, std::mem::take(&mut state.gone))
        };
        if changed.is_empty() && gone.is_empty() {
            Ok(())
        } else {
            self.ledger.record_logs(changed, gone).await
        }
    }
}
