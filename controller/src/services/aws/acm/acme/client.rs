//! The HTTP client for one ACME order or renewal check. Records `Retry-After`, which the ACME library omits from its
//! errors.

use std::pin::Pin;
use std::sync::Arc;

use aws_smithy_types::date_time::{DateTime, Format};
use berth_raft::proposer::Proposer;
use berth_types::core::time::Timestamp;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;

use super::server::Server;
use crate::limits::WEB_TIMEOUT;
use crate::web;

/// An HTTP client for the ACME server. Clones share the recorded `Retry-After`.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) server: Arc<Server>,
    proposer: Proposer,
    retry_after: Arc<Mutex<Option<Timestamp>>>,
}

// === impl Client ===

impl Client {
    pub(super) fn new(server: Arc<Server>, proposer: Proposer) -> Self {
        Self { server, proposer, retry_after: Arc::default() }
    }

    /// The `Retry-After` of the last response.
    pub(super) fn retry_after(&self) -> Option<Timestamp> {
        *self.retry_after.lock()
    }

    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, web::Error> {
        let mut response = self.server.web.send(request, web::Body::Read, WEB_TIMEOUT).await?;
        let now = self.proposer.now();
        let delay = web::retry_after(&response);
        response.headers_mut().remove(RETRY_AFTER);
        *self.retry_after.lock() = delay.map(|delay| now.plus(delay));
        // The ACME library takes its polling delay from `Retry-After`, which must be neither zero nor large enough to
        // overflow.
        if let Some(delay) = delay {
            response.headers_mut().insert(RETRY_AFTER, delay.as_secs().max(1).into());
        }
        Ok(response)
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = client.send(Request::from_parts(head, body.to_bytes())).await;
            let (parts, body) =
                response.map_err(|error| instant_acme::Error::Other(error.into()))?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

pub(super) fn timestamp(text: &str, format: Format) -> Option<Timestamp> {
    DateTime::from_str(text, format).ok()?.to_millis().ok().map(Timestamp::from_unix_ms)
}
