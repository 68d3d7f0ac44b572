//! Percent-encodes certain characters in an HTTP/1 request target, such as `"` in a query. Real clients send these
//! characters unencoded, but hyper rejects them.
//!
//! The escaper follows the connection's framing to find request lines, but it makes no decisions: hyper parses the
//! result, and targets get what hyper parsed. After an upgrade, or framing that the escaper does not understand, the
//! rest of the stream passes through unchanged.

use percent_encoding::percent_encode_byte;

/// A state machine that tracks the position in a client's byte stream, and escapes request targets.
#[derive(Debug, Default)]
pub(crate) struct Escaper {
    state: State,
    /// The first bytes of the current line. Not used for request lines.
    line: Vec<u8>,
    content_length: u64,
    is_chunked: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Method,
    Path,
    Query,
    Headers,
    /// The number of bytes that remain in a body or chunk.
    Body(u64),
    ChunkSize,
    Trailers,
    Opaque,
}

/// The number of bytes buffered for a line. It is enough for any ordinary framing header or chunk size.
const LINE_BYTES: usize = 64;

/// Returns true if a request target certainly needs no escaping.
pub(crate) fn is_plain(target: &[u8]) -> bool {
    !target.iter().any(|byte| matches!(byte, b'<' | b'>' | b'`' | b'"' | 0x80..))
}

// === impl Escaper ===

impl Escaper {
    /// Consumes the next bytes of the stream. Returns an escaped copy, or `None` if they need no change.
    pub(crate) fn feed(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let (mut output, mut copied, mut at) = (Vec::new(), 0, 0);
        while at < input.len() {
            if let Some(length) = self.advance(&input[at..]) {
                at += length;
                continue;
            }
            output.extend_from_slice(&input[copied..at]);
            output.extend_from_slice(percent_encode_byte(input[at]).as_bytes());
            at += 1;
            copied = at;
        }
        (copied > 0).then(|| [&output[..], &input[copied..]].concat())
    }

    /// Returns how many bytes pass through unchanged, or `None` if the first byte must be escaped.
    fn advance(&mut self, rest: &[u8]) -> Option<usize> {
        match (self.state, rest[0]) {
            (State::Opaque, _) => return Some(rest.len()),
            (State::Body(left), _) => return Some(self.skip_body(left, rest.len())),
            (State::Headers | State::ChunkSize | State::Trailers, _) => return Some(self.read_line(rest)),
            (State::Method, b' ') => {
                (self.state, self.content_length, self.is_chunked) = (State::Path, 0, false);
            }
            (State::Method, _) => {}
            (State::Path, b'?') => self.state = State::Query,
            // Skip the HTTP version at the end of the request line by treating it as a header line without a name.
            (_, b' ') => self.state = State::Headers,
            (_, b'<' | b'>') | (State::Path, b'`') | (State::Query, b'"') => return None,
            (_, 0x80..) => {
                let valid = rest[..rest.len().min(4)].utf8_chunks().next()?.valid();
                return valid.chars().next().map(char::len_utf8);
            }
            (State::Path | State::Query, _) => {}
        }
        Some(1)
    }

    fn skip_body(&mut self, left: u64, available: usize) -> usize {
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(available);
        self.state = match left - length as u64 {
            0 if self.is_chunked => State::ChunkSize,
            0 => State::Method,
            left => State::Body(left),
        };
        length
    }

    fn read_line(&mut self, rest: &[u8]) -> usize {
        let end = memchr::memchr(b'\n', rest);
        let part = &rest[..end.unwrap_or(rest.len())];
        self.line.extend_from_slice(&part[..part.len().min(LINE_BYTES - self.line.len())]);
        let Some(end) = end else { return rest.len() };
        self.state = self.after_line().unwrap_or(State::Opaque);
        self.line.clear();
        end + 1
    }

    fn after_line(&mut self) -> Option<State> {
        let is_whole = self.line.len() < LINE_BYTES;
        let number = |text: &[u8], radix| {
            u64::from_str_radix(str::from_utf8(text.trim_ascii()).ok()?, radix).ok().filter(|_| is_whole)
        };
        match (self.state, self.line.as_slice()) {
            (State::ChunkSize, line) => match number(line.split(|byte| *byte == b';').next()?, 16)? {
                0 => Some(State::Trailers),
                // The two extra bytes are the CRLF after the chunk's data.
                size => size.checked_add(2).map(State::Body),
            },
            (State::Trailers, b"\r") => Some(State::Method),
            (State::Trailers, line) => line.ends_with(b"\r").then_some(State::Trailers),
            (_, b"" | b"\r") if self.is_chunked => Some(State::ChunkSize),
            (_, b"" | b"\r") => Some(State::Body(self.content_length)),
            (_, line) => {
                let value = |name: &[u8]| {
                    let (start, value) = line.split_at_checked(name.len())?;
                    start.eq_ignore_ascii_case(name).then_some(value)
                };
                if let Some(length) = value(b"content-length:") {
                    self.content_length = number(length, 10)?;
                }
                self.is_chunked |= value(b"transfer-encoding:").is_some();
                value(b"upgrade:").is_none_or(|to| to.trim_ascii() == b"h2c").then_some(State::Headers)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_hyper_rejects_are_escaped() {
        let escaped = Escaper::default().feed(b"GET /\"`<?\"`>\xfc\xc3\xbc HTTP/1.1\r\nA: <\r\n\r\n");
        assert_eq!(escaped.unwrap(), "GET /\"%60%3C?%22`%3E%FCü HTTP/1.1\r\nA: <\r\n\r\n".as_bytes());
    }

    #[test]
    fn an_upgraded_connection_is_left_alone() {
        let stream = b"GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\nGET /< HTTP/1.1\r\n\r\n";
        assert_eq!(Escaper::default().feed(stream), None);
    }
}
