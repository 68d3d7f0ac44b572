//! The table of API operations that the CLI uses. Each row gives the request, the response, the client method, and
//! whether a retry is safe.

use std::pin::Pin;

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::access_client::AccessClient;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::audit::v1 as audit;
use berth_proto::audit::v1::audit_client::AuditClient;
use berth_proto::autoscaling::v1 as autoscaling;
use berth_proto::autoscaling::v1::scalable_targets_client::ScalableTargetsClient;
use berth_proto::cloudtrail::v1 as cloudtrail;
use berth_proto::cloudtrail::v1::trails_client::TrailsClient;
use berth_proto::cloudwatch::v1 as cloudwatch;
use berth_proto::cloudwatch::v1::alarms_client::AlarmsClient;
use berth_proto::cloudwatch::v1::metrics_client::MetricsClient;
use berth_proto::discovery::v1 as discovery;
use berth_proto::discovery::v1::namespaces_client::NamespacesClient;
use berth_proto::ec2::v1 as ec2;
use berth_proto::ec2::v1::security_groups_client::SecurityGroupsClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::clusters_client::ClustersClient;
use berth_proto::ecs::v1::container_instances_client::ContainerInstancesClient;
use berth_proto::ecs::v1::express_gateway_services_client::ExpressGatewayServicesClient;
use berth_proto::ecs::v1::service_deployments_client::ServiceDeploymentsClient;
use berth_proto::ecs::v1::services_client::ServicesClient;
use berth_proto::ecs::v1::tags_client::TagsClient;
use berth_proto::ecs::v1::task_definitions_client::TaskDefinitionsClient;
use berth_proto::ecs::v1::tasks_client::TasksClient;
use berth_proto::elb::v2 as elb;
use berth_proto::elb::v2::listeners_client::ListenersClient;
use berth_proto::elb::v2::load_balancers_client::LoadBalancersClient;
use berth_proto::elb::v2::rules_client::RulesClient;
use berth_proto::elb::v2::tags_client::TagsClient as ElbTagsClient;
use berth_proto::elb::v2::target_groups_client::TargetGroupsClient;
use berth_proto::iam::v1 as iam;
use berth_proto::iam::v1::simulations_client::SimulationsClient;
use berth_proto::scheduler::v1 as scheduler;
use berth_proto::scheduler::v1::quotas_client::QuotasClient;
use berth_proto::scheduler::v1::scheduler_client::SchedulerClient;
use berth_proto::secretsmanager::v1 as secretsmanager;
use berth_proto::secretsmanager::v1::secrets_client::SecretsClient;
use berth_proto::ssm::v1 as ssm;
use berth_proto::ssm::v1::parameters_client::ParametersClient;
use berth_proto::volume::v1 as volume;
use berth_proto::volume::v1::volumes_client::VolumesClient;
use tonic::Status;

use super::{MAX_RESPONSE_BYTES, RetrySafety, SignedChannel};
use crate::json::HasDescriptor;

type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send>>;

/// The request of a unary gRPC operation.
pub(crate) trait Operation: HasDescriptor + Clone {
    type Response: HasDescriptor;
    /// Returns whether the request is safe to retry.
    fn retry_safety(&self) -> RetrySafety;
    /// Sends the request once on `channel`.
    fn send(channel: SignedChannel, request: Self) -> ResponseFuture<Self::Response>;
}

/// The request of a server-streaming gRPC operation.
pub(crate) trait StreamOperation: HasDescriptor + Clone {
    /// The type of the streamed response messages.
    type Item: HasDescriptor;
    /// Sends the request on `channel`, and returns the response stream.
    fn open(channel: SignedChannel, request: Self) -> ResponseFuture<tonic::Streaming<Self::Item>>;
}

macro_rules! described {
    ($package:literal, $module:ident: $($message:ident),* $(,)?) => { $(
        impl HasDescriptor for $module::$message {
            const NAME: &'static str = concat!($package, ".", stringify!($message));
        }
    )* };
}

macro_rules! operations {
    ($module:ident, $client:ident: $($request:ident => $response:ident by $method:ident, $repeat:expr;)*) => { $(
        impl Operation for $module::$request {
            type Response = $module::$response;
            fn retry_safety(&self) -> RetrySafety {
                let repeat: fn(&Self) -> RetrySafety = $repeat;
                repeat(self)
            }
            fn send(channel: SignedChannel, request: Self) -> ResponseFuture<Self::Response> {
                Box::pin(async move {
                    let mut client = $client::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                    client.$method(request).await.map(crate::client::warning::report)
                })
            }
        }
    )* };
}

macro_rules! streams {
    ($client:ident: $($request:ty => $item:ty, by $method:ident;)*) => { $(
        impl StreamOperation for $request {
            type Item = $item;
            fn open(channel: SignedChannel, request: Self) -> ResponseFuture<tonic::Streaming<Self::Item>> {
                Box::pin(async move {
                    let mut client = $client::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                    client.$method(request).await.map(crate::client::warning::report)
                })
            }
        }
    )* };
}

mod acm;
mod backup;
mod capacity;
mod cloudformation;
mod conditions;
mod domain;
mod ecr;
mod federation;
mod host;
mod jobs;
mod login;
mod maintenance;
mod monitor;
mod notify;
mod rules;
mod stack_support;

fn safe<R>(_: &R) -> RetrySafety {
    RetrySafety::Safe
}

fn never<R>(_: &R) -> RetrySafety {
    RetrySafety::Unsafe
}

/// Treats `UpdateService` as safe to retry unless it forces a deployment, because a retry would force a second one.
fn unless_forced(request: &ecs::UpdateServiceRequest) -> RetrySafety {
    if request.force_new_deployment() { RetrySafety::Unsafe } else { RetrySafety::Safe }
}

fn unless_dry(request: &scheduler::RebalanceRequest) -> RetrySafety {
    if request.dry_run { RetrySafety::Safe } else { RetrySafety::Unsafe }
}

operations! { ecs, ClustersClient:
    CreateClusterRequest => CreateClusterResponse by create_cluster, safe;
    DescribeClustersRequest => DescribeClustersResponse by describe_clusters, safe;
    ListClustersRequest => ListClustersResponse by list_clusters, safe;
    UpdateClusterRequest => UpdateClusterResponse by update_cluster, safe;
    DeleteClusterRequest => DeleteClusterResponse by delete_cluster, safe;
}

operations! { cloudtrail, TrailsClient: LookupEventsRequest => LookupEventsResponse by lookup_events, safe; }
described! { "berth.cloudtrail.v1", cloudtrail: LookupEventsRequest, LookupEventsResponse }

operations! { audit, AuditClient:
    ListAccessActivityRequest => ListAccessActivityResponse by list_access_activity, safe;
}
described! { "berth.audit.v1", audit: AccessActivity, ListAccessActivityRequest, ListAccessActivityResponse }

operations! { volume, VolumesClient:
    DescribeVolumesRequest => VolumesResponse by describe_volumes, safe;
    DescribeImageVolumesRequest => DescribeImageVolumesResponse by describe_image_volumes, safe;
    AdoptVolumeRequest => AdoptVolumeResponse by adopt_volume, safe;
    DescribeArchiveRequest => ArchiveResponse by describe_archive, safe;
    PutArchivePartRequest => ArchiveResponse by put_archive_part, safe;
    MoveVolumeRequest => VolumesResponse by move_volume, never;
    ReleaseVolumeRequest => VolumesResponse by release_volume, never;
    DeleteVolumeRequest => VolumesResponse by delete_volume, never;
    CancelVolumeOperationRequest => VolumesResponse by cancel_volume_operation, never;
}

streams! { VolumesClient:
    volume::BackupVolumeRequest => volume::ArchiveChunk, by backup_volume;
}

// `RegisterTaskDefinition` is not safe to retry: each call creates a revision.
operations! { ecs, TaskDefinitionsClient:
    RegisterTaskDefinitionRequest => RegisterTaskDefinitionResponse by register_task_definition, never;
    DescribeTaskDefinitionRequest => DescribeTaskDefinitionResponse by describe_task_definition, safe;
    ListTaskDefinitionFamiliesRequest => ListTaskDefinitionFamiliesResponse by list_task_definition_families, safe;
    ListTaskDefinitionsRequest => ListTaskDefinitionsResponse by list_task_definitions, safe;
    DeregisterTaskDefinitionRequest => DeregisterTaskDefinitionResponse by deregister_task_definition, safe;
    DeleteTaskDefinitionsRequest => DeleteTaskDefinitionsResponse by delete_task_definitions, safe;
}

// `RunTask` is safe to retry because this client always sends a client token. `StartTask` has no client token.
operations! { ecs, TasksClient:
    RunTaskRequest => RunTaskResponse by run_task, safe;
    StartTaskRequest => StartTaskResponse by start_task, never;
    StopTaskRequest => StopTaskResponse by stop_task, safe;
    DescribeTasksRequest => DescribeTasksResponse by describe_tasks, safe;
    ListTasksRequest => ListTasksResponse by list_tasks, safe;
}

// `CreateService` is safe to retry because this client always sends a client token.
operations! { ecs, ServicesClient:
    CreateServiceRequest => CreateServiceResponse by create_service, safe;
    DescribeServicesRequest => DescribeServicesResponse by describe_services, safe;
    ListServicesRequest => ListServicesResponse by list_services, safe;
    ListServicesByNamespaceRequest => ListServicesByNamespaceResponse by list_services_by_namespace, safe;
    UpdateServiceRequest => UpdateServiceResponse by update_service, unless_forced;
    DeleteServiceRequest => DeleteServiceResponse by delete_service, safe;
}

// Stopping and continuing a deployment are not safe to retry: if the first call succeeded, the second is rejected.
operations! { ecs, ServiceDeploymentsClient:
    ListServiceDeploymentsRequest => ListServiceDeploymentsResponse by list_service_deployments, safe;
    DescribeServiceDeploymentsRequest => DescribeServiceDeploymentsResponse by describe_service_deployments, safe;
    DescribeServiceRevisionsRequest => DescribeServiceRevisionsResponse by describe_service_revisions, safe;
    StopServiceDeploymentRequest => StopServiceDeploymentResponse by stop_service_deployment, never;
    ContinueServiceDeploymentRequest => ContinueServiceDeploymentResponse by continue_service_deployment, never;
}

// Updating an Express service is idempotent, so it is safe to retry.
operations! { ecs, ExpressGatewayServicesClient:
    CreateExpressGatewayServiceRequest => CreateExpressGatewayServiceResponse by create_express_gateway_service, never;
    DescribeExpressGatewayServiceRequest => DescribeExpressGatewayServiceResponse by describe_express_gateway_service, safe;
    UpdateExpressGatewayServiceRequest => UpdateExpressGatewayServiceResponse by update_express_gateway_service, safe;
}

operations! { ecs, TagsClient:
    TagResourceRequest => TagResourceResponse by tag_resource, safe;
    UntagResourceRequest => UntagResourceResponse by untag_resource, safe;
}

operations! { discovery, NamespacesClient:
    ListNamespacesRequest => ListNamespacesResponse by list_namespaces, safe;
    CreateHttpNamespaceRequest => CreateHttpNamespaceResponse by create_http_namespace, never;
}

operations! { ecs, ContainerInstancesClient:
    DescribeContainerInstancesRequest => DescribeContainerInstancesResponse by describe_container_instances, safe;
    ListContainerInstancesRequest => ListContainerInstancesResponse by list_container_instances, safe;
    UpdateContainerInstancesStateRequest => UpdateContainerInstancesStateResponse
        by update_container_instances_state, safe;
    DeregisterContainerInstanceRequest => DeregisterContainerInstanceResponse by deregister_container_instance, safe;
    PutAttributesRequest => PutAttributesResponse by put_attributes, safe;
    ListAttributesRequest => ListAttributesResponse by list_attributes, safe;
    DeleteAttributesRequest => DeleteAttributesResponse by delete_attributes, safe;
}

operations! { admin, AccessClient:
    DescribeAccessModeRequest => AccessMode by describe_access_mode, safe;
    UpdateAccessModeRequest => AccessMode by update_access_mode, safe;
}

operations! { admin, AdminClient:
    ListControllersRequest => ListControllersResponse by list_controllers, safe;
    RemoveControllerRequest => RemoveControllerResponse by remove_controller, safe;
    ListLostContentRequest => ListLostContentResponse by list_lost_content, safe;
    ResetClusterTimeRequest => ResetClusterTimeResponse by reset_cluster_time, safe;
    ListReconcilersRequest => ListReconcilersResponse by list_reconcilers, safe;
    RollBackServiceRequest => RollBackServiceResponse by roll_back_service, never;
    ReadUsageRequest => ReadUsageResponse by read_usage, safe;
    DescribeLoadRequest => DescribeLoadResponse by describe_load, safe;
    CreateAccessKeyRequest => CreateAccessKeyResponse by create_access_key, never;
    WhoAmIRequest => WhoAmIResponse by who_am_i, safe;
    ListAccessKeysRequest => ListAccessKeysResponse by list_access_keys, safe;
    UpdateAccessKeyRequest => UpdateAccessKeyResponse by update_access_key, safe;
    DeleteAccessKeyRequest => DeleteAccessKeyResponse by delete_access_key, never;
    CreateSecurityGroupRequest => CreateSecurityGroupResponse by create_security_group, never;
    ChangeSecurityGroupRequest => ChangeSecurityGroupResponse by change_security_group, never;
    DescribeSecurityGroupsRequest => DescribeSecurityGroupsResponse by describe_security_groups, safe;
    DeleteSecurityGroupRequest => DeleteSecurityGroupResponse by delete_security_group, never;
    DescribeNamesRequest => DescribeNamesResponse by describe_names, safe;
}

operations! { ec2, SecurityGroupsClient:
    CreateSecurityGroupRequest => CreateSecurityGroupResponse by create_security_group, never;
}
described! { "berth.ec2.v1", ec2: CreateSecurityGroupRequest, CreateSecurityGroupResponse }

operations! { iam, SimulationsClient:
    SimulatePrincipalPolicyRequest => SimulatePolicyResponse by simulate_principal_policy, safe;
}
described! { "berth.iam.v1", iam: SimulatePrincipalPolicyRequest, SimulatePolicyResponse }

// Registering a scalable target and putting a scaling policy are idempotent, so they are safe to retry.
operations! { autoscaling, ScalableTargetsClient:
    RegisterScalableTargetRequest => RegisterScalableTargetResponse by register_scalable_target, safe;
    DeregisterScalableTargetRequest => DeregisterScalableTargetResponse by deregister_scalable_target, never;
    DescribeScalableTargetsRequest => DescribeScalableTargetsResponse by describe_scalable_targets, safe;
    PutScalingPolicyRequest => PutScalingPolicyResponse by put_scaling_policy, safe;
    DeleteScalingPolicyRequest => DeleteScalingPolicyResponse by delete_scaling_policy, never;
    DescribeScalingPoliciesRequest => DescribeScalingPoliciesResponse by describe_scaling_policies, safe;
    DescribeScheduledActionsRequest => DescribeScheduledActionsResponse by describe_scheduled_actions, safe;
    DescribeScalingActivitiesRequest => DescribeScalingActivitiesResponse by describe_scaling_activities, safe;
}

operations! { cloudwatch, MetricsClient:
    ListMetricsRequest => ListMetricsResponse by list_metrics, safe;
    GetMetricDataRequest => GetMetricDataResponse by get_metric_data, safe;
}

operations! { cloudwatch, AlarmsClient:
    PutMetricAlarmRequest => PutMetricAlarmResponse by put_metric_alarm, safe;
    DescribeAlarmsRequest => DescribeAlarmsResponse by describe_alarms, safe;
    DescribeAlarmHistoryRequest => DescribeAlarmHistoryResponse by describe_alarm_history, safe;
    DeleteAlarmsRequest => DeleteAlarmsResponse by delete_alarms, never;
    PutAlarmMuteRuleRequest => PutAlarmMuteRuleResponse by put_alarm_mute_rule, safe;
    DeleteAlarmMuteRuleRequest => DeleteAlarmMuteRuleResponse by delete_alarm_mute_rule, safe;
}

// The ELB create operations are idempotent, so they are safe to retry.
operations! { elb, LoadBalancersClient:
    CreateLoadBalancerRequest => CreateLoadBalancerResponse by create_load_balancer, safe;
    DescribeLoadBalancersRequest => DescribeLoadBalancersResponse by describe_load_balancers, safe;
    DeleteLoadBalancerRequest => DeleteLoadBalancerResponse by delete_load_balancer, safe;
    SetIpAddressTypeRequest => SetIpAddressTypeResponse by set_ip_address_type, safe;
}

operations! { elb, ListenersClient:
    CreateListenerRequest => CreateListenerResponse by create_listener, safe;
    ModifyListenerRequest => ModifyListenerResponse by modify_listener, safe;
    DescribeListenersRequest => DescribeListenersResponse by describe_listeners, safe;
}

operations! { elb, RulesClient:
    DescribeRulesRequest => DescribeRulesResponse by describe_rules, safe;
    ModifyRuleRequest => ModifyRuleResponse by modify_rule, safe;
}

operations! { elb, ElbTagsClient:
    AddTagsRequest => AddTagsResponse by add_tags, safe;
    DescribeTagsRequest => DescribeTagsResponse by describe_tags, safe;
}

operations! { elb, TargetGroupsClient:
    CreateTargetGroupRequest => CreateTargetGroupResponse by create_target_group, safe;
    ModifyTargetGroupRequest => ModifyTargetGroupResponse by modify_target_group, safe;
    DescribeTargetGroupsRequest => DescribeTargetGroupsResponse by describe_target_groups, safe;
    DeleteTargetGroupRequest => DeleteTargetGroupResponse by delete_target_group, safe;
    DescribeTargetGroupAttributesRequest => DescribeTargetGroupAttributesResponse by describe_target_group_attributes, safe;
    ModifyTargetGroupAttributesRequest => ModifyTargetGroupAttributesResponse by modify_target_group_attributes, safe;
    DescribeTargetHealthRequest => DescribeTargetHealthResponse by describe_target_health, safe;
}

operations! { ssm, ParametersClient:
    PutParameterRequest => PutParameterResponse by put_parameter, never;
    GetParameterRequest => GetParameterResponse by get_parameter, safe;
    DescribeParametersRequest => DescribeParametersResponse by describe_parameters, safe;
    DeleteParameterRequest => DeleteParameterResponse by delete_parameter, never;
}

operations! { secretsmanager, SecretsClient:
    CreateSecretRequest => CreateSecretResponse by create_secret, never;
    PutSecretValueRequest => PutSecretValueResponse by put_secret_value, never;
    GetSecretValueRequest => GetSecretValueResponse by get_secret_value, safe;
    DescribeSecretRequest => DescribeSecretResponse by describe_secret, safe;
    ListSecretsRequest => ListSecretsResponse by list_secrets, safe;
    DeleteSecretRequest => DeleteSecretResponse by delete_secret, never;
    RestoreSecretRequest => RestoreSecretResponse by restore_secret, safe;
    GetResourcePolicyRequest => GetResourcePolicyResponse by get_resource_policy, safe;
    PutResourcePolicyRequest => PutResourcePolicyResponse by put_resource_policy, safe;
}

operations! { scheduler, QuotasClient:
    UpdateClusterQuotaRequest => UpdateClusterQuotaResponse by update_cluster_quota, safe;
    DescribeClusterQuotaRequest => DescribeClusterQuotaResponse by describe_cluster_quota, safe;
}

// `Rebalance` is safe to retry only as a dry run, because a second call may move more tasks.
operations! { scheduler, SchedulerClient:
    ExplainRequest => ExplainResponse by explain, safe;
    DrainInstancesRequest => DrainInstancesResponse by drain_instances, safe;
    DescribeDrainsRequest => DescribeDrainsResponse by describe_drains, safe;
    InterruptInstancesRequest => InterruptInstancesResponse by interrupt_instances, safe;
    RebalanceRequest => RebalanceResponse by rebalance, unless_dry;
}

streams! { AdminClient:
    admin::SaveBackupRequest => admin::BackupPart, by save_backup;
    admin::WatchEventsRequest => admin::Event, by watch_events;
    admin::ReadLogsRequest => berth_proto::agent::v1::LogChunk, by read_logs;
}

described! { "berth.ecs.v1", ecs:
    CreateClusterRequest, CreateClusterResponse, DescribeClustersRequest, DescribeClustersResponse,
    ListClustersRequest, ListClustersResponse, UpdateClusterRequest, UpdateClusterResponse, DeleteClusterRequest,
    DeleteClusterResponse, RegisterTaskDefinitionRequest, RegisterTaskDefinitionResponse,
    DescribeTaskDefinitionRequest, DescribeTaskDefinitionResponse, ListTaskDefinitionFamiliesRequest,
    ListTaskDefinitionFamiliesResponse, ListTaskDefinitionsRequest, ListTaskDefinitionsResponse,
    DeregisterTaskDefinitionRequest, DeregisterTaskDefinitionResponse, DeleteTaskDefinitionsRequest,
    DeleteTaskDefinitionsResponse, RunTaskRequest, RunTaskResponse, StartTaskRequest, StartTaskResponse,
    StopTaskRequest, StopTaskResponse, DescribeTasksRequest, DescribeTasksResponse, ListTasksRequest,
    ListTasksResponse, CreateServiceRequest, CreateServiceResponse, DescribeServicesRequest,
    DescribeServicesResponse, ListServicesRequest, ListServicesResponse, UpdateServiceRequest, UpdateServiceResponse,
    DeleteServiceRequest, DeleteServiceResponse, DescribeContainerInstancesRequest,
    DescribeContainerInstancesResponse, ListContainerInstancesRequest, ListContainerInstancesResponse,
    UpdateContainerInstancesStateRequest, UpdateContainerInstancesStateResponse, DeregisterContainerInstanceRequest,
    DeregisterContainerInstanceResponse, PutAttributesRequest, PutAttributesResponse, ListAttributesRequest,
    ListAttributesResponse, DeleteAttributesRequest, DeleteAttributesResponse, ContainerDefinition, TaskOverride,
    ServiceEvent, ListServiceDeploymentsRequest, ListServiceDeploymentsResponse,
    DescribeServiceDeploymentsRequest, DescribeServiceDeploymentsResponse, DescribeServiceRevisionsRequest,
    DescribeServiceRevisionsResponse, StopServiceDeploymentRequest, StopServiceDeploymentResponse,
    ContinueServiceDeploymentRequest, ContinueServiceDeploymentResponse, Service, ServiceRevision, TagResourceRequest, TagResourceResponse,
    UntagResourceRequest, UntagResourceResponse, ListServicesByNamespaceRequest, ListServicesByNamespaceResponse,
    CreateExpressGatewayServiceRequest, CreateExpressGatewayServiceResponse, DescribeExpressGatewayServiceRequest,
    DescribeExpressGatewayServiceResponse, UpdateExpressGatewayServiceRequest, UpdateExpressGatewayServiceResponse,
}

described! { "berth.discovery.v1", discovery:
    ListNamespacesRequest, ListNamespacesResponse, CreateHttpNamespaceRequest, CreateHttpNamespaceResponse,
}

described! { "berth.scheduler.v1", scheduler:
    ExplainRequest, ExplainResponse, DrainInstancesRequest, DrainInstancesResponse, DescribeDrainsRequest,
    DescribeDrainsResponse, InterruptInstancesRequest, InterruptInstancesResponse, RebalanceRequest, RebalanceResponse,
    UpdateClusterQuotaRequest, UpdateClusterQuotaResponse, DescribeClusterQuotaRequest, DescribeClusterQuotaResponse,
}

described! { "berth.autoscaling.v1", autoscaling:
    DeleteScalingPolicyRequest, DeleteScalingPolicyResponse,
    RegisterScalableTargetRequest, RegisterScalableTargetResponse, DeregisterScalableTargetRequest,
    DeregisterScalableTargetResponse, DescribeScalableTargetsRequest, DescribeScalableTargetsResponse,
    PutScalingPolicyRequest, PutScalingPolicyResponse, DescribeScalingPoliciesRequest, DescribeScalingPoliciesResponse,
    DescribeScheduledActionsRequest, DescribeScheduledActionsResponse, DescribeScalingActivitiesRequest,
    DescribeScalingActivitiesResponse,
}

described! { "berth.cloudwatch.v1", cloudwatch:
    ListMetricsRequest, ListMetricsResponse, GetMetricDataRequest, GetMetricDataResponse, PutMetricAlarmRequest,
    PutMetricAlarmResponse, DescribeAlarmsRequest, DescribeAlarmsResponse, DescribeAlarmHistoryRequest,
    DescribeAlarmHistoryResponse, DeleteAlarmsRequest, DeleteAlarmsResponse,
    PutAlarmMuteRuleRequest, PutAlarmMuteRuleResponse, DeleteAlarmMuteRuleRequest, DeleteAlarmMuteRuleResponse,
}

described! { "berth.elb.v2", elb:
    AddTagsRequest, AddTagsResponse, DescribeTagsRequest, DescribeTagsResponse, ModifyListenerRequest, ModifyListenerResponse,
    ModifyRuleRequest, ModifyRuleResponse, ModifyTargetGroupRequest, ModifyTargetGroupResponse,
    CreateLoadBalancerRequest, CreateLoadBalancerResponse, SetIpAddressTypeRequest, SetIpAddressTypeResponse, DescribeLoadBalancersRequest,
    DescribeLoadBalancersResponse, DeleteLoadBalancerRequest, DeleteLoadBalancerResponse, CreateListenerRequest,
    CreateListenerResponse, DescribeListenersRequest, DescribeListenersResponse, DescribeRulesRequest,
    DescribeRulesResponse, CreateTargetGroupRequest, CreateTargetGroupResponse, DescribeTargetGroupsRequest,
    DescribeTargetGroupAttributesRequest, DescribeTargetGroupAttributesResponse, ModifyTargetGroupAttributesRequest,
    ModifyTargetGroupAttributesResponse, DescribeTargetGroupsResponse, DeleteTargetGroupRequest, DeleteTargetGroupResponse, DescribeTargetHealthRequest,
    DescribeTargetHealthResponse,
}

described! { "berth.volume.v1", volume:
    DescribeVolumesRequest, MoveVolumeRequest, ReleaseVolumeRequest, DeleteVolumeRequest, CancelVolumeOperationRequest,
    BackupVolumeRequest, ArchiveChunk, VolumesResponse, AdoptVolumeRequest, AdoptVolumeResponse,
    DescribeImageVolumesRequest, DescribeImageVolumesResponse,
    DescribeArchiveRequest, PutArchivePartRequest, ArchiveResponse,
}

described! { "berth.ssm.v1", ssm:
    PutParameterRequest, PutParameterResponse, GetParameterRequest, GetParameterResponse, DescribeParametersRequest,
    DescribeParametersResponse, DeleteParameterRequest, DeleteParameterResponse,
}

described! { "berth.secretsmanager.v1", secretsmanager:
    CreateSecretRequest, CreateSecretResponse, PutSecretValueRequest, PutSecretValueResponse, GetSecretValueRequest,
    GetSecretValueResponse, ListSecretsRequest, ListSecretsResponse, DeleteSecretRequest, DeleteSecretResponse,
    RestoreSecretRequest, RestoreSecretResponse, DescribeSecretRequest, DescribeSecretResponse,
    GetResourcePolicyRequest, GetResourcePolicyResponse, PutResourcePolicyRequest, PutResourcePolicyResponse,
}

described! { "berth.admin.v1", admin:
    DescribeAccessModeRequest, UpdateAccessModeRequest, AccessMode,
    DescribeNamesRequest, DescribeNamesResponse, DescribeLoadRequest, DescribeLoadResponse,
    ListControllersRequest, ListControllersResponse, RemoveControllerRequest, RemoveControllerResponse,
    ListLostContentRequest, ListLostContentResponse, ResetClusterTimeRequest, ResetClusterTimeResponse,
    ListReconcilersRequest, ListReconcilersResponse, RollBackServiceRequest, RollBackServiceResponse,
    WatchEventsRequest, Event, ReadLogsRequest, ReadUsageRequest, ReadUsageResponse, SaveBackupRequest, BackupPart,
    WhoAmIRequest, WhoAmIResponse,
    CreateAccessKeyRequest, CreateAccessKeyResponse, ListAccessKeysRequest, ListAccessKeysResponse,
    UpdateAccessKeyRequest, UpdateAccessKeyResponse, DeleteAccessKeyRequest, DeleteAccessKeyResponse,
    CreateSecurityGroupRequest, CreateSecurityGroupResponse, ChangeSecurityGroupRequest, ChangeSecurityGroupResponse,
    DescribeSecurityGroupsRequest, DescribeSecurityGroupsResponse, DeleteSecurityGroupRequest,
    DeleteSecurityGroupResponse, SecurityGroup,
}

impl HasDescriptor for berth_proto::agent::v1::LogChunk {
    const NAME: &'static str = "berth.agent.v1.LogChunk";
}
