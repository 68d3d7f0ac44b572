//! The supported S3 operations, and the function that translates each to an API call.

use s3s::{S3, S3Request, S3Response, S3Result, dto};

use super::{Service, bucket, lifecycle, list, object, setting, upload};

macro_rules! operations {
    ($($module:ident::$method:ident($input:ident) -> $output:ident,)+) => {
        /// Returns whether the S3 operation with this name is supported.
        pub(super) fn is_served(operation: &str) -> bool {
            [$(stringify!($input)),+].iter().any(|input| input.strip_suffix("Input") == Some(operation))
        }

        #[tonic::async_trait]
        impl S3 for Service {
            $(async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                *self.0.trailers.lock() = request.trailing_headers;
                $module::$method(&self.0, request.input).await.map(S3Response::new)
            })+
        }
    };
}

operations! {
    bucket::create_bucket(CreateBucketInput) -> CreateBucketOutput,
    bucket::delete_bucket(DeleteBucketInput) -> DeleteBucketOutput,
    bucket::head_bucket(HeadBucketInput) -> HeadBucketOutput,
    bucket::list_buckets(ListBucketsInput) -> ListBucketsOutput,
    bucket::get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput,
    bucket::get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput,
    bucket::put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput,
    bucket::get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput)
        -> GetBucketAccelerateConfigurationOutput,
    bucket::get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput,
    bucket::get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput,
    bucket::get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput,
    bucket::get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput,
    bucket::get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput,
    bucket::get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput,
    bucket::get_object_lock_configuration(GetObjectLockConfigurationInput)
        -> GetObjectLockConfigurationOutput,
    setting::get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput,
    setting::put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput,
    setting::delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput,
    lifecycle::get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput)
        -> GetBucketLifecycleConfigurationOutput,
    lifecycle::put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput)
        -> PutBucketLifecycleConfigurationOutput,
    setting::delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput,
    setting::get_bucket_ownership_controls(GetBucketOwnershipControlsInput)
        -> GetBucketOwnershipControlsOutput,
    setting::put_bucket_ownership_controls(PutBucketOwnershipControlsInput)
        -> PutBucketOwnershipControlsOutput,
    setting::delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput)
        -> DeleteBucketOwnershipControlsOutput,
    setting::get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput,
    setting::get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput,
    setting::put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput,
    setting::delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput,
    setting::get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput,
    setting::put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput,
    setting::delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput,
    setting::get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput,
    setting::put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput,
    setting::delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput,
    setting::get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput,
    setting::put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput,
    object::put_object(PutObjectInput) -> PutObjectOutput,
    object::copy_object(CopyObjectInput) -> CopyObjectOutput,
    object::get_object(GetObjectInput) -> GetObjectOutput,
    object::head_object(HeadObjectInput) -> HeadObjectOutput,
    object::delete_object(DeleteObjectInput) -> DeleteObjectOutput,
    object::delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput,
    object::get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput,
    object::put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput,
    object::delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput,
    list::list_objects(ListObjectsInput) -> ListObjectsOutput,
    list::list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output,
    list::list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput,
    upload::create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput,
    upload::upload_part(UploadPartInput) -> UploadPartOutput,
    upload::upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput,
    upload::complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput,
    upload::abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput,
    upload::list_parts(ListPartsInput) -> ListPartsOutput,
    upload::list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput,
}
