//! The outside servers that controllers call: deployment hooks, and the receivers of SNS, EventBridge and alarms.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use berth_controller::web::Transport;
use berth_process::entropy::Entropy;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;

/// The URL of a simulated server that sends bad responses while faults are enabled.
pub(crate) const FAULTY: &str = "http://faulty.test";

/// The URL of a simulated server that always responds successfully, so it must receive every delivery.
pub(crate) const HEALTHY: &str = "http://healthy.test";

/// The status, the `Retry-After` header and the body of bad responses.
const BAD_RESPONSES: [(u16, &str, &[u8]); 12] = [
    (200, "", br#"{"hookStatus": "IN_PROGRESS", "callBackDelay": 9223372036854775807}"#),
    (200, "", br#"{"hookStatus": "IN_PROGRESS", "callBackDelay": 18446744073709551615}"#),
    (200, "", br#"{"hookStatus": "IN_PROGRESS", "callBackDelay": -1e308}"#),
    (200, "", br#"{"hookStatus": "IN_PROGRESS", "callBackDelay": 0, "hookDetails": [[[{}]]]}"#),
    (200, "", br#"{"hookStatus": "FAILED"}"#),
    (200, "", b"\xff\x00{\"hookStatus\": "),
    (301, "", b""),
    (500, "", b"\xff"),
    (429, "2", b""),
    (429, "18446744073709551615", b""),
    (503, "Fri, 31 Dec 9999 23:59:59 GMT", b""),
    (503, "-1", b""),
];

/// The simulated outside servers. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct ExternalServers(Arc<Mutex<Servers>>);

#[derive(Debug)]
struct Servers {
    entropy: Entropy,
    is_faulty: bool,
    /// The URL and the body of each request that got a good response.
    accepted: Vec<(String, String)>,
}

// === impl ExternalServers ===

impl ExternalServers {
    pub(crate) fn new(entropy: Entropy) -> Self {
        Self(Arc::new(Mutex::new(Servers { entropy, is_faulty: false, accepted: Vec::new() })))
    }

    pub(crate) fn set_faulty(&self, is_faulty: bool) {
        self.0.lock().is_faulty = is_faulty;
    }

    /// Returns the request bodies that `url` has accepted and that contain `text`.
    pub(crate) fn accepted(&self, url: &str, text: &str) -> Vec<String> {
        let servers = self.0.lock();
        let found = servers.accepted.iter().filter(|(at, body)| at == url && body.contains(text));
        found.map(|(_, body)| body.clone()).collect()
    }
}

impl Transport for ExternalServers {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'static, io::Result<Response<Bytes>>> {
        let (mut servers, url) = (self.0.lock(), request.uri().to_string());
        let fault = (servers.is_faulty && url.starts_with(FAULTY))
            .then(|| servers.entropy.below(BAD_RESPONSES.len() as u64 + 3) as usize);
        tracing::info!(url, fault, "an outside server is called");
        if fault.is_none() {
            servers.accepted.push((url, String::from_utf8_lossy(request.body()).into_owned()));
        }
        let latency = Duration::from_millis(servers.entropy.below(100));
        Box::pin(async move {
            tokio::time::sleep(latency).await;
            respond(fault).await
        })
    }
}

async fn respond(fault: Option<usize>) -> io::Result<Response<Bytes>> {
    let Some(fault) = fault else { return Ok(Response::new(r#"{"hookStatus": "SUCCEEDED"}"#.into())) };
    let Some((status, retry_after, body)) = BAD_RESPONSES.get(fault) else {
        return match fault - BAD_RESPONSES.len() {
            0 => std::future::pending().await,
            1 => Err(io::ErrorKind::ConnectionReset.into()),
            _ => Ok(Response::new(vec![b'['; 2 << 20].into())),
        };
    };
    let mut response = Response::builder().status(*status);
    if !retry_after.is_empty() {
        response = response.header("retry-after", *retry_after);
    }
    Ok(response.body(Bytes::from_static(body)).unwrap())
}
