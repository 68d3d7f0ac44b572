//! The service definition of CodeDeploy.

use berth_proto::codedeploy::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.codedeploy.v1",
    aws: Some(AwsService {
        signing_name: "codedeploy",
        target_prefix: "CodeDeploy_20141006",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::deployment_configs_server::DeploymentConfigsServer,
        pb::deployment_groups_server::DeploymentGroupsServer,
        pb::deployments_server::DeploymentsServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateApplicationRequest,
    GetApplicationRequest,
    ListApplicationsRequest,
    DeleteApplicationRequest,
    CreateDeploymentGroupRequest,
    GetDeploymentGroupRequest,
    UpdateDeploymentGroupRequest,
    DeleteDeploymentGroupRequest,
    ListDeploymentGroupsRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    CreateDeploymentRequest,
    GetDeploymentRequest,
    ListDeploymentsRequest,
    StopDeploymentRequest,
    ContinueDeploymentRequest,
    UpdateApplicationRequest,
    BatchGetApplicationsRequest,
    BatchGetDeploymentGroupsRequest,
    BatchGetDeploymentsRequest,
    ListDeploymentTargetsRequest,
    GetDeploymentTargetRequest,
    BatchGetDeploymentTargetsRequest,
    GetApplicationRevisionRequest,
    BatchGetApplicationRevisionsRequest,
    ListApplicationRevisionsRequest,
    CreateDeploymentConfigRequest,
    GetDeploymentConfigRequest,
    ListDeploymentConfigsRequest,
    DeleteDeploymentConfigRequest,
}
