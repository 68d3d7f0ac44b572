//! Parses and writes the heads of HTTP/1.1 messages. Like hyper, it parses with httparse. The framing follows RFC 9112,
//! section 6.
//!
//! When a head is written, its framing headers always match the body that follows, whatever framing headers the
//! original message had.

use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use berth_process::clock::Clock;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, EXPECT, TE, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, Version};
use http::{request, response};
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};

use super::invalid;
use crate::http::escape;
use crate::limits::{HEAD_BYTES, HEADERS, RELAYED_HEADERS};

/// The original spelling of a message's header names and reason phrase, which is forwarded unchanged.
#[derive(Debug, Default)]
pub(crate) struct HeaderCase {
    head: Bytes,
    names: Vec<Range<usize>>,
    reason: Option<Range<usize>>,
}

/// A request that has arrived completely.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) head: request::Parts,
    pub(crate) header_case: HeaderCase,
    pub(crate) body: Bytes,
    /// Whether the client closes the connection after the response.
    pub(crate) is_last: bool,
}

/// The reason that the relay does not handle a request itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FallbackReason {
    Incomplete,
    Unusual,
}

/// How the end of a response body is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Length(u64),
    Chunked,
    UntilClose,
}

/// The head of a target's response.
#[derive(Debug)]
pub(crate) struct ResponseHead {
    pub(crate) head: response::Parts,
    pub(crate) header_case: HeaderCase,
}

/// The spare capacity of a request's header map, for the headers that the proxy adds.
const ADDED_HEADERS: usize = 5;

/// Parses and removes the first request from `unread`, if it is complete and the relay supports it. Otherwise `unread`
/// is unchanged.
pub(crate) fn parse_request(unread: &mut Bytes) -> Result<Request, FallbackReason> {
    let mut fields = [const { MaybeUninit::uninit() }; RELAYED_HEADERS];
    let mut parsed = httparse::Request::new(&mut []);
    let start = match parsed.parse_with_uninit_headers(unread, &mut fields) {
        Ok(Status::Complete(length)) => length,
        Ok(Status::Partial) if unread.len() < HEAD_BYTES => return Err(FallbackReason::Incomplete),
        Ok(Status::Partial) | Err(_) => return Err(FallbackReason::Unusual),
    };
    let (head, header_case, length) = ordinary(unread, &parsed).ok_or(FallbackReason::Unusual)?;
    let end = start.checked_add(length).filter(|end| *end <= HEAD_BYTES).ok_or(FallbackReason::Unusual)?;
    if unread.len() < end {
        return Err(FallbackReason::Incomplete);
    }
    let body = unread.slice(start..end);
    *unread = unread.slice(end..);
    Ok(Request { is_last: connection_has(&head.headers, "close"), head, header_case, body })
}

/// Removes the head of a response from `unread`, if it is complete.
pub(crate) fn parse_response(unread: &mut Bytes) -> io::Result<Option<ResponseHead>> {
    let mut config = ParserConfig::default();
    // RFC 9112, section 5, requires a proxy to repair two syntax errors: spaces after header names, and folded headers.
    config.allow_spaces_after_header_name_in_responses(true);
    config.allow_obsolete_multiline_headers_in_responses(true);
    let (mut few, mut many) = ([const { MaybeUninit::uninit() }; RELAYED_HEADERS], Vec::new());
    let mut parsed = httparse::Response::new(&mut []);
    let mut status = config.parse_response_with_uninit_headers(&mut parsed, unread, &mut few);
    if status == Err(httparse::Error::TooManyHeaders) {
        many.resize(HEADERS, EMPTY_HEADER);
        parsed = httparse::Response::new(&mut many);
        status = config.parse_response(&mut parsed, unread);
    }
    let Status::Complete(length) = status.map_err(io::Error::other)? else { return Ok(None) };
    let (headers, mut header_case) =
        headers(unread, parsed.headers, 0).ok_or_else(|| invalid("invalid header"))?;
    // httparse replaces a non-ASCII reason phrase with an empty string that does not point into `unread`.
    header_case.reason = Some(parsed.reason.filter(|it| !it.is_empty()).map_or(0..0, |it| range(unread, it)));
    let (mut head, ()) = Response::new(()).into_parts();
    head.status = StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(io::Error::other)?;
    head.version = if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 };
    head.headers = headers;
    *unread = unread.slice(length..);
    Ok(Some(ResponseHead { head, header_case }))
}

/// Serialises a request for a target, including its body.
pub(crate) fn write_request(head: &request::Parts, header_case: &HeaderCase, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(512 + body.len());
    append(&mut out, [head.method.as_str().as_bytes(), b" ", head.uri.path().as_bytes()]);
    if let Some(query) = head.uri.query() {
        append(&mut out, [b"?", query.as_bytes()]);
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
    let (mut digits, mut has_length) = (itoa::Buffer::new(), false);
    let length = digits.format(body.len()).as_bytes();
    for (name, spelled, value) in header_case.of(&head.headers) {
        match *name {
            CONTENT_LENGTH if !has_length => {
                has_length = true;
                write_field(&mut out, spelled, length);
            }
            CONTENT_LENGTH | TRANSFER_ENCODING => {}
            _ => write_field(&mut out, spelled, value.as_bytes()),
        }
    }
    if !has_length && !body.is_empty() {
        write_field(&mut out, header_case.first("content-length"), length);
    }
    append(&mut out, [b"\r\n", body]);
    out
}

/// Writes the head of a response, given the body's length if it is known. Returns the framing with which the body must
/// be sent.
pub(crate) fn write_response(
    out: &mut Vec<u8>,
    (head, spelling): (&response::Parts, &HeaderCase),
    (method, length): (&Method, Option<u64>),
    clock: &Clock,
) -> Framing {
    let reason = match &spelling.reason {
        Some(reason) => &spelling.head[reason.clone()],
        None => head.status.canonical_reason().unwrap_or("<none>").as_bytes(),
    };
    append(out, [b"HTTP/1.1 ", head.status.as_str().as_bytes(), b" ", reason, b"\r\n"]);
    let is_head = method == Method::HEAD;
    let has_body = !is_head && allows_body(head.status);
    let framing = match length {
        _ if !has_body => Framing::Length(0),
        Some(length) => Framing::Length(length),
        None => Framing::Chunked,
    };
    let (mut digits, mut has_length, mut has_date) = (itoa::Buffer::new(), false, false);
    for (name, spelled, value) in spelling.of(&head.headers) {
        let value = match (name, framing) {
            // For HEAD, Content-Length describes the body that a GET would return.
            (&CONTENT_LENGTH, _) if is_head && !has_length => value.as_bytes(),
            (&CONTENT_LENGTH, Framing::Length(length @ 1..)) if !has_length => {
                digits.format(length).as_bytes()
            }
            (&CONTENT_LENGTH | &TRANSFER_ENCODING, _) => continue,
            (&TRAILER, _) if !has_body => continue,
            _ => value.as_bytes(),
        };
        has_length |= name == CONTENT_LENGTH;
        has_date |= name == DATE;
        write_field(out, spelled, value);
    }
    match framing {
        Framing::Length(length) if has_body && !has_length => {
            write_field(out, spelling.first("content-length"), digits.format(length).as_bytes());
        }
        Framing::Chunked => write_field(out, spelling.first("transfer-encoding"), b"chunked"),
        Framing::Length(_) | Framing::UntilClose => {}
    }
    if !has_date {
        let now = UNIX_EPOCH + Duration::from_millis(u64::try_from(clock.unix_ms()).unwrap_or(0));
        write_field(out, spelling.first("date"), httpdate::fmt_http_date(now).as_bytes());
    }
    out.extend_from_slice(b"\r\n");
    framing
}

// === impl ResponseHead ===

impl ResponseHead {
    pub(crate) fn framing(&self, method: &Method) -> io::Result<Framing> {
        let response::Parts { status, version, headers, .. } = &self.head;
        if method == Method::HEAD || !allows_body(*status) {
            return Ok(Framing::Length(0));
        }
        if let Some(codings) = headers.get_all(TRANSFER_ENCODING).iter().next_back() {
            let last = codings.to_str().ok().and_then(|codings| codings.rsplit(',').next());
            return match last {
                _ if *version == Version::HTTP_10 => Err(invalid("Transfer-Encoding in HTTP/1.0")),
                Some(last) if last.trim().eq_ignore_ascii_case("chunked") => Ok(Framing::Chunked),
                _ => Ok(Framing::UntilClose),
            };
        }
        let values = headers.get_all(CONTENT_LENGTH).into_iter();
        let mut lengths = values
            .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
            .map(|digits| decimal(digits.trim_ascii()));
        match lengths.next() {
            None => Ok(Framing::UntilClose),
            Some(Some(first)) if lengths.all(|other| other == Some(first)) => Ok(Framing::Length(first)),
            Some(_) => Err(invalid("invalid Content-Length")),
        }
    }

    /// Returns whether the target accepts another request on the connection.
    pub(crate) fn keeps_alive(&self) -> bool {
        let response::Parts { status, version, headers, .. } = &self.head;
        *status != StatusCode::SWITCHING_PROTOCOLS
            && !connection_has(headers, "close")
            && (*version == Version::HTTP_11 || connection_has(headers, "keep-alive"))
    }
}

// === impl HeaderCase ===

impl HeaderCase {
    /// Returns every header with its name as the sender spelled it. If a header is repeated, each occurrence keeps its
    /// own spelling.
    fn of<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> impl Iterator<Item = (&'a HeaderName, &'a [u8], &'a HeaderValue)> {
        let (mut previous, mut rest) = (None, self.names.iter());
        headers.iter().map(move |(name, value)| {
            if previous.replace(name).is_none_or(|previous| !std::ptr::eq(previous, name)) {
                rest = self.names.iter();
            }
            (name, self.find(&mut rest, name.as_str()), value)
        })
    }

    fn first(&self, name: &'static str) -> &[u8] {
        self.find(&mut self.names.iter(), name)
    }

    fn find<'a>(&'a self, among: &mut std::slice::Iter<'a, Range<usize>>, name: &'a str) -> &'a [u8] {
        let mut alike = among.filter(|at| at.len() == name.len()).map(|at| &self.head[at.clone()]);
        alike.find(|spelled| spelled.eq_ignore_ascii_case(name.as_bytes())).unwrap_or(name.as_bytes())
    }
}

/// Returns the head of a request and the length of its body, or `None` if the request must be left to hyper.
fn ordinary(all: &Bytes, parsed: &httparse::Request<'_, '_>) -> Option<(request::Parts, HeaderCase, usize)> {
    let target = parsed.path?.as_bytes();
    let method = Method::from_bytes(parsed.method?.as_bytes()).ok()?;
    if parsed.version? != 1
        || method == Method::CONNECT
        || !target.starts_with(b"/")
        || !escape::is_plain(target)
    {
        return None;
    }
    let (headers, spelling) = headers(all, parsed.headers, ADDED_HEADERS)?;
    let mut length = None;
    for (name, value) in &headers {
        match *name {
            CONTENT_LENGTH if length.is_none() => length = Some(decimal(value.as_bytes())?),
            CONTENT_LENGTH | TRANSFER_ENCODING | UPGRADE | EXPECT | TE => return None,
            _ => {}
        }
    }
    let (mut head, ()) = http::Request::new(()).into_parts();
    (head.method, head.headers) = (method, headers);
    head.uri = Uri::from_maybe_shared(all.slice_ref(target)).ok()?;
    Some((head, spelling, usize::try_from(length.unwrap_or(0)).ok()?))
}

fn headers(all: &Bytes, fields: &[Header<'_>], spare: usize) -> Option<(HeaderMap, HeaderCase)> {
    let mut headers = HeaderMap::try_with_capacity(fields.len() + spare).ok()?;
    for field in fields {
        let value = HeaderValue::from_maybe_shared(all.slice_ref(field.value));
        let value = value.or_else(|_| HeaderValue::from_bytes(&unfold(field.value))).ok()?;
        headers.try_append(HeaderName::from_bytes(field.name.as_bytes()).ok()?, value).ok()?;
    }
    let names = fields.iter().map(|field| range(all, field.name)).collect();
    Some((headers, HeaderCase { head: all.clone(), names, reason: None }))
}

/// Joins the lines of a folded header value. Source: RFC 9112, section 5.2.
fn unfold(value: &[u8]) -> Vec<u8> {
    value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect::<Vec<_>>().join(&b' ')
}

/// Returns the position of `part`, which must be a subslice of `all`.
fn range(all: &[u8], part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - all.as_ptr().addr();
    start..start + part.len()
}

/// Parses a length that consists only of digits. The two largest `u64` values are rejected, because hyper reserves
/// them.
fn decimal(digits: &[u8]) -> Option<u64> {
    let add =
        |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into());
    digits.iter().try_fold(0, add).filter(|number| !digits.is_empty() && *number < u64::MAX - 1)
}

fn connection_has(headers: &HeaderMap, option: &str) -> bool {
    let values = headers.get_all(CONNECTION).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|one| one.trim().eq_ignore_ascii_case(option))
}

fn allows_body(status: StatusCode) -> bool {
    !status.is_informational() && !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

fn write_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    append(out, [name, b": ", value, b"\r\n"]);
}

#[inline]
fn append<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}
