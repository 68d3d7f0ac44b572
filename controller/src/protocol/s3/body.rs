//! Meters the raw body of an S3 request. s3s buffers XML bodies and each aws-chunked chunk in memory, so this module
//! limits the bytes that s3s has read but not passed on. It also limits how long a body may be idle.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Sleep, sleep};

use crate::services::aws::s3::limits::{BUFFERED_BYTES, IDLE_TIMEOUT};

static BUFFER_BUDGET: Semaphore = Semaphore::const_new(BUFFERED_BYTES);

/// A request body with memory, size and idle time limits. Clones share the body.
#[derive(Clone)]
pub(super) struct MeteredBody(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    body: Body,
    permit: Option<SemaphorePermit<'static>>,
    idle: Option<Pin<Box<Sleep>>>,
    copy: Option<Vec<u8>>,
    was_read: bool,
    exceeded_budget: bool,
    /// The number of bytes that may still be read, or `None` if there is no limit.
    allowance: Option<usize>,
    is_too_large: bool,
}

// === impl MeteredBody ===

impl MeteredBody {
    pub(super) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(Inner { body, ..Inner::default() })))
    }

    /// Releases the share of the memory budget held for the bytes read so far. Called once s3s has passed those bytes
    /// on.
    pub(super) fn release(&self) {
        self.0.lock().permit = None;
    }

    /// Starts to retain a copy of the body. Use it only for bodies whose size s3s limits.
    pub(super) fn record(&self) {
        self.0.lock().copy = Some(Vec::new());
    }

    /// Makes reads fail once the body exceeds `bytes`.
    pub(super) fn limit(&self, bytes: usize) {
        self.0.lock().allowance = Some(bytes);
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.0.lock().is_too_large
    }

    pub(super) fn recorded(&self) -> Vec<u8> {
        self.0.lock().copy.take().unwrap_or_default()
    }

    pub(super) fn was_read(&self) -> bool {
        self.0.lock().was_read
    }

    pub(super) fn exceeded_budget(&self) -> bool {
        self.0.lock().exceeded_budget
    }

    /// Takes the unread remainder of the body.
    pub(super) fn rest(&self) -> Body {
        std::mem::take(&mut self.0.lock().body)
    }
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let inner = &mut *self.0.lock();
        let Poll::Ready(frame) = Pin::new(&mut inner.body).poll_frame(context) else {
            let idle = inner.idle.get_or_insert_with(|| Box::pin(sleep(IDLE_TIMEOUT)));
            return idle.as_mut().poll(context).map(|()| Some(Err(io::ErrorKind::TimedOut.into())));
        };
        inner.idle = None;
        Poll::Ready(frame.map(|frame| inner.admit(frame.map_err(io::Error::other)?)))
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}

// === impl Inner ===

impl Inner {
    fn admit(&mut self, frame: Frame<Bytes>) -> io::Result<Frame<Bytes>> {
        self.was_read = true;
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        if self.allowance.is_some_and(|allowance| bytes > allowance) {
            self.is_too_large = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.allowance = self.allowance.map(|allowance| allowance - bytes);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let Ok(more) = BUFFER_BUDGET.try_acquire_many(bytes) else {
            self.exceeded_budget = true;
            return Err(io::ErrorKind::OutOfMemory.into());
        };
        match &mut self.permit {
            Some(held) => held.merge(more),
            None => self.permit = Some(more),
        }
        if let (Some(copy), Some(data)) = (&mut self.copy, frame.data_ref()) {
            copy.extend_from_slice(data);
        }
        Ok(frame)
    }
}
