//! The threads that serve clients. A client connection and the target connections that its requests use all stay on one
//! thread, so no request waits for another thread to wake up.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, EnterGuard, Handle};

/// The number of per-thread partitions (slots) of a target's connection pool. If there are more threads than this, some
/// share a partition.
pub(crate) const POOL_SLOTS: usize = 16;

/// The threads that serve clients, each with its own single-threaded runtime.
#[derive(Debug, Default)]
pub struct Threads {
    handles: Vec<Handle>,
    turn: AtomicUsize,
}

thread_local! {
    static PLACE: Cell<usize> = const { Cell::new(0) };
}

/// Returns the index of the current thread's partition of a target's connection pool.
pub(crate) fn pool_slot() -> usize {
    PLACE.get()
}

// === impl Threads ===

impl Threads {
    /// Starts one thread per core. The threads run until the process exits.
    pub fn start() -> io::Result<Self> {
        let count = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let start = |number: usize| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            std::thread::Builder::new().name(format!("clients-{number}")).spawn(move || {
                PLACE.set(number % POOL_SLOTS);
                runtime.block_on(std::future::pending::<()>());
            })?;
            Ok(handle)
        };
        Ok(Self { handles: (0..count).map(start).collect::<io::Result<_>>()?, turn: AtomicUsize::new(0) })
    }

    /// Checks that the threads are responsive: completes once each of them has run an empty Tokio task.
    pub(crate) async fn ping(&self) {
        for handle in &self.handles {
            // Ignore the result: a tokio task that does nothing cannot fail.
            let _ = handle.spawn(async {}).await;
        }
    }

    /// Enters the runtime of the next thread, round robin: tasks are spawned there while the guard lives. Returns
    /// `None` if there are no threads, so tasks stay on the caller's runtime.
    pub(crate) fn next(&self) -> Option<EnterGuard<'_>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let handle = self.handles.get(turn % self.handles.len().max(1));
        handle.map(Handle::enter)
    }
}
