//! Measures how far a log reader is behind a container's output.

use std::sync::Arc;

use parking_lot::Mutex;

/// The amount of a container's log that has been written but not read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnreadBytes {
    /// The number of unread bytes.
    pub bytes: u64,
    /// The maximum number of bytes that the runtime retains. Beyond that, it discards the oldest data.
    pub max_bytes: u64,
}

type UnreadProbe = Box<dyn Fn() -> Option<UnreadBytes> + Send + Sync>;

/// A shared handle for measuring how far a log reader is behind the container's output.
#[derive(Clone, Default)]
pub struct Backlog(Arc<Mutex<Option<UnreadProbe>>>);

// === impl Backlog ===

impl Backlog {
    /// Sets the function that measures the unread part of the log.
    pub fn set_probe(&self, unread: impl Fn() -> Option<UnreadBytes> + Send + Sync + 'static) {
        *self.0.lock() = Some(Box::new(unread));
    }

    /// Returns whether a reader has started and has set the function that measures the backlog.
    #[must_use]
    pub fn has_probe(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns the amount of unread log data, or `None` if it cannot be measured.
    pub async fn unread(&self) -> Option<UnreadBytes> {
        let ask = self.0.clone();
        // The measurement makes a few blocking file system calls. If its task fails, the backlog counts as unknown.
        let requested = tokio::task::spawn_blocking(move || ask.lock().as_ref().and_then(|ask| ask())).await;
        requested.unwrap_or_default()
    }
}
