//! The error codes of S3.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// An S3 error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum S3Error {
    NoSuchBucket,
    NoSuchKey,
    NoSuchUpload,
    BucketAlreadyOwnedByYou,
    BucketNotEmpty,
    PreconditionFailed,
    InvalidBucketName,
    InvalidRange,
    InvalidPart,
    InvalidPartOrder,
    InvalidTag,
    EntityTooLarge,
    EntityTooSmall,
    BadDigest,
    IncompleteBody,
    MetadataTooLarge,
    KeyTooLong,
    MalformedPolicy,
    TooManyBuckets,
    InsufficientStorage,
    InvalidObjectState,
}

// === impl S3Error ===

impl S3Error {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::NoSuchBucket => ("NoSuchBucket", Kind::NotFound),
            Self::NoSuchKey => ("NoSuchKey", Kind::NotFound),
            Self::NoSuchUpload => ("NoSuchUpload", Kind::NotFound),
            Self::BucketAlreadyOwnedByYou => ("BucketAlreadyOwnedByYou", Kind::AlreadyExists),
            Self::BucketNotEmpty => ("BucketNotEmpty", Kind::FailedPrecondition),
            Self::PreconditionFailed => ("PreconditionFailed", Kind::FailedPrecondition),
            Self::InvalidBucketName => ("InvalidBucketName", Kind::InvalidArgument),
            Self::InvalidRange => ("InvalidRange", Kind::InvalidArgument),
            Self::InvalidPart => ("InvalidPart", Kind::InvalidArgument),
            Self::InvalidPartOrder => ("InvalidPartOrder", Kind::InvalidArgument),
            Self::InvalidTag => ("InvalidTag", Kind::InvalidArgument),
            Self::EntityTooLarge => ("EntityTooLarge", Kind::InvalidArgument),
            Self::EntityTooSmall => ("EntityTooSmall", Kind::InvalidArgument),
            Self::BadDigest => ("BadDigest", Kind::InvalidArgument),
            Self::IncompleteBody => ("IncompleteBody", Kind::InvalidArgument),
            Self::MetadataTooLarge => ("MetadataTooLarge", Kind::InvalidArgument),
            Self::KeyTooLong => ("KeyTooLongError", Kind::InvalidArgument),
            Self::MalformedPolicy => ("MalformedPolicy", Kind::InvalidArgument),
            Self::TooManyBuckets => ("TooManyBuckets", Kind::ResourceExhausted),
            Self::InvalidObjectState => ("InvalidObjectState", Kind::FailedPrecondition),
            Self::InsufficientStorage => ("InsufficientStorage", Kind::ResourceExhausted),
        }
    }
}

impl From<S3Error> for Exception {
    fn from(error: S3Error) -> Self {
        Self::S3(error)
    }
}
