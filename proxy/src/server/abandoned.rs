//! Recognises an HTTP request on a TCP port whose client has given up while the request was held.
//!
//! Such a client often tries again, and the target would then carry out every attempt. A client that has only closed its
//! own direction looks the same, so everything else is still relayed: other protocols, and requests that change nothing.

use futures::FutureExt as _;
use http::Method;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Enough for the request line that common servers accept.
const PEEKED_BYTES: usize = 8 << 10;

/// Returns whether the client has sent an HTTP request that may change data, and has then closed the connection.
pub(super) fn is_abandoned_write(client: &TcpStream) -> bool {
    let readiness = client.ready(Interest::READABLE).now_or_never();
    if !matches!(readiness, Some(Ok(ready)) if ready.is_read_closed()) {
        return false;
    }

    let mut bytes = vec![0; PEEKED_BYTES];
    let Some(Ok(length)) = client.peek(&mut bytes).now_or_never() else { return false };
    let mut request = httparse::Request::new(&mut []);
    // There is no room for headers, so this fails after the request line.
    let _ = request.parse(&bytes[..length]);
    let method = request.version.and(request.method).and_then(|name| name.parse::<Method>().ok());
    method.is_some_and(|method| !method.is_safe())
}
