//! The service definition of EC2 Auto Scaling.

use berth_proto::asg::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.asg.v1",
    aws: Some(AwsService {
        signing_name: "autoscaling",
        target_prefix: "",
        query_version: "2011-01-01",
        is_strict: true,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::attachments_server::AttachmentsServer,
        pb::groups_server::GroupsServer,
        pb::launch_configurations_server::LaunchConfigurationsServer,
        pb::policies_server::PoliciesServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[super::reconcile::start, super::reconcile::scaling::start],
    jobs: &[background::start::<super::worker::Machines>, background::start::<super::worker::Catalogs>],
};

request_scope! {
    region:
    CreateAutoScalingGroupRequest,
    UpdateAutoScalingGroupRequest,
    DeleteAutoScalingGroupRequest,
    DescribeAutoScalingGroupsRequest,
    SetDesiredCapacityRequest,
    SuspendProcessesRequest,
    ResumeProcessesRequest,
    EnableMetricsCollectionRequest,
    DisableMetricsCollectionRequest,
    DescribeScalingActivitiesRequest,
    DescribeAccountLimitsRequest,
    DescribeAutoScalingInstancesRequest,
    SetInstanceProtectionRequest,
    SetInstanceHealthRequest,
    TerminateInstanceInAutoScalingGroupRequest,
    CreateOrUpdateTagsRequest,
    DeleteTagsRequest,
    DescribeTagsRequest,
    StartInstanceRefreshRequest,
    CancelInstanceRefreshRequest,
    DescribeInstanceRefreshesRequest,
    DescribeLifecycleHooksRequest,
    PutWarmPoolRequest,
    DeleteWarmPoolRequest,
    DescribeWarmPoolRequest,
    DescribeTrafficSourcesRequest,
    DescribeLoadBalancersRequest,
    CreateLaunchConfigurationRequest,
    DescribeLaunchConfigurationsRequest,
    DeleteLaunchConfigurationRequest,
    AttachLoadBalancersRequest,
    DetachLoadBalancersRequest,
    AttachLoadBalancerTargetGroupsRequest,
    DetachLoadBalancerTargetGroupsRequest,
    DescribeLoadBalancerTargetGroupsRequest,
    DescribeNotificationConfigurationsRequest,
}
