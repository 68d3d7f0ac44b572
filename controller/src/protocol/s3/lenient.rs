//! Requests that Amazon S3 accepts, and the s3s crate rejects.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};

/// Joins the lines of list headers (RFC 9110, section 5.3). A signature covers them in this form too.
pub(super) fn join_lists(headers: &mut HeaderMap) {
    for name in [header::CACHE_CONTROL, header::CONTENT_ENCODING, header::CONTENT_LANGUAGE] {
        let lines: Vec<_> = headers.get_all(&name).iter().map(HeaderValue::as_bytes).collect();
        if lines.len() > 1
            && let Ok(joined) = HeaderValue::from_bytes(&lines.join(&b','))
        {
            headers.insert(name, joined);
        }
    }
}

/// Ignores a `Range` header that is invalid or has several ranges.
///
/// SDKs sign that header, so it must stay until the signature is verified. For such a request this returns an unsigned
/// copy without it, which may be served only after the original has been verified and admitted.
pub(super) fn ignore_invalid_range(request: &mut Parts) -> Option<Parts> {
    let range = request.headers.get(header::RANGE)?.to_str().unwrap_or_default();
    if ![Method::GET, Method::HEAD].contains(&request.method) || s3s::dto::Range::parse(range).is_ok() {
        return None;
    }
    let mut copy = request.clone();
    copy.headers.remove(header::RANGE);
    if copy.headers.remove(header::AUTHORIZATION).is_some() {
        return Some(copy);
    }
    *request = copy;
    None
}
