//! Validates requests for buckets and their settings.

use std::collections::BTreeSet;

use berth_proto::s3::v1 as pb;
use berth_state::s3::view;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, S3Error};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::iam::policy::{Document, Kind};
use berth_types::s3::limits::{KEY_BYTES, LIFECYCLE_RULES, POLICY_BYTES, RULE_ID_BYTES};
use berth_types::s3::{Action, Bucket, Setting};

use super::{check_acl, check_tags, command, not_implemented};
use crate::{Accepted, MaybeAccepted};

/// The region in which S3 accepts a repeated `CreateBucket` for an existing bucket.
const FIRST_REGION: &str = "us-east-1";

const OWNERSHIPS: [&str; 3] = ["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"];

/// A function that parses one bucket setting from a request.
pub type Parse = fn(&pb::BucketSettings) -> Result<Setting, ApiError>;

/// Validates a `CreateBucket` request. The bucket's region is the request's `location_constraint`.
pub fn create(request: &pb::CreateBucketRequest, view: &Installation, now: Timestamp) -> MaybeAccepted<()> {
    let (name, region) = (&request.bucket_name, &request.location_constraint);
    check_name(name)?;
    check_tags(&request.tags)?;
    let ownership =
        if request.object_ownership.is_empty() { OWNERSHIPS[0] } else { &request.object_ownership };
    check_ownership(ownership)?;
    if region == FIRST_REGION && view.s3().bucket(name).is_ok_and(|bucket| bucket.region == *region) {
        return Ok(((), None));
    }
    let settings = Wire::new(pb::BucketSettings {
        tags: request.tags.clone(),
        object_ownership: ownership.to_owned(),
        public_access_block: Some(pb::PublicAccessBlock {
            block_public_acls: true,
            ignore_public_acls: true,
            block_public_policy: true,
            restrict_public_buckets: true,
        }),
        ..pb::BucketSettings::default()
    });
    let bucket = Bucket { region: region.clone(), created_at: now, settings, ..Bucket::default() };
    Ok(((), Some(command(name, Action::Create(bucket), view)?)))
}

/// Validates a `DeleteBucket` request.
pub fn delete(name: &str, view: &Installation) -> Accepted<()> {
    Ok(((), command(name, Action::Delete, view)?))
}

/// Converts a bucket to the message that `HeadBucket` and `ListBuckets` return.
pub fn describe(name: &str, bucket: &Bucket, view: &Installation) -> pb::Bucket {
    pb::Bucket {
        name: name.to_owned(),
        region: bucket.region.clone(),
        creation_date: Some(bucket.created_at.to_message()),
        arn: view::arn(name, view),
    }
}

/// Returns the IAM action needed to read a bucket setting, or `None` for an unknown setting.
pub fn action_of(setting: &str) -> Option<&'static str> {
    Some(match setting {
        "accelerate" => "s3:GetAccelerateConfiguration",
        "acl" => "s3:GetBucketAcl",
        "cors" => "s3:GetBucketCORS",
        "encryption" => "s3:GetEncryptionConfiguration",
        "lifecycle" => "s3:GetLifecycleConfiguration",
        "location" => "s3:GetBucketLocation",
        "logging" => "s3:GetBucketLogging",
        "notification" => "s3:GetBucketNotification",
        "object-lock" => "s3:GetBucketObjectLockConfiguration",
        "ownershipControls" => "s3:GetBucketOwnershipControls",
        "policy" => "s3:GetBucketPolicy",
        "policyStatus" => "s3:GetBucketPolicyStatus",
        "publicAccessBlock" => "s3:GetBucketPublicAccessBlock",
        "replication" => "s3:GetReplicationConfiguration",
        "requestPayment" => "s3:GetBucketRequestPayment",
        "tagging" => "s3:GetBucketTagging",
        "versioning" => "s3:GetBucketVersioning",
        "website" => "s3:GetBucketWebsite",
        _ => return None,
    })
}

/// Returns the response to `GetBucketSetting`. For a setting that Berth does not store, the response is empty.
pub fn setting(
    request: &pb::GetBucketSettingRequest,
    view: &Installation,
) -> Result<pb::BucketSettings, ApiError> {
    action_of(&request.setting).ok_or_else(|| ApiError::invalid("A bucket has no such setting."))?;
    let bucket = view.s3().bucket(&request.bucket_name)?;
    let (stored, mut one) = (&bucket.settings, pb::BucketSettings::default());
    match request.setting.as_str() {
        "encryption" => {
            (one.kms_algorithm, one.kms_key_id) = (stored.kms_algorithm.clone(), stored.kms_key_id.clone());
            one.bucket_key_enabled = stored.bucket_key_enabled;
        }
        "lifecycle" => one.lifecycle_rules.clone_from(&stored.lifecycle_rules),
        "location" => one.region.clone_from(&bucket.region),
        "ownershipControls" => one.object_ownership.clone_from(&stored.object_ownership),
        "policy" => one.policy = bucket.policy.as_ref().map(|it| it.text().to_owned()).unwrap_or_default(),
        "policyStatus" => one.is_public = bucket.policy.as_ref().is_some_and(Document::is_public),
        "publicAccessBlock" => one.public_access_block = stored.public_access_block,
        "tagging" => one.tags.clone_from(&stored.tags),
        "versioning" => one.versioning.clone_from(&stored.versioning),
        _ => {}
    }
    Ok(one)
}

/// Validates a request that changes or deletes one bucket setting.
pub fn configure(bucket: &str, setting: Setting, view: &Installation) -> Accepted<()> {
    if matches!(&setting, Setting::Versioning(status) if status == "Enabled") {
        let text = "Versioning is not supported: an object that is overwritten or deleted can be restored only from a backup.";
        view.allow_hardening(not_implemented(text))?;
    }
    if matches!(setting, Setting::Kms(..)) {
        view.allow_hardening(not_implemented(
            "KMS is not supported. Every object is encrypted with AES256.",
        ))?;
    }
    Ok(((), command(bucket, Action::Configure(setting), view)?))
}

/// Validates a `PutBucketAcl` request. It changes nothing, and accepts only an ACL equivalent to the one that every
/// bucket has.
pub fn acl(request: &pb::PutBucketSettingRequest, view: &Installation) -> Result<(), ApiError> {
    view.s3().bucket(&request.bucket_name)?;
    check_acl(request.settings.as_ref().map_or("", |settings| &settings.acl))
}

/// Parses the setting in a `PutBucketPolicy` request.
pub fn policy(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    let malformed = |text: String| ApiError::new(S3Error::MalformedPolicy.into(), text);
    if settings.policy.len() > POLICY_BYTES {
        return Err(malformed(format!("A bucket policy can have at most {POLICY_BYTES} bytes.")));
    }
    let document = Document::parse(&settings.policy, Kind::Resource);
    Ok(Setting::Policy(Some(
        document.map_err(|error| malformed(format!("The policy is invalid at {error}")))?,
    )))
}

/// Parses the setting in a `PutBucketTagging` request.
pub fn tags(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    check_tags(&settings.tags).map(|()| Setting::Tags(settings.tags.clone()))
}

/// Parses the setting in a `PutBucketOwnershipControls` request.
pub fn ownership(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    check_ownership(&settings.object_ownership)
        .map(|()| Setting::Ownership(settings.object_ownership.clone()))
}

/// Parses the setting in a `PutBucketEncryption` request.
pub fn encryption(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    let (algorithm, key) = (&settings.kms_algorithm, &settings.kms_key_id);
    match (algorithm.as_str(), key.len()) {
        ("" | "AES256", 0) => Ok(Setting::BucketKey(settings.bucket_key_enabled)),
        ("aws:kms" | "aws:kms:dsse", ..=2_048) => {
            Ok(Setting::Kms(algorithm.clone(), key.clone(), settings.bucket_key_enabled))
        }
        _ => Err(ApiError::invalid(
            "SSEAlgorithm must be AES256 without a key, or aws:kms with a key ID of at most 2,048 bytes.",
        )),
    }
}

/// Parses the setting in a `PutBucketVersioning` request.
pub fn versioning(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    match settings.versioning.as_str() {
        "Enabled" | "Suspended" => Ok(Setting::Versioning(settings.versioning.clone())),
        _ => Err(ApiError::invalid("The versioning status must be Enabled or Suspended.")),
    }
}

/// Parses the setting in a `PutBucketLifecycle` request.
pub fn lifecycle(settings: &pb::BucketSettings) -> Result<Setting, ApiError> {
    let (rules, mut ids) = (&settings.lifecycle_rules, BTreeSet::new());
    if !(1..=LIFECYCLE_RULES).contains(&rules.len()) {
        return Err(ApiError::invalid(format!(
            "A lifecycle configuration has 1 to {LIFECYCLE_RULES} rules."
        )));
    }
    for rule in rules {
        if rule.id.len() > RULE_ID_BYTES || rule.prefix.len() > KEY_BYTES {
            let text =
                format!("A rule's ID can have at most {RULE_ID_BYTES} bytes, and its prefix {KEY_BYTES}.");
            return Err(ApiError::invalid(text));
        }
        if !rule.id.is_empty() && !ids.insert(&rule.id) {
            return Err(ApiError::invalid("The IDs of lifecycle rules must be unique."));
        }
        let days = [rule.expiration_days, rule.abort_incomplete_upload_days, rule.noncurrent_days];
        if days.into_iter().flatten().any(|days| days < 1) {
            return Err(ApiError::invalid("The days of a lifecycle rule must be a positive integer."));
        }
        super::lifecycle::check(rule)?;
    }
    Ok(Setting::Lifecycle(rules.iter().cloned().map(Wire::new).collect()))
}

fn check_ownership(ownership: &str) -> Result<(), ApiError> {
    if OWNERSHIPS.contains(&ownership) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("ObjectOwnership must be one of {}.", OWNERSHIPS.join(", "))))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_allowed)
    };
    let is_address = name.split('.').count() == 4 && name.split('.').all(|label| label.parse::<u8>().is_ok());
    if (3..=63).contains(&name.len()) && name.split('.').all(is_label) && !is_address {
        return Ok(());
    }
    let text = "A bucket name is a DNS name of 3 to 63 lower-case letters, digits, hyphens and periods.";
    Err(ApiError::new(S3Error::InvalidBucketName.into(), text))
}
