//! EC2 Auto Scaling: the handlers of groups, their instances, tags and instance refreshes.

use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::groups_server::Groups;
use berth_types::autoscaling::limits::GROUPS;
use berth_validation::autoscaling::{describe, group, instance, process, refresh, tag};
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, WriteResult};

mod attachment;
mod configuration;
pub(crate) mod definition;
mod permissions;
mod reconcile;
mod render;
mod scaling;
mod worker;

impl Groups for Handlers {
    fn create_auto_scaling_group(
        &self,
        request: Request<pb::CreateAutoScalingGroupRequest>,
    ) -> Reply<'_, pb::CreateAutoScalingGroupResponse> {
        let create = |request: &_, view: &_, admission: &mut _| {
            group::create(request, view, &self.drivers(), admission)
        };
        self.change(request, create, |_, _| Ok(pb::CreateAutoScalingGroupResponse {}))
    }

    fn update_auto_scaling_group(
        &self,
        request: Request<pb::UpdateAutoScalingGroupRequest>,
    ) -> Reply<'_, pb::UpdateAutoScalingGroupResponse> {
        let update = |request: &_, view: &_, admission: &mut _| {
            group::update(request, view, &self.drivers(), admission)
        };
        self.change(request, update, |_, _| Ok(pb::UpdateAutoScalingGroupResponse {}))
    }

    fn delete_auto_scaling_group(
        &self,
        request: Request<pb::DeleteAutoScalingGroupRequest>,
    ) -> Reply<'_, pb::DeleteAutoScalingGroupResponse> {
        let delete = |request: &_, view: &_, admission: &mut _| {
            group::delete(request, view, &self.drivers(), admission)
        };
        self.change(request, delete, |_, _| Ok(pb::DeleteAutoScalingGroupResponse {}))
    }

    fn describe_auto_scaling_groups(
        &self,
        request: Request<pb::DescribeAutoScalingGroupsRequest>,
    ) -> Reply<'_, pb::DescribeAutoScalingGroupsResponse> {
        self.read(request, |request, view| {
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
        })
    }

    fn set_desired_capacity(
        &self,
        request: Request<pb::SetDesiredCapacityRequest>,
    ) -> Reply<'_, pb::SetDesiredCapacityResponse> {
        self.change(request, group::set_desired, |(), _| Ok(pb::SetDesiredCapacityResponse {}))
    }

    fn suspend_processes(
        &self,
        request: Request<pb::SuspendProcessesRequest>,
    ) -> Reply<'_, pb::SuspendProcessesResponse> {
        let suspend = |request: &_, view: &_, _: &mut _| process::suspend(request, view);
        self.change(request, suspend, |(), _| Ok(pb::SuspendProcessesResponse {}))
    }

    fn resume_processes(
        &self,
        request: Request<pb::ResumeProcessesRequest>,
    ) -> Reply<'_, pb::ResumeProcessesResponse> {
        let resume = |request: &_, view: &_, _: &mut _| process::resume(request, view);
        self.change(request, resume, |(), _| Ok(pb::ResumeProcessesResponse {}))
    }

    fn enable_metrics_collection(
        &self,
        request: Request<pb::EnableMetricsCollectionRequest>,
    ) -> Reply<'_, pb::EnableMetricsCollectionResponse> {
        let enable = |request: &_, view: &_, _: &mut _| process::enable_metrics(request, view);
        self.change(request, enable, |(), _| Ok(pb::EnableMetricsCollectionResponse {}))
    }

    fn disable_metrics_collection(
        &self,
        request: Request<pb::DisableMetricsCollectionRequest>,
    ) -> Reply<'_, pb::DisableMetricsCollectionResponse> {
        let disable = |request: &_, view: &_, _: &mut _| process::disable_metrics(request, view);
        self.change(request, disable, |(), _| Ok(pb::DisableMetricsCollectionResponse {}))
    }

    fn describe_scaling_activities(
        &self,
        request: Request<pb::DescribeScalingActivitiesRequest>,
    ) -> Reply<'_, pb::DescribeScalingActivitiesResponse> {
        self.read(request, |request, view| {
            let page = describe::activities(request, view)?;
            let activities =
                page.items.into_iter().map(|(group, it)| render::activity(it, group, view)).collect();
            Ok(pb::DescribeScalingActivitiesResponse { activities, next_token: page.next_token })
        })
    }

    fn describe_account_limits(
        &self,
        request: Request<pb::DescribeAccountLimitsRequest>,
    ) -> Reply<'_, pb::DescribeAccountLimitsResponse> {
        self.read(request, |_, view| {
            Ok(pb::DescribeAccountLimitsResponse {
                max_number_of_auto_scaling_groups: render::int(GROUPS),
                max_number_of_launch_configurations: render::int(berth_types::ec2::limits::LAUNCH_TEMPLATES),
                number_of_auto_scaling_groups: render::int(view.asg().groups().count()),
                number_of_launch_configurations: render::int(
                    view.launch_templates().iter().filter(|it| it.configuration.is_some()).count(),
                ),
            })
        })
    }

    fn describe_auto_scaling_instances(
        &self,
        request: Request<pb::DescribeAutoScalingInstancesRequest>,
    ) -> Reply<'_, pb::DescribeAutoScalingInstancesResponse> {
        self.read(request, |request, view| {
            let page = describe::instances(request, view)?;
            let auto_scaling_instances =
                page.items.into_iter().map(|it| render::instance_details(it, view)).collect();
            Ok(pb::DescribeAutoScalingInstancesResponse {
                auto_scaling_instances,
                next_token: page.next_token,
            })
        })
    }

    fn set_instance_protection(
        &self,
        request: Request<pb::SetInstanceProtectionRequest>,
    ) -> Reply<'_, pb::SetInstanceProtectionResponse> {
        let protect = |request: &_, view: &_, _: &mut _| instance::protect(request, view);
        self.decide(request, protect, |_| Ok(pb::SetInstanceProtectionResponse {}))
    }

    fn set_instance_health(
        &self,
        request: Request<pb::SetInstanceHealthRequest>,
    ) -> Reply<'_, pb::SetInstanceHealthResponse> {
        self.decide(request, instance::set_health, |_| Ok(pb::SetInstanceHealthResponse {}))
    }

    fn terminate_instance_in_auto_scaling_group(
        &self,
        request: Request<pb::TerminateInstanceInAutoScalingGroupRequest>,
    ) -> Reply<'_, pb::TerminateInstanceInAutoScalingGroupResponse> {
        let respond = |write_result: WriteResult<_>| {
            render::terminated(&write_result.subject, &write_result.view)
                .ok_or(Error::DeletedConcurrently("the group"))
        };
        self.decide(request, instance::terminate, respond)
    }

    fn create_or_update_tags(
        &self,
        request: Request<pb::CreateOrUpdateTagsRequest>,
    ) -> Reply<'_, pb::CreateOrUpdateTagsResponse> {
        let create = |request: &_, view: &_, _: &mut _| tag::create(request, view, &self.drivers());
        self.change(request, create, |(), _| Ok(pb::CreateOrUpdateTagsResponse {}))
    }

    fn delete_tags(&self, request: Request<pb::DeleteTagsRequest>) -> Reply<'_, pb::DeleteTagsResponse> {
        let delete = |request: &_, view: &_, _: &mut _| tag::delete(request, view, &self.drivers());
        self.change(request, delete, |(), _| Ok(pb::DeleteTagsResponse {}))
    }

    fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> Reply<'_, pb::DescribeTagsResponse> {
        self.read(request, |request, view| {
            let page = describe::tags(request, view)?;
            let tags = page.items.into_iter().map(|(group, key, tag)| render::tag(group, key, tag)).collect();
            Ok(pb::DescribeTagsResponse { tags, next_token: page.next_token })
        })
    }

    fn start_instance_refresh(
        &self,
        request: Request<pb::StartInstanceRefreshRequest>,
    ) -> Reply<'_, pb::StartInstanceRefreshResponse> {
        let start = |request: &_, view: &_, admission: &mut _| {
            refresh::start(request, view, &self.drivers(), admission)
        };
        self.change(request, start, |id, _| {
            Ok(pb::StartInstanceRefreshResponse { instance_refresh_id: Some(id) })
        })
    }

    fn cancel_instance_refresh(
        &self,
        request: Request<pb::CancelInstanceRefreshRequest>,
    ) -> Reply<'_, pb::CancelInstanceRefreshResponse> {
        let cancel = |request: &_, view: &_, _: &mut _| refresh::cancel(request, view);
        self.change(request, cancel, |id, _| {
            Ok(pb::CancelInstanceRefreshResponse { instance_refresh_id: Some(id) })
        })
    }

    fn describe_instance_refreshes(
        &self,
        request: Request<pb::DescribeInstanceRefreshesRequest>,
    ) -> Reply<'_, pb::DescribeInstanceRefreshesResponse> {
        self.read(request, |request, view| {
            let (page, group) = (describe::refreshes(request, view)?, request.auto_scaling_group_name());
            let instance_refreshes =
                page.items.into_iter().map(|it| render::refresh(it, group, view)).collect();
            Ok(pb::DescribeInstanceRefreshesResponse { instance_refreshes, next_token: page.next_token })
        })
    }
}
