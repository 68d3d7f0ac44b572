//! Conversions between S3's headers and XML elements, and the protobuf messages of the schema.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, SystemTime};

use berth_proto::s3::v1 as pb;
use futures::{StreamExt as _, TryStreamExt as _};
use prost_types::Timestamp;
use s3s::{S3Result, dto};

use super::{RequestContext, error};
pub(super) use crate::services::aws::s3::{ALGORITHMS, HEADERS};
use crate::services::aws::s3::{Incoming, Transfer};

/// The version id of every object. Amazon S3 uses the same id in a bucket that never had versioning.
pub(super) const VERSION: &str = "null";

/// Sets one checksum on an XML element that has a field for each checksum algorithm.
macro_rules! with_checksum {
    ($checksum:expr, $element:expr) => {{
        let (checksum, mut element): (berth_proto::s3::v1::Checksum, _) =
            ($checksum.unwrap_or_default(), $element);
        match checksum.algorithm.as_str() {
            "CRC32" => element.checksum_crc32 = Some(checksum.value),
            "CRC32C" => element.checksum_crc32c = Some(checksum.value),
            "CRC64NVME" => element.checksum_crc64nvme = Some(checksum.value),
            "SHA1" => element.checksum_sha1 = Some(checksum.value),
            "SHA256" => element.checksum_sha256 = Some(checksum.value),
            _ => {}
        }
        element
    }};
}
pub(super) use with_checksum;

pub(super) fn checksum_header(algorithm: &str) -> String {
    format!("x-amz-checksum-{}", algorithm.to_ascii_lowercase())
}

pub(super) fn check_version(version: Option<&str>) -> S3Result<()> {
    match version {
        None | Some(VERSION) => Ok(()),
        Some(_) => Err(error::invalid("Invalid version id specified: objects have no versions.")),
    }
}

pub(super) fn time(time: Option<Timestamp>) -> Option<dto::Timestamp> {
    // Truncate to whole seconds, as in HTTP headers, because `aws s3 sync` compares listed times with header times.
    Some((SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time?.seconds).ok()?)).into())
}

pub(super) fn timestamp(time: &dto::Timestamp) -> Option<Timestamp> {
    let mut text = Vec::new();
    time.format(dto::TimestampFormat::DateTime, &mut text).ok()?;
    String::from_utf8(text).ok()?.parse().ok()
}

pub(super) fn etag(etag: String) -> Option<dto::ETag> {
    Some(dto::ETag::Strong(etag))
}

pub(super) fn size(size: u64) -> Option<i64> {
    i64::try_from(size).ok()
}

pub(super) fn encryption() -> dto::ServerSideEncryption {
    dto::ServerSideEncryption::from_static(dto::ServerSideEncryption::AES256)
}

pub(super) fn range(range: dto::Range) -> pb::Range {
    match range {
        dto::Range::Int { first, last } => pb::Range { first: Some(first), last },
        dto::Range::Suffix { length } => pb::Range { first: None, last: Some(length) },
    }
}

pub(super) fn tag_set(tags: BTreeMap<String, String>) -> Vec<dto::Tag> {
    tags.into_iter().map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) }).collect()
}

pub(super) fn tags(tagging: dto::Tagging) -> S3Result<BTreeMap<String, String>> {
    unique(
        tagging.tag_set.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())),
    )
}

fn unique(pairs: impl Iterator<Item = (String, String)>) -> S3Result<BTreeMap<String, String>> {
    let mut tags = BTreeMap::new();
    for (key, value) in pairs {
        if tags.insert(key, value).is_some() {
            return Err(error::new("InvalidTag", "Cannot provide multiple Tags with the same key"));
        }
    }
    Ok(tags)
}

/// Converts an error from the s3s body decoder to an I/O error. It matches on the text, because the error types of s3s
/// are private.
fn body_error(error: s3s::StdError) -> io::Error {
    let text = error.to_string();
    if text.ends_with("Sha256Mismatch") || text.ends_with("SignatureMismatch") {
        return io::Error::new(io::ErrorKind::InvalidData, "x-amz-content-sha256");
    }
    io::Error::other("it is truncated or not encoded correctly")
}

// === impl RequestContext ===

impl RequestContext {
    pub(super) fn text(&self, header: &str) -> String {
        self.header(header).unwrap_or_default().to_owned()
    }

    pub(super) fn owner(&self) -> Option<dto::Owner> {
        Some(dto::Owner { id: Some(self.account()), display_name: None })
    }

    /// Parses the conditional headers (`If-Match` and so on) whose names start with `prefix`.
    pub(super) fn conditions(&self, prefix: &str) -> Option<pb::Conditions> {
        let header = |name: &str| self.header(&format!("{prefix}{name}"));
        let etag =
            |name: &str| header(name).map(|etag| etag.trim_start_matches("W/").trim_matches('"').to_owned());
        let time = |name: &str| -> Option<Timestamp> {
            timestamp(&dto::Timestamp::parse(dto::TimestampFormat::HttpDate, header(name)?).ok()?)
        };
        let conditions = pb::Conditions {
            if_match: etag("if-match"),
            if_none_match: etag("if-none-match"),
            if_modified_since: time("if-modified-since"),
            if_unmodified_since: time("if-unmodified-since"),
        };
        Some(conditions).filter(|conditions| *conditions != pb::Conditions::default())
    }

    pub(super) fn attributes(&self, metadata: Option<dto::Metadata>) -> S3Result<Option<pb::Attributes>> {
        let headers = HEADERS.iter().filter_map(|name| {
            let mut value = self.header(name)?.to_owned();
            if *name == "content-encoding" {
                let codings = value.split(',').map(str::trim).filter(|coding| *coding != "aws-chunked");
                value = codings.collect::<Vec<_>>().join(",");
            }
            (!value.is_empty()).then(|| ((*name).to_owned(), value))
        });
        let tags = unique(form_urlencoded::parse(self.text("x-amz-tagging").as_bytes()).into_owned())?;
        let metadata = metadata.into_iter().flatten().collect();
        Ok(Some(pb::Attributes { headers: headers.collect(), metadata, tags }))
    }

    pub(super) fn copy_source(&self, source: dto::CopySource) -> S3Result<Option<pb::CopySource>> {
        let dto::CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(error::not_implemented("Access points are not supported."));
        };
        check_version(version_id.as_deref())?;
        let conditions = self.conditions("x-amz-copy-source-");
        Ok(Some(pb::CopySource { bucket_name: bucket.into(), key: key.into(), conditions }))
    }

    /// Returns the checksum that the request headers declare. A checksum that is sent as a trailer has no value yet.
    pub(super) fn checksum(&self) -> S3Result<Option<pb::Checksum>> {
        let trailer = self.text("x-amz-trailer").to_ascii_lowercase();
        let mut given = ALGORITHMS.iter().filter_map(|algorithm| {
            let name = checksum_header(algorithm);
            let value = self.header(&name).or_else(|| (name == trailer).then_some(""))?;
            Some(pb::Checksum { algorithm: (*algorithm).to_owned(), value: value.to_owned() })
        });
        match (given.next(), given.next()) {
            (one, None) => Ok(one),
            _ => Err(error::new("InvalidRequest", "A request can have only one x-amz-checksum- header.")),
        }
    }

    pub(super) fn set_checksum(&self, checksum: Option<&pb::Checksum>) {
        if let Some(checksum) = checksum {
            self.set_header(&checksum_header(&checksum.algorithm), &checksum.value);
        }
    }

    /// Returns the body stream of an object or a part, and the size and checksums that it must match.
    pub(super) fn content(
        &self,
        body: Option<dto::StreamingBlob>,
    ) -> S3Result<(Option<pb::Content>, Transfer)> {
        let is_chunked = self.text("x-amz-content-sha256").starts_with("STREAMING-");
        let size = self.header(if is_chunked { "x-amz-decoded-content-length" } else { "content-length" });
        let size = size.and_then(|size| size.parse().ok());
        let size = size.ok_or_else(|| {
            error::new("MissingContentLength", "You must provide the Content-Length header.")
        })?;
        let raw = self.body.clone();
        let body =
            futures::stream::iter(body).flatten().inspect(move |_| raw.release()).map_err(body_error).boxed();
        let trailer = self.header("x-amz-trailer").map(|name| {
            let (name, trailers) = (name.to_ascii_lowercase(), self.trailers.lock().take());
            let read = move || Some(trailers?.take()?.get(&name)?.to_str().ok()?.to_owned());
            Box::new(read) as Box<dyn FnOnce() -> Option<String> + Send>
        });
        let content = pb::Content {
            body: Vec::new(),
            content_md5: self.text("content-md5"),
            checksum: self.checksum()?,
        };
        Ok((Some(content), Transfer::upload(Incoming { body, size, trailer })))
    }
}
