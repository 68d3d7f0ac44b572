//! Validates S3 requests and turns them into commands and responses.

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception, S3Error};
use berth_types::core::tag;
use berth_types::s3::limits::{KEY_BYTES, METADATA_BYTES, OBJECT_TAGS};
use berth_types::s3::{Action, Command};

pub mod bucket;
mod lifecycle;
pub mod list;
pub mod object;
pub mod upload;

/// The headers that are stored with an object and returned with it.
pub const HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// The checksum algorithms that are verified.
pub const ALGORITHMS: [&str; 10] =
    ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256", "MD5", "SHA512", "XXHASH3", "XXHASH64", "XXHASH128"];
/// The algorithms of multipart uploads. The s3s crate cannot read the others in a list of parts.
const MULTIPART_ALGORITHMS: &[&str] = ALGORITHMS.split_at(5).0;

/// Returns the error for an S3 feature that Berth does not support. `text` names the feature and what to use instead.
pub fn not_implemented(text: &str) -> ApiError {
    ApiError::new(Exception::UnsupportedFeature, text)
}

/// Builds the command for an action on a bucket, or returns the error that applying it now would give.
fn command(
    bucket: &str,
    action: Action,
    view: &Installation,
) -> Result<berth_state::command::Command, ApiError> {
    let command = Command { bucket: bucket.to_owned(), action };
    view.s3().check(&command)?;
    Ok(berth_state::command::Command::S3(Box::new(command)))
}

fn check_key(key: &str) -> Result<(), ApiError> {
    if key.len() > KEY_BYTES {
        return Err(ApiError::new(
            S3Error::KeyTooLong.into(),
            format!("A key can have at most {KEY_BYTES} bytes."),
        ));
    }
    // XML cannot represent most control characters, so such a key would break listings.
    if key.is_empty() || key.chars().any(char::is_control) {
        return Err(ApiError::invalid("A key cannot be empty or contain control characters."));
    }
    Ok(())
}

fn check_acl(acl: &str) -> Result<(), ApiError> {
    if ["", "private", "bucket-owner-full-control"].contains(&acl) {
        return Ok(());
    }
    Err(not_implemented("ACLs other than private are not supported. Use a bucket policy or a presigned URL."))
}

fn check_algorithm(algorithm: &str) -> Result<(), ApiError> {
    if algorithm.is_empty() || ALGORITHMS.contains(&algorithm) {
        return Ok(());
    }
    Err(not_implemented(&format!("The supported checksum algorithms are {}.", ALGORITHMS.join(", "))))
}

fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), ApiError> {
    let pairs = tags.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    tag::of_pairs(pairs).map(drop).map_err(|error| ApiError::new(S3Error::InvalidTag.into(), error.message))
}

fn check_object_tags(tags: &BTreeMap<String, String>) -> Result<(), ApiError> {
    if tags.len() > OBJECT_TAGS {
        let text = format!("An object can have at most {OBJECT_TAGS} tags.");
        return Err(ApiError::new(S3Error::InvalidTag.into(), text));
    }
    check_tags(tags)
}

/// Runs the checks that are common to all requests that create an object.
fn check_new(
    key: &str,
    attributes: Option<&pb::Attributes>,
    encryption: &str,
    acl: &str,
) -> Result<(), ApiError> {
    check_key(key)?;
    check_acl(acl)?;
    if !["", "AES256"].contains(&encryption) {
        return Err(not_implemented("KMS is not supported. Every object is encrypted with AES256."));
    }
    let Some(attributes) = attributes else { return Ok(()) };
    for pairs in [&attributes.headers, &attributes.metadata] {
        if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES {
            let text = format!("Metadata can have at most {METADATA_BYTES} bytes.");
            return Err(ApiError::new(S3Error::MetadataTooLarge.into(), text));
        }
        if !pairs.iter().all(|(name, value)| is_header(name, value)) {
            return Err(ApiError::invalid("Metadata must be valid HTTP headers with lower-case names."));
        }
    }
    if !attributes.headers.keys().all(|name| HEADERS.contains(&name.as_str())) {
        return Err(ApiError::invalid(format!("The headers that can be stored are {}.", HEADERS.join(", "))));
    }
    check_object_tags(&attributes.tags)
}

fn is_header(name: &str, value: &str) -> bool {
    let is_token = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9') || b"!#$%&'*+-.^_`|~".contains(&byte);
    !name.is_empty()
        && name.bytes().all(is_token)
        && !value.chars().any(|char| char.is_control() && char != '\t')
}

#[cfg(test)]
mod tests;
