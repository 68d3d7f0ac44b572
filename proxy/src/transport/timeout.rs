//! Idle timeouts: an exchange is abandoned when it has been inactive for too long, whatever its total duration.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Instant, sleep_until};

/// An idle timeout that tracks the time of the last activity. Clones share that time.
#[derive(Clone, Debug)]
pub(crate) struct IdleTimeout {
    began: Instant,
    last_ms: Arc<AtomicU64>,
    idle_timeout: Duration,
    /// The response timeout, and its start: the time at which the request was fully sent.
    response: Option<(Duration, Arc<OnceLock<Instant>>)>,
}

/// The body of a client's request.
#[derive(Debug)]
pub(crate) enum RequestBody {
    Streamed(Incoming),
    Buffered(Bytes),
}

/// A request body that restarts the idle timeout as it is sent to the target.
#[derive(Debug)]
pub(crate) struct TrackedBody {
    body: RequestBody,
    timeout: IdleTimeout,
    /// The counter of body bytes, if the caller wants them counted.
    counted: Option<Arc<AtomicU64>>,
}

// === impl IdleTimeout ===

impl IdleTimeout {
    pub(crate) fn new(idle_timeout: Duration) -> Self {
        Self { began: Instant::now(), last_ms: Arc::default(), idle_timeout, response: None }
    }

    /// Adds a timeout that runs from the end of the request to the end of the response.
    pub(crate) fn with_response_timeout(self, whole: Option<Duration>) -> Self {
        Self { response: whole.map(|whole| (whole, Arc::default())), ..self }
    }

    /// Returns a clone with only the idle timeout, and no response timeout.
    pub(crate) fn without_response_timeout(&self) -> Self {
        Self { response: None, ..self.clone() }
    }

    pub(crate) fn idle_timeout(&self) -> Duration {
        self.idle_timeout
    }

    fn end_request(&self) {
        if let Some((_, start)) = &self.response {
            start.get_or_init(Instant::now);
        }
    }

    /// Records activity, which restarts the idle timeout.
    pub(crate) fn record_activity(&self) {
        let now = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_ms.store(now, Ordering::Relaxed);
    }

    /// Returns the time since the last activity.
    pub(crate) fn idle_time(&self) -> Duration {
        self.began.elapsed().saturating_sub(Duration::from_millis(self.last_ms.load(Ordering::Relaxed)))
    }

    /// Returns the time at which the idle or response timeout expires if there is no further activity.
    pub(crate) fn deadline(&self) -> Instant {
        let silent =
            self.began + Duration::from_millis(self.last_ms.load(Ordering::Relaxed)) + self.idle_timeout;
        let Some((timeout, start)) = &self.response else { return silent };
        // The response timeout starts when the request is fully sent, which may happen at any moment. Until then,
        // assume that it starts now, so that the caller wakes up early enough to check again.
        silent.min(start.get().copied().unwrap_or_else(Instant::now) + *timeout)
    }

    /// Awaits `result`. Returns `None` if the idle or response timeout expires first.
    pub(crate) async fn unless_idle<T>(&self, result: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(result);
        loop {
            let until = self.deadline();
            tokio::select! {
                biased;
                // Cancel-safe: the future is pinned outside the loop and polled by reference.
                result = &mut result => return Some(result),
                // Cancel-safe: the deadline is recomputed in each iteration.
                () = sleep_until(until) => if self.deadline() <= Instant::now() {
                    return None;
                },
            }
        }
    }
}

// === impl TrackedBody ===

impl TrackedBody {
    pub(crate) fn new(body: RequestBody, timeout: IdleTimeout, counted: Option<Arc<AtomicU64>>) -> Self {
        let watched = Self { body, timeout, counted };
        if watched.is_end_stream() {
            watched.timeout.end_request();
        }
        watched
    }

    /// Creates an empty body, for retrying a request that had no body.
    pub(crate) fn empty(timeout: IdleTimeout) -> Self {
        Self { body: RequestBody::Buffered(Bytes::new()), timeout, counted: None }
    }

    /// Takes a buffered body, to send it in one piece. Returns no bytes if the body is streamed.
    pub(crate) fn take_buffered(&mut self) -> Bytes {
        let RequestBody::Buffered(whole) = &mut self.body else { return Bytes::new() };
        let whole = std::mem::take(whole);
        self.count(whole.len());
        self.timeout.end_request();
        whole
    }

    /// Changes the idle timeout, and returns the timeout for the rest of the exchange.
    pub(crate) fn set_idle_timeout(&mut self, seconds: u32) -> IdleTimeout {
        self.timeout.idle_timeout = Duration::from_secs(seconds.into());
        self.timeout.clone()
    }

    pub(crate) fn timeout(&self) -> &IdleTimeout {
        &self.timeout
    }

    fn count(&self, bytes: usize) {
        if let Some(counted) = &self.counted {
            counted.fetch_add(u64::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
        }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let RequestBody::Streamed(body) = &mut self.body else {
            let whole = self.take_buffered();
            return Poll::Ready((!whole.is_empty()).then(|| Ok(Frame::data(whole))));
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        self.timeout.record_activity();
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        if self.is_end_stream() || data.is_none() {
            self.timeout.end_request();
        }
        self.count(data.map_or(0, Bytes::len));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.body {
            RequestBody::Streamed(body) => body.is_end_stream(),
            RequestBody::Buffered(whole) => whole.is_empty(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            RequestBody::Streamed(body) => body.size_hint(),
            RequestBody::Buffered(whole) => SizeHint::with_exact(whole.len() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn activity_restarts_the_idle_timeout_but_not_the_response_timeout() {
        let pace = IdleTimeout::new(Duration::from_secs(10));
        let moving = async {
            for _ in 0..10 {
                sleep(Duration::from_secs(9)).await;
                pace.record_activity();
            }
            "done"
        };
        assert_eq!(pace.unless_idle(moving).await, Some("done"));
        let began = Instant::now();
        assert_eq!(pace.unless_idle(std::future::pending::<()>()).await, None);
        assert_eq!(began.elapsed().as_secs(), 10);
        let whole =
            IdleTimeout::new(Duration::from_secs(10)).with_response_timeout(Some(Duration::from_secs(15)));
        whole.end_request();
        let moving = async {
            loop {
                sleep(Duration::from_secs(4)).await;
                whole.record_activity();
            }
        };
        assert_eq!(whole.unless_idle::<()>(moving).await, None, "it moves, and takes too long");
    }

    #[tokio::test(start_paused = true)]
    async fn the_request_timeout_starts_when_the_upload_ends() {
        let pace =
            IdleTimeout::new(Duration::from_secs(300)).with_response_timeout(Some(Duration::from_secs(15)));
        let began = Instant::now();
        let exchange = async {
            sleep(Duration::from_secs(40)).await;
            pace.end_request();
            std::future::pending::<()>().await;
        };
        assert_eq!(pace.unless_idle(exchange).await, None);
        assert_eq!(began.elapsed().as_secs(), 55);
    }
}
