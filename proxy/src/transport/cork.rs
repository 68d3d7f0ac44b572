//! Collects what an HTTP/2 connection writes during one poll, and sends it with one system call.
//!
//! h2 flushes after every DATA frame that is not tiny, which would cost a TLS record and a packet for each response.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::CORKED_BYTES;
use crate::transport::socket::Stream;

/// A stream that buffers writes and ignores flushes. Code that writes to it must run within [`Corked::drive`]. Clones
/// share the same stream.
#[derive(Clone, Debug)]
pub(crate) struct Corked(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    stream: Stream,
    /// Buffered output. Its memory is released between bursts of writes.
    unsent: BytesMut,
    /// Whether the writer has tried to flush during this poll, and is waiting for the underlying stream.
    is_blocked: bool,
}

/// The initial capacity of the write buffer for each burst of writes.
const BURST_BYTES: usize = 8 << 10;

// === impl Corked ===

impl Corked {
    pub(crate) fn new(stream: Stream) -> Self {
        Self(Arc::new(Mutex::new(Inner { stream, unsent: BytesMut::new(), is_blocked: false })))
    }

    /// Runs the writer future, and flushes the buffered output whenever that future waits and when it ends.
    pub(crate) async fn drive<T>(&self, mut writer: Pin<&mut impl Future<Output = T>>) -> io::Result<T> {
        poll_fn(|context| {
            let polled = writer.as_mut().poll(context);
            let mut inner = self.0.lock();
            // If the writer is already waiting for a flush, do not flush here: should this flush succeed, nothing would
            // wake the writer.
            let is_blocked = std::mem::take(&mut inner.is_blocked);
            let flushed = if is_blocked { Poll::Pending } else { inner.poll_flush(context) };
            match (polled, flushed) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
                (polled, _) => polled.map(Ok),
            }
        })
        .await
    }
}

impl AsyncRead for Corked {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Corked {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        inner.is_blocked = inner.unsent.len() >= CORKED_BYTES && inner.poll_flush(context)?.is_pending();
        if inner.is_blocked {
            return Poll::Pending;
        }
        if inner.unsent.capacity() == 0 {
            inner.unsent.reserve(BURST_BYTES);
        }
        parts.iter().for_each(|part| inner.unsent.extend_from_slice(part));
        Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        inner.is_blocked = true;
        ready!(inner.poll_flush(context))?;
        Pin::new(&mut inner.stream).poll_shutdown(context)
    }
}

// === impl Inner ===

impl Inner {
    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        self.unsent = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn everything_arrives_in_order_through_a_narrow_stream() {
        let (near, mut far) = duplex(1_000);
        let (corked, sent) =
            (Corked::new(Box::new(near)), (0..=250).cycle().take(300_000).collect::<Vec<u8>>());
        let mut stream = corked.clone();
        let writer = pin!(async {
            for part in sent.chunks(7_000) {
                stream.write_all(part).await.unwrap();
            }
            // The peer responds only after it has the last byte. This stream ignores flushes, so only `drive` can send
            // that byte.
            stream.read_u8().await.unwrap()
        });
        let reader = async {
            let mut received = vec![0; sent.len()];
            far.read_exact(&mut received).await.unwrap();
            far.write_u8(7).await.unwrap();
            received
        };
        let (response, received) = tokio::join!(corked.drive(writer), reader);
        assert!(response.unwrap() == 7 && received == sent);
    }
}
