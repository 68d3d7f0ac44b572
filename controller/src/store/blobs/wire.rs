//! Converts blobs and operation results to and from the messages that controllers exchange.

use std::io;

use berth_proto::blob::v1::{self as pb, Failure};
use tonic::Status;

use super::{BlobInfo, Error};

pub(super) fn to_blob(blob: &BlobInfo) -> pb::Blob {
    pb::Blob { digest: blob.digest.to_string(), size: blob.size }
}

pub(super) fn from_blob(blob: Option<pb::Blob>) -> Result<BlobInfo, Status> {
    let blob = blob.unwrap_or_default();
    let digest = blob.digest.parse().map_err(|_| Status::invalid_argument("not a digest"))?;
    Ok(BlobInfo { digest, size: blob.size })
}

/// Encodes a result as an `Outcome` message. An `Ok` value is returned unchanged, and an error sets the `failure`
/// field.
pub(super) fn to_outcome(result: Result<pb::Outcome, Error>) -> pb::Outcome {
    let empty = pb::Outcome::default();
    let (failure, outcome) = match result {
        Ok(outcome) => return outcome,
        Err(Error::UnknownUpload) => (Failure::UnknownUpload, empty),
        Err(Error::Offset { expected }) => (Failure::Offset, sized(expected)),
        Err(Error::DigestMismatch { actual }) => {
            (Failure::DigestMismatch, pb::Outcome { digest: actual.to_string(), ..empty })
        }
        Err(Error::TooLarge { limit }) => (Failure::TooLarge, sized(limit)),
        Err(Error::Body(error)) => (Failure::Body, pb::Outcome { message: error.to_string(), ..empty }),
        Err(Error::Refused(message)) => (Failure::Refused, pb::Outcome { message, ..empty }),
        Err(Error::Full) => (Failure::Full, empty),
        Err(Error::TooManyUploads) => (Failure::TooManyUploads, empty),
        Err(Error::Missing(digest)) => {
            (Failure::Missing, pb::Outcome { digest: digest.to_string(), ..empty })
        }
        Err(Error::Unavailable(message)) => (Failure::Unavailable, pb::Outcome { message, ..empty }),
    };
    pb::Outcome { failure: failure.into(), ..outcome }
}

pub(super) fn from_outcome(outcome: pb::Outcome) -> Result<pb::Outcome, Error> {
    Err(match Failure::try_from(outcome.failure) {
        Ok(Failure::Unspecified) => return Ok(outcome),
        Ok(Failure::UnknownUpload) => Error::UnknownUpload,
        Ok(Failure::Offset) => Error::Offset { expected: outcome.size },
        Ok(Failure::DigestMismatch) => Error::DigestMismatch { actual: stored(&outcome)?.digest },
        Ok(Failure::TooLarge) => Error::TooLarge { limit: outcome.size },
        Ok(Failure::Body) => Error::Body(io::Error::other(outcome.message)),
        Ok(Failure::Refused) => Error::Refused(outcome.message),
        Ok(Failure::Full) => Error::Full,
        Ok(Failure::TooManyUploads) => Error::TooManyUploads,
        Ok(Failure::Missing) => Error::Missing(stored(&outcome)?.digest),
        Ok(Failure::Unavailable) | Err(_) => Error::Unavailable(outcome.message),
    })
}

pub(super) fn sized(size: u64) -> pb::Outcome {
    pb::Outcome { size, ..pb::Outcome::default() }
}

pub(super) fn stored(outcome: &pb::Outcome) -> Result<BlobInfo, Error> {
    let digest =
        outcome.digest.parse().map_err(|_| Error::Unavailable("a peer sent an invalid digest".into()))?;
    Ok(BlobInfo { digest, size: outcome.size })
}
