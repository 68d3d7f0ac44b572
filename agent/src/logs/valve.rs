//! Backpressure for blocking log mode: pauses a container while too much of its log is unread.
//!
//! The runtime writes container output to its files at full speed and discards the oldest data. The agent therefore
//! monitors the unread backlog and pauses the container before data would be lost. The task treats a paused container
//! as running. The container is resumed when the backlog has been read, before it is stopped, and when the agent shuts
//! down gracefully. If the agent is killed, the next agent process resumes it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::metrics::Metrics;
use crate::runtime::{Backlog, Error, Runtime, Unread};

/// Interval between checks of the log backlog. When the backlog reaches the pause threshold, the runtime's log files
/// must still have room for one interval of container output.
const LOOK: Duration = Duration::from_millis(50);

/// A container is paused when its unread log exceeds the runtime's log capacity divided by this number.
const PAUSE_AT_ONE_IN: u64 = 4;
/// A container is resumed when its unread log falls to the runtime's log capacity divided by this number.
const RESUME_AT_ONE_IN: u64 = 16;

/// Pauses and resumes one container according to its log backlog.
pub(super) struct Valve {
    runtime: Arc<dyn Runtime>,
    runtime_id: String,
    metrics: Arc<Metrics>,
    /// Locked during pause and resume calls, so that a container is never paused after its stop has begun.
    state: Mutex<State>,
}

struct State {
    position: Position,
    /// Whether the container is stopping or the agent is shutting down. If so, the container is not paused again.
    is_over: bool,
    /// Whether the warning about pausing the container has been logged.
    is_told: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// The container may be paused, for example by a previous agent process.
    Unknown,
    Open,
    Shut,
}

/// Returns the state, paused or running, that the container should change to, or `None` if no change is needed.
fn decide(position: Position, unread: Option<Unread>) -> Option<Position> {
    // Treat an unknown backlog as empty. Otherwise a paused container would never be resumed.
    let Unread { bytes, most_bytes } = unread.unwrap_or_default();
    let wanted = if bytes > most_bytes / PAUSE_AT_ONE_IN {
        Position::Shut
    } else if bytes <= most_bytes / RESUME_AT_ONE_IN {
        Position::Open
    } else {
        position
    };
    (wanted != position).then_some(wanted)
}

// === impl Valve ===

impl Valve {
    pub(super) fn new(runtime: Arc<dyn Runtime>, runtime_id: String, metrics: Arc<Metrics>) -> Arc<Self> {
        let state = State { position: Position::Unknown, is_over: false, is_told: false };
        Arc::new(Self { runtime, runtime_id, metrics, state: Mutex::new(state) })
    }

    /// Polls the backlog and pauses or resumes the container, until the future is dropped.
    pub(super) async fn watch(&self, backlog: &Backlog) {
        loop {
            tokio::time::sleep(LOOK).await;
            // A container that a previous agent process paused stays paused until its backlog can be measured.
            if backlog.is_asked() {
                self.regulate(backlog.unread().await).await;
            }
        }
    }

    async fn regulate(&self, unread: Option<Unread>) {
        let mut state = self.state.lock().await;
        match decide(state.position, unread) {
            Some(Position::Shut) if !state.is_over => self.shut(&mut state).await,
            Some(Position::Open) => self.open(&mut state).await,
            _ => {}
        }
    }

    /// Resumes the container and disables further pauses. Called before the container is stopped, and when the agent
    /// shuts down.
    pub(super) async fn end(&self) {
        let mut state = self.state.lock().await;
        state.is_over = true;
        if state.position != Position::Open {
            self.open(&mut state).await;
        }
    }

    async fn shut(&self, state: &mut State) {
        // The container's state is unknown if this future is dropped before the runtime responds.
        state.position = Position::Unknown;
        match self.runtime.pause(&self.runtime_id).await {
            Ok(()) => {
                self.moved(state, Position::Shut);
                if !std::mem::replace(&mut state.is_told, true) {
                    tracing::warn!(
                        runtime_id = self.runtime_id,
                        "pausing a container in blocking mode until its logs are delivered"
                    );
                }
            }
            // The container may have exited.
            Err(error) => {
                tracing::debug!(runtime_id = self.runtime_id, %error, "cannot pause a container");
            }
        }
    }

    async fn open(&self, state: &mut State) {
        match self.runtime.resume(&self.runtime_id).await {
            Ok(()) | Err(Error::NotFound(_)) => self.moved(state, Position::Open),
            Err(error) => {
                tracing::debug!(runtime_id = self.runtime_id, %error, "cannot resume a container");
            }
        }
    }

    fn moved(&self, state: &mut State, position: Position) {
        let was_shut = std::mem::replace(&mut state.position, position) == Position::Shut;
        self.metrics.paused_for_its_log(was_shut, position == Position::Shut);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_paused_at_a_quarter_and_resumed_at_a_sixteenth() {
        let unread = |bytes| Some(Unread { bytes, most_bytes: 1_600 });
        let rows = [
            (Position::Open, unread(400), None),
            (Position::Open, unread(401), Some(Position::Shut)),
            (Position::Shut, unread(101), None),
            (Position::Shut, unread(100), Some(Position::Open)),
            (Position::Unknown, unread(0), Some(Position::Open)),
            (Position::Unknown, unread(1_000), Some(Position::Shut)),
            (Position::Shut, None, Some(Position::Open)),
        ];
        for (position, unread, expected) in rows {
            assert_eq!(decide(position, unread), expected, "{position:?} {unread:?}");
        }
    }
}
