//! Applies the commands of S3.

use std::sync::Arc;

use berth_types::core::wire::Wire;
use berth_types::s3::check::{object_bytes, upload_bytes};
use berth_types::s3::{Action, Bucket, Command, Object, Setting, Tables, Upload, Write};

use crate::apply::{APPLIED, Context, gone};
use crate::command::Reply;
use crate::state::Installation;

#[expect(clippy::wildcard_enum_match_arm, reason = "`change` names every other action")]
pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    let tables = &mut context.state.s3;
    tables.check(command)?;
    match &command.action {
        Action::Create(bucket) => {
            tables.buckets.insert(command.bucket.clone(), Arc::new(bucket.clone()));
        }
        Action::Delete => {
            tables.buckets.remove(&command.bucket);
        }
        Action::PutObject(write) if !has_its_parts(tables, &command.bucket, write) => {
            return Err(gone("source of the object", &write.key));
        }
        action => tables.bucket_mut(&command.bucket).into_iter().for_each(|bucket| change(bucket, action)),
    }
    APPLIED
}

/// Whether the copy source or the multipart upload still refers to the blobs that a write reuses. If so, those blobs
/// cannot have been deleted.
fn has_its_parts(tables: &Tables, bucket: &str, write: &Write) -> bool {
    let parts = &write.object.parts;
    if let Some((bucket, key)) = &write.copy_of {
        return tables
            .bucket(bucket)
            .and_then(|it| it.object(key))
            .is_ok_and(|source| source.parts == *parts);
    }
    let Some(id) = &write.object.upload_id else { return true };
    tables.bucket(bucket).and_then(|it| it.upload(id)).is_ok_and(|upload| {
        let mut uploaded = upload.parts.values();
        parts.iter().all(|part| uploaded.any(|it| it.part == *part))
    })
}

fn change(bucket: &mut Bucket, action: &Action) {
    match action {
        Action::Create(_) | Action::Delete => {}
        Action::Configure(setting) => configure(bucket, setting),
        Action::PutObject(write) => {
            write.object.upload_id.iter().for_each(|id| set_upload(bucket, id, None));
            set_object(bucket, &write.key, Some(write.object.clone()));
        }
        Action::DeleteObjects { keys, .. } => keys.iter().for_each(|key| set_object(bucket, key, None)),
        Action::ExpireObjects(expired) => {
            for (key, modified_at) in expired {
                if bucket.object(key).is_ok_and(|object| object.modified_at <= *modified_at) {
                    set_object(bucket, key, None);
                }
            }
        }
        Action::TagObject { key, tags } => {
            let Ok(mut object) = bucket.object(key).cloned() else { return };
            let mut attributes = object.attributes.to_owned_message();
            attributes.tags.clone_from(tags);
            object.attributes = Wire::new(attributes);
            set_object(bucket, key, Some(object));
        }
        Action::CreateUpload { id, upload } => set_upload(bucket, id, Some(upload.clone())),
        Action::PutPart { id, number, part } => {
            let Ok(mut upload) = bucket.upload(id).cloned() else { return };
            upload.parts.insert(*number, part.clone());
            set_upload(bucket, id, Some(upload));
        }
        Action::AbortUploads(ids) => ids.iter().for_each(|id| set_upload(bucket, id, None)),
    }
}

fn configure(bucket: &mut Bucket, setting: &Setting) {
    let mut settings = bucket.settings.to_owned_message();
    match setting {
        Setting::Policy(policy) => bucket.policy.clone_from(policy),
        Setting::Tags(tags) => settings.tags.clone_from(tags),
        Setting::BucketKey(is_enabled) => {
            (settings.kms_algorithm, settings.kms_key_id) = Default::default();
            settings.bucket_key_enabled = *is_enabled;
        }
        Setting::Kms(algorithm, key, has_bucket_key) => {
            (settings.kms_algorithm, settings.kms_key_id) = (algorithm.clone(), key.clone());
            settings.bucket_key_enabled = *has_bucket_key;
        }
        Setting::PublicAccessBlock(block) => {
            settings.public_access_block = block.as_ref().map(Wire::to_owned_message);
        }
        Setting::Ownership(ownership) => settings.object_ownership.clone_from(ownership),
        Setting::Versioning(status) => settings.versioning.clone_from(status),
        Setting::Lifecycle(rules) => {
            settings.lifecycle_rules = rules.iter().map(Wire::to_owned_message).collect()
        }
    }
    bucket.settings = Wire::new(settings);
}

fn set_object(bucket: &mut Bucket, key: &str, object: Option<Object>) {
    let freed = bucket.objects.remove(key).map_or(0, |old| object_bytes(key, &old));
    bucket.index_bytes = bucket.index_bytes.saturating_sub(freed);
    if let Some(object) = object {
        bucket.index_bytes += object_bytes(key, &object);
        bucket.objects.insert(key.to_owned(), Arc::new(object));
    }
}

fn set_upload(bucket: &mut Bucket, id: &str, upload: Option<Upload>) {
    let freed = bucket.uploads.remove(id).map_or(0, |old| upload_bytes(&old));
    bucket.index_bytes = bucket.index_bytes.saturating_sub(freed);
    if let Some(upload) = upload {
        bucket.index_bytes += upload_bytes(&upload);
        bucket.uploads.insert(id.to_owned(), Arc::new(upload));
    }
}
