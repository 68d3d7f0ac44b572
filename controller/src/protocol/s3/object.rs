//! S3 operations on objects.

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use s3s::{S3Result, dto};

use super::convert::{self, with_checksum};
use super::{RequestContext, error};
use crate::services::aws::s3::Transfer;

/// The maximum number of keys in one DeleteObjects request. Source: S3.
const MAX_KEYS_PER_DELETE: usize = 1_000;

pub(super) async fn put_object(
    request_context: &RequestContext,
    input: dto::PutObjectInput,
) -> S3Result<dto::PutObjectOutput> {
    let (content, transfer) = request_context.content(input.body)?;
    let request = pb::PutObjectRequest {
        bucket_name: input.bucket,
        key: input.key,
        attributes: request_context.attributes(input.metadata)?,
        conditions: request_context.conditions(""),
        content,
        server_side_encryption: request_context.text("x-amz-server-side-encryption"),
        acl: request_context.text("x-amz-acl"),
    };
    let object: pb::Object = request_context.transfer("Objects/PutObject", &request, transfer).await?;
    request_context.set_checksum(object.checksum.as_ref());
    let server_side_encryption = Some(convert::encryption());
    Ok(dto::PutObjectOutput {
        e_tag: convert::etag(object.etag),
        server_side_encryption,
        ..Default::default()
    })
}

pub(super) async fn copy_object(
    request_context: &RequestContext,
    input: dto::CopyObjectInput,
) -> S3Result<dto::CopyObjectOutput> {
    let is_replaced = |header: &str| match request_context.header(header) {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(error::invalid(format!("{header} must be COPY or REPLACE."))),
    };
    let request = pb::CopyObjectRequest {
        bucket_name: input.bucket,
        key: input.key,
        source: request_context.copy_source(input.copy_source)?,
        attributes: request_context.attributes(input.metadata)?,
        replace_metadata: is_replaced("x-amz-metadata-directive")?,
        replace_tags: is_replaced("x-amz-tagging-directive")?,
        conditions: request_context.conditions(""),
        server_side_encryption: request_context.text("x-amz-server-side-encryption"),
        acl: request_context.text("x-amz-acl"),
    };
    let object: pb::Object = request_context.call("Objects/CopyObject", &request).await?;
    let (e_tag, last_modified) = (convert::etag(object.etag), convert::time(object.last_modified));
    let result =
        with_checksum!(object.checksum, dto::CopyObjectResult { e_tag, last_modified, ..Default::default() });
    Ok(dto::CopyObjectOutput {
        copy_object_result: Some(result),
        server_side_encryption: Some(convert::encryption()),
        ..Default::default()
    })
}

pub(super) async fn get_object(
    request_context: &RequestContext,
    input: dto::GetObjectInput,
) -> S3Result<dto::GetObjectOutput> {
    let request = selection(request_context, (input.bucket, input.key), input.range, input.part_number)?;
    let transfer = Transfer::default();
    let response: pb::GetObjectResponse =
        request_context.transfer("Objects/GetObject", &request, transfer.clone()).await?;
    let (metadata, last_modified) = describe(request_context, response.head.unwrap_or_default())?;
    let body = axum::body::Body::from_stream(transfer.download().ok_or_else(error::internal)?);
    let body = Some(s3s::Body::http_body_unsync(body).into());
    Ok(dto::GetObjectOutput { body, metadata, last_modified, ..Default::default() })
}

pub(super) async fn head_object(
    request_context: &RequestContext,
    input: dto::HeadObjectInput,
) -> S3Result<dto::HeadObjectOutput> {
    let request = selection(request_context, (input.bucket, input.key), input.range, input.part_number)?;
    let (metadata, last_modified) =
        describe(request_context, request_context.call("Objects/HeadObject", &request).await?)?;
    Ok(dto::HeadObjectOutput { metadata, last_modified, ..Default::default() })
}

pub(super) async fn delete_object(
    request_context: &RequestContext,
    input: dto::DeleteObjectInput,
) -> S3Result<dto::DeleteObjectOutput> {
    let if_match = request_context.conditions("").and_then(|conditions| conditions.if_match);
    let request = pb::DeleteObjectRequest { bucket_name: input.bucket, key: input.key, if_match };
    request_context.call_void("Objects/DeleteObject", &request).await
}

/// Deletes all keys with one API call. If that is denied, or if any key has a condition, each key gets its own call,
/// because S3 reports these failures per key.
pub(super) async fn delete_objects(
    request_context: &RequestContext,
    input: dto::DeleteObjectsInput,
) -> S3Result<dto::DeleteObjectsOutput> {
    let (bucket_name, objects) = (input.bucket, input.delete.objects);
    if !(1..=MAX_KEYS_PER_DELETE).contains(&objects.len()) {
        return Err(error::new(
            "MalformedXML",
            format!("One request can delete 1 to {MAX_KEYS_PER_DELETE} objects."),
        ));
    }
    if objects.iter().any(|object| object.size.is_some() || object.last_modified_time.is_some()) {
        return Err(error::not_implemented("A condition on size or time is not supported."));
    }
    objects.iter().try_for_each(|object| convert::check_version(object.version_id.as_deref()))?;
    let mut is_done = false;
    if objects.iter().all(|object| object.e_tag.is_none()) {
        let keys = objects.iter().map(|object| object.key.clone()).collect();
        let request = pb::DeleteObjectsRequest { bucket_name: bucket_name.clone(), keys };
        match request_context.call_void("Objects/DeleteObjects", &request).await {
            Ok(()) => is_done = true,
            Err(error) if error.code().as_str() == "AccessDenied" => {}
            Err(error) => return Err(error),
        }
    }
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for dto::ObjectIdentifier { key, version_id, e_tag, .. } in objects {
        let if_match = e_tag.map(dto::ETag::into_value);
        let request = pb::DeleteObjectRequest { bucket_name: bucket_name.clone(), key, if_match };
        let result =
            if is_done { Ok(()) } else { request_context.call_void("Objects/DeleteObject", &request).await };
        let key = Some(request.key);
        match result {
            Ok(()) if input.delete.quiet == Some(true) => {}
            Ok(()) => deleted.push(dto::DeletedObject { key, version_id, ..Default::default() }),
            Err(error) => {
                let (code, message) =
                    (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { code, key, message, version_id });
            }
        }
    }
    Ok(dto::DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() })
}

pub(super) async fn get_object_tagging(
    request_context: &RequestContext,
    input: dto::GetObjectTaggingInput,
) -> S3Result<dto::GetObjectTaggingOutput> {
    let request = pb::ObjectRequest { bucket_name: input.bucket, key: input.key };
    let found: pb::ObjectTags = request_context.call("Objects/GetObjectTagging", &request).await?;
    Ok(dto::GetObjectTaggingOutput { tag_set: convert::tag_set(found.tags), version_id: None })
}

pub(super) async fn put_object_tagging(
    request_context: &RequestContext,
    input: dto::PutObjectTaggingInput,
) -> S3Result<dto::PutObjectTaggingOutput> {
    let tags: BTreeMap<_, _> = convert::tags(input.tagging)?;
    let request = pb::PutObjectTaggingRequest { bucket_name: input.bucket, key: input.key, tags };
    request_context.call_void("Objects/PutObjectTagging", &request).await
}

pub(super) async fn delete_object_tagging(
    request_context: &RequestContext,
    input: dto::DeleteObjectTaggingInput,
) -> S3Result<dto::DeleteObjectTaggingOutput> {
    let request = pb::ObjectRequest { bucket_name: input.bucket, key: input.key };
    request_context.call_void("Objects/DeleteObjectTagging", &request).await
}

fn selection(
    request_context: &RequestContext,
    (bucket_name, key): (String, String),
    range: Option<dto::Range>,
    part_number: Option<i32>,
) -> S3Result<pb::GetObjectRequest> {
    let part_number = part_number.map(super::upload::part_number).transpose()?.unwrap_or(0);
    let conditions = request_context.conditions("");
    Ok(pb::GetObjectRequest { bucket_name, key, conditions, range: range.map(convert::range), part_number })
}

/// Sets the response headers that GetObject and HeadObject share. Returns the metadata and the modification time, which
/// s3s encodes.
fn describe(
    request_context: &RequestContext,
    head: pb::HeadObjectResponse,
) -> S3Result<(Option<dto::Metadata>, Option<dto::Timestamp>)> {
    let (object, attributes) = (head.object.unwrap_or_default(), head.attributes.unwrap_or_default());
    request_context.set_header("etag", &format!("\"{}\"", object.etag));
    if head.is_not_modified {
        return Err(error::new("NotModified", "Not Modified"));
    }
    request_context.set_header("accept-ranges", "bytes");
    request_context.set_header("content-type", "binary/octet-stream");
    request_context.set_header("x-amz-server-side-encryption", dto::ServerSideEncryption::AES256);
    attributes.headers.iter().for_each(|(name, value)| request_context.set_header(name, value));
    for (name, count) in [("x-amz-tagging-count", head.tag_count), ("x-amz-mp-parts-count", head.parts_count)]
    {
        if count > 0 {
            request_context.set_header(name, &count.to_string());
        }
    }
    let mut length = object.size;
    if let Some(range) = head.range {
        length = range.last() + 1 - range.first();
        request_context.set_header(
            "content-range",
            &format!("bytes {}-{}/{}", range.first(), range.last(), object.size),
        );
    } else if let Some(checksum) =
        object.checksum.filter(|_| request_context.header("x-amz-checksum-mode") == Some("ENABLED"))
    {
        request_context.set_checksum(Some(&checksum));
        request_context.set_header(
            "x-amz-checksum-type",
            if checksum.value.contains('-') { "COMPOSITE" } else { "FULL_OBJECT" },
        );
    }
    request_context.set_header("content-length", &length.to_string());
    Ok((Some(attributes.metadata.into_iter().collect()), convert::time(object.last_modified)))
}
