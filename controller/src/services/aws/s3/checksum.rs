//! The entity tags and checksums of S3.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::s3::v1 as pb;
use berth_types::core::error::{ApiError, S3Error};
use berth_types::s3::UploadedPart;
use ring::digest;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Md5};
use xxhash_rust::xxh3::Xxh3;
use xxhash_rust::xxh64::Xxh64;

/// Computes an S3 checksum. Computes nothing if the algorithm name is empty.
pub(super) enum Hasher {
    None,
    Crc32(Crc32),
    Crc32c(Crc32c),
    Crc64(Crc64Nvme),
    Md5(Md5),
    Sha(Box<digest::Context>),
    Xxh3(Box<Xxh3>),
    Xxh64(Xxh64),
    Xxh128(Box<Xxh3>),
}

pub(super) fn mismatch(name: &str) -> ApiError {
    ApiError::new(
        S3Error::BadDigest.into(),
        format!("The {name} you specified did not match the calculated checksum."),
    )
}

/// Formats an MD5 digest as an ETag.
pub(super) fn etag(md5: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(md5))
}

/// Returns the ETag of a multipart object: the MD5 of the parts' MD5s, followed by the number of parts.
pub(super) fn multipart_etag(parts: &[pb::Part]) -> String {
    let mut md5 = Md5::new();
    for part in parts {
        md5.update(&u128::from_str_radix(&part.etag, 16).unwrap_or_default().to_be_bytes());
    }
    format!("{}-{}", etag(md5.finalize()), parts.len())
}

/// Returns the checksum of the parts' checksums, followed by the number of parts. Returns `None` unless all parts use
/// `algorithm`.
pub(super) fn composite(algorithm: &str, parts: &[&UploadedPart]) -> Option<String> {
    let mut hasher = Hasher::new(algorithm);
    for part in parts {
        let checksum = part.checksum.as_ref().filter(|checksum| checksum.algorithm == algorithm)?;
        hasher.update(&STANDARD.decode(&checksum.value).ok()?);
    }
    Some(format!("{}-{}", hasher.finish()?, parts.len()))
}

/// Returns the checksum of a multipart object whose client sent none. S3 has no composite form of CRC64NVME.
pub(super) fn of_parts(algorithm: &str, parts: &[&UploadedPart]) -> Option<pb::Checksum> {
    let value = if algorithm == "CRC64NVME" {
        let whole = parts.iter().try_fold(0, |before, part| {
            let own =
                u64::from_be_bytes(STANDARD.decode(&part.checksum.as_ref()?.value).ok()?.try_into().ok()?);
            Some(crc_fast::checksum_combine(crc_fast::CrcAlgorithm::Crc64Nvme, before, own, part.part.size))
        })?;
        STANDARD.encode(whole.to_be_bytes())
    } else {
        composite(algorithm, parts)?
    };
    Some(pb::Checksum { algorithm: algorithm.to_owned(), value })
}

// === impl Hasher ===

impl Hasher {
    pub(super) fn new(algorithm: &str) -> Self {
        let sha = |algorithm| Self::Sha(Box::new(digest::Context::new(algorithm)));
        match algorithm {
            "CRC32" => Self::Crc32(Crc32::new()),
            "CRC32C" => Self::Crc32c(Crc32c::new()),
            "CRC64NVME" => Self::Crc64(Crc64Nvme::new()),
            "MD5" => Self::Md5(Md5::new()),
            "SHA1" => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            "SHA256" => sha(&digest::SHA256),
            "SHA512" => sha(&digest::SHA512),
            "XXHASH3" => Self::Xxh3(Box::default()),
            "XXHASH64" => Self::Xxh64(Xxh64::new(0)),
            "XXHASH128" => Self::Xxh128(Box::default()),
            _ => Self::None,
        }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::None => {}
            Self::Crc32(state) => state.update(bytes),
            Self::Crc32c(state) => state.update(bytes),
            Self::Crc64(state) => state.update(bytes),
            Self::Md5(state) => state.update(bytes),
            Self::Sha(state) => state.update(bytes),
            Self::Xxh64(state) => state.update(bytes),
            Self::Xxh3(state) | Self::Xxh128(state) => state.update(bytes),
        }
    }

    /// Returns the checksum in base64, or `None` if no algorithm was chosen.
    pub(super) fn finish(self) -> Option<String> {
        Some(match self {
            Self::None => return None,
            Self::Crc32(state) => STANDARD.encode(state.finalize()),
            Self::Crc32c(state) => STANDARD.encode(state.finalize()),
            Self::Crc64(state) => STANDARD.encode(state.finalize()),
            Self::Md5(state) => STANDARD.encode(state.finalize()),
            Self::Sha(state) => STANDARD.encode(state.finish()),
            Self::Xxh3(state) => STANDARD.encode(state.digest().to_be_bytes()),
            Self::Xxh64(state) => STANDARD.encode(state.digest().to_be_bytes()),
            Self::Xxh128(state) => STANDARD.encode(state.digest128().to_be_bytes()),
        })
    }
}
