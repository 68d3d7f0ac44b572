//! The entity tags and checksums of S3.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_model::core::error::{ApiError, S3Error};
use berth_model::s3::UploadedPart;
use berth_proto::s3::v1 as pb;
use s3s::checksum::ChecksumHasher;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Md5, Sha1, Sha256};

/// Computes an S3 checksum. Computes nothing if the algorithm name is empty.
pub(super) struct Hasher(ChecksumHasher);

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

// === impl Hasher ===

impl Hasher {
    pub(super) fn new(algorithm: &str) -> Self {
        Self(ChecksumHasher {
            crc32: (algorithm == "CRC32").then(Crc32::new),
            crc32c: (algorithm == "CRC32C").then(Crc32c::new),
            crc64nvme: (algorithm == "CRC64NVME").then(Crc64Nvme::new),
            sha1: (algorithm == "SHA1").then(Sha1::new),
            sha256: (algorithm == "SHA256").then(Sha256::new),
        })
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the checksum in base64, or `None` if no algorithm was chosen.
    pub(super) fn finish(self) -> Option<String> {
        let all = self.0.finalize();
        [
            all.checksum_crc32,
            all.checksum_crc32c,
            all.checksum_crc64nvme,
            all.checksum_sha1,
            all.checksum_sha256,
        ]
        .into_iter()
        .flatten()
        .next()
    }
}
