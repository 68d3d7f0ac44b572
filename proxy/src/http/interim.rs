//! Passes interim (1xx) responses from a target to an HTTP/1.1 client. Source: RFC 9110, section 15.2.
//!
//! hyper's server cannot send them, so they are written to the client's stream between its messages.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use http::header::{CONTENT_LENGTH, SERVER};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;

use super::hop_by_hop::strip_hop_by_hop;
use super::relay::target::poll_send;
use crate::limits::INTERIM_BYTES;
use crate::transport::socket::Stream;

/// The interim responses on their way to one client connection.
#[derive(Debug, Default)]
pub(crate) struct Interim {
    /// Whether a request is waiting for its final response.
    is_open: AtomicBool,
    /// Whether a target has ever sent an interim response. Until then, nothing takes the lock.
    is_used: AtomicBool,
    queue: Mutex<Queue>,
    writer: AtomicWaker,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<u8>,
    /// The rest of what is being written and flushed. Nothing else may be written before it.
    started: Option<Vec<u8>>,
}

// === impl Interim ===

impl Interim {
    pub(crate) fn open(&self) {
        self.is_open.store(true, SeqCst);
    }

    /// Queues a target's interim response.
    pub(crate) fn push(&self, status: StatusCode, headers: &HeaderMap) {
        let mut queue = self.queue.lock();
        // Set before `is_open` is read, so that whoever closes the queue meanwhile waits for the lock.
        self.is_used.store(true, SeqCst);
        // The proxy responds to `Expect` itself.
        if !self.is_open.load(SeqCst)
            || status == StatusCode::CONTINUE
            || queue.waiting.len() >= INTERIM_BYTES
        {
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
        self.writer.wake();
    }

    /// Sends all queued responses. The stream must be between two messages.
    pub(crate) fn poll_send(&self, stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.register(context.waker());
        if !self.is_used.load(SeqCst) {
            return Poll::Ready(Ok(()));
        }
        let mut queue = self.queue.lock();
        loop {
            ready!(queue.poll_finish(stream, context))?;
            if queue.waiting.is_empty() {
                return Poll::Ready(Ok(()));
            }
            queue.started = Some(std::mem::take(&mut queue.waiting));
        }
    }

    /// Completes the responses that have been partly written.
    pub(crate) fn poll_finish(&self, stream: &mut Stream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_used.load(SeqCst) {
            return Poll::Ready(Ok(()));
        }
        self.queue.lock().poll_finish(stream, context)
    }

    /// Sends what is left before the final response.
    pub(crate) async fn close(&self, stream: &mut Stream) -> io::Result<()> {
        self.is_open.store(false, SeqCst);
        if !self.is_used.load(SeqCst) {
            return Ok(());
        }
        poll_fn(|context| self.poll_send(stream, context)).await
    }

    /// Like [`Self::close`], while hyper owns the stream. hyper flushes it whenever it waits. If it is still writing
    /// an earlier response, the queued responses are dropped.
    pub(crate) async fn close_under_hyper(&self) {
        self.is_open.store(false, SeqCst);
        let is_empty = !self.is_used.load(SeqCst) || self.queue.lock().waiting.is_empty();
        if !is_empty {
            tokio::task::yield_now().await;
            self.queue.lock().waiting = Vec::new();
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
