//! Paces the work that falls on all sessions at once: sending an update after a change, and reconnecting.
//!
//! Sessions share their threads with Raft. If a thousand of them ran at once, heartbeats would wait behind them, the leader would be
//! replaced, and the reconnects would add more work. So they wait here instead of in the runtime's queue, and take at most half of one
//! thread's time. A session that waits longer sends one update for more changes.
//!
//! A turn is not returned, so a session that is blocked by its peer delays nobody else.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use berth_process::net::{BoxedIo, Listen};
use berth_process::shutdown::{OnError, Shutdown};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

/// Turns that start together. Then everything else that is ready runs.
const BATCH: usize = 4;

/// After this much work, turns pause for as long as it took.
const BURST: Duration = Duration::from_millis(5);

/// The longest such pause, which matters after the process was frozen.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The queue of one controller. Clones are the same.
#[derive(Clone, Debug)]
pub struct Turns(mpsc::UnboundedSender<oneshot::Sender<()>>);

/// Resolves when the turn has come, or with an error at shutdown. Dropping it gives up the place in the queue.
pub(crate) type Turn = oneshot::Receiver<()>;

/// Accepts connections at the pace of turns. When a whole fleet reconnects, its TLS handshakes wait in the kernel's backlog.
pub(crate) struct PacedListener<L> {
    inner: L,
    /// Since it last gave way.
    accepted: usize,
    pace: Pace,
}

#[derive(Default)]
struct Pace {
    /// Since the last pause.
    busy: Duration,
}

// === impl Turns ===

impl Turns {
    /// Hands out turns until `shutdown`.
    pub fn start(shutdown: &Shutdown) -> Self {
        // Bounded by the number of sessions, each of which waits for one turn at a time.
        let (sender, queue) = mpsc::unbounded_channel();
        let token = shutdown.token().clone();
        shutdown.spawn("turns", OnError::Shutdown, async move {
            token.run_until_cancelled(hand_out(queue)).await;
            Ok::<(), Infallible>(())
        });
        Self(sender)
    }

    /// Turns that only come when the test sends them.
    #[cfg(test)]
    pub(crate) fn manual() -> (Self, mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
        let (sender, queue) = mpsc::unbounded_channel();
        (Self(sender), queue)
    }

    /// Joins the queue.
    pub(crate) fn request(&self) -> Turn {
        let (start, turn) = oneshot::channel();
        drop(self.0.send(start));
        turn
    }
}

async fn hand_out(mut queue: mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
    let (mut batch, mut pace) = (Vec::new(), Pace::default());
    while queue.recv_many(&mut batch, BATCH).await > 0 {
        for start in batch.drain(..) {
            // Its session may have ended.
            let _ = start.send(());
        }
        pace.give_way().await;
    }
}

// === impl PacedListener ===

impl<L> PacedListener<L> {
    pub(crate) fn new(inner: L) -> Self {
        Self { inner, accepted: 0, pace: Pace::default() }
    }
}

impl<L: Listen> Listen for PacedListener<L> {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        if self.accepted == BATCH {
            self.accepted = 0;
            self.pace.give_way().await;
        }
        let connection = self.inner.accept().await?;
        self.accepted += 1;
        Ok(connection)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

// === impl Pace ===

impl Pace {
    /// Returns after the tasks that were just woken have run, with all others that are ready. So a busy thread starts less work.
    async fn give_way(&mut self) {
        let began = Instant::now();
        tokio::task::yield_now().await;
        self.busy += began.elapsed();
        if self.busy >= BURST {
            sleep(std::mem::take(&mut self.busy).min(LONGEST_PAUSE)).await;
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
    async fn another_task_runs_between_few_of_a_thousand_sessions() {
        let (turns, served) = (Turns::start(&Shutdown::new()), Arc::new(AtomicUsize::new(0)));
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

    /// Always has a connection.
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
    async fn sessions_that_do_not_take_their_turn_delay_nobody() {
        let turns = Turns::start(&Shutdown::new());
        let _blocked: Vec<Turn> = (0..100).map(|_| turns.request()).collect();
        drop(turns.request());
        tokio::time::timeout(Duration::from_millis(1), turns.request()).await.unwrap().unwrap();
    }
}
