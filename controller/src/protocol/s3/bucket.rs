//! S3 operations on buckets, and on the settings that are the same for every bucket.

use std::collections::BTreeMap;

use berth_proto::s3::v1 as pb;
use s3s::xml::Deserializer;
use s3s::{S3Result, dto};

use super::{RequestContext, convert, error};

/// The region whose location constraint is empty.
const FIRST_REGION: &str = "us-east-1";

/// Defines the S3 operations that read bucket settings which Berth lacks. Each returns an empty document or an error.
macro_rules! unset {
    ($($function:ident($input:ident, $setting:literal) -> $output:ident = $result:expr;)+) => {
        $(pub(super) async fn $function(exchange: &RequestContext, input: dto::$input) -> S3Result<dto::$output> {
            exchange.setting(input.bucket, $setting).await?;
            $result
        })+
    };
}

unset! {
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput, "accelerate")
        -> GetBucketAccelerateConfigurationOutput = Ok(Default::default());
    get_bucket_logging(GetBucketLoggingInput, "logging") -> GetBucketLoggingOutput = Ok(Default::default());
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput, "notification")
        -> GetBucketNotificationConfigurationOutput = Ok(Default::default());
    get_bucket_request_payment(GetBucketRequestPaymentInput, "requestPayment") -> GetBucketRequestPaymentOutput =
        Ok(dto::GetBucketRequestPaymentOutput { payer: Some(dto::Payer::from_static(dto::Payer::BUCKET_OWNER)) });
    get_bucket_cors(GetBucketCorsInput, "cors") -> GetBucketCorsOutput =
        Err(error::new("NoSuchCORSConfiguration", "The CORS configuration does not exist"));
    get_bucket_replication(GetBucketReplicationInput, "replication") -> GetBucketReplicationOutput =
        Err(error::new("ReplicationConfigurationNotFoundError", "The replication configuration was not found"));
    get_bucket_website(GetBucketWebsiteInput, "website") -> GetBucketWebsiteOutput =
        Err(error::new("NoSuchWebsiteConfiguration", "The bucket does not have a website configuration"));
    get_object_lock_configuration(GetObjectLockConfigurationInput, "object-lock")
        -> GetObjectLockConfigurationOutput =
        Err(error::new("ObjectLockConfigurationNotFoundError", "Object Lock configuration does not exist"));
}

pub(super) async fn create_bucket(
    request_context: &RequestContext,
    input: dto::CreateBucketInput,
) -> S3Result<dto::CreateBucketOutput> {
    let configuration = input.create_bucket_configuration.unwrap_or_default();
    if configuration.bucket.is_some() || configuration.location.is_some() {
        return Err(error::not_implemented("Directory buckets are not supported."));
    }
    if input.acl.is_some_and(|acl| acl.as_str() != dto::BucketCannedACL::PRIVATE) {
        return Err(error::not_implemented(
            "ACLs other than private are not supported. Use a bucket policy.",
        ));
    }
    let request = pb::CreateBucketRequest {
        bucket_name: input.bucket,
        location_constraint: configuration
            .location_constraint
            .map(|it| it.as_str().to_owned())
            .unwrap_or_default(),
        tags: initial_tags(&request_context.body.recorded())?,
        object_ownership: request_context.text("x-amz-object-ownership"),
    };
    request_context.call_void::<_, ()>("Buckets/CreateBucket", &request).await?;
    Ok(dto::CreateBucketOutput { location: Some(format!("/{}", request.bucket_name)), bucket_arn: None })
}

pub(super) async fn delete_bucket(
    request_context: &RequestContext,
    input: dto::DeleteBucketInput,
) -> S3Result<dto::DeleteBucketOutput> {
    request_context.call_void("Buckets/DeleteBucket", &pb::BucketRequest { bucket_name: input.bucket }).await
}

pub(super) async fn head_bucket(
    request_context: &RequestContext,
    input: dto::HeadBucketInput,
) -> S3Result<dto::HeadBucketOutput> {
    let request = pb::BucketRequest { bucket_name: input.bucket };
    let bucket: pb::Bucket = request_context.call("Buckets/HeadBucket", &request).await?;
    request_context.set_header("x-amz-bucket-arn", &bucket.arn);
    Ok(dto::HeadBucketOutput { bucket_region: Some(bucket.region), ..Default::default() })
}

pub(super) async fn list_buckets(
    request_context: &RequestContext,
    input: dto::ListBucketsInput,
) -> S3Result<dto::ListBucketsOutput> {
    let found: pb::ListBucketsResponse =
        request_context.call("Buckets/ListBuckets", &pb::ListBucketsRequest {}).await?;
    let mut wanted = found.buckets.into_iter().filter(|bucket| {
        input.prefix.as_ref().is_none_or(|prefix| bucket.name.starts_with(prefix))
            && input.bucket_region.as_ref().is_none_or(|region| bucket.region == *region)
            && input.continuation_token.as_ref().is_none_or(|after| bucket.name > *after)
    });
    let limit = input.max_buckets.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(0).max(1));
    let buckets = wanted.by_ref().take(limit).map(|bucket| dto::Bucket {
        bucket_arn: None,
        name: Some(bucket.name),
        bucket_region: Some(bucket.region),
        creation_date: convert::time(bucket.creation_date),
    });
    let buckets: Vec<_> = buckets.collect();
    let continuation_token = wanted.next().and_then(|_| buckets.last()?.name.clone());
    let (prefix, owner) = (input.prefix.clone(), request_context.owner());
    Ok(dto::ListBucketsOutput { buckets: Some(buckets), continuation_token, owner, prefix })
}

pub(super) async fn get_bucket_location(
    request_context: &RequestContext,
    input: dto::GetBucketLocationInput,
) -> S3Result<dto::GetBucketLocationOutput> {
    let region = request_context.setting(input.bucket, "location").await?.region;
    Ok(dto::GetBucketLocationOutput { location_constraint: (region != FIRST_REGION).then(|| region.into()) })
}

pub(super) async fn get_bucket_acl(
    request_context: &RequestContext,
    input: dto::GetBucketAclInput,
) -> S3Result<dto::GetBucketAclOutput> {
    request_context.setting(input.bucket, "acl").await?;
    let grantee = dto::Grantee {
        id: Some(request_context.account()),
        type_: dto::Type::from_static(dto::Type::CANONICAL_USER),
        display_name: None,
        email_address: None,
        uri: None,
    };
    let permission = Some(dto::Permission::from_static(dto::Permission::FULL_CONTROL));
    let grants = vec![dto::Grant { grantee: Some(grantee), permission }];
    Ok(dto::GetBucketAclOutput { grants: Some(grants), owner: request_context.owner() })
}

pub(super) async fn put_bucket_acl(
    request_context: &RequestContext,
    input: dto::PutBucketAclInput,
) -> S3Result<dto::PutBucketAclOutput> {
    let grants = input.access_control_policy.and_then(|policy| policy.grants).unwrap_or_default();
    let owner = Some(request_context.account());
    if !grants.iter().all(|grant| grant.grantee.as_ref().is_some_and(|grantee| grantee.id == owner)) {
        return Err(error::not_implemented("An ACL grant is not supported. Use a bucket policy."));
    }
    let settings = pb::BucketSettings { acl: request_context.text("x-amz-acl"), ..Default::default() };
    request_context.configure("PutBucketAcl", input.bucket, settings).await
}

/// Parses the tags in the body of a CreateBucket request, because the s3s crate skips the `Tags` element.
fn initial_tags(body: &[u8]) -> S3Result<BTreeMap<String, String>> {
    if body.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut tag_set = Vec::new();
    let read = Deserializer::new(body).named_element("CreateBucketConfiguration", |xml| {
        xml.for_each_element(|xml, name| match name {
            b"Tags" => xml.list_content::<dto::Tag>("Tag").map(|tags| tag_set.extend(tags)),
            _ => xml.content::<String>().map(drop),
        })
    });
    read.map_err(|_| {
        error::new("MalformedXML", "A bucket's configuration can have a location constraint and tags.")
    })?;
    convert::tags(dto::Tagging { tag_set })
}
