//! Reads, writes, copies and deletes objects.

use std::collections::BTreeMap;
use std::ops::Range;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, S3Error};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::s3::check::{check_size, precondition_failed};
use berth_types::s3::limits::{ENTRY_BYTES, KEYS_PER_CALL, PART_ENTRY_BYTES};
use berth_types::s3::{Action, Object, UploadedPart, Write};

use super::{check_algorithm, check_key, check_new, check_object_tags, command, not_implemented};
use crate::{Accepted, MaybeAccepted};

/// The object and byte range that a `GetObject` or `HeadObject` request selects.
#[derive(Debug)]
pub struct Selection<'a> {
    pub object: &'a Object,
    /// The object's metadata for the response.
    pub head: pb::HeadObjectResponse,
    /// The byte range to return.
    pub bytes: Range<u64>,
}

/// Converts an object to the message that list and write calls return.
pub fn describe(key: &str, object: &Object) -> pb::Object {
    pb::Object {
        key: key.to_owned(),
        size: object.size(),
        etag: object.etag.clone(),
        last_modified: Some(object.modified_at.to_message()),
        checksum: object.checksum.as_ref().map(Wire::to_owned_message),
    }
}

/// Validates a `GetObject` or `HeadObject` request, and returns the selected object and byte range.
pub fn select<'a>(request: &pb::GetObjectRequest, view: &'a Installation) -> Result<Selection<'a>, ApiError> {
    let object = view.s3().bucket(&request.bucket_name)?.object(&request.key)?;
    let is_not_modified = !is_modified(object, request.conditions.as_ref())?;
    let selected = match (request.part_number, &request.range) {
        _ if is_not_modified => None,
        (0, None) => None,
        (0, Some(range)) => Some(resolve(range, object.size())?),
        (number, None) => Some(part(object, number)?).filter(|bytes| !bytes.is_empty()),
        (_, Some(_)) => {
            return Err(ApiError::invalid("A request cannot have both a range and a part number."));
        }
    };
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let head = pb::HeadObjectResponse {
        object: Some(describe(&request.key, object)),
        attributes: Some(pb::Attributes { tags: BTreeMap::new(), ..object.attributes.to_owned_message() }),
        tag_count: count(object.attributes.tags.len()),
        range: selected
            .as_ref()
            .map(|bytes| pb::Range { first: Some(bytes.start), last: Some(bytes.end - 1) }),
        is_not_modified,
        parts_count: if object.etag.contains('-') { count(object.parts.len()) } else { 0 },
    };
    let whole = 0..if is_not_modified { 0 } else { object.size() };
    Ok(Selection { object, head, bytes: selected.unwrap_or(whole) })
}

/// Returns the source object of a copy, if it meets the request's preconditions.
pub fn source<'a>(source: &pb::CopySource, view: &'a Installation) -> Result<&'a Object, ApiError> {
    let object = view.s3().bucket(&source.bucket_name)?.object(&source.key)?;
    if is_modified(object, source.conditions.as_ref())? { Ok(object) } else { Err(precondition_failed()) }
}

/// Resolves a requested range against an object of `size` bytes. The result is never empty.
pub fn resolve(range: &pb::Range, size: u64) -> Result<Range<u64>, ApiError> {
    let bytes = match (range.first, range.last) {
        (Some(first), last) => first..last.map_or(size, |last| last.saturating_add(1).min(size)),
        (None, last) => size.saturating_sub(last.unwrap_or(size))..size,
    };
    if bytes.is_empty() {
        return Err(ApiError::new(S3Error::InvalidRange.into(), "The requested range is not satisfiable"));
    }
    Ok(bytes)
}

/// Runs the checks of a `PutObject` request that are possible before its body is received.
pub fn check_put(request: &pb::PutObjectRequest, size: u64, view: &Installation) -> Result<(), ApiError> {
    check_new(&request.key, request.attributes.as_ref(), &request.server_side_encryption, &request.acl)?;
    check_content(request.content.as_ref())?;
    check_size(size)?;
    let bucket = view.s3().bucket(&request.bucket_name)?;
    let (if_match, if_absent) = write_conditions(request.conditions.as_ref())?;
    bucket.check_write(&request.key, if_match.as_deref(), if_absent)?;
    let is_new = bucket.object(&request.key).is_err();
    view.s3().check_index_limit(if is_new { ENTRY_BYTES + PART_ENTRY_BYTES } else { 0 })
}

/// Validates a `PutObject` request, after [`check_put`] has passed and the body has been stored.
pub fn put(
    request: &pb::PutObjectRequest,
    (stored, sealed_key): (UploadedPart, Vec<u8>),
    view: &Installation,
    now: Timestamp,
) -> Accepted<pb::Object> {
    let object = Object {
        etag: stored.etag,
        modified_at: now,
        attributes: Wire::new(request.attributes.clone().unwrap_or_default()),
        checksum: stored.checksum,
        sealed_key,
        parts: vec![stored.part],
        upload_id: None,
    };
    write((&request.bucket_name, &request.key), object, request.conditions.as_ref(), None, view)
}

/// Validates a `CopyObject` request. The copy shares the source's blobs. `reseal` re-encrypts the source's data key for
/// the copy.
pub fn copy(
    request: &pb::CopyObjectRequest,
    reseal: impl FnOnce(&pb::CopySource, &Object) -> Result<Vec<u8>, ApiError>,
    view: &Installation,
    now: Timestamp,
) -> Accepted<pb::Object> {
    check_new(&request.key, request.attributes.as_ref(), &request.server_side_encryption, &request.acl)?;
    let from = request.source.clone().unwrap_or_default();
    let original = source(&from, view)?;
    let (mut attributes, given) =
        (original.attributes.to_owned_message(), request.attributes.clone().unwrap_or_default());
    if request.replace_metadata {
        (attributes.headers, attributes.metadata) = (given.headers, given.metadata);
    }
    if request.replace_tags {
        attributes.tags = given.tags;
    }
    let object = Object {
        modified_at: now,
        attributes: Wire::new(attributes),
        sealed_key: reseal(&from, original)?,
        upload_id: None,
        ..original.clone()
    };
    let copy_of = Some((from.bucket_name, from.key));
    write((&request.bucket_name, &request.key), object, request.conditions.as_ref(), copy_of, view)
}

/// Validates a `DeleteObject` or `DeleteObjects` request.
pub fn delete(
    bucket: &str,
    keys: &[String],
    if_match: Option<&str>,
    view: &Installation,
) -> MaybeAccepted<()> {
    if !(1..=KEYS_PER_CALL).contains(&keys.len()) {
        return Err(ApiError::invalid(format!("One request can delete 1 to {KEYS_PER_CALL} objects.")));
    }
    let found = view.s3().bucket(bucket)?;
    let keys = keys.iter().filter(|key| if_match.is_some() || found.objects.contains_key(key));
    let keys: Vec<_> = keys.cloned().collect();
    if keys.is_empty() {
        return Ok(((), None));
    }
    let action = Action::DeleteObjects { keys, if_match: if_match.map(str::to_owned) };
    Ok(((), Some(command(bucket, action, view)?)))
}

/// Validates a `PutObjectTagging` or `DeleteObjectTagging` request.
pub fn tag(bucket: &str, key: &str, tags: &BTreeMap<String, String>, view: &Installation) -> Accepted<()> {
    check_key(key)?;
    check_object_tags(tags)?;
    Ok(((), command(bucket, Action::TagObject { key: key.to_owned(), tags: tags.clone() }, view)?))
}

pub(super) fn check_content(content: Option<&pb::Content>) -> Result<(), ApiError> {
    let Some(checksum) = content.and_then(|content| content.checksum.as_ref()) else { return Ok(()) };
    if checksum.algorithm.is_empty() {
        return Err(ApiError::invalid("A checksum needs an algorithm."));
    }
    check_algorithm(&checksum.algorithm)
}

pub(super) fn write(
    (bucket, key): (&str, &str),
    object: Object,
    conditions: Option<&pb::Conditions>,
    copy_of: Option<(String, String)>,
    view: &Installation,
) -> Accepted<pb::Object> {
    let (if_match, if_absent) = write_conditions(conditions)?;
    let described = describe(key, &object);
    let write = Write { key: key.to_owned(), object, if_match, if_absent, copy_of };
    Ok((described, command(bucket, Action::PutObject(write), view)?))
}

/// Returns the preconditions of a write: the entity tag that the existing object must have, and whether the key must be
/// unused.
fn write_conditions(conditions: Option<&pb::Conditions>) -> Result<(Option<String>, bool), ApiError> {
    let Some(conditions) = conditions else { return Ok((None, false)) };
    let has_time = conditions.if_modified_since.is_some() || conditions.if_unmodified_since.is_some();
    if has_time || conditions.if_none_match.as_ref().is_some_and(|etag| etag != "*") {
        return Err(not_implemented("The conditions of a write are If-Match and If-None-Match: *."));
    }
    Ok((conditions.if_match.clone(), conditions.if_none_match.is_some()))
}

/// Evaluates the conditions of a read in the order of RFC 9110, section 13.2.2.
fn is_modified(object: &Object, conditions: Option<&pb::Conditions>) -> Result<bool, ApiError> {
    let Some(conditions) = conditions else { return Ok(true) };
    let modified = object.modified_at.to_message().seconds;
    let holds = match &conditions.if_match {
        Some(etag) => object.matches(etag),
        None => conditions.if_unmodified_since.is_none_or(|time| modified <= time.seconds),
    };
    if !holds {
        return Err(precondition_failed());
    }
    Ok(match &conditions.if_none_match {
        Some(etag) => !object.matches(etag),
        None => conditions.if_modified_since.is_none_or(|time| modified > time.seconds),
    })
}

fn part(object: &Object, number: u32) -> Result<Range<u64>, ApiError> {
    let index = usize::try_from(number - 1).unwrap_or(usize::MAX);
    let missing =
        || ApiError::new(S3Error::InvalidRange.into(), "The requested part number is not satisfiable");
    let size = object.parts.get(index).ok_or_else(missing)?.size;
    let start: u64 = object.parts.iter().take(index).map(|part| part.size).sum();
    Ok(start..start + size)
}
