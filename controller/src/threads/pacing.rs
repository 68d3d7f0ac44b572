//! Paces work that hits all sessions at once: sending an update after a change, and reconnecting.
//!
//! Sessions share their threads with Raft. If a thousand sessions ran at once, heartbeats would wait behind them, the
//! leader would be replaced, and the reconnects would add more work. So each session waits here for a *turn*
//! (permission to run) instead of in the runtime's queue. Together, sessions take at most half of one thread's time.
//! The longer a session waits, the more changes it batches into one update.
//!
//! A turn does not have to be released, so a session that is blocked by its peer delays no other session.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use berth_process::net::{BoxedIo, Listen};
use berth_process::shutdown::{OnError, Shutdown};
use futures::FutureExt as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

/// The number of sessions that may run at once. After each such batch, all other ready tokio tasks get to run.
const BATCH: usize = 4;

/// The length of a burst of session work. After a burst, all sessions pause for as long as the burst took.
const BURST: Duration = Duration::from_millis(5);

/// The maximum pause between two bursts of work for sessions. The cap matters after the process was suspended, because
/// a suspension looks like a long burst.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of connections that wait for their handshake. Beyond it, the oldest is closed.
const MAX_WAITING: usize = 4_096;

/// How long a connection may wait for its handshake. Berth's clients have given up by then.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// The queue in which a controller's sessions wait for their turn to run. Clones share the queue.
#[derive(Clone, Debug)]
pub struct TurnQueue(mpsc::UnboundedSender<oneshot::Sender<()>>);

/// A future that resolves when the session may run, or with an error at shutdown. Dropping it gives up the position in
/// the queue.
pub(crate) type Turn = oneshot::Receiver<()>;

/// A listener that hands out connections in small batches, the newest first, and yields in between.
///
/// When a whole fleet reconnects, clients give up and retry faster than their TLS handshakes can be done. In the order
/// of arrival, each handshake would go to a client that has already left, and the fleet would never get back in.
pub(crate) struct PacedListener<L> {
    inner: L,
    /// Connections and their times of arrival, the oldest first.
    waiting: VecDeque<(Instant, (BoxedIo, SocketAddr))>,
    /// The number of connections handed out since the listener last yielded.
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

impl<L: Listen> PacedListener<L> {
    pub(crate) fn new(inner: L) -> Self {
        Self { inner, waiting: VecDeque::new(), accepted: 0, pace: Pacer::default() }
    }

    /// Takes what is in the kernel's backlog, closes what has waited too long, and returns the newest connection.
    fn take_newest(&mut self) -> Option<(BoxedIo, SocketAddr)> {
        let now = Instant::now();
        while self.waiting.front().is_some_and(|(arrived, _)| now - *arrived >= MAX_WAIT) {
            self.waiting.pop_front();
        }
        for _ in 0..MAX_WAITING {
            // An error that lasts is reported once no connection waits.
            let Some(Ok(connection)) = self.inner.accept().now_or_never() else { break };
            if self.waiting.len() == MAX_WAITING {
                self.waiting.pop_front();
            }
            self.waiting.push_back((now, connection));
        }
        self.waiting.pop_back().map(|(_, connection)| connection)
    }
}

impl<L: Listen> Listen for PacedListener<L> {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        if self.accepted == BATCH {
            self.accepted = 0;
            self.pace.yield_to_others().await;
        }
        let connection = match self.take_newest() {
            Some(connection) => connection,
            None => self.inner.accept().await?,
        };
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

    /// A kernel's backlog. A client is known by its port.
    struct Backlog(mpsc::UnboundedReceiver<u16>);

    impl Listen for Backlog {
        async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
            let client = self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            Ok((Box::new(tokio::io::empty()), ([127, 0, 0, 1], client).into()))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    fn listener_with(clients: u16) -> (PacedListener<Backlog>, mpsc::UnboundedSender<u16>) {
        let (connect, backlog) = mpsc::unbounded_channel();
        (0..clients).for_each(|client| connect.send(client).unwrap());
        (PacedListener::new(Backlog(backlog)), connect)
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_connection_is_served_first_and_none_is_lost() {
        let (mut listener, connect) = listener_with(3);
        assert_eq!(listener.accept().await.unwrap().1.port(), 2);
        connect.send(3).unwrap();
        for client in [3, 1, 0] {
            assert_eq!(listener.accept().await.unwrap().1.port(), client);
        }
    }

    /// A handshake takes 10 ms. A client gives up after 3 s, and connects again at once.
    #[tokio::test(start_paused = true)]
    async fn a_fleet_reconnects_although_its_handshakes_take_longer_than_a_client_waits() {
        const HOSTS: u16 = 2_000;
        let (mut listener, connect) = listener_with(HOSTS);
        let began = Instant::now();
        let mut attempt = 0;
        let mut missing = HOSTS;
        while missing > 0 {
            assert!(began.elapsed() < Duration::from_secs(30), "{missing} hosts are still locked out");
            let (_, client) = listener.accept().await.unwrap();
            sleep(Duration::from_millis(10)).await;
            // Each attempt uses its own range of ports.
            if began.elapsed() >= Duration::from_secs(3) * u32::from(attempt + 1) {
                attempt += 1;
                (0..missing).for_each(|host| connect.send(attempt * HOSTS + host).unwrap());
            }
            missing -= u16::from(client.port() / HOSTS == attempt);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_connections_are_bounded_in_number_and_age() {
        let (mut listener, connect) = listener_with(10_000);
        for _ in 0..1_000 {
            listener.accept().await.unwrap();
            assert!(listener.waiting.len() <= MAX_WAITING);
        }
        assert!(!listener.waiting.is_empty());
        sleep(MAX_WAIT).await;
        drop(connect);
        assert!(listener.accept().await.is_err());
    }

    #[tokio::test]
    async fn another_task_runs_while_a_backlog_is_accepted() {
        let (mut listener, _connect) = listener_with(100);
        let mut heartbeat = JoinSet::new();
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
