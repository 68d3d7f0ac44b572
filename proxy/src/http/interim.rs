//! Passes interim (1xx) responses from a target to an HTTP/1.1 client. Source: RFC 9110, section 15.2.
//!
//! hyper's server cannot send them, so they are written to the client's stream between its messages.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, Waker, ready};

use http::header::{CONTENT_LENGTH, SERVER};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;

use super::hop_by_hop::strip_hop_by_hop;
use super::relay::target::poll_send;
use crate::limits::INTERIM_BYTES;
use crate::transport::socket::Stream;

/// The interim responses on their way to one client connection.
#[derive(Debug, Default)]
pub(crate) struct Interim(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    /// Whether a request is waiting for its final response.
    is_open: bool,
    waiting: Vec<u8>,
    /// The rest of what is being written and flushed. Nothing else may be written before it.
    started: Option<Vec<u8>>,
    writer: Option<Waker>,
}

// === impl Interim ===

impl Interim {
    pub(crate) fn open(&self) {
        self.0.lock().is_open = true;
    }

    /// Queues a target's interim response.
    pub(crate) fn push(&self, status: StatusCode, headers: &HeaderMap) {
        let mut queue = self.0.lock();
        // The proxy responds to `Expect` itself.
        if !queue.is_open || status == StatusCode::CONTINUE || queue.waiting.len() >= INTERIM_BYTES {
            return;
        }
        let mut headers = headers.clone();
        strip_hop_by_hop(&mut headers);
        let reason = status.canonical_reason().unwrap_or_default();
        queue.waiting.extend(format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).as_bytes());
        for (name, value) in headers.iter().filter(|(name, _)| *name != CONTENT_LENGTH && *name != SERVER) {
            queue.waiting.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        queue.waiting.extend(b"\r\n");
        if let Some(writer) = queue.writer.take() {
            writer.wake();
        }
    }

    /// Sends all queued responses. The stream must be between two messages.
    pub(crate) fn poll_send(&self, stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut queue = self.0.lock();
        loop {
            ready!(queue.poll_finish(stream, context))?;
            if queue.waiting.is_empty() {
                if !queue.writer.as_ref().is_some_and(|known| known.will_wake(context.waker())) {
                    queue.writer = Some(context.waker().clone());
                }
                return Poll::Ready(Ok(()));
            }
            queue.started = Some(std::mem::take(&mut queue.waiting));
        }
    }

    /// Completes the responses that have been partly written.
    pub(crate) fn poll_finish(&self, stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_finish(stream, context)
    }

    /// Sends what is left before the final response.
    pub(crate) async fn close(&self, stream: &mut Stream) -> io::Result<()> {
        self.0.lock().is_open = false;
        poll_fn(|context| self.poll_send(stream, context)).await
    }

    /// Like [`Self::close`], while hyper owns the stream. hyper flushes it whenever it waits. If it is still writing
    /// an earlier response, the queued responses are dropped.
    pub(crate) async fn close_under_hyper(&self) {
        self.0.lock().is_open = false;
        let is_empty = self.0.lock().waiting.is_empty();
        if !is_empty {
            tokio::task::yield_now().await;
            self.0.lock().waiting = Vec::new();
        }
    }
}

// === impl Queue ===

impl Queue {
    fn poll_finish(&mut self, stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(unsent) = &mut self.started {
            ready!(poll_send(stream, context, unsent))?;
            self.started = None;
        }
        Poll::Ready(Ok(()))
    }
}
