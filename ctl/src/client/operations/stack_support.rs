//! The operations that `berth apply` needs around its stacks: for templates in S3, log groups, and checks of references.

use berth_proto::cloudformation::v1 as cloudformation;
use berth_proto::cloudformation::v1::stacks_client::StacksClient;
use berth_proto::ec2::v1 as ec2;
use berth_proto::ec2::v1::networks_client::NetworksClient;
use berth_proto::logs::v1 as logs;
use berth_proto::logs::v1::logs_client::LogsClient;
use berth_proto::s3::v1 as s3;
use berth_proto::s3::v1::buckets_client::BucketsClient;
use berth_proto::s3::v1::objects_client::ObjectsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { cloudformation, StacksClient:
    GetTemplateRequest => GetTemplateResponse by get_template, safe;
}
described! { "berth.cloudformation.v1", cloudformation: GetTemplateRequest, GetTemplateResponse }

operations! { ec2, NetworksClient:
    DescribeVpcsRequest => DescribeVpcsResponse by describe_vpcs, safe;
    DescribeSubnetsRequest => DescribeSubnetsResponse by describe_subnets, safe;
}
described! { "berth.ec2.v1", ec2: DescribeVpcsRequest, DescribeVpcsResponse, DescribeSubnetsRequest, DescribeSubnetsResponse }

operations! { logs, LogsClient:
    CreateLogGroupRequest => CreateLogGroupResponse by create_log_group, never;
    PutRetentionPolicyRequest => PutRetentionPolicyResponse by put_retention_policy, safe;
}
described! { "berth.logs.v1", logs:
    CreateLogGroupRequest, CreateLogGroupResponse, PutRetentionPolicyRequest, PutRetentionPolicyResponse,
}

operations! { s3, BucketsClient:
    CreateBucketRequest => Changed by create_bucket, safe;
}
operations! { s3, ObjectsClient:
    PutObjectRequest => Object by put_object, safe;
    ListObjectsRequest => ListObjectsResponse by list_objects, safe;
    DeleteObjectsRequest => Changed by delete_objects, safe;
}
described! { "berth.s3.v1", s3:
    CreateBucketRequest, Changed, PutObjectRequest, Object, ListObjectsRequest, ListObjectsResponse, DeleteObjectsRequest,
}
