//! Paces work that hits all sessions at once: sending an update after a change, and reconnecting.
//!
//! Sessions share their threads with Raft. If a thousand sessions ran at once, heartbeats would wait behind them, the
//! leader would be replaced, and the reconnects would add more work. So each session waits here for a *turn*
//! (permission to run) instead of in the runtime's queue. Together, sessions take at most half of one thread's time.
//! The longer a session waits, the more changes it batches into one update.
//!
//! A turn does not have to be released, so a session that is blocked by its peer delays no other session.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use berth_process::net::{BoxedIo, Listen};
use berth_process::shutdown::{OnError, Shutdown};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

/// The number of sessions that may run at once. After each such batch, all other ready tokio tasks get to run.
const BATCH: usize = 4;

/// The length of a burst of session work. After a burst, all sessions pause for as long as the burst took.
const BURST: Duration = Duration::from_millis(5);

/// The maximum pause between two bursts of work for sessions. The cap matters after the process was suspended, because
/// a suspension looks like a long burst.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The queue in which a controller's sessions wait for their turn to run. Clones share the queue.
#[derive(Clone, Debug)]
pub struct TurnQueue(mpsc::UnboundedSender<oneshot::Sender<()>>);

/// A future that resolves when the session may run, or with an error at shutdown. Dropping it gives up the position in
/// the queue.
pub(crate) type Turn = oneshot::Receiver<()>;

/// A listener that accepts connections in small batches and yields in between. When a whole fleet reconnects, the TLS
/// handshakes wait in the kernel's backlog.
pub(crate) struct PacedListener<L> {
    inner: L,
    /// The number of connections accepted since the listener last yielded.
    accepted: usize,
    pace: Pacer,
}

#[derive(Default)]
struct Pacer {
    /// The time spent working since the last pause.
    busy: Duration,
}

// === impl TurnQueue ===

impl TurnQueue {
    /// Starts the background task that lets waiting sessions run in turn, until `shutdown`.
    pub fn start(shutdown: &Shutdown) -> Self {
        // The channel is bounded in practice by the number of sessions, because each session queues only one request to
        // run at a time.
        let (sender, queue) = mpsc::unbounded_channel();
        let token = shutdown.token().clone();
        shutdown.spawn("turns", OnError::Shutdown, async move {
            token.run_until_cancelled(grant_turns(queue)).await;
            Ok::<(), Infallible>(())
        });
        Self(sender)
    }

    /// Creates a queue in which sessions wait until the test lets each one run, through the returned receiver.
    #[cfg(test)]
    pub(crate) fn manual() -> (Self, mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
        let (sender, queue) = mpsc::unbounded_channel();
        (Self(sender), queue)
    }

    /// Joins the queue, and returns a future that resolves when the caller may run.
    pub(crate) fn request(&self) -> Turn {
        let (start, turn) = oneshot::channel();
        drop(self.0.send(start));
        turn
    }
}

async fn grant_turns(mut queue: mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
    let (mut batch, mut pace) = (Vec::new(), Pacer::default());
    while queue.recv_many(&mut batch, BATCH).await > 0 {
        for start in batch.drain(..) {
            // The session that was waiting to run may have ended.
            let _ = start.send(());
        }
        pace.yield_to_others().await;
    }
}

// === impl PacedListener ===

impl<L> PacedListener<L> {
    pub(crate) fn new(inner: L) -> Self {
        Self { inner, accepted: 0, pace: Pacer::default() }
    }
}

impl<L: Listen> Listen for PacedListener<L> {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        if self.accepted == BATCH {
            self.accepted = 0;
            self.pace.yield_to_others().await;
        }
        let connection = self.inner.accept().await?;
        self.accepted += 1;
        Ok(connection)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

// === impl Pacer ===

impl Pacer {
    /// Yields until the tasks that were just woken, and all other ready tasks, have run. A busy thread therefore starts
    /// less new work.
    async fn yield_to_others(&mut self) {
        let began = Instant::now();
        tokio::task::yield_now().await;
        self.busy += began.elapsed();
        if self.busy >= BURST {
            sleep(std::mem::take(&mut self.busy).min(MAX_PAUSE)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_while_a_thousand_sessions_take_turns() {
        let (turns, served) = (TurnQueue::start(&Shutdown::new()), Arc::new(AtomicUsize::new(0)));
        let mut tasks = JoinSet::new();
        for _ in 0..1_000 {
            let (turn, served) = (turns.request(), Arc::clone(&served));
            tasks.spawn(async move {
                turn.await.unwrap();
                served.fetch_add(1, Ordering::SeqCst);
            });
        }
        tasks.spawn(async move {
            let (mut seen, mut longest) = (0, 0);
            while seen < 1_000 {
                tokio::task::yield_now().await;
                let now = served.load(Ordering::SeqCst);
                (seen, longest) = (now, longest.max(now - seen));
            }
            assert!(longest <= 100, "{longest} sessions ran in a row");
        });
        tasks.join_all().await;
    }

    /// A fake listener that always has a connection waiting.
    struct Backlog;

    impl Listen for Backlog {
        async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
            Ok((Box::new(tokio::io::duplex(1).0), self.local_addr()?))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    #[tokio::test]
    async fn another_task_runs_while_a_backlog_is_accepted() {
        let (mut listener, mut heartbeat) = (PacedListener::new(Backlog), JoinSet::new());
        heartbeat.spawn(async {});
        for _ in 0..=BATCH {
            listener.accept().await.unwrap();
        }
        assert!(heartbeat.try_join_next().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn unused_turns_do_not_delay_other_sessions() {
        let turns = TurnQueue::start(&Shutdown::new());
        let _blocked: Vec<Turn> = (0..100).map(|_| turns.request()).collect();
        drop(turns.request());
        tokio::time::timeout(Duration::from_millis(1), turns.request()).await.unwrap().unwrap();
    }
}
