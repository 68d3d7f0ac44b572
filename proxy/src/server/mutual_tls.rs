//! Puts a client's certificate into its requests, and keeps clients from writing those headers themselves.

use http::header::CONNECTION;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::balancing::routes::Listener;
use crate::http::fault::ProxyError;
use crate::tls::client::ClientCertificate;

const PREFIX: &[u8] = b"x-amzn-mtls-";

/// Prepares a request's headers, before any rule sees them. Fails on a connection that is older than the listener's
/// settings and would not be accepted under them.
pub(super) fn admit(
    listener: &Listener,
    certificate: Option<&ClientCertificate>,
    headers: &mut HeaderMap,
) -> Result<(), ProxyError> {
    // A service may pass its client's identity on to another service.
    if listener.is_service_connect {
        return Ok(());
    }
    // This applies to listeners without mutual TLS too, because they may share targets with one that has it.
    let custom = &listener.http.reserved_headers;
    let forged = headers.keys().filter(|name| is_reserved(name.as_str().as_bytes(), custom));
    for name in forged.cloned().collect::<Vec<HeaderName>>() {
        headers.remove(name);
    }
    let auth = listener.tls.as_ref().and_then(|tls| tls.client_auth.as_ref());
    if auth.is_some() || !listener.http.tls_headers.is_empty() {
        keep_end_to_end(headers, custom);
    }
    let Some(auth) = auth else { return Ok(()) };
    match certificate {
        Some(certificate) if certificate.add_headers(auth, headers) => Ok(()),
        None if !auth.verifies() => Ok(()),
        _ => Err(ProxyError::ClientCertificate),
    }
}

/// Removes the reserved names from `Connection`, with which a client could have those headers dropped.
fn keep_end_to_end(headers: &mut HeaderMap, custom: &[String]) {
    for (_, value) in headers.iter_mut().filter(|(name, _)| **name == CONNECTION) {
        let options = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        let kept = options.filter(|name| !is_reserved(name, custom)).collect::<Vec<_>>().join(&b',');
        if let Ok(kept) = HeaderValue::from_bytes(&kept) {
            *value = kept;
        }
    }
}

/// All punctuation compares as equal, because CGI, WSGI and PHP give `X_A` and `X-A` the same name.
fn is_reserved(name: &[u8], custom: &[String]) -> bool {
    let fold = |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    let is_same = |one: &[u8], other: &[u8]| one.iter().map(fold).eq(other.iter().map(fold));
    name.get(..PREFIX.len()).is_some_and(|start| is_same(start, PREFIX))
        || custom.iter().any(|known| is_same(name, known.as_bytes()))
}
