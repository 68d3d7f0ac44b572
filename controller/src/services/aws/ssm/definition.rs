//! The service definition of Systems Manager.

use berth_proto::ssm::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.ssm.v1",
    aws: Some(AwsService {
        signing_name: "ssm",
        target_prefix: "AmazonSSM",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::parameters_server::ParametersServer, pb::sessions_server::SessionsServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    PutParameterRequest,
    GetParameterRequest,
    GetParametersRequest,
    GetParametersByPathRequest,
    GetParameterHistoryRequest,
    LabelParameterVersionRequest,
    UnlabelParameterVersionRequest,
    DescribeParametersRequest,
    DeleteParameterRequest,
    DeleteParametersRequest,
    AddTagsToResourceRequest,
    RemoveTagsFromResourceRequest,
    ListTagsForResourceRequest,
    StartSessionRequest,
}
