//! The service definition of CloudWatch Logs.

use berth_proto::logs::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.logs.v1",
    aws: Some(AwsService {
        signing_name: "logs",
        target_prefix: "Logs_20140328",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::logs_server::LogsServer,
        pb::metric_filters_server::MetricFiltersServer,
        pb::resource_policies_server::ResourcePoliciesServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateLogGroupRequest,
    DeleteLogGroupRequest,
    DescribeLogGroupsRequest,
    PutRetentionPolicyRequest,
    DeleteRetentionPolicyRequest,
    PutLogGroupDeletionProtectionRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    TagLogGroupRequest,
    UntagLogGroupRequest,
    ListTagsLogGroupRequest,
    PutMetricFilterRequest,
    DescribeMetricFiltersRequest,
    DeleteMetricFilterRequest,
    TestMetricFilterRequest,
    PutResourcePolicyRequest,
    DescribeResourcePoliciesRequest,
    DeleteResourcePolicyRequest,
}
