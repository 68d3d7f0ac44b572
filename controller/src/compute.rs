//! Runs work that may take long on the CPU, away from the threads that serve connections and timers.

use std::num::NonZero;
use std::sync::LazyLock;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// One for each core, and a few more, so that short work does not wait behind a few slow calls.
static SLOTS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get) + 4));

/// Runs `work` on a blocking thread as soon as a slot is free. A panic continues in the caller.
///
/// On a single-threaded runtime it runs in place, because a simulation must not depend on the timing of other threads.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        tokio::task::coop::consume_budget().await;
        return work();
    }
    let slot = SLOTS.acquire().await.expect("the semaphore is never closed");
    let span = tracing::Span::current();
    let finished = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        span.in_scope(work)
    });
    match finished.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}
