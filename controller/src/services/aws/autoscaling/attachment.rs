//! The handlers for lifecycle hooks, warm pools, load balancers and notifications of Auto Scaling groups. None of
//! these has an effect in Berth, but Terraform reads them.

use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::attachments_server::Attachments;
use berth_validation::autoscaling::balancer::{self, List};
use berth_validation::autoscaling::{bounds, find, warm_pool};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Attachments for Handlers {
    fn describe_lifecycle_hooks(
        &self,
        request: Request<pb::DescribeLifecycleHooksRequest>,
    ) -> Reply<'_, pb::DescribeLifecycleHooksResponse> {
        self.read(request, |request, view| {
            find(request.auto_scaling_group_name(), view)?;
            Ok(pb::DescribeLifecycleHooksResponse::default())
        })
    }

    fn put_warm_pool(&self, request: Request<pb::PutWarmPoolRequest>) -> Reply<'_, pb::PutWarmPoolResponse> {
        self.change(
            request,
            |request, view, _| warm_pool::put(request, view),
            |(), _| Ok(pb::PutWarmPoolResponse {}),
        )
    }

    fn delete_warm_pool(
        &self,
        request: Request<pb::DeleteWarmPoolRequest>,
    ) -> Reply<'_, pb::DeleteWarmPoolResponse> {
        self.change(
            request,
            |request, view, _| warm_pool::delete(request, view),
            |(), _| Ok(pb::DeleteWarmPoolResponse {}),
        )
    }

    fn describe_warm_pool(
        &self,
        request: Request<pb::DescribeWarmPoolRequest>,
    ) -> Reply<'_, pb::DescribeWarmPoolResponse> {
        self.read(request, |request, view| {
            bounds(request.next_token.as_deref(), request.max_records)?;
            let pool = &find(request.auto_scaling_group_name(), view)?.spec.warm_pool_configuration;
            Ok(pb::DescribeWarmPoolResponse { instances: Vec::new(), warm_pool_configuration: pool.clone() })
        })
    }

    fn describe_traffic_sources(
        &self,
        request: Request<pb::DescribeTrafficSourcesRequest>,
    ) -> Reply<'_, pb::DescribeTrafficSourcesResponse> {
        self.read(request, |request, view| {
            bounds(request.next_token.as_deref(), request.max_records)?;
            find(request.auto_scaling_group_name(), view)?;
            Ok(pb::DescribeTrafficSourcesResponse::default())
        })
    }

    fn describe_load_balancers(
        &self,
        request: Request<pb::DescribeLoadBalancersRequest>,
    ) -> Reply<'_, pb::DescribeLoadBalancersResponse> {
        self.read(request, |request, view| {
            bounds(request.next_token.as_deref(), request.max_records)?;
            let names = &find(request.auto_scaling_group_name(), view)?.spec.load_balancer_names;
            let shown = |name: &String| pb::LoadBalancerState {
                load_balancer_name: Some(name.clone()),
                state: Some("Added".to_owned()),
            };
            Ok(pb::DescribeLoadBalancersResponse { load_balancers: names.iter().map(shown).collect() })
        })
    }

    fn describe_load_balancer_target_groups(
        &self,
        request: Request<pb::DescribeLoadBalancerTargetGroupsRequest>,
    ) -> Reply<'_, pb::DescribeLoadBalancerTargetGroupsResponse> {
        self.read(request, |request, view| {
            bounds(request.next_token.as_deref(), request.max_records)?;
            let arns = &find(request.auto_scaling_group_name(), view)?.spec.target_group_arns;
            let shown = |arn: &String| pb::LoadBalancerTargetGroupState {
                load_balancer_target_group_arn: Some(arn.clone()),
                state: Some("Added".to_owned()),
            };
            Ok(pb::DescribeLoadBalancerTargetGroupsResponse {
                load_balancer_target_groups: arns.iter().map(shown).collect(),
            })
        })
    }

    fn attach_load_balancers(
        &self,
        request: Request<pb::AttachLoadBalancersRequest>,
    ) -> Reply<'_, pb::AttachLoadBalancersResponse> {
        self.change(
            request,
            |request, view, _| {
                balancer::change(
                    request.auto_scaling_group_name(),
                    List::Classic,
                    (&request.load_balancer_names, &[]),
                    view,
                )
            },
            |(), _| Ok(pb::AttachLoadBalancersResponse {}),
        )
    }

    fn detach_load_balancers(
        &self,
        request: Request<pb::DetachLoadBalancersRequest>,
    ) -> Reply<'_, pb::DetachLoadBalancersResponse> {
        self.change(
            request,
            |request, view, _| {
                balancer::change(
                    request.auto_scaling_group_name(),
                    List::Classic,
                    (&[], &request.load_balancer_names),
                    view,
                )
            },
            |(), _| Ok(pb::DetachLoadBalancersResponse {}),
        )
    }

    fn attach_load_balancer_target_groups(
        &self,
        request: Request<pb::AttachLoadBalancerTargetGroupsRequest>,
    ) -> Reply<'_, pb::AttachLoadBalancerTargetGroupsResponse> {
        self.change(
            request,
            |request, view, _| {
                balancer::change(
                    request.auto_scaling_group_name(),
                    List::TargetGroups,
                    (&request.target_group_arns, &[]),
                    view,
                )
            },
            |(), _| Ok(pb::AttachLoadBalancerTargetGroupsResponse {}),
        )
    }

    fn detach_load_balancer_target_groups(
        &self,
        request: Request<pb::DetachLoadBalancerTargetGroupsRequest>,
    ) -> Reply<'_, pb::DetachLoadBalancerTargetGroupsResponse> {
        self.change(
            request,
            |request, view, _| {
                balancer::change(
                    request.auto_scaling_group_name(),
                    List::TargetGroups,
                    (&[], &request.target_group_arns),
                    view,
                )
            },
            |(), _| Ok(pb::DetachLoadBalancerTargetGroupsResponse {}),
        )
    }

    fn describe_notification_configurations(
        &self,
        request: Request<pb::DescribeNotificationConfigurationsRequest>,
    ) -> Reply<'_, pb::DescribeNotificationConfigurationsResponse> {
        self.read(request, |request, view| {
            bounds(request.next_token.as_deref(), request.max_records)?;
            request.auto_scaling_group_names.iter().try_for_each(|name| find(name, view).map(drop))?;
            Ok(pb::DescribeNotificationConfigurationsResponse::default())
        })
    }
}
