//! Moves the bytes of objects into and out of the blob store: verified and encrypted on the way in, decrypted on the way out.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_stream::try_stream;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::s3::v1 as pb;
use berth_raft::unavailable::Unavailable;
use berth_types::core::error::{ApiError, Exception, S3Error};
use berth_types::core::wire::Wire;
use berth_types::s3::{Object, Part, Upload, UploadedPart, associated_data};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use s3s::crypto::{Checksum as _, Md5};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use super::checksum::{self, Hasher, mismatch};
use super::cipher::{DataKey, sealed_range};
use super::limits::{IDLE_TIMEOUT, MAX_CONCURRENT_UPLOADS, MIN_BYTES_PER_SECOND};
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::store::blobs::{self, BlobInfo, Blobs, ByteStream};

/// Limits concurrent uploads. Each upload counts against the API's limit on concurrent calls, and uploads must leave
/// room for other calls.
static UPLOADS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_UPLOADS);

/// A request extension that carries the streamed request or response body of an in-process call. Clones share the
/// bodies.
#[derive(Clone, Default)]
pub(crate) struct Transfer(Arc<Mutex<(Option<Incoming>, Option<ByteStream>)>>);

/// The bytes of a new object or part.
pub(crate) struct Incoming {
    /// The request body. If it fails a check against a request header, the stream yields an `InvalidData` error that
    /// names that header.
    pub(crate) body: ByteStream,
    /// The body size in bytes that the client declared.
    pub(crate) size: u64,
    /// Returns the checksum from the trailer after the body. `None` if the client declared no trailer.
    pub(crate) trailer: Option<Box<dyn FnOnce() -> Option<String> + Send>>,
}

/// The stored parts and the encrypted data key that are needed to read an object.
pub(super) struct Source<'a> {
    pub(super) subject: String,
    pub(super) sealed_key: &'a [u8],
    pub(super) parts: &'a [Part],
}

/// The ETag and the checksum of an uploaded body, or the error that rejects it.
type Verdict = Result<(String, Option<String>), ApiError>;

/// Passes a body through while verifying it, and writes the result to `verdict`. The stream ends with an error if the
/// body differs from its declared size or checksums, so that nothing is stored.
fn verified(incoming: Incoming, expected: pb::Content, verdict: Arc<Mutex<Option<Verdict>>>) -> ByteStream {
    let Incoming { mut body, size, trailer } = incoming;
    let deadline = Instant::now() + IDLE_TIMEOUT + Duration::from_secs(size / MIN_BYTES_PER_SECOND);
    let failed = Arc::clone(&verdict);
    let checked = try_stream! {
        let checksum = expected.checksum.unwrap_or_default();
        let (mut md5, mut hasher, mut received) = (Md5::new(), Hasher::new(&checksum.algorithm), 0);
        while let Some(bytes) = next(&mut body, deadline).await? {
            received += bytes.len() as u64;
            require(received <= size, || incomplete("it is longer than announced"))?;
            md5.update(&bytes);
            hasher.update(&bytes);
            yield bytes;
        }
        require(received == size, || incomplete("it is shorter than announced"))?;
        let (md5, computed) = (md5.finalize(), hasher.finish());
        let is_same = expected.content_md5.is_empty() || expected.content_md5 == STANDARD.encode(md5);
        require(is_same, || mismatch("Content-MD5"))?;
        let trailing = trailer.map(|read| read().ok_or_else(|| incomplete("its checksum trailer is missing")));
        let given = [Some(checksum.value).filter(|value| !value.is_empty()), trailing.transpose()?];
        require(given.iter().all(|it| it.is_none() || *it == computed), || mismatch(&checksum.algorithm))?;
        *verdict.lock() = Some(Ok((checksum::etag(md5), computed)));
    };
    let noted = checked.map_err(move |error: ApiError| {
        *failed.lock() = Some(Err(error.clone()));
        io::Error::other(error)
    });
    noted.boxed()
}

async fn next(body: &mut ByteStream, deadline: Instant) -> Result<Option<Bytes>, ApiError> {
    let next = timeout_at(deadline.min(Instant::now() + IDLE_TIMEOUT), body.try_next()).await;
    let next = next.map_err(|_| incomplete("it arrived too slowly"))?;
    next.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => mismatch(&error.to_string()),
        _ => incomplete(&error.to_string()),
    })
}

fn require(holds: bool, error: impl FnOnce() -> ApiError) -> Result<(), ApiError> {
    if holds { Ok(()) } else { Err(error()) }
}

fn incomplete(cause: &str) -> ApiError {
    ApiError::new(S3Error::IncompleteBody.into(), format!("The body was not stored: {cause}."))
}

fn not_stored(error: &blobs::Error) -> Error {
    match error {
        blobs::Error::Full => {
            let text = "The blob store is full. Delete objects or images and retry after a minute, or give it more space.";
            ApiError::new(S3Error::InsufficientStorage.into(), text).into()
        }
        blobs::Error::TooLarge { .. } => {
            ApiError::new(S3Error::EntityTooLarge.into(), error.to_string()).into()
        }
        blobs::Error::Refused(_) => ApiError::client(error.to_string()).into(),
        blobs::Error::TooManyUploads => too_many().into(),
        other => Unavailable(format!("the object cannot be stored: {other}")).into(),
    }
}

fn too_many() -> ApiError {
    ApiError::new(Exception::Throttling, "Rate exceeded: too many concurrent uploads.")
}

fn unreadable(cause: impl std::fmt::Display) -> Error {
    Unavailable(format!("the object cannot be read: {cause}")).into()
}

/// The error for an object whose content no longer exists. It is not `NoSuchKey`, on which Terraform would start with an
/// empty state.
fn lost(subject: &str) -> Error {
    let text = format!(
        "The content of {subject} is lost: the blob store has no copy. Upload or delete the object, or restore a \
         backup with images. `berth controller lost-content` lists all that is lost."
    );
    ApiError::new(S3Error::InvalidObjectState.into(), text).into()
}

async fn open_part(blobs: Blobs, key: DataKey, part: Part, bytes: Range<u64>) -> io::Result<ByteStream> {
    let stored = BlobInfo { digest: part.blob.clone(), size: part.blob_size };
    let sealed = blobs.read(&stored, sealed_range(&part, &bytes)).await.map_err(io::Error::other)?;
    Ok(key.decrypt(&part, bytes, sealed))
}

// === impl Shared ===

impl Shared {
    /// Reads a small object, such as an environment file, as text. The caller must have authorised the read.
    pub(crate) async fn object_text(
        &self,
        (bucket, key): (&str, &str),
        object: &Object,
        limit: usize,
    ) -> Result<String, Error> {
        let bytes = self.object_bytes((bucket, key), object, limit).await?;
        Ok(String::from_utf8(bytes).map_err(|_| ApiError::invalid("The object is not UTF-8 text."))?)
    }

    /// Reads a small object. The caller must have authorised the read.
    pub(crate) async fn object_bytes(
        &self,
        (bucket, key): (&str, &str),
        object: &Object,
        limit: usize,
    ) -> Result<Vec<u8>, Error> {
        self.collect_object(Source::of(bucket, key, object), 0..object.size(), limit).await
    }

    pub(super) fn data_key(&self, subject: &str, sealed: &[u8]) -> Result<DataKey, Error> {
        DataKey::parse(self.unseal(subject, sealed)?).ok_or_else(|| unreadable("its data key is not valid"))
    }

    /// Stores a body durably, if it matches `expected`.
    pub(super) async fn store_part(
        &self,
        incoming: Incoming,
        expected: &pb::Content,
        key: &DataKey,
    ) -> Result<UploadedPart, Error> {
        let _running = UPLOADS.try_acquire().map_err(|_| too_many())?;
        let (size, verdict, mut salt) = (incoming.size, Arc::default(), [0; 8]);
        self.parts.entropy.fill(&mut salt);
        let salt = u64::from_be_bytes(salt);
        let sealed = key.clone().encrypt(salt, verified(incoming, expected.clone(), Arc::clone(&verdict)));
        let stored = Box::pin(self.parts.blobs.put(sealed, None)).await;
        let verdict = verdict.lock().take().transpose()?;
        let stored = stored.map_err(|error| not_stored(&error))?;
        let (etag, value) = verdict.ok_or_else(|| incomplete("it was not read to its end"))?;
        let checksum =
            expected.checksum.clone().zip(value).map(|(given, value)| pb::Checksum { value, ..given });
        let part = Part { size, blob: stored.digest, blob_size: stored.size, salt };
        Ok(UploadedPart { part, etag, checksum: checksum.map(Wire::new), stored_at: self.now() })
    }

    /// Streams a range of an object. Opens the first blob before returning, so that a missing blob fails the request
    /// instead of the stream.
    pub(super) async fn open_object(
        &self,
        source: Source<'_>,
        bytes: Range<u64>,
    ) -> Result<ByteStream, Error> {
        let (key, blobs) = (self.data_key(&source.subject, source.sealed_key)?, self.parts.blobs.clone());
        let (mut pieces, mut start) = (Vec::new(), 0);
        for part in source.parts {
            let within = bytes.start.saturating_sub(start)..bytes.end.saturating_sub(start).min(part.size);
            pieces.extend((!within.is_empty()).then(|| (part.clone(), within)));
            start += part.size;
        }
        for (part, _) in pieces.iter().skip(1) {
            if blobs.is_lost_from_disks(&BlobInfo { digest: part.blob.clone(), size: part.blob_size }).await {
                return Err(lost(&source.subject));
            }
        }
        let open =
            move |(part, within): (Part, Range<u64>)| open_part(blobs.clone(), key.clone(), part, within);
        let mut parts = stream::iter(pieces).then(open).boxed();
        let first = parts.try_next().await.map_err(|error| {
            match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(blobs::Error::Missing(_)) => lost(&source.subject),
                _ => unreadable(error),
            }
        })?;
        Ok(stream::iter(first).flatten().chain(parts.try_flatten()).boxed())
    }

    pub(super) async fn collect_object(
        &self,
        source: Source<'_>,
        bytes: Range<u64>,
        limit: usize,
    ) -> Result<Vec<u8>, Error> {
        if bytes.end - bytes.start > limit as u64 {
            let text = format!("The object is larger than the {limit} bytes that can be read here.");
            return Err(ApiError::new(S3Error::EntityTooLarge.into(), text).into());
        }
        let chunks: Vec<Bytes> =
            self.open_object(source, bytes).await?.try_collect().await.map_err(unreadable)?;
        Ok(chunks.concat())
    }

    /// Verifies the checksum in a CompleteMultipartUpload request. It may be a checksum of the parts' checksums, or of
    /// the whole object.
    pub(super) async fn verify_upload(
        &self,
        named: &pb::UploadRequest,
        upload: &Upload,
        parts: &[&UploadedPart],
        given: pb::Checksum,
    ) -> Result<pb::Checksum, Error> {
        let is_given =
            |value: &String| *value == given.value || value.split('-').next() == Some(&given.value);
        if let Some(value) = checksum::composite(&given.algorithm, parts).filter(is_given) {
            return Ok(pb::Checksum { value, ..given });
        }
        let parts: Vec<Part> = parts.iter().map(|it| it.part.clone()).collect();
        let source = Source {
            subject: associated_data(&named.bucket_name, &named.key),
            sealed_key: &upload.sealed_key,
            parts: &parts,
        };
        let (mut body, mut hasher) =
            (self.open_object(source, 0..u64::MAX).await?, Hasher::new(&given.algorithm));
        while let Some(bytes) = body.try_next().await.map_err(unreadable)? {
            hasher.update(&bytes);
        }
        require(hasher.finish().as_ref() == Some(&given.value), || mismatch(&given.algorithm))?;
        Ok(given)
    }
}

// === impl Source ===

impl<'a> Source<'a> {
    pub(super) fn of(bucket: &str, key: &str, object: &'a Object) -> Self {
        Self { subject: associated_data(bucket, key), sealed_key: &object.sealed_key, parts: &object.parts }
    }
}

// === impl Transfer ===

impl Transfer {
    /// Creates a `Transfer` that carries a request body.
    pub(crate) fn upload(incoming: Incoming) -> Self {
        Self(Arc::new(Mutex::new((Some(incoming), None))))
    }

    /// Takes the response body, once the call has returned.
    pub(crate) fn download(&self) -> Option<ByteStream> {
        self.0.lock().1.take()
    }

    pub(super) fn of<Q>(request: &Request<Q>) -> Option<Self> {
        request.extensions().get().cloned()
    }

    pub(super) fn send(&self, body: ByteStream) {
        self.0.lock().1 = Some(body);
    }
}

// === impl Incoming ===

impl Incoming {
    /// Takes the request's streamed body if it has one, and otherwise the inline bytes of its message.
    pub(super) fn of(transfer: Option<Transfer>, content: Option<&mut pb::Content>) -> Self {
        let inline =
            Bytes::from(content.map(|content| std::mem::take(&mut content.body)).unwrap_or_default());
        let streamed = transfer.and_then(|transfer| transfer.0.lock().0.take());
        streamed.unwrap_or_else(|| Self {
            size: inline.len() as u64,
            body: stream::iter([Ok(inline)]).boxed(),
            trailer: None,
        })
    }
}
