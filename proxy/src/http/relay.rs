//! The relay: a fast path that serves ordinary HTTP/1.1 requests without hyper. One task reads the request, writes it
//! to the target and copies the response (docs/design/load-balancing.md).
//!
//! The relay only parses and writes messages. `forward` handles rules, headers, retries and timeouts, as it does for
//! hyper. The relay rejects no request: unusual, invalid or incomplete requests go to hyper unchanged. `fuzz::relay`
//! checks that the relay and hyper produce the same messages.

pub(crate) mod body;
pub(crate) mod client;
pub(crate) mod head;
pub(crate) mod target;

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};

use crate::limits::READ_BYTES;
use crate::transport::socket::Stream;

thread_local! {
    /// The read buffer that all connections of a thread share, so that a waiting connection holds no buffer.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Reads at most `limit` bytes and appends them to `unread`. Returns the number of bytes read, which is 0 at the end of
/// the stream.
fn poll_append(
    stream: &mut Stream,
    context: &mut Context<'_>,
    unread: &mut Bytes,
    limit: usize,
) -> Poll<io::Result<usize>> {
    SCRATCH.with_borrow_mut(|scratch| {
        let mut buffer = ReadBuf::new(&mut scratch[..limit.min(READ_BYTES)]);
        ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
        let read = buffer.filled();
        if unread.is_empty() {
            *unread = Bytes::copy_from_slice(read);
        } else {
            let mut joined = BytesMut::from(std::mem::take(unread));
            joined.extend_from_slice(read);
            *unread = joined.freeze();
        }
        Poll::Ready(Ok(read.len()))
    })
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
