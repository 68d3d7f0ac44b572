//! Validates requests for multipart uploads.

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, S3Error};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::s3::limits::{MIN_PART_BYTES, PART_ENTRY_BYTES, PART_NUMBER};
use berth_types::s3::{Action, Object, Upload, UploadedPart};

use super::object::{check_content, describe, write};
use super::{MULTIPART_ALGORITHMS, check_new, command, not_implemented};
use crate::{Accepted, Admission, MaybeAccepted};

/// Validates a `CreateMultipartUpload` request.
pub fn create(
    request: &pb::CreateMultipartUploadRequest,
    sealed_key: Vec<u8>,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<pb::Upload> {
    check_new(&request.key, request.attributes.as_ref(), &request.server_side_encryption, &request.acl)?;
    if !request.checksum_algorithm.is_empty()
        && !MULTIPART_ALGORITHMS.contains(&request.checksum_algorithm.as_str())
    {
        let known = MULTIPART_ALGORITHMS.join(", ");
        return Err(not_implemented(&format!("The checksum algorithms of multipart uploads are {known}.")));
    }
    let id = format!("{:032x}", admission.ids.number());
    let upload = Upload {
        request: Wire::new(request.clone()),
        created_at: admission.now,
        sealed_key,
        parts: Default::default(),
    };
    Ok((
        describe_upload(&id, &upload),
        command(&request.bucket_name, Action::CreateUpload { id, upload }, view)?,
    ))
}

/// Returns the multipart upload that a request names. The request's key must match the upload's, because permissions
/// are checked for the request's key.
pub fn find<'a>(request: &pb::UploadRequest, view: &'a Installation) -> Result<&'a Upload, ApiError> {
    let upload = view.s3().bucket(&request.bucket_name)?.upload(&request.upload_id)?;
    if upload.request.key != request.key {
        return Err(ApiError::new(
            S3Error::NoSuchUpload.into(),
            "The specified upload does not exist for this key.",
        ));
    }
    Ok(upload)
}

/// Runs the checks on a part of a multipart upload that are possible before its bytes are received.
pub fn check_part<'a>(
    request: &pb::UploadRequest,
    (number, size): (u32, u64),
    content: Option<&pb::Content>,
    view: &'a Installation,
) -> Result<&'a Upload, ApiError> {
    if !(1..=PART_NUMBER).contains(&number) {
        return Err(ApiError::invalid(format!(
            "Part number must be an integer between 1 and {PART_NUMBER}."
        )));
    }
    check_content(content)?;
    let upload = find(request, view)?;
    let expected = &upload.request.checksum_algorithm;
    let given = content.and_then(|content| content.checksum.as_ref());
    if !expected.is_empty() && given.is_some_and(|given| given.algorithm != *expected) {
        return Err(ApiError::invalid(format!(
            "The upload was created with the checksum algorithm {expected}."
        )));
    }
    upload.check_part(number, size)?;
    view.s3().check_index_limit(PART_ENTRY_BYTES)?;
    Ok(upload)
}

/// Validates an `UploadPart` or `UploadPartCopy` request, after [`check_part`] has passed and the bytes have been
/// stored.
pub fn put_part(
    request: &pb::UploadRequest,
    number: u32,
    part: UploadedPart,
    view: &Installation,
) -> Accepted<pb::Part> {
    let described = describe_part(number, &part);
    let action = Action::PutPart { id: request.upload_id.clone(), number, part };
    Ok((described, command(&request.bucket_name, action, view)?))
}

/// Returns the object that an earlier `CompleteMultipartUpload` of this upload created, unless it has since been
/// replaced or deleted.
pub fn completed_object<'a>(request: &pb::UploadRequest, view: &'a Installation) -> Option<&'a Object> {
    let object = view.s3().bucket(&request.bucket_name).ok()?.object(&request.key).ok()?;
    (object.upload_id.as_ref() == Some(&request.upload_id)).then_some(object)
}

/// Returns the uploaded parts that a `CompleteMultipartUpload` request lists.
pub fn listed_parts<'a>(
    request: &pb::CompleteMultipartUploadRequest,
    upload: &'a Upload,
) -> Result<Vec<&'a UploadedPart>, ApiError> {
    if request.parts.is_empty() {
        return Err(ApiError::invalid("You must specify at least one part."));
    }
    if !request.parts.is_sorted_by(|one, next| one.part_number < next.part_number) {
        return Err(ApiError::new(S3Error::InvalidPartOrder.into(), "The parts must be in ascending order."));
    }
    let find = |given: &pb::Part| {
        let is_same = |part: &&UploadedPart| {
            part.etag == given.etag
                && given.checksum.as_ref().is_none_or(|it| part.checksum.as_deref() == Some(it))
        };
        upload.parts.get(&given.part_number).filter(is_same).ok_or_else(|| {
            let text =
                format!("Part {} was not uploaded, or has another ETag or checksum.", given.part_number);
            ApiError::new(S3Error::InvalidPart.into(), text)
        })
    };
    let parts = request.parts.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    if parts.iter().rev().skip(1).any(|it| it.part.size < MIN_PART_BYTES) {
        let text = format!("Every part but the last must have at least {} MiB.", MIN_PART_BYTES >> 20);
        return Err(ApiError::new(S3Error::EntityTooSmall.into(), text));
    }
    let size: u64 = parts.iter().map(|it| it.part.size).sum();
    if request.size.is_some_and(|expected| expected != size) {
        return Err(ApiError::invalid(format!(
            "The parts have {size} bytes, which is not the expected size."
        )));
    }
    Ok(parts)
}

/// Validates a `CompleteMultipartUpload` request. The caller has computed the entity tag of the listed parts and
/// verified the request's checksum.
pub fn complete(
    request: &pb::CompleteMultipartUploadRequest,
    etag: &str,
    view: &Installation,
    now: Timestamp,
) -> MaybeAccepted<pb::Object> {
    let named = request.upload.clone().unwrap_or_default();
    if let Some(object) = completed_object(&named, view) {
        return Ok((describe(&named.key, object), None));
    }
    let upload = find(&named, view)?;
    let object = Object {
        etag: etag.to_owned(),
        modified_at: now,
        attributes: Wire::new(upload.request.attributes.clone().unwrap_or_default()),
        checksum: request.checksum.clone().map(Wire::new),
        sealed_key: upload.sealed_key.clone(),
        parts: listed_parts(request, upload)?.into_iter().map(|it| it.part.clone()).collect(),
        upload_id: Some(named.upload_id),
    };
    let (object, command) =
        write((&named.bucket_name, &named.key), object, request.conditions.as_ref(), None, view)?;
    Ok((object, Some(command)))
}

/// Validates an `AbortMultipartUpload` request.
pub fn abort(request: &pb::UploadRequest, view: &Installation) -> Accepted<()> {
    find(request, view)?;
    Ok(((), command(&request.bucket_name, Action::AbortUploads(vec![request.upload_id.clone()]), view)?))
}

/// Returns the response to `ListParts`.
pub fn parts(request: &pb::UploadRequest, view: &Installation) -> Result<pb::ListPartsResponse, ApiError> {
    let parts = find(request, view)?.parts.iter().map(|(number, part)| describe_part(*number, part));
    Ok(pb::ListPartsResponse { parts: parts.collect() })
}

/// Returns the response to `ListMultipartUploads`, sorted by key and upload id.
pub fn list(
    request: &pb::BucketRequest,
    view: &Installation,
) -> Result<pb::ListMultipartUploadsResponse, ApiError> {
    let uploads = view.s3().bucket(&request.bucket_name)?.uploads.iter();
    let mut uploads: Vec<_> = uploads.map(|(id, upload)| describe_upload(id, upload)).collect();
    uploads.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(pb::ListMultipartUploadsResponse { uploads })
}

fn describe_upload(id: &str, upload: &Upload) -> pb::Upload {
    let initiated = Some(upload.created_at.to_message());
    pb::Upload { key: upload.request.key.clone(), upload_id: id.to_owned(), initiated }
}

fn describe_part(number: u32, part: &UploadedPart) -> pb::Part {
    pb::Part {
        part_number: number,
        etag: part.etag.clone(),
        checksum: part.checksum.as_ref().map(Wire::to_owned_message),
        size: part.part.size,
        last_modified: Some(part.stored_at.to_message()),
    }
}
