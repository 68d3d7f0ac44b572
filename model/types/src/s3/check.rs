//! Checks whether an S3 command is valid in the current tables. Validation runs the checks to fail early, and `apply`
//! runs them again, which makes conditional writes and quotas atomic.

use super::limits::{BUCKETS, ENTRY_BYTES, INDEX_BYTES, OBJECT_BYTES, PART_ENTRY_BYTES, UPLOADS};
use super::{Action, Bucket, Command, Object, Setting, Tables, Upload};
use crate::core::error::{ApiError, Exception, S3Error};

pub fn precondition_failed() -> ApiError {
    let text = "At least one of the pre-conditions you specified did not hold";
    ApiError::new(S3Error::PreconditionFailed.into(), text)
}

pub fn check_size(size: u64) -> Result<(), ApiError> {
    if size > OBJECT_BYTES {
        let text = format!("An object can have at most {} GiB.", OBJECT_BYTES >> 30);
        return Err(ApiError::new(S3Error::EntityTooLarge.into(), text));
    }
    Ok(())
}

/// Returns the bytes that an object counts against [`INDEX_BYTES`].
pub fn object_bytes(key: &str, object: &Object) -> usize {
    ENTRY_BYTES + key.len() + attribute_bytes(&object.attributes) + object.parts.len() * PART_ENTRY_BYTES
}

/// Returns the bytes that a multipart upload counts against [`INDEX_BYTES`].
pub fn upload_bytes(upload: &Upload) -> usize {
    let attributes = upload.request.attributes.as_ref().map_or(0, attribute_bytes);
    ENTRY_BYTES + upload.request.key.len() + attributes + upload.parts.len() * PART_ENTRY_BYTES
}

fn attribute_bytes(attributes: &berth_proto::s3::v1::Attributes) -> usize {
    [&attributes.headers, &attributes.metadata, &attributes.tags].into_iter().map(pair_bytes).sum()
}

/// Estimates the memory that a string map uses. Each key-value pair has an overhead of two strings and a map entry.
fn pair_bytes(pairs: &std::collections::BTreeMap<String, String>) -> usize {
    pairs.iter().map(|(name, value)| 48 + name.len() + value.len()).sum()
}

// === impl Tables ===

impl Tables {
    /// Returns the bucket with this name, or a `NoSuchBucket` error.
    pub fn bucket(&self, name: &str) -> Result<&Bucket, ApiError> {
        let missing = || ApiError::new(S3Error::NoSuchBucket.into(), "The specified bucket does not exist");
        self.buckets.get(name).map(AsRef::as_ref).ok_or_else(missing)
    }

    pub fn check(&self, command: &Command) -> Result<(), ApiError> {
        let found = self.bucket(&command.bucket);
        match &command.action {
            Action::Create(_) => self.check_creation(&command.bucket),
            Action::Delete if found.clone()?.objects.is_empty() => Ok(()),
            Action::Delete => Err(ApiError::new(
                S3Error::BucketNotEmpty.into(),
                "The bucket you tried to delete is not empty",
            )),
            Action::Configure(setting) => found?.check_setting(setting),
            Action::PutObject(write) => {
                let bucket = found?;
                bucket.check_write(&write.key, write.if_match.as_deref(), write.if_absent)?;
                let upload = write.object.upload_id.as_ref().map(|id| bucket.upload(id)).transpose()?;
                let replaced = bucket.objects.get(&write.key).map_or(0, |old| object_bytes(&write.key, old));
                let freed = replaced + upload.map_or(0, upload_bytes);
                self.check_index_limit(object_bytes(&write.key, &write.object).saturating_sub(freed))
            }
            Action::DeleteObjects { keys, if_match } => {
                let bucket = found?;
                keys.iter().try_for_each(|key| bucket.check_write(key, if_match.as_deref(), false))
            }
            Action::TagObject { key, tags } => {
                let old = pair_bytes(&found?.object(key)?.attributes.tags);
                self.check_index_limit(pair_bytes(tags).saturating_sub(old))
            }
            Action::CreateUpload { upload, .. } => {
                if found?.uploads.len() >= UPLOADS {
                    let text = format!("A bucket can have at most {UPLOADS} multipart uploads in progress.");
                    return Err(ApiError::new(Exception::LimitExceeded, text));
                }
                self.check_index_limit(upload_bytes(upload))
            }
            Action::PutPart { id, number, part } => {
                found?.upload(id)?.check_part(*number, part.part.size)?;
                self.check_index_limit(PART_ENTRY_BYTES)
            }
            Action::ExpireObjects(_) | Action::AbortUploads(_) => found.map(drop),
        }
    }

    fn check_creation(&self, name: &str) -> Result<(), ApiError> {
        if self.buckets.contains_key(name) {
            let text = "Your previous request to create the named bucket succeeded and you already own it.";
            return Err(ApiError::new(S3Error::BucketAlreadyOwnedByYou.into(), text));
        }
        if self.buckets.len() >= BUCKETS {
            let text = format!("There can be at most {BUCKETS} buckets.");
            return Err(ApiError::new(S3Error::TooManyBuckets.into(), text));
        }
        Ok(())
    }

    pub fn check_index_limit(&self, more: usize) -> Result<(), ApiError> {
        let used: usize = self.buckets.values().map(|bucket| bucket.index_bytes).sum();
        if more > 0 && used + more > INDEX_BYTES {
            let text = format!(
                "The names and metadata of all objects have reached the limit of {} MiB. Delete objects.",
                INDEX_BYTES >> 20
            );
            return Err(ApiError::new(Exception::LimitExceeded, text));
        }
        Ok(())
    }
}

// === impl Bucket ===

impl Bucket {
    /// Returns the object with this key, or a `NoSuchKey` error.
    pub fn object(&self, key: &str) -> Result<&Object, ApiError> {
        let missing = || ApiError::new(S3Error::NoSuchKey.into(), "The specified key does not exist.");
        self.objects.get(key).map(AsRef::as_ref).ok_or_else(missing)
    }

    /// Returns the multipart upload with this id, or a `NoSuchUpload` error.
    pub fn upload(&self, id: &str) -> Result<&Upload, ApiError> {
        let text =
            "The specified upload does not exist. It may have been aborted or completed, or have expired.";
        self.uploads
            .get(id)
            .map(AsRef::as_ref)
            .ok_or_else(|| ApiError::new(S3Error::NoSuchUpload.into(), text))
    }

    pub fn check_write(&self, key: &str, if_match: Option<&str>, if_absent: bool) -> Result<(), ApiError> {
        if let Some(etag) = if_match
            && !self.object(key)?.matches(etag)
        {
            return Err(precondition_failed());
        }
        if if_absent && self.objects.contains_key(key) { Err(precondition_failed()) } else { Ok(()) }
    }

    fn check_setting(&self, setting: &Setting) -> Result<(), ApiError> {
        let is_blocked = self.settings.public_access_block.as_ref().is_some_and(|it| it.block_public_policy);
        if is_blocked && matches!(setting, Setting::Policy(Some(policy)) if policy.is_public()) {
            let text = "The policy allows every principal, and the bucket's BlockPublicPolicy setting prevents that.";
            return Err(ApiError::new(Exception::AccessDenied, text));
        }
        Ok(())
    }
}

// === impl Upload ===

impl Upload {
    pub fn check_part(&self, number: u32, size: u64) -> Result<(), ApiError> {
        let others = self.parts.iter().filter(|(other, _)| **other != number);
        check_size(others.map(|(_, other)| other.part.size).sum::<u64>().saturating_add(size))
    }
}
