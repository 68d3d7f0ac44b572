//! Reads and decompresses request bodies, with the same size limit before and after decompression.

use std::io::Read;
use std::sync::Arc;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http::{HeaderMap, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::fault::Fault;
use crate::limits::{BODY_DEADLINE, DISCARD_DEADLINE, REQUEST_BYTES};

/// A byte budget that all request bodies share, so that memory use is bounded for any number of clients.
#[derive(Clone)]
pub(crate) struct BodyBudget(Arc<Semaphore>);

/// A request body exactly as it was sent, which is the form that the signature covers. Until it is dropped, it counts
/// against the memory budget for request bodies.
pub(crate) struct RawBody {
    pub(crate) bytes: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Reads and discards a body, so that a client that is still sending it receives the error response.
pub(crate) async fn discard(body: Body) {
    let mut body = Limited::new(body, REQUEST_BYTES);
    let all = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = timeout(DISCARD_DEADLINE, all).await;
}

/// Decompresses a body according to its `Content-Encoding`.
pub(super) fn decompress(headers: &HeaderMap, body: Bytes) -> Result<Bytes, Fault> {
    match headers.get(header::CONTENT_ENCODING).map(http::HeaderValue::as_bytes) {
        None | Some(b"identity" | b"") => Ok(body),
        Some(b"gzip") => {
            let mut unpacked = Vec::new();
            let limit = u64::try_from(REQUEST_BYTES).unwrap_or(u64::MAX);
            let mut reader = GzDecoder::new(&*body).take(limit.saturating_add(1));
            reader
                .read_to_end(&mut unpacked)
                .map_err(|_| Fault::malformed("The request body is not valid gzip."))?;
            if unpacked.len() > REQUEST_BYTES {
                return Err(Fault::too_large(REQUEST_BYTES));
            }
            Ok(unpacked.into())
        }
        Some(_) => Err(Fault::malformed("Unsupported Content-Encoding: use gzip or none.")),
    }
}

// === impl BodyBudget ===

impl BodyBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes)))
    }

    /// Reads a whole body. Fails if it arrives too slowly, is too large or exceeds the shared budget.
    pub(crate) async fn collect(&self, body: Body) -> Result<RawBody, Fault> {
        let slow = |_| Fault::malformed("Timed out reading the request.");
        timeout(BODY_DEADLINE, self.read(Limited::new(body, REQUEST_BYTES))).await.map_err(slow)?
    }

    async fn read(&self, mut body: Limited<Body>) -> Result<RawBody, Fault> {
        let (mut bytes, mut taken) = (BytesMut::new(), None::<OwnedSemaphorePermit>);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| match error.is::<LengthLimitError>() {
                true => Fault::too_large(REQUEST_BYTES),
                false => Fault::malformed("The request body is truncated."),
            })?;
            let Ok(data) = frame.into_data() else { continue };
            let more = self.acquire(data.len())?;
            match &mut taken {
                Some(taken) => taken.merge(more),
                None => taken = Some(more),
            }
            bytes.extend_from_slice(&data);
        }
        Ok(RawBody { bytes: bytes.freeze(), _permit: taken })
    }

    fn acquire(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Fault> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let taken = Arc::clone(&self.0).try_acquire_many_owned(bytes);
        taken.map_err(|_| Fault::too_many("large requests"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bodies_share_a_budget_and_release_it_on_drop() {
        let room = BodyBudget::new(10);
        let first = room.collect(Body::from("123456")).await.expect("the first body fits the budget");
        assert_eq!(first.bytes, "123456");
        let refused =
            room.collect(Body::from("12345")).await.err().expect("the second body exceeds the budget");
        assert_eq!(refused.name, "ThrottlingException");
        drop(first);
        assert!(room.collect(Body::from("1234567890")).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn reading_an_endless_body_times_out() {
        let endless = || Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        assert!(BodyBudget::new(10).collect(endless()).await.is_err());
        discard(endless()).await;
    }
}
