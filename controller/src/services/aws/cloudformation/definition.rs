//! The service definition of CloudFormation.

use berth_proto::cloudformation::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.cloudformation.v1",
    aws: Some(AwsService {
        signing_name: "cloudformation",
        target_prefix: "",
        query_version: "2010-05-15",
        is_strict: true,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::stacks_server::StacksServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[background::start::<super::engine::Stacks>],
};

request_scope! {
    region:
    CreateStackRequest,
    UpdateStackRequest,
    DeleteStackRequest,
    CancelUpdateStackRequest,
    ContinueUpdateRollbackRequest,
    RollbackStackRequest,
    UpdateTerminationProtectionRequest,
    DescribeStacksRequest,
    ListStacksRequest,
    DescribeStackEventsRequest,
    DescribeEventsRequest,
    ListHookResultsRequest,
    DescribeStackResourceRequest,
    DescribeStackResourcesRequest,
    ListStackResourcesRequest,
    CreateChangeSetRequest,
    DescribeChangeSetRequest,
    ExecuteChangeSetRequest,
    DeleteChangeSetRequest,
    ListChangeSetsRequest,
    GetTemplateRequest,
    GetTemplateSummaryRequest,
    ValidateTemplateRequest,
    ListExportsRequest,
    ListImportsRequest,
}
