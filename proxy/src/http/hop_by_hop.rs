//! The headers that concern one connection, and end at a proxy. Source: RFC 9110, section 7.6.1.

use http::header::{self, HeaderMap, HeaderName};

/// Headers that are never forwarded, whether or not `Connection` lists them. `Transfer-Encoding` is derived again from
/// the body. As a `const`, the array would be built and dropped for each header of a message.
static HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Returns the elements of a comma-separated header.
pub(crate) fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return;
    }
    // Skip parsing the most common `Connection` options as header names: each either names a header that is removed
    // anyway, or names no header.
    let is_usual = |name: &[u8]| {
        ["close", "keep-alive", "upgrade"].iter().any(|it| it.as_bytes().eq_ignore_ascii_case(name))
    };
    let named: Vec<HeaderName> = list(headers, header::CONNECTION)
        .filter(|name| !is_usual(name))
        .filter_map(|name| HeaderName::from_bytes(name).ok())
        .collect();
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Returns whether a body is still encoded after its chunks are decoded. The receiver would misread it, because
/// `Transfer-Encoding` is not forwarded. Source: RFC 9112, section 6.1.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    // Some servers name `identity`, or repeat `chunked`, without applying another coding.
    list(headers, header::TRANSFER_ENCODING)
        .skip_while(|coding| coding.is_empty() || coding.eq_ignore_ascii_case(b"identity"))
        .any(|coding| !coding.eq_ignore_ascii_case(b"chunked"))
}
