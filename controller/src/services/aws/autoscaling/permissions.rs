//! The IAM permissions that each EC2 Auto Scaling operation requires.

use berth_proto::asg::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_validation::autoscaling::{configuration, referenced_template};

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

/// Declares the permissions that `CreateAutoScalingGroup` and `UpdateAutoScalingGroup` both require.
macro_rules! define {
    ($request:ident, $needs:ident) => {{
        $needs.optional_key("autoscaling:MinSize", $request.min_size);
        $needs.optional_key("autoscaling:MaxSize", $request.max_size);
        let subnets = $request.vpc_zone_identifier().split(',').map(str::trim);
        $needs.keys("autoscaling:VPCZoneIdentifiers", subnets.filter(|id| !id.is_empty()));
        $needs.on(group($request.auto_scaling_group_name(), $needs.view));
        launch($request.launch_template.as_ref(), $request.mixed_instances_policy.as_ref(), $needs);
        if !$request.launch_configuration_name().is_empty() {
            $needs.key("autoscaling:LaunchConfigurationName", $request.launch_configuration_name());
            $needs.key("berth:host-access", true);
            configuration_keys($request.launch_configuration_name(), $needs);
        }
    }};
}

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("autoscaling");
    operations.any_resource(&[
        "DescribeAccountLimits",
        "DescribeAutoScalingGroups",
        "DescribeAutoScalingInstances",
        "DescribeInstanceRefreshes",
        "DescribeLifecycleHooks",
        "DescribeLoadBalancerTargetGroups",
        "DescribeLoadBalancers",
        "DescribeNotificationConfigurations",
        "DescribeScalingActivities",
        "DescribeTags",
        "DescribeTrafficSources",
        "DescribeWarmPool",
    ]);
    groups(operations);
    instances_and_tags(operations);
    super::configuration::declare(operations);
    super::scaling::declare(operations);
}

/// Returns the IAM resource of the named group. The id in its ARN is `*` if the group does not exist.
pub(super) fn group(name: &str, view: &State) -> Resource {
    match view.asg().group(name) {
        Some(group) => {
            Resource::new(view::arn(group, view)).tags(group.tags.iter().map(|(key, tag)| (key, &tag.value)))
        }
        None => Resource::new(
            view.scope().autoscaling(format_args!("autoScalingGroup:*:autoScalingGroupName/{name}")),
        ),
    }
}

fn groups(operations: &mut Operations) {
    declare!(operations, CreateAutoScalingGroupRequest, |request, needs| {
        needs.add_key("autoscaling:LoadBalancerNames", &request.load_balancer_names);
        needs.add_key("autoscaling:TargetGroupARNs", &request.target_group_arns);
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        define!(request, needs);
    });
    declare!(operations, UpdateAutoScalingGroupRequest, |request, needs| define!(request, needs));
    declare!(operations, DeleteAutoScalingGroupRequest, |request, needs| {
        needs.key("autoscaling:ForceDelete", request.force_delete());
        needs.on(group(request.auto_scaling_group_name(), needs.view));
    });
    declare!(operations, StartInstanceRefreshRequest, |request, needs| {
        needs.on(group(request.auto_scaling_group_name(), needs.view));
        if let Some(desired) = &request.desired_configuration {
            launch(desired.launch_template.as_ref(), desired.mixed_instances_policy.as_ref(), needs);
        }
    });
    declare!(operations, AttachLoadBalancersRequest | DetachLoadBalancersRequest, |request, needs| {
        needs.add_key("autoscaling:LoadBalancerNames", &request.load_balancer_names);
        needs.on(group(request.auto_scaling_group_name(), needs.view));
    });
    declare!(
        operations,
        AttachLoadBalancerTargetGroupsRequest | DetachLoadBalancerTargetGroupsRequest,
        |request, needs| {
            needs.add_key("autoscaling:TargetGroupARNs", &request.target_group_arns);
            needs.on(group(request.auto_scaling_group_name(), needs.view));
        }
    );
    declare!(
        operations,
        SetDesiredCapacityRequest
            | SuspendProcessesRequest
            | ResumeProcessesRequest
            | PutWarmPoolRequest
            | DeleteWarmPoolRequest
            | EnableMetricsCollectionRequest
            | DisableMetricsCollectionRequest
            | CancelInstanceRefreshRequest
            | SetInstanceProtectionRequest,
        |request, needs| needs.on(group(request.auto_scaling_group_name(), needs.view))
    );
}

fn instances_and_tags(operations: &mut Operations) {
    declare!(operations, SetInstanceHealthRequest, |request, needs| {
        needs.on(group_of(request.instance_id(), needs.view));
    });
    declare!(operations, TerminateInstanceInAutoScalingGroupRequest, |request, needs| {
        // Authorising against the named group is enough, because the handler rejects instances that are not in that
        // group.
        needs.on(match &request.auto_scaling_group_name {
            Some(name) => group(name, needs.view),
            None => group_of(request.instance_id(), needs.view),
        });
    });
    declare!(operations, CreateOrUpdateTagsRequest | DeleteTagsRequest, |request, needs| {
        let view = needs.view;
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on_each(&request.tags, |tag| group(tag.resource_id(), view));
    });
}

fn configuration_keys(name: &str, needs: &mut Needs<'_>) {
    let view = needs.view;
    if let Some(version) = configuration::find(name, view).ok().and_then(|template| template.version("")) {
        needs.add_key("autoscaling:ImageId", version.data.image_id.as_ref());
        needs.add_key("autoscaling:InstanceTypes", version.data.instance_type.as_ref());
    }
}

fn group_of(instance: &str, view: &State) -> Resource {
    view.asg().machine(instance).map(|machine| group(&machine.group, view)).unwrap_or_default()
}

/// As on AWS, a caller who sets a group's launch template must be allowed to launch instances from it, with its
/// instance profile.
fn launch(
    template: Option<&pb::LaunchTemplateSpecification>,
    policy: Option<&pb::MixedInstancesPolicy>,
    needs: &mut Needs<'_>,
) {
    let mixed = policy.and_then(|policy| policy.launch_template.as_ref());
    let overrides = mixed.into_iter().flat_map(|mixed| &mixed.overrides);
    let has_requirements = overrides.clone().any(|item| item.instance_requirements.is_some());
    needs.keys("autoscaling:InstanceTypes", overrides.clone().filter_map(|item| item.instance_type.as_ref()));
    let Some(reference) = template.or_else(|| mixed?.launch_template_specification.as_ref()) else { return };
    // Using a launch template counts as host access, because its user data runs as root on the host.
    needs.key("berth:host-access", true);
    needs.key("autoscaling:LaunchTemplateVersionSpecified", reference.version().parse::<u32>().is_ok());
    let view = needs.view;
    let found = referenced_template(reference, view);
    let id = found.map_or("*", |template| template.id.as_str());
    let resource = Resource::new(resources::arn("ec2", format_args!("launch-template/{id}"), view));
    let resource = resource.tags(found.into_iter().flat_map(|template| &template.tags));
    let version = found.and_then(|template| template.version(reference.version()));
    let mut types: Vec<&String> = overrides.filter_map(|item| item.instance_type.as_ref()).collect();
    if let Some(data) = version.map(|version| &version.data) {
        if types.is_empty() && !has_requirements {
            types.extend(&data.instance_type);
        }
        needs.add_key("autoscaling:ImageId", data.image_id.as_ref());
        needs.add_key("ec2:ImageID", data.image_id.as_ref());
    }
    needs.add_key("autoscaling:InstanceTypes", &types);
    needs.add_key("ec2:LaunchTemplate", [&resource.arn]);
    // `ec2:InstanceType` has one value, so each type is a check of its own.
    for index in 0..types.len().max(1) {
        needs.also("ec2:RunInstances", resource.clone().add_key("ec2:InstanceType", types.get(index)));
    }
    let Some(profile) = version.and_then(|version| version.data.iam_instance_profile.as_ref()) else {
        return;
    };
    let deployment = needs.deployment;
    for name in [profile.name(), profile.arn().rsplit('/').next().unwrap_or_default()] {
        if let Some(role) = deployment.instance_profile(name).and_then(|profile| profile.role.as_ref()) {
            needs.pass_role(role, "ec2.amazonaws.com");
        }
    }
}
