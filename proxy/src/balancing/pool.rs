//! The connection pool of one target. Each thread has separate connections, and each connection closes after the
//! listener's idle timeout.

use std::io;
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::balancing::target::Target;
use crate::http::upstream::{Connection, Sender};
use crate::limits::{IDLE_CONNECTIONS, POOL_SWEEP};
use crate::threads::{POOL_SLOTS, pool_slot};

/// The pooled connections to one target. An HTTP/1.1 connection is pooled only between requests, and an HTTP/2
/// connection also while it carries requests.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    by_thread: [Mutex<Vec<Entry>>; POOL_SLOTS],
    filled: Notify,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    expires: Instant,
}

/// Which pooled connections a request may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// Any pooled connection may be used, because the request can be retried if the target has just closed that
    /// connection.
    Any,
    /// A pooled connection may be used, but only after the async runtime has had a chance to notice whether the target
    /// closed it. Used for requests that cannot be retried.
    Checked,
    /// No pooled connection. Used for a request's last attempt, which must not fail on yet another connection that the
    /// target has closed.
    Never,
}

// === impl Pool ===

impl Pool {
    /// Takes a pooled connection that has capacity for another request.
    fn take(&self, sender: Sender) -> Option<Connection> {
        let (mut entries, now) = (self.by_thread[pool_slot()].lock(), Instant::now());
        let at = entries
            .iter_mut()
            .rposition(|entry| entry.connection.has_capacity(sender) && entry.is_usable(now))?;
        Some(entries[at].connection.shared().unwrap_or_else(|| entries.remove(at).connection))
    }

    /// Adds a connection, or restarts its idle timeout.
    pub(crate) fn put(&self, mut connection: Connection, idle_timeout: Duration) {
        let (mut entries, expires) = (self.by_thread[pool_slot()].lock(), Instant::now() + idle_timeout);
        if matches!(connection, Connection::Http2(..))
            && let Some(entry) = entries.iter_mut().find(|entry| entry.connection.is_same(&connection))
        {
            entry.expires = expires;
        } else if entries.len() < IDLE_CONNECTIONS && !connection.is_closed() {
            entries.push(Entry { connection, expires });
            if entries.len() == 1 {
                self.filled.notify_one();
            }
        }
    }

    /// Closes all idle connections. Requests in progress finish.
    pub(crate) fn clear(&self) {
        self.by_thread.iter().for_each(|entries| entries.lock().clear());
    }

    /// Removes expired and closed connections until the future is dropped. An empty pool runs no timer.
    pub(crate) async fn sweep(&self) {
        loop {
            if self.by_thread.iter().all(|entries| entries.lock().is_empty()) {
                self.filled.notified().await;
            }
            sleep(POOL_SWEEP).await;
            let now = Instant::now();
            for entries in &self.by_thread {
                entries.lock().retain_mut(|entry| entry.is_usable(now));
            }
        }
    }
}

// === impl Target ===

impl Target {
    /// Returns a pooled or new connection to the target, and whether the connection is being reused.
    pub(crate) async fn connect(
        &self,
        connections: &Shutdown,
        (sender, reuse): (Sender, Reuse),
        idle_timeout: Duration,
    ) -> io::Result<(Connection, bool)> {
        while reuse != Reuse::Never
            && let Some(mut kept) = self.pool.take(sender)
        {
            if reuse == Reuse::Checked {
                yield_now().await;
            }
            if kept.is_ready().await {
                return Ok((kept, true));
            }
        }
        // The future that opens a connection is boxed, to keep request futures small: most requests find a connection
        // in the pool.
        let is_judged = self.passive_health.is_some();
        let kind = (self.check.protocol(), &self.transport, is_judged);
        let made = Box::pin(Connection::open(self.address, kind, sender, connections)).await;
        self.record_connection(made.is_ok());
        let made = made?;
        if let Some(same) = made.shared() {
            self.return_to_pool(same, idle_timeout);
        }
        Ok((made, false))
    }
}

// === impl Entry ===

impl Entry {
    fn is_usable(&mut self, now: Instant) -> bool {
        !self.connection.is_closed() && (now < self.expires || self.connection.streams() > 0)
    }
}
