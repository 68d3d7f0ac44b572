//! Runs CPU-heavy work away from the threads that serve connections and timers.
//!
//! If the work panics, the panic resumes in the caller that awaits the result. On a single-threaded runtime the work
//! runs inline, because a simulation must not depend on the timing of other threads.

use std::num::NonZero;
use std::sync::LazyLock;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// The semaphore that limits the concurrent work of planners and jobs. API requests have a separate one, so that they
/// cannot delay a planner.
static LEADER: LazyLock<Semaphore> = LazyLock::new(slots);
static REQUESTS: LazyLock<Semaphore> = LazyLock::new(slots);

/// Runs the work of a planner or a job, as soon as the concurrency limit allows.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_in(Some(&LEADER), work).await
}

/// Runs work for an API request, as soon as the concurrency limit allows. The client controls the cost of such work.
pub async fn run_for_request<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_in(Some(&REQUESTS), work).await
}

/// Runs work such as a routing update immediately, bypassing the concurrency limits. The caller must enforce its own
/// limit.
pub async fn run_now<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_in(None, work).await
}

/// Starts work that continues even if the returned future is dropped. The caller must limit the concurrency.
pub fn start(work: impl FnOnce() + Send + 'static) -> impl Future<Output = ()> {
    let running = if is_simulated() {
        work();
        None
    } else {
        Some(tokio::task::spawn_blocking(work))
    };
    async move {
        if let Some(running) = running {
            drop(running.await);
        }
    }
}

fn is_simulated() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

/// Creates a semaphore with one permit per CPU core plus a few more, so that short work does not wait behind a few slow
/// calls.
fn slots() -> Semaphore {
    Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get) + 4)
}

async fn run_in<T: Send + 'static>(
    pool: Option<&'static Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if is_simulated() {
        tokio::task::coop::consume_budget().await;
        return work();
    }
    let slot = match pool {
        Some(pool) => Some(pool.acquire().await.expect("the semaphore is never closed")),
        None => None,
    };
    let span = tracing::Span::current();
    let finished = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        span.in_scope(work)
    });
    match finished.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop this future too.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn planners_and_routing_run_while_requests_take_every_slot() {
        let all = REQUESTS.acquire_many(slots().available_permits().try_into().unwrap()).await.unwrap();
        let mut request = Box::pin(run_for_request(|| "request"));
        assert_eq!((run(|| "planner").await, run_now(|| "routing").await), ("planner", "routing"));
        assert_eq!((&mut request).now_or_never(), None);
        drop(all);
        assert_eq!(request.await, "request");
    }
}
