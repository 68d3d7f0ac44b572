//! The operations of Auto Scaling groups, launch templates and capacity providers.

use berth_proto::asg::v1 as asg;
use berth_proto::asg::v1::groups_client::GroupsClient;
use berth_proto::capacity::v1 as capacity;
use berth_proto::capacity::v1::capacity_client::CapacityClient;
use berth_proto::ec2::v1 as ec2;
use berth_proto::ec2::v1::launch_templates_client::LaunchTemplatesClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::capacity_providers_client::CapacityProvidersClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { capacity, CapacityClient:
    DescribeMachineDriversRequest => DescribeMachineDriversResponse by describe_machine_drivers, safe;
    ListCapacityGroupsRequest => ListCapacityGroupsResponse by list_capacity_groups, safe;
    DescribeCapacityGroupRequest => DescribeCapacityGroupResponse by describe_capacity_group, safe;
}
described! { "berth.capacity.v1", capacity:
    DescribeMachineDriversRequest, DescribeMachineDriversResponse, ListCapacityGroupsRequest,
    ListCapacityGroupsResponse, DescribeCapacityGroupRequest, DescribeCapacityGroupResponse,
}

operations! { asg, GroupsClient:
    CreateAutoScalingGroupRequest => CreateAutoScalingGroupResponse by create_auto_scaling_group, never;
    UpdateAutoScalingGroupRequest => UpdateAutoScalingGroupResponse by update_auto_scaling_group, safe;
    DeleteAutoScalingGroupRequest => DeleteAutoScalingGroupResponse by delete_auto_scaling_group, never;
    CreateOrUpdateTagsRequest => CreateOrUpdateTagsResponse by create_or_update_tags, safe;
    StartInstanceRefreshRequest => StartInstanceRefreshResponse by start_instance_refresh, never;
    CancelInstanceRefreshRequest => CancelInstanceRefreshResponse by cancel_instance_refresh, never;
}
described! { "berth.asg.v1", asg:
    CreateAutoScalingGroupRequest, CreateAutoScalingGroupResponse, UpdateAutoScalingGroupRequest,
    UpdateAutoScalingGroupResponse, DeleteAutoScalingGroupRequest, DeleteAutoScalingGroupResponse,
    CreateOrUpdateTagsRequest, CreateOrUpdateTagsResponse, StartInstanceRefreshRequest,
    StartInstanceRefreshResponse, CancelInstanceRefreshRequest, CancelInstanceRefreshResponse,
}

// Creating a launch template is safe to retry because this client always sends a client token.
operations! { ec2, LaunchTemplatesClient:
    CreateLaunchTemplateRequest => CreateLaunchTemplateResponse by create_launch_template, safe;
    CreateLaunchTemplateVersionRequest => CreateLaunchTemplateVersionResponse by create_launch_template_version, safe;
    DescribeLaunchTemplatesRequest => DescribeLaunchTemplatesResponse by describe_launch_templates, safe;
    DeleteLaunchTemplateRequest => DeleteLaunchTemplateResponse by delete_launch_template, never;
}
described! { "berth.ec2.v1", ec2:
    CreateLaunchTemplateRequest, CreateLaunchTemplateResponse, CreateLaunchTemplateVersionRequest,
    CreateLaunchTemplateVersionResponse, DescribeLaunchTemplatesRequest, DescribeLaunchTemplatesResponse,
    DeleteLaunchTemplateRequest, DeleteLaunchTemplateResponse,
}

operations! { ecs, CapacityProvidersClient:
    CreateCapacityProviderRequest => CreateCapacityProviderResponse by create_capacity_provider, never;
    UpdateCapacityProviderRequest => UpdateCapacityProviderResponse by update_capacity_provider, safe;
    DeleteCapacityProviderRequest => DeleteCapacityProviderResponse by delete_capacity_provider, never;
    PutClusterCapacityProvidersRequest => PutClusterCapacityProvidersResponse by put_cluster_capacity_providers, safe;
}
described! { "berth.ecs.v1", ecs:
    CreateCapacityProviderRequest, CreateCapacityProviderResponse, UpdateCapacityProviderRequest,
    UpdateCapacityProviderResponse, DeleteCapacityProviderRequest, DeleteCapacityProviderResponse,
    PutClusterCapacityProvidersRequest, PutClusterCapacityProvidersResponse,
}
