//! The threads that serve clients. A client stays with one of them, and so do the connections to targets that its requests use: no request waits
//! for another thread to wake up.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, EnterGuard, Handle};

/// Threads that have connections of their own; more share them.
pub(crate) const PLACES: usize = 16;

/// See the module.
#[derive(Debug, Default)]
pub struct Threads {
    handles: Vec<Handle>,
    turn: AtomicUsize,
}

thread_local! {
    static PLACE: Cell<usize> = const { Cell::new(0) };
}

/// Which of its connections a thread finds with a target.
pub(crate) fn place() -> usize {
    PLACE.get()
}

// === impl Threads ===

impl Threads {
    /// One for each core. They last as long as the process.
    pub fn start() -> io::Result<Self> {
        let count = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let start = |number: usize| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            std::thread::Builder::new().name(format!("clients-{number}")).spawn(move || {
                PLACE.set(number % PLACES);
                runtime.block_on(std::future::pending::<()>());
            })?;
            Ok(handle)
        };
        Ok(Self { handles: (0..count).map(start).collect::<io::Result<_>>()?, turn: AtomicUsize::new(0) })
    }

    /// Completes once every thread has run a task.
    pub(crate) async fn ping(&self) {
        for handle in &self.handles {
            // An empty task cannot fail.
            let _ = handle.spawn(async {}).await;
        }
    }

    /// Makes the next one that on which is spawned, for as long as the guard is there. Without any, it is spawned where it is asked for.
    pub(crate) fn next(&self) -> Option<EnterGuard<'_>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let handle = self.handles.get(turn % self.handles.len().max(1));
        handle.map(Handle::enter)
    }
}
