//! The service definition of S3. Its REST protocol is in `protocol::s3`.

use berth_proto::s3::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.s3.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::buckets_server::BucketsServer, pb::objects_server::ObjectsServer],
    permissions: super::permissions::declare,
    reconcilers: &[super::reconcile::start_expiry],
    jobs: &[],
};

request_scope! {
    global:
    BucketRequest,
    CreateBucketRequest,
    ListBucketsRequest,
    GetBucketSettingRequest,
    PutBucketSettingRequest,
    ObjectRequest,
    PutObjectRequest,
    CopyObjectRequest,
    GetObjectRequest,
    DeleteObjectRequest,
    DeleteObjectsRequest,
    ListObjectsRequest,
    PutObjectTaggingRequest,
    CreateMultipartUploadRequest,
    UploadRequest,
    UploadPartRequest,
    CompleteMultipartUploadRequest,
}
