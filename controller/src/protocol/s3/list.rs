//! The S3 operations that list objects: ListObjects, ListObjectsV2 and ListObjectVersions.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_proto::s3::v1 as pb;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::{S3Result, dto};

use super::{RequestContext, convert, error};

/// The default and the maximum size of a page. Source: S3.
pub(super) const PAGE: i32 = 1_000;
const STANDARD: &str = "STANDARD";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The parameters that all three object listing requests share.
struct Query<'a> {
    bucket: &'a str,
    prefix: Option<&'a str>,
    delimiter: Option<&'a str>,
    start_after: Option<&'a str>,
    max_keys: Option<i32>,
    encoding: Option<&'a dto::EncodingType>,
}

/// A page of a listing, with its keys in the encoding that the request selects.
struct Page {
    objects: Vec<dto::Object>,
    prefixes: Vec<dto::CommonPrefix>,
    /// The marker for the next page. Unlike the keys, it is not URL-encoded.
    next: Option<String>,
}

/// Builds a `Query` from the fields that have the same name in all three listing requests.
macro_rules! query {
    ($input:ident, $start_after:expr) => {
        Query {
            bucket: &$input.bucket,
            prefix: $input.prefix.as_deref(),
            delimiter: $input.delimiter.as_deref(),
            start_after: $start_after,
            max_keys: $input.max_keys,
            encoding: $input.encoding_type.as_ref(),
        }
    };
}

pub(super) async fn list_objects(
    request_context: &RequestContext,
    input: dto::ListObjectsInput,
) -> S3Result<dto::ListObjectsOutput> {
    let query = query!(input, input.marker.as_deref());
    let page = query.run("Objects/ListObjects", request_context).await?;
    Ok(dto::ListObjectsOutput {
        name: Some(input.bucket.clone()),
        prefix: query.encoded(query.prefix.or(Some(""))),
        marker: query.encoded(query.start_after.or(Some(""))),
        delimiter: query.encoded(query.delimiter),
        max_keys: input.max_keys.or(Some(PAGE)),
        encoding_type: input.encoding_type.clone(),
        is_truncated: Some(page.next.is_some()),
        next_marker: query.encoded(page.next.as_deref()),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        ..Default::default()
    })
}

pub(super) async fn list_objects_v2(
    request_context: &RequestContext,
    input: dto::ListObjectsV2Input,
) -> S3Result<dto::ListObjectsV2Output> {
    let resumed = input.continuation_token.as_ref().map(|token| {
        let marker = URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        marker.ok_or_else(|| error::invalid("The continuation token provided is incorrect"))
    });
    let resumed = resumed.transpose()?;
    let query = query!(input, resumed.as_deref().or(input.start_after.as_deref()));
    let page = query.run("Objects/ListObjects", request_context).await?;
    Ok(dto::ListObjectsV2Output {
        name: Some(input.bucket.clone()),
        prefix: query.encoded(query.prefix.or(Some(""))),
        start_after: query.encoded(input.start_after.as_deref()),
        delimiter: query.encoded(query.delimiter),
        max_keys: input.max_keys.or(Some(PAGE)),
        encoding_type: input.encoding_type.clone(),
        key_count: i32::try_from(page.objects.len() + page.prefixes.len()).ok(),
        is_truncated: Some(page.next.is_some()),
        continuation_token: input.continuation_token.clone(),
        next_continuation_token: page.next.map(|marker| URL_SAFE_NO_PAD.encode(marker)),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        ..Default::default()
    })
}

/// Serves ListObjectVersions, which Terraform and CDK use to empty a bucket.
pub(super) async fn list_object_versions(
    request_context: &RequestContext,
    input: dto::ListObjectVersionsInput,
) -> S3Result<dto::ListObjectVersionsOutput> {
    let query = query!(input, input.key_marker.as_deref());
    let page = query.run("Objects/ListObjectVersions", request_context).await?;
    let versions = page.objects.into_iter().map(|object| dto::ObjectVersion {
        key: object.key,
        size: object.size,
        e_tag: object.e_tag,
        last_modified: object.last_modified,
        owner: object.owner,
        is_latest: Some(true),
        version_id: Some(convert::VERSION.to_owned()),
        storage_class: Some(dto::ObjectVersionStorageClass::from_static(STANDARD)),
        ..Default::default()
    });
    Ok(dto::ListObjectVersionsOutput {
        name: Some(input.bucket.clone()),
        prefix: query.encoded(query.prefix.or(Some(""))),
        key_marker: query.encoded(query.start_after.or(Some(""))),
        delimiter: query.encoded(query.delimiter),
        max_keys: input.max_keys.or(Some(PAGE)),
        encoding_type: input.encoding_type.clone(),
        is_truncated: Some(page.next.is_some()),
        next_key_marker: query.encoded(page.next.as_deref()),
        next_version_id_marker: page.next.map(|_| convert::VERSION.to_owned()),
        versions: Some(versions.collect()),
        common_prefixes: Some(page.prefixes),
        ..Default::default()
    })
}

// === impl Query ===

impl Query<'_> {
    async fn run(&self, method: &str, request_context: &RequestContext) -> S3Result<Page> {
        if self.encoding.is_some_and(|encoding| encoding.as_str() != dto::EncodingType::URL) {
            return Err(error::invalid("Invalid Encoding Method specified in Request"));
        }
        let max_keys = self.max_keys.map(u32::try_from).transpose();
        let request = pb::ListObjectsRequest {
            bucket_name: self.bucket.to_owned(),
            prefix: self.prefix.unwrap_or_default().to_owned(),
            delimiter: self.delimiter.unwrap_or_default().to_owned(),
            start_after: self.start_after.unwrap_or_default().to_owned(),
            max_keys: max_keys.map_err(|_| error::invalid("max-keys cannot be negative."))?,
        };
        let page: pb::ListObjectsResponse = request_context.call(method, &request).await?;
        let owner = request_context.owner();
        let objects = page.objects.into_iter().map(|object| dto::Object {
            key: self.encoded(Some(&object.key)),
            size: convert::size(object.size),
            e_tag: convert::etag(object.etag),
            last_modified: convert::time(object.last_modified),
            owner: owner.clone(),
            storage_class: Some(dto::ObjectStorageClass::from_static(STANDARD)),
            ..Default::default()
        });
        let prefixes =
            page.common_prefixes.iter().map(|it| dto::CommonPrefix { prefix: self.encoded(Some(it)) });
        let next = Some(page.next_marker).filter(|marker| !marker.is_empty());
        Ok(Page { objects: objects.collect(), prefixes: prefixes.collect(), next })
    }

    fn encoded(&self, text: Option<&str>) -> Option<String> {
        let text = text?;
        Some(if self.encoding.is_some() {
            utf8_percent_encode(text, ESCAPED).to_string()
        } else {
            text.to_owned()
        })
    }
}
