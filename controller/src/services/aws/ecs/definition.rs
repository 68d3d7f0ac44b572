//! The service definition of ECS.

use berth_proto::ecs::v1 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.ecs.v1",
    aws: Some(AwsService {
        signing_name: "ecs",
        target_prefix: "AmazonEC2ContainerServiceV20141113",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::account_settings_server::AccountSettingsServer,
        pb::capacity_providers_server::CapacityProvidersServer,
        pb::clusters_server::ClustersServer,
        pb::commands_server::CommandsServer,
        pb::container_instances_server::ContainerInstancesServer,
        pb::daemons_server::DaemonsServer,
        pb::express_gateway_services_server::ExpressGatewayServicesServer,
        pb::gateways_server::GatewaysServer,
        pb::service_deployments_server::ServiceDeploymentsServer,
        pb::services_server::ServicesServer,
        pb::state_changes_server::StateChangesServer,
        pb::tags_server::TagsServer,
        pb::task_definitions_server::TaskDefinitionsServer,
        pb::task_protections_server::TaskProtectionsServer,
        pb::task_sets_server::TaskSetsServer,
        pb::tasks_server::TasksServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[reconcile::start_all],
    jobs: &[background::start::<super::hook::Hooks>],
};

request_scope! {
    cluster(|request| request.cluster_name.as_deref()):
    CreateClusterRequest,
}

request_scope! {
    cluster(|request| request.cluster.as_deref()):
    UpdateClusterRequest,
    DeleteClusterRequest,
    RunTaskRequest,
    StartTaskRequest,
    StopTaskRequest,
    DescribeTasksRequest,
    ListTasksRequest,
    CreateServiceRequest,
    DescribeServicesRequest,
    ListServicesRequest,
    UpdateServiceRequest,
    DeleteServiceRequest,
    RegisterContainerInstanceRequest,
    DescribeContainerInstancesRequest,
    ListContainerInstancesRequest,
    UpdateContainerInstancesStateRequest,
    DeregisterContainerInstanceRequest,
    PutAttributesRequest,
    ListAttributesRequest,
    DeleteAttributesRequest,
    ListServiceDeploymentsRequest,
    CreateTaskSetRequest,
    DescribeTaskSetsRequest,
    UpdateTaskSetRequest,
    UpdateServicePrimaryTaskSetRequest,
    DeleteTaskSetRequest,
    UpdateClusterSettingsRequest,
    PutClusterCapacityProvidersRequest,
    CreateCapacityProviderRequest,
    DescribeCapacityProvidersRequest,
    UpdateCapacityProviderRequest,
    DeleteCapacityProviderRequest,
    GetTaskProtectionRequest,
    UpdateTaskProtectionRequest,
    ExecuteCommandRequest,
    DiscoverPollEndpointRequest,
    SubmitTaskStateChangeRequest,
    SubmitContainerStateChangeRequest,
    SubmitAttachmentStateChangesRequest,
    UpdateContainerAgentRequest,
    CreateExpressGatewayServiceRequest,
    AssociateGatewayWithClusterRequest,
    DisassociateGatewayFromClusterRequest,
    ListGatewayClusterAssociationsRequest,
    ListGatewayRoutesRequest,
}

request_scope! {
    cluster(|request| request.cluster_arn.as_deref()):
    CreateDaemonRequest,
    ListDaemonsRequest,
}

request_scope! {
    region:
    DescribeClustersRequest,
    ListClustersRequest,
    RegisterTaskDefinitionRequest,
    DescribeTaskDefinitionRequest,
    ListTaskDefinitionFamiliesRequest,
    ListTaskDefinitionsRequest,
    DeregisterTaskDefinitionRequest,
    DeleteTaskDefinitionsRequest,
    DescribeServiceDeploymentsRequest,
    DescribeServiceRevisionsRequest,
    StopServiceDeploymentRequest,
    ContinueServiceDeploymentRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    PutAccountSettingRequest,
    PutAccountSettingDefaultRequest,
    ListAccountSettingsRequest,
    DeleteAccountSettingRequest,
    ListServicesByNamespaceRequest,
    DescribeExpressGatewayServiceRequest,
    UpdateExpressGatewayServiceRequest,
    DeleteExpressGatewayServiceRequest,
    CreateGatewayRequest,
    DescribeGatewayRequest,
    DescribeGatewayResourcesRequest,
    UpdateGatewayRequest,
    DeleteGatewayRequest,
    ListGatewaysRequest,
    DescribeGatewayRouteRequest,
    RegisterDaemonTaskDefinitionRequest,
    DescribeDaemonTaskDefinitionRequest,
    DeleteDaemonTaskDefinitionRequest,
    ListDaemonTaskDefinitionsRequest,
    DescribeDaemonRequest,
    UpdateDaemonRequest,
    DeleteDaemonRequest,
    DescribeDaemonDeploymentsRequest,
    ListDaemonDeploymentsRequest,
    DescribeDaemonRevisionsRequest,
}
