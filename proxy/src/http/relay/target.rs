//! One request and response with an HTTP/1.1 target, driven by the request's own task.
//!
//! The connection is reused only if the request was sent completely and exactly one complete response came back.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::task::unconstrained;

use super::body::Decoder;
use super::head::{self, Framing, HeaderCase, ResponseHead};
use super::{invalid, poll_append};
use crate::limits::{READ_BYTES, RESPONSE_HEAD_BYTES};
use crate::transport::socket::Stream;

/// The body of a response, with the connection that it comes from.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// The connection to the target. `None` after it has been released.
    stream: Option<Stream>,
    /// The part of the request that has not been sent and flushed yet. A target may respond before it has read the
    /// whole request.
    unsent: Option<Vec<u8>>,
    unread: Bytes,
    decoder: Decoder,
    keeps_alive: bool,
    pub(crate) header_case: HeaderCase,
}

/// Sends a request from `head::write_request` and waits for the head of the final response.
pub(crate) async fn send(
    stream: Stream,
    method: &Method,
    request: Vec<u8>,
    on_interim: impl Fn(StatusCode, &HeaderMap),
) -> io::Result<Response<Exchange>> {
    let mut exchange = Exchange {
        stream: Some(stream),
        unsent: Some(request),
        unread: Bytes::new(),
        decoder: Decoder::new(Framing::Length(0)),
        keeps_alive: false,
        header_case: HeaderCase::default(),
    };
    let reply = poll_fn(|context| exchange.poll_head(context, &on_interim)).await?;
    exchange.decoder = Decoder::new(reply.framing(method)?);
    exchange.keeps_alive = reply.keeps_alive();
    exchange.header_case = reply.header_case;
    Ok(Response::from_parts(reply.head, exchange))
}

/// Returns whether an idle connection is still usable: the target has neither closed it nor sent anything. Makes a
/// system call only if the runtime saw an event.
pub(crate) fn is_idle_and_open(stream: &mut Stream) -> bool {
    let mut byte = [0];
    // Without `unconstrained`, every read would be pending in a task that has used up its tokio budget, so every
    // connection would look usable.
    let reading = pin!(unconstrained(stream.read(&mut byte)));
    reading.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

// === impl Exchange ===

impl Exchange {
    /// Takes the connection, if it can be reused for another request.
    pub(crate) fn release(&mut self) -> Option<Stream> {
        let is_clean = self.decoder.is_done() && self.unsent.is_none() && self.unread.is_empty();
        self.stream.take_if(|_| is_clean && self.keeps_alive)
    }

    fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        on_interim: &impl Fn(StatusCode, &HeaderMap),
    ) -> Poll<io::Result<ResponseHead>> {
        loop {
            let seen = self.unread.len();
            if seen >= RESPONSE_HEAD_BYTES {
                return Poll::Ready(Err(invalid("the response head is too large")));
            }
            if ready!(self.poll_fill(context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            // A response head that arrives in many parts is parsed again only when it may be complete.
            if seen > 0 && !has_empty_line(&self.unread[seen.saturating_sub(2)..]) {
                continue;
            }
            while let Some(reply) = head::parse_response(&mut self.unread)? {
                let status = reply.head.status;
                if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
                    return Poll::Ready(Ok(reply));
                }
                on_interim(status, &reply.head.headers);
            }
        }
    }

    /// Sends the rest of the request, and reads more of the response.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(Ok(0)) };
        if let Some(unsent) = &mut self.unsent
            && poll_send(stream, context, unsent)?.is_ready()
        {
            self.unsent = None;
        }
        poll_append(stream, context, &mut self.unread, READ_BYTES)
    }
}

impl Body for Exchange {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        loop {
            let frame = this.decoder.next(&mut this.unread)?;
            if frame.is_some() || this.decoder.is_done() {
                return Poll::Ready(frame.map(Ok));
            }
            if ready!(this.poll_fill(context))? == 0 {
                this.keeps_alive = false;
                this.decoder.close()?;
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        self.decoder.remaining().map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Writes and flushes `unsent`, removing what has been written.
pub(crate) fn poll_send(
    stream: &mut Stream,
    context: &mut Context<'_>,
    unsent: &mut Vec<u8>,
) -> Poll<io::Result<()>> {
    while !unsent.is_empty() {
        match ready!(Pin::new(&mut *stream).poll_write(context, unsent))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => drop(unsent.drain(..written)),
        }
    }
    Pin::new(stream).poll_flush(context)
}

fn has_empty_line(text: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', text).any(|at| matches!(text[at + 1..], [b'\n', ..] | [b'\r', b'\n', ..]))
}
