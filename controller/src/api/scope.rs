//! Which cluster a request is about, as the request says it. Only for traces: what it means is for validation to say.

use berth_proto::{
    acm::v1 as acm, admin::v1 as admin, autoscaling::v1 as autoscaling, cloudwatch::v1 as cloudwatch,
    codedeploy::v1 as codedeploy, discovery::v1 as discovery, ec2::v1 as ec2, ecr::v1 as ecr, ecs::v1 as pb,
    elb::v2 as elb, iam::v1 as iam, logs::v1 as logs, scheduler::v1 as scheduler,
    secretsmanager::v1 as secretsmanager, ssm::v1 as ssm,
};

/// A request that may name a cluster.
pub(crate) trait InCluster: Send + Sync {
    /// Whether it is about a region, and not about the deployment.
    const IS_OF_REGION: bool = true;

    /// The name or ARN in it.
    fn cluster(&self) -> Option<&str> {
        None
    }
}

macro_rules! named_by {
    ($member:ident: $($request:ident),+ $(,)?) => {
        $(impl InCluster for pb::$request {
            fn cluster(&self) -> Option<&str> {
                self.$member.as_deref()
            }
        })+
    };
}

macro_rules! unnamed {
    ($($request:ident),+ $(,)?) => {
        $(impl InCluster for pb::$request {})+
    };
}

named_by!(cluster_name: CreateClusterRequest);
named_by!(
    cluster: UpdateClusterRequest,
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
);
named_by!(cluster_arn: CreateDaemonRequest, ListDaemonsRequest);
unnamed!(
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
);

macro_rules! of_no_cluster {
    ($package:ident: $($request:ident),+ $(,)?) => {
        $(impl InCluster for $package::$request {})+
    };
}

of_no_cluster!(
    ec2: DescribeAvailabilityZonesRequest,
    DescribeVpcsRequest,
    DescribeSubnetsRequest,
    DescribeSecurityGroupsRequest,
    DescribeNetworkInterfacesRequest,
    DescribeRouteTablesRequest,
    DescribeInstancesRequest,
    CreateSecurityGroupRequest,
    DeleteSecurityGroupRequest,
    ChangeRulesRequest,
    DescribeSecurityGroupRulesRequest,
    DescribeTagsRequest,
);

/// One of several things that a request is about.
impl<Q: Send + Sync> InCluster for (String, Q) {}

macro_rules! of_no_region {
    ($($request:ident),+ $(,)?) => {
        $(impl InCluster for iam::$request {
            const IS_OF_REGION: bool = false;
        })+
    };
}

of_no_region!(
    CreateRoleRequest,
    GetRoleRequest,
    ListRolesRequest,
    UpdateRoleRequest,
    UpdateAssumeRolePolicyRequest,
    DeleteRoleRequest,
    AttachRolePolicyRequest,
    DetachRolePolicyRequest,
    ListAttachedRolePoliciesRequest,
    PutRolePolicyRequest,
    GetRolePolicyRequest,
    DeleteRolePolicyRequest,
    ListRolePoliciesRequest,
    TagRoleRequest,
    UntagRoleRequest,
    ListRoleTagsRequest,
    ListInstanceProfilesForRoleRequest,
    CreateOpenIdConnectProviderRequest,
    GetOpenIdConnectProviderRequest,
    ListOpenIdConnectProvidersRequest,
    DeleteOpenIdConnectProviderRequest,
);

of_no_cluster!(
    elb: CreateLoadBalancerRequest,
    DescribeLoadBalancersRequest,
    DeleteLoadBalancerRequest,
    CreateListenerRequest,
    DescribeListenersRequest,
    ModifyListenerRequest,
    DeleteListenerRequest,
    CreateTargetGroupRequest,
    DescribeTargetGroupsRequest,
    DeleteTargetGroupRequest,
    DescribeTargetHealthRequest,
    DescribeLoadBalancerAttributesRequest,
    ModifyLoadBalancerAttributesRequest,
    SetSubnetsRequest,
    SetSecurityGroupsRequest,
    SetIpAddressTypeRequest,
    DescribeAccountLimitsRequest,
    DescribeListenerAttributesRequest,
    ModifyListenerAttributesRequest,
    ModifyTargetGroupRequest,
    DescribeTargetGroupAttributesRequest,
    ModifyTargetGroupAttributesRequest,
    RegisterTargetsRequest,
    DeregisterTargetsRequest,
    CreateRuleRequest,
    DescribeRulesRequest,
    ModifyRuleRequest,
    DeleteRuleRequest,
    SetRulePrioritiesRequest,
    DescribeTagsRequest,
    AddListenerCertificatesRequest,
    RemoveListenerCertificatesRequest,
    DescribeListenerCertificatesRequest,
    DescribeSslPoliciesRequest,
);
of_no_cluster!(
    acm: ImportCertificateRequest,
    RequestCertificateRequest,
    DescribeCertificateRequest,
    GetCertificateRequest,
    ListCertificatesRequest,
    DeleteCertificateRequest,
    AddTagsToCertificateRequest,
    RemoveTagsFromCertificateRequest,
    ListTagsForCertificateRequest,
);
of_no_cluster!(
    discovery: CreateHttpNamespaceRequest,
    CreatePrivateDnsNamespaceRequest,
    CreatePublicDnsNamespaceRequest,
    GetNamespaceRequest,
    ListNamespacesRequest,
    UpdateHttpNamespaceRequest,
    UpdatePrivateDnsNamespaceRequest,
    UpdatePublicDnsNamespaceRequest,
    DeleteNamespaceRequest,
    GetOperationRequest,
    ListOperationsRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    CreateServiceRequest,
    GetServiceRequest,
    ListServicesRequest,
    UpdateServiceRequest,
    DeleteServiceRequest,
    GetServiceAttributesRequest,
    UpdateServiceAttributesRequest,
    DeleteServiceAttributesRequest,
    RegisterInstanceRequest,
    DeregisterInstanceRequest,
    GetInstanceRequest,
    ListInstancesRequest,
    GetInstancesHealthStatusRequest,
    UpdateInstanceCustomHealthStatusRequest,
    DiscoverInstancesRequest,
    DiscoverInstancesRevisionRequest,
);
of_no_cluster!(ecr: GetAuthorizationTokenRequest);
of_no_cluster!(
    cloudwatch: PutMetricDataRequest,
    ListMetricsRequest,
    GetMetricDataRequest,
    GetMetricStatisticsRequest,
    PutMetricAlarmRequest,
    PutCompositeAlarmRequest,
    DescribeAlarmsRequest,
    DescribeAlarmsForMetricRequest,
    DescribeAlarmHistoryRequest,
    SetAlarmStateRequest,
    DeleteAlarmsRequest,
    EnableAlarmActionsRequest,
    DisableAlarmActionsRequest,
    PutAlarmMuteRuleRequest,
    GetAlarmMuteRuleRequest,
    DeleteAlarmMuteRuleRequest,
    ListAlarmMuteRulesRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
);
of_no_cluster!(
    autoscaling: RegisterScalableTargetRequest,
    DeregisterScalableTargetRequest,
    DescribeScalableTargetsRequest,
    PutScalingPolicyRequest,
    DeleteScalingPolicyRequest,
    DescribeScalingPoliciesRequest,
    PutScheduledActionRequest,
    DeleteScheduledActionRequest,
    DescribeScheduledActionsRequest,
    DescribeScalingActivitiesRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
);

of_no_cluster!(
    codedeploy: CreateApplicationRequest,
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
);

of_no_cluster!(
    ssm: PutParameterRequest,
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
);
of_no_cluster!(
    secretsmanager: CreateSecretRequest,
    GetSecretValueRequest,
    BatchGetSecretValueRequest,
    PutSecretValueRequest,
    UpdateSecretRequest,
    DescribeSecretRequest,
    ListSecretsRequest,
    ListSecretVersionIdsRequest,
    UpdateSecretVersionStageRequest,
    GetRandomPasswordRequest,
    DeleteSecretRequest,
    RestoreSecretRequest,
    TagResourceRequest,
    UntagResourceRequest,
    GetResourcePolicyRequest,
);

of_no_cluster!(
    logs: CreateLogGroupRequest,
    DeleteLogGroupRequest,
    DescribeLogGroupsRequest,
    PutRetentionPolicyRequest,
    DeleteRetentionPolicyRequest,
    PutLogGroupDeletionProtectionRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
);

impl InCluster for admin::CreateAccessKeyRequest {}
impl InCluster for admin::UpdateAccessKeyRequest {}
impl InCluster for admin::DeleteAccessKeyRequest {}
impl InCluster for admin::CreateSecurityGroupRequest {}
impl InCluster for admin::ChangeSecurityGroupRequest {}
impl InCluster for admin::DescribeSecurityGroupsRequest {}

impl InCluster for admin::DescribeNamesRequest {
    fn cluster(&self) -> Option<&str> {
        Some(self.cluster.as_str()).filter(|cluster| !cluster.is_empty())
    }
}

impl InCluster for admin::DeleteSecurityGroupRequest {}

impl InCluster for admin::ReadLogsRequest {
    fn cluster(&self) -> Option<&str> {
        Some(&self.cluster)
    }
}

impl InCluster for admin::DescribeLoadRequest {
    fn cluster(&self) -> Option<&str> {
        Some(&self.cluster)
    }
}

impl InCluster for admin::ReadUsageRequest {
    fn cluster(&self) -> Option<&str> {
        Some(&self.cluster)
    }
}

impl InCluster for admin::RollBackServiceRequest {
    fn cluster(&self) -> Option<&str> {
        Some(&self.cluster)
    }
}

impl InCluster for admin::WatchEventsRequest {
    fn cluster(&self) -> Option<&str> {
        Some(&self.cluster)
    }
}

macro_rules! of_scheduler {
    ($($request:ident),+ $(,)?) => {
        $(impl InCluster for scheduler::$request {
            fn cluster(&self) -> Option<&str> {
                Some(&self.cluster)
            }
        })+
    };
}

of_scheduler!(
    ExplainRequest,
    DrainInstancesRequest,
    InterruptInstancesRequest,
    DescribeDrainsRequest,
    RebalanceRequest
);
