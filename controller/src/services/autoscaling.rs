//! EC2 Auto Scaling: the handlers of groups, their instances, tags and instance refreshes.

use berth_model::autoscaling::limits::GROUPS;
use berth_model::autoscaling::validate::{describe, group, instance, process, refresh, tag};
use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::groups_server::Groups;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, WriteResult};

mod attachment;
mod configuration;
pub(super) mod definition;
mod permissions;
mod reconcile;
mod render;
mod scaling;
mod worker;

impl Groups for Handlers {
    async fn create_auto_scaling_group(
        &self,
        request: Request<pb::CreateAutoScalingGroupRequest>,
    ) -> RpcResult<pb::CreateAutoScalingGroupResponse> {
        let create = |request: &_, view: &_, admission: &mut _| {
            group::create(request, view, &self.drivers(), admission)
        };
        self.change(request, create, |_, _| Ok(pb::CreateAutoScalingGroupResponse {})).await
    }

    async fn update_auto_scaling_group(
        &self,
        request: Request<pb::UpdateAutoScalingGroupRequest>,
    ) -> RpcResult<pb::UpdateAutoScalingGroupResponse> {
        let update = |request: &_, view: &_, admission: &mut _| {
            group::update(request, view, &self.drivers(), admission)
        };
        self.change(request, update, |_, _| Ok(pb::UpdateAutoScalingGroupResponse {})).await
    }

    async fn delete_auto_scaling_group(
        &self,
        request: Request<pb::DeleteAutoScalingGroupRequest>,
    ) -> RpcResult<pb::DeleteAutoScalingGroupResponse> {
        let delete = |request: &_, view: &_, admission: &mut _| {
            group::delete(request, view, &self.drivers(), admission)
        };
        self.change(request, delete, |_, _| Ok(pb::DeleteAutoScalingGroupResponse {})).await
    }

    async fn describe_auto_scaling_groups(
        &self,
        request: Request<pb::DescribeAutoScalingGroupsRequest>,
    ) -> RpcResult<pb::DescribeAutoScalingGroupsResponse> {
        let response = self.read(request, |request, view| {
            let page = describe::groups(request, view)?;
            let render = |group| {
                let mut message = render::group(group, view);
                if request.include_instances.unwrap_or(true) {
                    message.instances = render::instances(group, view);
                }
                message
            };
            let auto_scaling_groups = page.items.into_iter().map(render).collect();
            Ok(pb::DescribeAutoScalingGroupsResponse { auto_scaling_groups, next_token: page.next_token })
        });
        response.await
    }

    async fn set_desired_capacity(
        &self,
        request: Request<pb::SetDesiredCapacityRequest>,
    ) -> RpcResult<pb::SetDesiredCapacityResponse> {
        self.change(request, group::set_desired, |(), _| Ok(pb::SetDesiredCapacityResponse {})).await
    }

    async fn suspend_processes(
        &self,
        request: Request<pb::SuspendProcessesRequest>,
    ) -> RpcResult<pb::SuspendProcessesResponse> {
        let suspend = |request: &_, view: &_, _: &mut _| process::suspend(request, view);
        self.change(request, suspend, |(), _| Ok(pb::SuspendProcessesResponse {})).await
    }

    async fn resume_processes(
        &self,
        request: Request<pb::ResumeProcessesRequest>,
    ) -> RpcResult<pb::ResumeProcessesResponse> {
        let resume = |request: &_, view: &_, _: &mut _| process::resume(request, view);
        self.change(request, resume, |(), _| Ok(pb::ResumeProcessesResponse {})).await
    }

    async fn enable_metrics_collection(
        &self,
        request: Request<pb::EnableMetricsCollectionRequest>,
    ) -> RpcResult<pb::EnableMetricsCollectionResponse> {
        let enable = |request: &_, view: &_, _: &mut _| process::enable_metrics(request, view);
        self.change(request, enable, |(), _| Ok(pb::EnableMetricsCollectionResponse {})).await
    }

    async fn disable_metrics_collection(
        &self,
        request: Request<pb::DisableMetricsCollectionRequest>,
    ) -> RpcResult<pb::DisableMetricsCollectionResponse> {
        let disable = |request: &_, view: &_, _: &mut _| process::disable_metrics(request, view);
        self.change(request, disable, |(), _| Ok(pb::DisableMetricsCollectionResponse {})).await
    }

    async fn describe_scaling_activities(
        &self,
        request: Request<pb::DescribeScalingActivitiesRequest>,
    ) -> RpcResult<pb::DescribeScalingActivitiesResponse> {
        let response = self.read(request, |request, view| {
            let page = describe::activities(request, view)?;
            let activities =
                page.items.into_iter().map(|(group, it)| render::activity(it, group, view)).collect();
            Ok(pb::DescribeScalingActivitiesResponse { activities, next_token: page.next_token })
        });
        response.await
    }

    async fn describe_account_limits(
        &self,
        request: Request<pb::DescribeAccountLimitsRequest>,
    ) -> RpcResult<pb::DescribeAccountLimitsResponse> {
        let response = self.read(request, |_, view| {
            Ok(pb::DescribeAccountLimitsResponse {
                max_number_of_auto_scaling_groups: render::int(GROUPS),
                max_number_of_launch_configurations: render::int(berth_model::ec2::limits::LAUNCH_TEMPLATES),
                number_of_auto_scaling_groups: render::int(view.asg().groups().count()),
                number_of_launch_configurations: render::int(
                    view.launch_templates().iter().filter(|it| it.configuration.is_some()).count(),
                ),
            })
        });
        response.await
    }

    async fn describe_auto_scaling_instances(
        &self,
        request: Request<pb::DescribeAutoScalingInstancesRequest>,
    ) -> RpcResult<pb::DescribeAutoScalingInstancesResponse> {
        let response = self.read(request, |request, view| {
            let page = describe::instances(request, view)?;
            let auto_scaling_instances =
                page.items.into_iter().map(|it| render::instance_details(it, view)).collect();
            Ok(pb::DescribeAutoScalingInstancesResponse {
                auto_scaling_instances,
                next_token: page.next_token,
            })
        });
        response.await
    }

    async fn set_instance_protection(
        &self,
        request: Request<pb::SetInstanceProtectionRequest>,
    ) -> RpcResult<pb::SetInstanceProtectionResponse> {
        let protect = |request: &_, view: &_, _: &mut _| instance::protect(request, view);
        self.decide(request, protect, |_| Ok(pb::SetInstanceProtectionResponse {})).await
    }

    async fn set_instance_health(
        &self,
        request: Request<pb::SetInstanceHealthRequest>,
    ) -> RpcResult<pb::SetInstanceHealthResponse> {
        self.decide(request, instance::set_health, |_| Ok(pb::SetInstanceHealthResponse {})).await
    }

    async fn terminate_instance_in_auto_scaling_group(
        &self,
        request: Request<pb::TerminateInstanceInAutoScalingGroupRequest>,
    ) -> RpcResult<pb::TerminateInstanceInAutoScalingGroupResponse> {
        let respond = |write_result: WriteResult<_>| {
            render::terminated(&write_result.subject, &write_result.view)
                .ok_or(Error::DeletedConcurrently("the group"))
        };
        self.decide(request, instance::terminate, respond).await
    }

    async fn create_or_update_tags(
        &self,
        request: Request<pb::CreateOrUpdateTagsRequest>,
    ) -> RpcResult<pb::CreateOrUpdateTagsResponse> {
        let create = |request: &_, view: &_, _: &mut _| tag::create(request, view, &self.drivers());
        self.change(request, create, |(), _| Ok(pb::CreateOrUpdateTagsResponse {})).await
    }

    async fn delete_tags(
        &self,
        request: Request<pb::DeleteTagsRequest>,
    ) -> RpcResult<pb::DeleteTagsResponse> {
        let delete = |request: &_, view: &_, _: &mut _| tag::delete(request, view, &self.drivers());
        self.change(request, delete, |(), _| Ok(pb::DeleteTagsResponse {})).await
    }

    async fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> RpcResult<pb::DescribeTagsResponse> {
        let response = self.read(request, |request, view| {
            let page = describe::tags(request, view)?;
            let tags = page.items.into_iter().map(|(group, key, tag)| render::tag(group, key, tag)).collect();
            Ok(pb::DescribeTagsResponse { tags, next_token: page.next_token })
        });
        response.await
    }

    async fn start_instance_refresh(
        &self,
        request: Request<pb::StartInstanceRefreshRequest>,
    ) -> RpcResult<pb::StartInstanceRefreshResponse> {
        let start = |request: &_, view: &_, admission: &mut _| {
            refresh::start(request, view, &self.drivers(), admission)
        };
        self.change(request, start, |id, _| {
            Ok(pb::StartInstanceRefreshResponse { instance_refresh_id: Some(id) })
        })
        .await
    }

    async fn cancel_instance_refresh(
        &self,
        request: Request<pb::CancelInstanceRefreshRequest>,
    ) -> RpcResult<pb::CancelInstanceRefreshResponse> {
        let cancel = |request: &_, view: &_, _: &mut _| refresh::cancel(request, view);
        self.change(request, cancel, |id, _| {
            Ok(pb::CancelInstanceRefreshResponse { instance_refresh_id: Some(id) })
        })
        .await
    }

    async fn describe_instance_refreshes(
        &self,
        request: Request<pb::DescribeInstanceRefreshesRequest>,
    ) -> RpcResult<pb::DescribeInstanceRefreshesResponse> {
        let response = self.read(request, |request, view| {
            let (page, group) = (describe::refreshes(request, view)?, request.auto_scaling_group_name());
            let instance_refreshes =
                page.items.into_iter().map(|it| render::refresh(it, group, view)).collect();
            Ok(pb::DescribeInstanceRefreshesResponse { instance_refreshes, next_token: page.next_token })
        });
        response.await
    }
}
