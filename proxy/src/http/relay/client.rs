//! The relay's side of a client connection: it reads complete requests and writes responses.

use std::error::Error;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use berth_process::clock::Clock;
use bytes::{Buf as _, Bytes};
use http::{Method, Response, StatusCode};
use hyper::body::Body;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout_at};

use super::head::{self, FallbackReason, Framing, HeaderCase, Request};
use super::{invalid, poll_append};
use crate::limits::{COPIED_BYTES, HEAD_BYTES, PARTIAL_REQUEST_WAIT};
use crate::transport::socket::Stream;

/// A client connection that is served by the proxy's HTTP/1.1 fast path.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) stream: Stream,
    /// The buffered input, which starts at the first byte of a request.
    pub(crate) unread: Bytes,
}

/// Whether the connection stays open after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterResponse {
    KeepAlive,
    Close,
}

// === impl Peer ===

impl Peer {
    /// Reads more of a request. Returns 0 when the client has closed the connection.
    pub(crate) fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let room = HEAD_BYTES.saturating_sub(self.unread.len());
        poll_append(&mut self.stream, context, &mut self.unread, room)
    }

    /// Reads the client's next request on the HTTP/1.1 fast path. Returns `None` if hyper must read it instead.
    pub(crate) async fn request(&mut self) -> io::Result<Option<Request>> {
        let mut deadline = None;
        loop {
            match head::parse_request(&mut self.unread) {
                Ok(request) => return Ok(Some(request)),
                Err(FallbackReason::Unusual) => return Ok(None),
                Err(FallbackReason::Incomplete) => {}
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + PARTIAL_REQUEST_WAIT);
            let more = timeout_at(deadline, poll_fn(|context| self.poll_read(context))).await;
            if more.unwrap_or(Ok(0))? == 0 || Instant::now() >= deadline {
                return Ok(None);
            }
        }
    }

    /// Completes when the client has disconnected, which cancels its request. As in hyper, a disconnect goes unnoticed
    /// while a pipelined request is buffered.
    pub(crate) fn poll_disconnect(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if !self.unread.is_empty() {
            return Poll::Pending;
        }
        match ready!(self.poll_read(context)) {
            Ok(0) => Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Poll::Pending,
            Err(error) => Poll::Ready(error),
        }
    }

    /// Sends a response, combining the parts that are ready into one write. After an error, the connection must be
    /// dropped.
    pub(crate) async fn respond<B>(
        &mut self,
        (response, spelling): (Response<B>, HeaderCase),
        method: &Method,
        clock: &Clock,
    ) -> io::Result<AfterResponse>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Unpin,
    {
        let length =
            if response.body().is_end_stream() { Some(0) } else { response.body().size_hint().exact() };
        let copied = length.and_then(|it| usize::try_from(it).ok()).filter(|it| *it <= COPIED_BYTES);
        let mut out = Vec::with_capacity(512 + copied.unwrap_or(0));
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let (framing, mut body) = {
            let (head, body) = response.into_parts();
            (head::write_response(&mut out, (&head, &spelling), (method, length), clock), body)
        };
        drop(spelling);
        let copied = self.copy(&mut body, framing, &mut out).await;
        drop(body);
        // If the body was cut off, the client still gets the part that arrived.
        self.flush(&mut out).await?;
        copied?;
        Ok(if is_upgrade { AfterResponse::Close } else { AfterResponse::KeepAlive })
    }

    /// Copies a response body to the client, leaving the last bytes in `out` for the caller to flush. Trailers are
    /// dropped: a client that accepts them sends `TE`, and is served by hyper.
    async fn copy<B>(&mut self, body: &mut B, mut framing: Framing, out: &mut Vec<u8>) -> io::Result<()>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Unpin,
    {
        let mut is_flushed = false;
        while framing != Framing::Length(0) {
            let next = poll_fn(|context| match Pin::new(&mut *body).poll_frame(context) {
                Poll::Ready(frame) => Poll::Ready(frame.transpose().map(Some).map_err(io::Error::other)),
                Poll::Pending if is_flushed => self.poll_disconnect(context).map(Err),
                Poll::Pending => Poll::Ready(Ok(None)),
            });
            let Some(frame) = next.await? else {
                self.flush(out).await?;
                is_flushed = true;
                continue;
            };
            let Some(data) = frame.and_then(|frame| frame.into_data().ok()) else { break };
            match &mut framing {
                _ if data.is_empty() => continue,
                Framing::Length(left) => {
                    *left =
                        left.checked_sub(data.len() as u64).ok_or_else(|| invalid("the body is too long"))?;
                }
                Framing::Chunked => write!(out, "{:X}\r\n", data.len())?,
                Framing::UntilClose => {}
            }
            is_flushed = false;
            if out.len() + data.len() <= COPIED_BYTES {
                out.extend_from_slice(&data);
            } else {
                let before = Bytes::from(std::mem::take(out));
                self.stream.write_all_buf(&mut before.chain(data)).await?;
            }
            if framing == Framing::Chunked {
                out.extend_from_slice(b"\r\n");
            }
        }
        match framing {
            Framing::Length(1..) => return Err(invalid("the body is too short")),
            Framing::Chunked => out.extend_from_slice(b"0\r\n\r\n"),
            Framing::Length(0) | Framing::UntilClose => {}
        }
        Ok(())
    }

    async fn flush(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        self.stream.write_all(&std::mem::take(out)).await?;
        self.stream.flush().await
    }
}
