//! The error codes of S3.

use serde::{Deserialize, Serialize};

use super::Exception;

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
}

// === impl S3Error ===

impl S3Error {
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoSuchBucket => "NoSuchBucket",
            Self::NoSuchKey => "NoSuchKey",
            Self::NoSuchUpload => "NoSuchUpload",
            Self::BucketAlreadyOwnedByYou => "BucketAlreadyOwnedByYou",
            Self::BucketNotEmpty => "BucketNotEmpty",
            Self::PreconditionFailed => "PreconditionFailed",
            Self::InvalidBucketName => "InvalidBucketName",
            Self::InvalidRange => "InvalidRange",
            Self::InvalidPart => "InvalidPart",
            Self::InvalidPartOrder => "InvalidPartOrder",
            Self::InvalidTag => "InvalidTag",
            Self::EntityTooLarge => "EntityTooLarge",
            Self::EntityTooSmall => "EntityTooSmall",
            Self::BadDigest => "BadDigest",
            Self::IncompleteBody => "IncompleteBody",
            Self::MetadataTooLarge => "MetadataTooLarge",
            Self::KeyTooLong => "KeyTooLongError",
            Self::MalformedPolicy => "MalformedPolicy",
            Self::TooManyBuckets => "TooManyBuckets",
            Self::InsufficientStorage => "InsufficientStorage",
        }
    }
}

impl From<S3Error> for Exception {
    fn from(error: S3Error) -> Self {
        Self::S3(error)
    }
}
