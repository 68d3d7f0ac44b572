//! Stickiness cookies, which route a client back to the same target group and target. Source of the names: ELB user
//! guide, "Sticky sessions".
//!
//! A cookie's value is an HMAC of the group or target, under a key that all proxies of an installation share. Any proxy
//! recognises the value, and it reveals nothing to clients.

use http::HeaderMap;
use http::header::{COOKIE, HeaderValue, SET_COOKIE};
use ring::hmac::{HMAC_SHA256, Key, sign};

/// The name of the cookie that identifies a target.
pub(crate) const TARGET: &str = "AWSALB";
/// The name of the cookie that identifies a target group.
pub(crate) const GROUP: &str = "AWSALBTG";
/// The name of the cookie that identifies a target when stickiness follows an application's cookie.
pub(crate) const APPLICATION: &str = "AWSALBAPP-0";

/// The number of HMAC bytes in a cookie's value.
const BYTES: usize = 16;

/// Returns the cookie value for `parts`: their truncated HMAC, in hexadecimal.
pub(crate) fn text(key: &[u8], parts: &[&str]) -> String {
    let signature = sign(&Key::new(HMAC_SHA256, key), parts.join("\n").as_bytes());
    hex::encode(&signature.as_ref()[..BYTES])
}

/// Returns the values of the request's cookies called `name`, or `name` with the suffix `CORS`. Compares bytes, because
/// other cookies in the same header need not be ASCII.
pub(crate) fn request_values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let all = headers.get_all(COOKIE).into_iter().map(HeaderValue::as_bytes);
    all.flat_map(|value| value.split(|byte| *byte == b';')).filter_map(move |pair| {
        let rest = pair.trim_ascii().strip_prefix(name.as_bytes())?;
        rest.strip_prefix(b"CORS").unwrap_or(rest).strip_prefix(b"=")
    })
}

/// Returns whether a response sets a cookie with this name.
pub(crate) fn is_set(headers: &HeaderMap, name: &str) -> bool {
    let all = headers.get_all(SET_COOKIE).into_iter().map(HeaderValue::as_bytes);
    all.filter_map(|value| value.strip_prefix(name.as_bytes()))
        .any(|rest| rest.trim_ascii().starts_with(b"="))
}

/// Sets a cookie that lasts `seconds`, and its `CORS` variant, which browsers also send in cross-site requests.
pub(crate) fn set(headers: &mut HeaderMap, name: &str, value: &str, seconds: u32) {
    let own = format!("{name}={value}; Max-Age={seconds}; Path=/");
    let twin = format!("{name}CORS={value}; Max-Age={seconds}; Path=/; SameSite=None; Secure");
    for cookie in [own, twin] {
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            headers.append(SET_COOKIE, cookie);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_is_found_among_others_and_by_either_name() {
        let mut headers = HeaderMap::new();
        headers.append(COOKIE, HeaderValue::from_static("a=b; AWSALBCORS=1; x"));
        headers.append(COOKIE, HeaderValue::from_static("AWSALB=2;AWSALBTG=3"));
        assert_eq!(request_values(&headers, TARGET).collect::<Vec<_>>(), [b"1", b"2"]);
        assert_eq!(request_values(&headers, GROUP).collect::<Vec<_>>(), [b"3"]);
        assert_eq!(request_values(&headers, "a").collect::<Vec<_>>(), [b"b"]);
    }

    #[test]
    fn cookie_values_depend_only_on_the_key_and_the_parts() {
        assert_eq!(text(b"k", &["g", "a"]), text(b"k", &["g", "a"]));
        assert_ne!(text(b"k", &["g", "a"]), text(b"l", &["g", "a"]));
        assert_ne!(text(b"k", &["g", "a"]), text(b"k", &["g", "b"]));
    }

    #[test]
    fn cookies_need_not_be_ascii() {
        for text in ["city=Zürich; AWSALB=1".as_bytes(), b"city=Z\xfcrich; AWSALB=1"] {
            let value = HeaderValue::from_bytes(text).unwrap();
            let headers = HeaderMap::from_iter([(COOKIE, value.clone()), (SET_COOKIE, value)]);
            assert_eq!(request_values(&headers, TARGET).collect::<Vec<_>>(), [b"1"]);
            assert!(is_set(&headers, "city") && !is_set(&headers, "cit"));
        }
    }
}
