//! Finds the data, the trailers and the end of a response body. Source: RFC 9112, sections 6.3 and 7.1.

use std::io;

use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::Frame;
use memchr::{memchr, memchr_iter, memmem};

use super::head::Framing;
use super::invalid;
use crate::limits::{CHUNK_METADATA_BYTES, HEADERS};

/// An incremental decoder of an HTTP/1.1 response body.
#[derive(Debug)]
pub(crate) struct Decoder {
    state: State,
}

/// The part of the body that the decoder expects next. A variant's number is the count of remaining bytes, and is never
/// 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Length(u64),
    UntilClose,
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    Done,
}

// === impl Decoder ===

impl Decoder {
    pub(crate) fn new(framing: Framing) -> Self {
        let state = match framing {
            Framing::Length(0) => State::Done,
            Framing::Length(length) => State::Length(length),
            Framing::Chunked => State::ChunkSize,
            Framing::UntilClose => State::UntilClose,
        };
        Self { state }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Returns the remaining length of the body, if it is known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        match self.state {
            State::Length(left) => Some(left),
            State::Done => Some(0),
            _ => None,
        }
    }

    /// Records that the target closed the connection. This is an error unless the body is delimited by the close.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        if self.state != State::UntilClose {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.state = State::Done;
        Ok(())
    }

    /// Removes the next frame from `unread`. Returns `None` if the body has ended or more input is needed.
    pub(crate) fn next(&mut self, unread: &mut Bytes) -> io::Result<Option<Frame<Bytes>>> {
        while !unread.is_empty() {
            match self.state {
                State::Done => break,
                State::UntilClose => return Ok(Some(Frame::data(std::mem::take(unread)))),
                State::Length(left) | State::Chunk(left) => return Ok(Some(self.data(left, unread))),
                State::ChunkSize => {
                    let Some(end) = within_limit(memchr(b'\n', unread), unread)? else { break };
                    let size = Self::size(&unread[..end]).ok_or_else(|| invalid("invalid chunk size"))?;
                    self.state = if size == 0 { State::Trailers } else { State::Chunk(size) };
                    unread.advance(end + 1);
                }
                State::ChunkEnd | State::Trailers if unread.starts_with(b"\r\n") => {
                    self.state = if self.state == State::Trailers { State::Done } else { State::ChunkSize };
                    unread.advance(2);
                }
                State::ChunkEnd if unread[..] == *b"\r" => break,
                State::ChunkEnd => return Err(invalid("a chunk is longer than its size")),
                State::Trailers => {
                    let Some(end) = within_limit(memmem::find(unread, b"\r\n\r\n"), unread)? else { break };
                    let fields =
                        trailers(&unread.split_to(end + 4)).ok_or_else(|| invalid("invalid trailers"))?;
                    self.state = State::Done;
                    return Ok(Some(Frame::trailers(fields)));
                }
            }
        }
        Ok(None)
    }

    fn data(&mut self, left: u64, unread: &mut Bytes) -> Frame<Bytes> {
        let data = unread.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(unread.len()));
        self.state = match (self.state, left - data.len() as u64) {
            (State::Chunk(_), 0) => State::ChunkEnd,
            (State::Chunk(_), left) => State::Chunk(left),
            (_, 0) => State::Done,
            (_, left) => State::Length(left),
        };
        Frame::data(data)
    }

    /// Parses a chunk's size line, given without its line feed. Chunk extensions are dropped.
    fn size(line: &[u8]) -> Option<u64> {
        let line = line.strip_suffix(b"\r")?;
        let (digits, rest) = line.split_at(line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count());
        match &rest[rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count()..] {
            [] => {}
            [b';', extension @ ..] if !extension.contains(&b'\r') => {}
            _ => return None,
        }
        u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    }
}

/// Fails if a chunk's size line or the trailers exceed the size limit, or will exceed it once they are complete.
fn within_limit(end: Option<usize>, unread: &[u8]) -> io::Result<Option<usize>> {
    if end.unwrap_or(unread.len()) < CHUNK_METADATA_BYTES {
        Ok(end)
    } else {
        Err(invalid("a chunk's size line or the trailers are too long"))
    }
}

fn trailers(text: &[u8]) -> Option<HeaderMap> {
    let lines = memchr_iter(b'\r', text).count() - 1;
    if lines > HEADERS || memchr_iter(b'\r', text).any(|at| text.get(at + 1) != Some(&b'\n')) {
        return None;
    }
    let mut fields = vec![httparse::EMPTY_HEADER; lines];
    let httparse::Status::Complete((_, fields)) = httparse::parse_headers(text, &mut fields).ok()? else {
        return None;
    };
    let field = |field: &httparse::Header<'_>| {
        Some((HeaderName::try_from(field.name).ok()?, HeaderValue::from_bytes(field.value).ok()?))
    };
    fields.iter().map(field).collect()
}
