//! S3 multipart upload operations.

use berth_proto::s3::v1 as pb;
use s3s::{S3Result, dto};

use super::convert::{self, ALGORITHMS, with_checksum};
use super::list::PAGE;
use super::{RequestContext, error};

/// Builds the reference to a multipart upload from a request's bucket, key and upload id.
macro_rules! named {
    ($input:ident) => {
        pb::UploadRequest {
            bucket_name: $input.bucket.clone(),
            key: $input.key.clone(),
            upload_id: $input.upload_id.clone(),
        }
    };
}

pub(super) fn part_number(number: i32) -> S3Result<u32> {
    let number = u32::try_from(number).ok().filter(|number| *number > 0);
    number.ok_or_else(|| error::invalid("Part number must be a positive integer."))
}

pub(super) async fn create_multipart_upload(
    request_context: &RequestContext,
    input: dto::CreateMultipartUploadInput,
) -> S3Result<dto::CreateMultipartUploadOutput> {
    let request = pb::CreateMultipartUploadRequest {
        bucket_name: input.bucket,
        key: input.key,
        attributes: request_context.attributes(input.metadata)?,
        checksum_algorithm: request_context.text("x-amz-checksum-algorithm").to_ascii_uppercase(),
        server_side_encryption: request_context.text("x-amz-server-side-encryption"),
        acl: request_context.text("x-amz-acl"),
    };
    let upload: pb::Upload = request_context.call("Objects/CreateMultipartUpload", &request).await?;
    Ok(dto::CreateMultipartUploadOutput {
        bucket: Some(request.bucket_name),
        key: Some(upload.key),
        upload_id: Some(upload.upload_id),
        checksum_algorithm: input.checksum_algorithm,
        checksum_type: input.checksum_type,
        server_side_encryption: Some(convert::encryption()),
        ..Default::default()
    })
}

pub(super) async fn upload_part(
    request_context: &RequestContext,
    input: dto::UploadPartInput,
) -> S3Result<dto::UploadPartOutput> {
    let (content, transfer) = request_context.content(input.body)?;
    let request = pb::UploadPartRequest {
        upload: Some(named!(input)),
        part_number: part_number(input.part_number)?,
        content,
    };
    let part: pb::Part = request_context.transfer("Objects/UploadPart", &request, transfer).await?;
    request_context.set_checksum(part.checksum.as_ref());
    let server_side_encryption = Some(convert::encryption());
    Ok(dto::UploadPartOutput {
        e_tag: convert::etag(part.etag),
        server_side_encryption,
        ..Default::default()
    })
}

pub(super) async fn upload_part_copy(
    request_context: &RequestContext,
    input: dto::UploadPartCopyInput,
) -> S3Result<dto::UploadPartCopyOutput> {
    let range = input.copy_source_range.as_deref().map(dto::Range::parse).transpose();
    let range =
        range.map_err(|_| error::invalid("x-amz-copy-source-range must be of the form bytes=first-last."))?;
    let request = pb::UploadPartCopyRequest {
        upload: Some(named!(input)),
        part_number: part_number(input.part_number)?,
        source: request_context.copy_source(input.copy_source)?,
        range: range.map(convert::range),
    };
    let part: pb::Part = request_context.call("Objects/UploadPartCopy", &request).await?;
    let (e_tag, last_modified) = (convert::etag(part.etag), convert::time(part.last_modified));
    let result =
        with_checksum!(part.checksum, dto::CopyPartResult { e_tag, last_modified, ..Default::default() });
    Ok(dto::UploadPartCopyOutput { copy_part_result: Some(result), ..Default::default() })
}

pub(super) async fn complete_multipart_upload(
    request_context: &RequestContext,
    input: dto::CompleteMultipartUploadInput,
) -> S3Result<dto::CompleteMultipartUploadOutput> {
    let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
    let request = pb::CompleteMultipartUploadRequest {
        upload: Some(named!(input)),
        parts: parts.into_iter().map(listed).collect::<S3Result<_>>()?,
        conditions: request_context.conditions(""),
        checksum: request_context.checksum()?,
        size: input.mpu_object_size.map(|size| u64::try_from(size).unwrap_or(u64::MAX)),
    };
    let object: pb::Object = request_context.call("Objects/CompleteMultipartUpload", &request).await?;
    let output = dto::CompleteMultipartUploadOutput {
        location: Some(format!("/{}/{}", input.bucket, input.key)),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: convert::etag(object.etag),
        server_side_encryption: Some(convert::encryption()),
        ..Default::default()
    };
    Ok(with_checksum!(object.checksum, output))
}

pub(super) async fn abort_multipart_upload(
    request_context: &RequestContext,
    input: dto::AbortMultipartUploadInput,
) -> S3Result<dto::AbortMultipartUploadOutput> {
    request_context.call_void("Objects/AbortMultipartUpload", &named!(input)).await
}

pub(super) async fn list_parts(
    request_context: &RequestContext,
    input: dto::ListPartsInput,
) -> S3Result<dto::ListPartsOutput> {
    let found: pb::ListPartsResponse = request_context.call("Objects/ListParts", &named!(input)).await?;
    let parts = found.parts.into_iter().map(|part| {
        let element = dto::Part {
            part_number: i32::try_from(part.part_number).ok(),
            size: convert::size(part.size),
            e_tag: convert::etag(part.etag),
            last_modified: convert::time(part.last_modified),
            ..Default::default()
        };
        with_checksum!(part.checksum, element)
    });
    let (parts, is_truncated) =
        page(parts.filter(|part| part.part_number > input.part_number_marker), input.max_parts);
    Ok(dto::ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        max_parts: input.max_parts.or(Some(PAGE)),
        part_number_marker: input.part_number_marker,
        next_part_number_marker: parts.last().and_then(|part| part.part_number),
        is_truncated: Some(is_truncated),
        parts: Some(parts),
        ..Default::default()
    })
}

pub(super) async fn list_multipart_uploads(
    request_context: &RequestContext,
    input: dto::ListMultipartUploadsInput,
) -> S3Result<dto::ListMultipartUploadsOutput> {
    if input.delimiter.as_ref().is_some_and(|delimiter| !delimiter.is_empty()) {
        return Err(error::not_implemented("ListMultipartUploads does not support a delimiter."));
    }
    let request = pb::BucketRequest { bucket_name: input.bucket };
    let found: pb::ListMultipartUploadsResponse =
        request_context.call("Objects/ListMultipartUploads", &request).await?;
    let (prefix, after) =
        (input.prefix.as_deref().unwrap_or_default(), input.key_marker.as_deref().unwrap_or_default());
    let is_wanted = |upload: &pb::Upload| {
        let is_later =
            upload.key == after && input.upload_id_marker.as_ref().is_some_and(|id| upload.upload_id > *id);
        upload.key.starts_with(prefix) && (upload.key.as_str() > after || is_later)
    };
    let uploads = found.uploads.into_iter().filter(is_wanted).map(|upload| dto::MultipartUpload {
        key: Some(upload.key),
        upload_id: Some(upload.upload_id),
        initiated: convert::time(upload.initiated),
        ..Default::default()
    });
    let (uploads, is_truncated) = page(uploads, input.max_uploads);
    Ok(dto::ListMultipartUploadsOutput {
        bucket: Some(request.bucket_name),
        prefix: input.prefix,
        max_uploads: input.max_uploads.or(Some(PAGE)),
        next_key_marker: uploads.last().and_then(|upload| upload.key.clone()),
        next_upload_id_marker: uploads.last().and_then(|upload| upload.upload_id.clone()),
        is_truncated: Some(is_truncated),
        uploads: Some(uploads),
        ..Default::default()
    })
}

/// Returns the first page of `items`, and whether more items follow.
fn page<T>(mut items: impl Iterator<Item = T>, limit: Option<i32>) -> (Vec<T>, bool) {
    let limit = usize::try_from(limit.unwrap_or(PAGE).clamp(1, PAGE)).unwrap_or(1);
    (items.by_ref().take(limit).collect(), items.next().is_some())
}

fn listed(part: dto::CompletedPart) -> S3Result<pb::Part> {
    // The part's checksums, in the order of `ALGORITHMS`.
    let values = [
        part.checksum_crc32,
        part.checksum_crc32c,
        part.checksum_crc64nvme,
        part.checksum_sha1,
        part.checksum_sha256,
    ];
    let checksum = |(name, value): (&str, Option<String>)| {
        Some(pb::Checksum { algorithm: name.to_owned(), value: value? })
    };
    Ok(pb::Part {
        part_number: part_number(part.part_number.unwrap_or(0))?,
        etag: part.e_tag.map(dto::ETag::into_value).unwrap_or_default(),
        checksum: ALGORITHMS.into_iter().zip(values).find_map(checksum),
        ..Default::default()
    })
}
