//! Cross-site request forgery checks: a request must come from the console's own pages, not from another site in the
//! same browser.

use http::{HeaderMap, Uri, header};

use super::text;
use crate::protocol::direct::Fault;

/// The header that every state-changing request must have. A page of another site cannot add it without a CORS
/// preflight.
const CSRF_HEADER: &str = "x-berth-console";

/// Rejects a request from a page of another origin.
pub(super) fn check(headers: &HeaderMap) -> Result<(), Fault> {
    let is_ours = is_same_site(headers) && is_same_host(headers);
    if is_ours {
        Ok(())
    } else {
        Err(Fault::new("AccessDeniedException", "Cross-site requests are not allowed."))
    }
}

/// Rejects a state-changing request that fails [`check`] or lacks the console's custom header.
pub(super) fn check_change(headers: &HeaderMap) -> Result<(), Fault> {
    check(headers)?;
    let missing =
        || Fault::new("AccessDeniedException", format!("The request is missing the {CSRF_HEADER} header."));
    headers.contains_key(CSRF_HEADER).then_some(()).ok_or_else(missing)
}

/// Returns whether `Sec-Fetch-Site` is `same-origin` or absent.
fn is_same_site(headers: &HeaderMap) -> bool {
    text(headers, "sec-fetch-site").is_none_or(|site| site == "same-origin")
}

/// Returns whether `Origin` is absent or matches `Host`. The port must match too: pages on another port are another
/// origin, but get the same cookies.
fn is_same_host(headers: &HeaderMap) -> bool {
    let Some(origin) = text(headers, header::ORIGIN) else { return true };
    let origin = origin.parse::<Uri>().ok();
    let authority = origin.as_ref().and_then(Uri::authority).map(http::uri::Authority::as_str);
    authority.is_some() && authority == text(headers, header::HOST)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_same_origin_pages_may_change_state() {
        let rows: [(&[(&str, &str)], bool); 7] = [
            (&[], true),
            (&[("origin", "http://c1:7402"), ("sec-fetch-site", "same-origin")], true),
            (&[("origin", "http://c1:8080")], false),
            (&[("origin", "https://elsewhere.example")], false),
            (&[("origin", "null")], false),
            (&[("sec-fetch-site", "same-site")], false),
            (&[("sec-fetch-site", "cross-site")], false),
        ];
        for (sent, expected) in rows {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static("c1:7402"));
            for (name, value) in sent {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(check(&headers).is_ok(), expected, "{sent:?}");
            assert!(check_change(&headers).is_err(), "the mark is missing: {sent:?}");
            headers.insert(CSRF_HEADER, HeaderValue::from_static("1"));
            assert_eq!(check_change(&headers).is_ok(), expected, "{sent:?}");
        }
    }
}
