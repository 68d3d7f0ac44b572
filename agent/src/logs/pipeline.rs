//! Ships all logs to one destination, with a reader, a buffer, a sender and a stored position for each container.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::ContainerLogEvent;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Parts;
use super::backpressure::Backpressure;
use super::buffer::Budget;
use super::follower::Follower;
use super::options::{Mode, Options};
use super::progress::Progress;
use crate::ledger::LogDestination;
use crate::limits;
use crate::metrics::Metrics;
use crate::runtime::Runtime;

/// A destination for log events.
#[async_trait]
pub(super) trait Sink: Send + Sync + 'static {
    /// Sends events of one container, retrying until they are accepted or permanently rejected. The future may be
    /// dropped earlier.
    async fn deliver(&self, options: &Options, events: Vec<ContainerLogEvent>, backoff: Backoff);
    /// Records that this number of a container's events were dropped without being sent.
    fn lost(&self, options: &Options, events: u64);
}

/// Ships the logs of all containers to one destination.
pub(super) struct Pipeline {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) sink: Box<dyn Sink>,
    pub(super) progress: Arc<Progress>,
    pub(super) budget: Arc<Budget>,
    pub(super) senders: Semaphore,
    entropy: Entropy,
    metrics: Arc<Metrics>,
    shutdown: Shutdown,
    followed: Mutex<BTreeMap<String, FollowedLog>>,
}

/// The state of a container whose log is being followed.
#[derive(Default)]
struct FollowedLog {
    /// How many times the container has been restarted while its log was followed.
    starts: u64,
    /// Cancelled when the container exits.
    ended: CancellationToken,
    /// Cancelled when the unsent events are abandoned.
    given_up: CancellationToken,
    /// The time after which the container's unsent log events are abandoned.
    deadline: Option<Instant>,
    /// Pauses the container when its log backs up. Set only in blocking mode.
    backpressure: Option<Arc<Backpressure>>,
    is_kept_by_default: bool,
}

/// The maximum retry delay. It is short because container output accumulates during the wait.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);

// === impl Pipeline ===

impl Pipeline {
    /// Creates a pipeline whose buffers hold at most `buffers_bytes` in total.
    pub(super) fn new(
        parts: &Parts,
        destination: LogDestination,
        buffers_bytes: usize,
        sink: Box<dyn Sink>,
    ) -> Arc<Self> {
        let progress = Progress::new(parts.ledger.clone(), destination, &parts.stored_progress);
        parts.shutdown.spawn(
            "log progress",
            OnError::Shutdown,
            progress.clone().persist_periodically(parts.shutdown.token().clone()),
        );
        Arc::new(Self {
            runtime: parts.runtime.clone(),
            sink,
            progress,
            budget: Arc::new(Budget::new(buffers_bytes).with_reserve(limits::LOG_BUFFER_RESERVE_BYTES)),
            senders: Semaphore::new(limits::LOG_SENDERS),
            entropy: parts.entropy.clone(),
            metrics: parts.metrics.clone(),
            shutdown: parts.shutdown.clone(),
            followed: Mutex::default(),
        })
    }

    /// Starts shipping the log of a container that was just started. If the container ran before, shipping resumes at
    /// the stored position.
    pub(super) fn follow(self: &Arc<Self>, options: Options) {
        let id = options.writer.runtime_id.clone();
        let backpressure = (options.mode == Mode::Blocking)
            .then(|| Backpressure::new(self.runtime.clone(), id.clone(), self.metrics.clone()));
        let log = FollowedLog {
            backpressure,
            is_kept_by_default: options.is_kept_by_default,
            ..FollowedLog::default()
        };
        let mut followed = self.followed.lock();
        if let Some(known) = followed.get_mut(&id) {
            *known = FollowedLog { starts: known.starts + 1, ..log };
            return;
        }
        followed.insert(id.clone(), log);
        drop(followed);
        let follower = Follower::new(self.clone(), options);
        let (pipeline, token) = (self.clone(), self.shutdown.token().clone());
        self.shutdown.spawn("container log", OnError::Log, async move {
            if token.run_until_cancelled(follower.run()).await.is_none() {
                // The agent is shutting down. Unpause the container, because nothing else would.
                pipeline.stopping(&id).await;
            }
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Prepares a container to be stopped: unpauses it, and never pauses it for its log backlog again.
    pub(super) async fn stopping(&self, runtime_id: &str) {
        if let Some(valve) = self.backpressure_of(runtime_id) {
            valve.disable().await;
        }
    }

    /// Records that a container has exited and will write no more log output.
    pub(super) fn ended(&self, runtime_id: &str) {
        if let Some(known) = self.followed.lock().get(runtime_id) {
            known.ended.cancel();
        }
    }

    /// Returns whether a container's log is still being followed, and so may have unsent events.
    pub(super) fn is_followed(&self, runtime_id: &str) -> bool {
        self.followed.lock().contains_key(runtime_id)
    }

    pub(super) fn is_kept_by_default(&self, runtime_id: &str) -> bool {
        self.followed.lock().get(runtime_id).is_some_and(|known| known.is_kept_by_default)
    }

    /// Abandons a container's unsent log events once `timeout` has elapsed, measured from the first call for that
    /// container.
    pub(super) fn give_up_after(&self, timeout: Duration, runtime_id: &str) {
        if let Some(known) = self.followed.lock().get_mut(runtime_id) {
            let now = Instant::now();
            if now >= *known.deadline.get_or_insert(now + timeout) {
                known.given_up.cancel();
            }
        }
    }

    pub(super) fn backpressure_of(&self, runtime_id: &str) -> Option<Arc<Backpressure>> {
        self.followed.lock().get(runtime_id).and_then(|known| known.backpressure.clone())
    }

    /// Stops following a container's log, unless the container was restarted in the meantime (its start count differs
    /// from `starts`). Returns whether following stopped.
    pub(super) fn unfollow(&self, runtime_id: &str, starts: u64) -> bool {
        let mut followed = self.followed.lock();
        let is_over = followed.get(runtime_id).is_none_or(|now| now.starts == starts);
        if is_over {
            followed.remove(runtime_id);
        }
        is_over
    }

    pub(super) fn starts(&self, runtime_id: &str) -> u64 {
        self.followed.lock().get(runtime_id).map_or(0, |known| known.starts)
    }

    pub(super) fn exit_token(&self, runtime_id: &str) -> CancellationToken {
        self.followed.lock().get(runtime_id).map(|known| known.ended.clone()).unwrap_or_default()
    }

    pub(super) fn give_up_token(&self, runtime_id: &str) -> CancellationToken {
        self.followed.lock().get(runtime_id).map(|known| known.given_up.clone()).unwrap_or_default()
    }

    pub(super) fn backoff(&self) -> Backoff {
        Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY, self.entropy.clone())
    }
}
