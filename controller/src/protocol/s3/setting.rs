//! S3 operations on the bucket settings that users can change.

use berth_proto::s3::v1 as pb;
use s3s::{S3Result, dto};

use super::{RequestContext, convert, error};

/// Defines the S3 operations that delete a bucket setting.
macro_rules! deletions {
    ($($function:ident($input:ident) -> $output:ident = $method:literal;)+) => {
        $(pub(super) async fn $function(exchange: &RequestContext, input: dto::$input) -> S3Result<dto::$output> {
            exchange.call_void(concat!("Buckets/", $method), &pb::BucketRequest { bucket_name: input.bucket }).await
        })+
    };
}

deletions! {
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput = "DeleteBucketEncryption";
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput = "DeleteBucketLifecycle";
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput =
        "DeleteBucketOwnershipControls";
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = "DeleteBucketPolicy";
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = "DeleteBucketTagging";
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput =
        "DeleteBucketPublicAccessBlock";
}

pub(super) async fn get_bucket_encryption(
    request_context: &RequestContext,
    input: dto::GetBucketEncryptionInput,
) -> S3Result<dto::GetBucketEncryptionOutput> {
    let stored = request_context.setting(input.bucket, "encryption").await?;
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    let default = dto::ServerSideEncryptionByDefault {
        sse_algorithm: given(stored.kms_algorithm).map_or_else(convert::encryption, Into::into),
        kms_master_key_id: given(stored.kms_key_id),
    };
    let rule = dto::ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(default),
        bucket_key_enabled: Some(stored.bucket_key_enabled),
        blocked_encryption_types: None,
    };
    let configuration = dto::ServerSideEncryptionConfiguration { rules: vec![rule] };
    Ok(dto::GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) })
}

pub(super) async fn put_bucket_encryption(
    request_context: &RequestContext,
    input: dto::PutBucketEncryptionInput,
) -> S3Result<dto::PutBucketEncryptionOutput> {
    let rules = input.server_side_encryption_configuration.rules;
    let is_own = |default: &dto::ServerSideEncryptionByDefault| {
        default.sse_algorithm == convert::encryption()
            && default.kms_master_key_id.as_ref().is_none_or(String::is_empty)
    };
    let mut defaults = rules.iter().filter_map(|rule| rule.apply_server_side_encryption_by_default.as_ref());
    let kms = defaults.find(|default| !is_own(default));
    let settings = pb::BucketSettings {
        bucket_key_enabled: rules.iter().any(|rule| rule.bucket_key_enabled == Some(true)),
        kms_algorithm: kms.map_or("", |it| it.sse_algorithm.as_str()).to_owned(),
        kms_key_id: kms.and_then(|it| it.kms_master_key_id.clone()).unwrap_or_default(),
        ..Default::default()
    };
    request_context.configure("PutBucketEncryption", input.bucket, settings).await
}

pub(super) async fn get_bucket_ownership_controls(
    request_context: &RequestContext,
    input: dto::GetBucketOwnershipControlsInput,
) -> S3Result<dto::GetBucketOwnershipControlsOutput> {
    let ownership = request_context.setting(input.bucket, "ownershipControls").await?.object_ownership;
    if ownership.is_empty() {
        return Err(error::new(
            "OwnershipControlsNotFoundError",
            "The bucket ownership controls were not found",
        ));
    }
    let rules = vec![dto::OwnershipControlsRule { object_ownership: ownership.into() }];
    Ok(dto::GetBucketOwnershipControlsOutput { ownership_controls: Some(dto::OwnershipControls { rules }) })
}

pub(super) async fn put_bucket_ownership_controls(
    request_context: &RequestContext,
    input: dto::PutBucketOwnershipControlsInput,
) -> S3Result<dto::PutBucketOwnershipControlsOutput> {
    let [rule] = &input.ownership_controls.rules[..] else {
        return Err(error::new("MalformedXML", "Ownership controls have exactly one rule."));
    };
    let object_ownership = rule.object_ownership.as_str().to_owned();
    let settings = pb::BucketSettings { object_ownership, ..Default::default() };
    request_context.configure("PutBucketOwnershipControls", input.bucket, settings).await
}

pub(super) async fn get_bucket_policy(
    request_context: &RequestContext,
    input: dto::GetBucketPolicyInput,
) -> S3Result<dto::GetBucketPolicyOutput> {
    let policy = request_context.setting(input.bucket, "policy").await?.policy;
    if policy.is_empty() {
        return Err(error::new("NoSuchBucketPolicy", "The bucket policy does not exist"));
    }
    Ok(dto::GetBucketPolicyOutput { policy: Some(policy) })
}

pub(super) async fn get_bucket_policy_status(
    request_context: &RequestContext,
    input: dto::GetBucketPolicyStatusInput,
) -> S3Result<dto::GetBucketPolicyStatusOutput> {
    let is_public = Some(request_context.setting(input.bucket, "policyStatus").await?.is_public);
    Ok(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public }) })
}

pub(super) async fn put_bucket_policy(
    request_context: &RequestContext,
    input: dto::PutBucketPolicyInput,
) -> S3Result<dto::PutBucketPolicyOutput> {
    let settings = pb::BucketSettings { policy: input.policy, ..Default::default() };
    request_context.configure("PutBucketPolicy", input.bucket, settings).await
}

pub(super) async fn get_public_access_block(
    request_context: &RequestContext,
    input: dto::GetPublicAccessBlockInput,
) -> S3Result<dto::GetPublicAccessBlockOutput> {
    let missing = || {
        error::new(
            "NoSuchPublicAccessBlockConfiguration",
            "The public access block configuration was not found",
        )
    };
    let block = request_context
        .setting(input.bucket, "publicAccessBlock")
        .await?
        .public_access_block
        .ok_or_else(missing)?;
    let configuration = dto::PublicAccessBlockConfiguration {
        block_public_acls: Some(block.block_public_acls),
        block_public_policy: Some(block.block_public_policy),
        ignore_public_acls: Some(block.ignore_public_acls),
        restrict_public_buckets: Some(block.restrict_public_buckets),
    };
    Ok(dto::GetPublicAccessBlockOutput { public_access_block_configuration: Some(configuration) })
}

pub(super) async fn put_public_access_block(
    request_context: &RequestContext,
    input: dto::PutPublicAccessBlockInput,
) -> S3Result<dto::PutPublicAccessBlockOutput> {
    let given = input.public_access_block_configuration;
    let block = pb::PublicAccessBlock {
        block_public_acls: given.block_public_acls.unwrap_or_default(),
        block_public_policy: given.block_public_policy.unwrap_or_default(),
        ignore_public_acls: given.ignore_public_acls.unwrap_or_default(),
        restrict_public_buckets: given.restrict_public_buckets.unwrap_or_default(),
    };
    let settings = pb::BucketSettings { public_access_block: Some(block), ..Default::default() };
    request_context.configure("PutBucketPublicAccessBlock", input.bucket, settings).await
}

pub(super) async fn get_bucket_tagging(
    request_context: &RequestContext,
    input: dto::GetBucketTaggingInput,
) -> S3Result<dto::GetBucketTaggingOutput> {
    let tags = request_context.setting(input.bucket, "tagging").await?.tags;
    if tags.is_empty() {
        return Err(error::new("NoSuchTagSet", "The TagSet does not exist"));
    }
    Ok(dto::GetBucketTaggingOutput { tag_set: convert::tag_set(tags) })
}

pub(super) async fn put_bucket_tagging(
    request_context: &RequestContext,
    input: dto::PutBucketTaggingInput,
) -> S3Result<dto::PutBucketTaggingOutput> {
    let settings = pb::BucketSettings { tags: convert::tags(input.tagging)?, ..Default::default() };
    request_context.configure("PutBucketTagging", input.bucket, settings).await
}

pub(super) async fn get_bucket_versioning(
    request_context: &RequestContext,
    input: dto::GetBucketVersioningInput,
) -> S3Result<dto::GetBucketVersioningOutput> {
    let status = request_context.setting(input.bucket, "versioning").await?.versioning;
    Ok(dto::GetBucketVersioningOutput {
        status: (!status.is_empty()).then(|| status.into()),
        mfa_delete: None,
    })
}

pub(super) async fn put_bucket_versioning(
    request_context: &RequestContext,
    input: dto::PutBucketVersioningInput,
) -> S3Result<dto::PutBucketVersioningOutput> {
    let given = input.versioning_configuration;
    if given.mfa_delete.is_some_and(|status| status.as_str() != dto::MFADelete::DISABLED) {
        return Err(error::not_implemented("MFA delete is not supported."));
    }
    let versioning = given.status.map(|status| status.as_str().to_owned()).unwrap_or_default();
    let settings = pb::BucketSettings { versioning, ..Default::default() };
    request_context.configure("PutBucketVersioning", input.bucket, settings).await
}

// === impl RequestContext ===

impl RequestContext {
    pub(super) async fn setting(&self, bucket_name: String, setting: &str) -> S3Result<pb::BucketSettings> {
        let request = pb::GetBucketSettingRequest { bucket_name, setting: setting.to_owned() };
        self.call("Buckets/GetBucketSetting", &request).await
    }

    pub(super) async fn configure<A: Default>(
        &self,
        method: &str,
        bucket_name: String,
        settings: pb::BucketSettings,
    ) -> S3Result<A> {
        let request = pb::PutBucketSettingRequest { bucket_name, settings: Some(settings) };
        self.call_void(&format!("Buckets/{method}"), &request).await
    }
}
