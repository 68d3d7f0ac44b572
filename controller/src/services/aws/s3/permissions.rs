//! The IAM permissions that each S3 operation requires. Source: the S3 user guide, "Required permissions for Amazon S3
//! API operations".

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use berth_validation::s3::{bucket, upload};

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

/// The condition key that tells the last request of an upload from the earlier ones.
const CREATES_OBJECT: &str = "s3:ObjectCreationOperation";

/// Declares operations that share a request type and each require one action on the request's bucket.
macro_rules! on_bucket {
    ($operations:ident, $request:ident: $($name:literal => $action:literal),+ $(,)?) => {
        $($operations.add::<pb::$request>($name, |request, needs| on_bucket($action, &request.bucket_name, needs));)+
    };
}

/// Declares operations that share a request type and each require one action on the request's object.
macro_rules! on_object {
    ($operations:ident, $request:ident: $($name:literal => $action:literal),+ $(,)?) => {
        $($operations.add::<pb::$request>($name, |request, needs| {
            on_existing($action, (&request.bucket_name, &request.key), needs);
        });)+
    };
}

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("s3");
    buckets(operations);
    objects(operations);
    uploads(operations);
}

fn buckets(operations: &mut Operations) {
    declare!(operations, ListBucketsRequest, |_, needs| need("s3:ListAllMyBuckets", Resource::any(), needs));
    declare!(operations, CreateBucketRequest, |request, needs| {
        needs.add_key(
            "s3:x-amz-object-ownership",
            Some(&request.object_ownership).filter(|it| !it.is_empty()),
        );
        key("s3:locationconstraint", &request.location_constraint, needs);
        needs.request_tags(&request.tags);
        on_bucket("s3:CreateBucket", &request.bucket_name, needs);
        if !request.tags.is_empty() {
            on_bucket("s3:TagResource", &request.bucket_name, needs);
        }
    });
    declare!(operations, GetBucketSettingRequest, |request, needs| {
        if let Some(action) = bucket::action_of(&request.setting) {
            on_bucket(action, &request.bucket_name, needs);
        }
    });
    on_bucket!(operations, PutBucketSettingRequest:
        "PutBucketAcl" => "s3:PutBucketAcl",
        "PutBucketEncryption" => "s3:PutEncryptionConfiguration",
        "PutBucketLifecycle" => "s3:PutLifecycleConfiguration",
        "PutBucketOwnershipControls" => "s3:PutBucketOwnershipControls",
        "PutBucketPolicy" => "s3:PutBucketPolicy",
        "PutBucketPublicAccessBlock" => "s3:PutBucketPublicAccessBlock",
        "PutBucketTagging" => "s3:PutBucketTagging",
        "PutBucketVersioning" => "s3:PutBucketVersioning",
    );
    on_bucket!(operations, BucketRequest:
        "DeleteBucket" => "s3:DeleteBucket",
        "DeleteBucketEncryption" => "s3:PutEncryptionConfiguration",
        "DeleteBucketLifecycle" => "s3:PutLifecycleConfiguration",
        "DeleteBucketOwnershipControls" => "s3:PutBucketOwnershipControls",
        "DeleteBucketPolicy" => "s3:DeleteBucketPolicy",
        "DeleteBucketPublicAccessBlock" => "s3:PutBucketPublicAccessBlock",
        "DeleteBucketTagging" => "s3:PutBucketTagging",
        "HeadBucket" => "s3:ListBucket",
        "ListMultipartUploads" => "s3:ListBucketMultipartUploads",
    );
}

fn objects(operations: &mut Operations) {
    declare!(operations, ListObjectsRequest, |request, needs| list("s3:ListBucket", request, needs));
    operations.add("ListObjectVersions", |request: &pb::ListObjectsRequest, needs| {
        list("s3:ListBucketVersions", request, needs);
    });
    on_object!(operations, GetObjectRequest: "GetObject" => "s3:GetObject", "HeadObject" => "s3:GetObject");
    on_object!(operations, ObjectRequest:
        "GetObjectTagging" => "s3:GetObjectTagging",
        "DeleteObjectTagging" => "s3:DeleteObjectTagging",
    );
    declare!(operations, PutObjectTaggingRequest, |request, needs| {
        request_tags(&request.tags, needs);
        on_existing("s3:PutObjectTagging", (&request.bucket_name, &request.key), needs);
    });
    declare!(operations, PutObjectRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [true]);
        conditions(request.conditions.as_ref(), needs);
        let headers = (request.server_side_encryption.as_str(), request.acl.as_str());
        put((&request.bucket_name, &request.key), request.attributes.as_ref(), headers, needs);
    });
    declare!(operations, CopyObjectRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [true]);
        conditions(request.conditions.as_ref(), needs);
        let headers = (request.server_side_encryption.as_str(), request.acl.as_str());
        put((&request.bucket_name, &request.key), request.attributes.as_ref(), headers, needs);
        copy_from(request.source.as_ref(), needs);
    });
    declare!(operations, DeleteObjectRequest, |request, needs| {
        needs.optional_key("s3:if-match", request.if_match.as_ref());
        on_object("s3:DeleteObject", (&request.bucket_name, &request.key), needs);
    });
    declare!(operations, DeleteObjectsRequest, |request, needs| {
        for key in request.keys.iter().take(crate::limits::AUTHORIZATION_CHECKS + 1) {
            on_object("s3:DeleteObject", (&request.bucket_name, key), needs);
        }
    });
}

fn uploads(operations: &mut Operations) {
    declare!(operations, CreateMultipartUploadRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [false]);
        start(request, needs);
    });
    declare!(operations, UploadPartRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [false]);
        resume(request.upload.as_ref(), needs);
    });
    declare!(operations, UploadPartCopyRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [false]);
        resume(request.upload.as_ref(), needs);
        copy_from(request.source.as_ref(), needs);
    });
    declare!(operations, CompleteMultipartUploadRequest, |request, needs| {
        needs.add_key(CREATES_OBJECT, [true]);
        conditions(request.conditions.as_ref(), needs);
        resume(request.upload.as_ref(), needs);
    });
    on_object!(operations, UploadRequest:
        "AbortMultipartUpload" => "s3:AbortMultipartUpload",
        "ListParts" => "s3:ListMultipartUploadParts",
    );
}

/// Requires `action` instead of the operation's default action, because most S3 actions are not named after their
/// operations.
fn need(action: &str, resource: Resource, needs: &mut Needs<'_>) {
    needs.no_permission();
    needs.also(action, resource);
}

fn on_bucket(action: &str, bucket: &str, needs: &mut Needs<'_>) {
    need(action, resources::bucket(bucket, needs.deployment), needs);
}

fn on_object(action: &str, (bucket, key): (&str, &str), needs: &mut Needs<'_>) {
    need(action, resources::object(bucket, key, needs.deployment), needs);
}

/// Requires `action` on an existing object, and exposes the object's tags to policy conditions.
fn on_existing(action: &str, (bucket, key): (&str, &str), needs: &mut Needs<'_>) {
    let deployment = needs.deployment;
    if let Ok(object) = deployment.s3().bucket(bucket).and_then(|bucket| bucket.object(key)) {
        for (name, value) in &object.attributes.tags {
            needs.key(&format!("s3:ExistingObjectTag/{name}"), value);
        }
    }
    on_object(action, (bucket, key), needs);
}

fn list(action: &str, request: &pb::ListObjectsRequest, needs: &mut Needs<'_>) {
    needs.key("s3:prefix", &request.prefix);
    key("s3:delimiter", &request.delimiter, needs);
    needs.optional_key("s3:max-keys", request.max_keys);
    on_bucket(action, &request.bucket_name, needs);
}

fn put(
    object: (&str, &str),
    attributes: Option<&pb::Attributes>,
    (encryption, acl): (&str, &str),
    needs: &mut Needs<'_>,
) {
    key("s3:x-amz-server-side-encryption", encryption, needs);
    key("s3:x-amz-acl", acl, needs);
    on_object("s3:PutObject", object, needs);
    if let Some(attributes) = attributes.filter(|attributes| !attributes.tags.is_empty()) {
        request_tags(&attributes.tags, needs);
        on_object("s3:PutObjectTagging", object, needs);
    }
}

fn start(request: &pb::CreateMultipartUploadRequest, needs: &mut Needs<'_>) {
    let headers = (request.server_side_encryption.as_str(), request.acl.as_str());
    put((&request.bucket_name, &request.key), request.attributes.as_ref(), headers, needs);
}

/// Authorises a later request of a multipart upload in the same way as the upload's CreateMultipartUpload request.
/// Later requests do not repeat the headers that policies test.
fn resume(named: Option<&pb::UploadRequest>, needs: &mut Needs<'_>) {
    let (named, deployment) = (named.cloned().unwrap_or_default(), needs.deployment);
    match upload::find(&named, deployment) {
        Ok(found) => start(&found.request, needs),
        Err(_) => on_object("s3:PutObject", (&named.bucket_name, &named.key), needs),
    }
}

fn copy_from(source: Option<&pb::CopySource>, needs: &mut Needs<'_>) {
    let source = source.cloned().unwrap_or_default();
    needs.key("s3:x-amz-copy-source", format!("{}/{}", source.bucket_name, source.key));
    on_existing("s3:GetObject", (&source.bucket_name, &source.key), needs);
}

fn conditions(conditions: Option<&pb::Conditions>, needs: &mut Needs<'_>) {
    needs.optional_key("s3:if-match", conditions.and_then(|it| it.if_match.as_ref()));
    needs.optional_key("s3:if-none-match", conditions.and_then(|it| it.if_none_match.as_ref()));
}

fn request_tags(tags: &BTreeMap<String, String>, needs: &mut Needs<'_>) {
    needs.keys("s3:RequestObjectTagKeys", tags.keys());
    for (name, value) in tags.iter().take(crate::limits::AUTHORIZATION_CHECKS) {
        needs.key(&format!("s3:RequestObjectTag/{name}"), value);
    }
}

/// Sets a condition key, unless `value` is empty.
fn key(name: &str, value: &str, needs: &mut Needs<'_>) {
    needs.optional_key(name, Some(value).filter(|value| !value.is_empty()));
}
