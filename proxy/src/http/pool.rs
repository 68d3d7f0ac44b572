//! The open connections to one target. Each thread has its own, and each connection closes after the listener's idle timeout.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::http::upstream::Connection;
use crate::limits::{IDLE_CONNECTIONS, POOL_SWEEP};
use crate::threads::{PLACES, place};

/// See the module. An HTTP/1.1 connection is here between requests, an HTTP/2 connection also while it carries some.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    by_thread: [Mutex<Vec<Entry>>; PLACES],
    filled: Notify,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    expires: Instant,
}

// === impl Pool ===

impl Pool {
    /// A connection with room for another request.
    pub(crate) fn take(&self) -> Option<Connection> {
        let (mut entries, now) = (self.by_thread[place()].lock(), Instant::now());
        let at = entries.iter().rposition(|entry| entry.is_usable(now) && entry.connection.has_room())?;
        Some(entries[at].connection.shared().unwrap_or_else(|| entries.remove(at).connection))
    }

    /// Adds a connection, or restarts its idle timeout.
    pub(crate) fn put(&self, connection: Connection, idle_timeout: Duration) {
        let (mut entries, expires) = (self.by_thread[place()].lock(), Instant::now() + idle_timeout);
        if matches!(connection, Connection::Many(..))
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

    /// Closes expired connections until it is dropped. An empty pool runs no timer.
    pub(crate) async fn sweep(&self) {
        loop {
            if self.by_thread.iter().all(|entries| entries.lock().is_empty()) {
                self.filled.notified().await;
            }
            sleep(POOL_SWEEP).await;
            let now = Instant::now();
            for entries in &self.by_thread {
                entries.lock().retain(|entry| entry.is_usable(now));
            }
        }
    }
}

// === impl Entry ===

impl Entry {
    fn is_usable(&self, now: Instant) -> bool {
        !self.connection.is_closed() && (now < self.expires || self.connection.streams() > 0)
    }
}
