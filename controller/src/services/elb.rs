//! The handlers of Classic Load Balancers. They are stored with the other load balancers, in the model's `elbv2`.

use berth_model::elbv2::validate::classic::{self, attribute, instance, listener, network, policy};
use berth_proto::classic::v1 as pb;
use berth_proto::classic::v1::classic_load_balancers_server::ClassicLoadBalancers;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

pub(super) mod definition;
mod permissions;

impl ClassicLoadBalancers for Handlers {
    async fn create_load_balancer(
        &self,
        request: Request<pb::CreateLoadBalancerRequest>,
    ) -> RpcResult<pb::CreateLoadBalancerResponse> {
        self.decide(request, classic::create, |done| {
            Ok(pb::CreateLoadBalancerResponse { dns_name: Some(done.subject) })
        })
        .await
    }

    async fn describe_load_balancers(
        &self,
        request: Request<pb::DescribeLoadBalancersRequest>,
    ) -> RpcResult<pb::DescribeLoadBalancersResponse> {
        let domain = &self.shared().parts.traffic_domain;
        let response = self.read(request, |request, view| {
            let page = classic::describe(request, view, domain)?;
            Ok(pb::DescribeLoadBalancersResponse {
                load_balancer_descriptions: page.items,
                next_marker: page.next_token,
            })
        });
        response.await
    }

    async fn delete_load_balancer(
        &self,
        request: Request<pb::DeleteLoadBalancerRequest>,
    ) -> RpcResult<pb::DeleteLoadBalancerResponse> {
        self.decide(request, classic::delete, |_| Ok(pb::DeleteLoadBalancerResponse {})).await
    }

    async fn create_load_balancer_listeners(
        &self,
        request: Request<pb::CreateLoadBalancerListenersRequest>,
    ) -> RpcResult<pb::CreateLoadBalancerListenersResponse> {
        self.change(request, listener::create, |(), _| Ok(pb::CreateLoadBalancerListenersResponse {})).await
    }

    async fn delete_load_balancer_listeners(
        &self,
        request: Request<pb::DeleteLoadBalancerListenersRequest>,
    ) -> RpcResult<pb::DeleteLoadBalancerListenersResponse> {
        self.change(request, listener::delete, |(), _| Ok(pb::DeleteLoadBalancerListenersResponse {})).await
    }

    async fn set_load_balancer_listener_ssl_certificate(
        &self,
        request: Request<pb::SetLoadBalancerListenerSslCertificateRequest>,
    ) -> RpcResult<pb::SetLoadBalancerListenerSslCertificateResponse> {
        self.change(request, listener::set_certificate, |(), _| {
            Ok(pb::SetLoadBalancerListenerSslCertificateResponse {})
        })
        .await
    }

    async fn configure_health_check(
        &self,
        request: Request<pb::ConfigureHealthCheckRequest>,
    ) -> RpcResult<pb::ConfigureHealthCheckResponse> {
        let response = |check, _: &_| Ok(pb::ConfigureHealthCheckResponse { health_check: Some(check) });
        self.change(request, instance::configure_health_check, response).await
    }

    async fn describe_load_balancer_attributes(
        &self,
        request: Request<pb::DescribeLoadBalancerAttributesRequest>,
    ) -> RpcResult<pb::DescribeLoadBalancerAttributesResponse> {
        let response = self.read(request, |request, view| {
            let attributes = attribute::describe(request.load_balancer_name(), view)?;
            Ok(pb::DescribeLoadBalancerAttributesResponse { load_balancer_attributes: Some(attributes) })
        });
        response.await
    }

    async fn modify_load_balancer_attributes(
        &self,
        request: Request<pb::ModifyLoadBalancerAttributesRequest>,
    ) -> RpcResult<pb::ModifyLoadBalancerAttributesResponse> {
        let load_balancer_name = request.get_ref().load_balancer_name.clone();
        let response = |attributes, _: &_| {
            Ok(pb::ModifyLoadBalancerAttributesResponse {
                load_balancer_name,
                load_balancer_attributes: Some(attributes),
            })
        };
        self.change(request, attribute::modify, response).await
    }

    async fn apply_security_groups_to_load_balancer(
        &self,
        request: Request<pb::ApplySecurityGroupsToLoadBalancerRequest>,
    ) -> RpcResult<pb::ApplySecurityGroupsToLoadBalancerResponse> {
        let apply = |request: &_, view: &_, _: &mut _| network::set_security_groups(request, view);
        self.change(request, apply, |security_groups, _| {
            Ok(pb::ApplySecurityGroupsToLoadBalancerResponse { security_groups })
        })
        .await
    }

    async fn attach_load_balancer_to_subnets(
        &self,
        request: Request<pb::AttachLoadBalancerToSubnetsRequest>,
    ) -> RpcResult<pb::AttachLoadBalancerToSubnetsResponse> {
        let change = |request: &pb::AttachLoadBalancerToSubnetsRequest, view: &_, _: &mut _| {
            network::change_subnets(request.load_balancer_name(), &request.subnets, &[], view)
        };
        self.change(request, change, |subnets, _| Ok(pb::AttachLoadBalancerToSubnetsResponse { subnets }))
            .await
    }

    async fn detach_load_balancer_from_subnets(
        &self,
        request: Request<pb::DetachLoadBalancerFromSubnetsRequest>,
    ) -> RpcResult<pb::DetachLoadBalancerFromSubnetsResponse> {
        let change = |request: &pb::DetachLoadBalancerFromSubnetsRequest, view: &_, _: &mut _| {
            network::change_subnets(request.load_balancer_name(), &[], &request.subnets, view)
        };
        self.change(request, change, |subnets, _| Ok(pb::DetachLoadBalancerFromSubnetsResponse { subnets }))
            .await
    }

    async fn enable_availability_zones_for_load_balancer(
        &self,
        request: Request<pb::EnableAvailabilityZonesForLoadBalancerRequest>,
    ) -> RpcResult<pb::EnableAvailabilityZonesForLoadBalancerResponse> {
        let change =
            |request: &pb::EnableAvailabilityZonesForLoadBalancerRequest, view: &_, admission: &mut _| {
                network::change_zones(
                    request.load_balancer_name(),
                    (&request.availability_zones, &[]),
                    view,
                    admission,
                )
            };
        self.change(request, change, |availability_zones, _| {
            Ok(pb::EnableAvailabilityZonesForLoadBalancerResponse { availability_zones })
        })
        .await
    }

    async fn disable_availability_zones_for_load_balancer(
        &self,
        request: Request<pb::DisableAvailabilityZonesForLoadBalancerRequest>,
    ) -> RpcResult<pb::DisableAvailabilityZonesForLoadBalancerResponse> {
        let change =
            |request: &pb::DisableAvailabilityZonesForLoadBalancerRequest, view: &_, admission: &mut _| {
                network::change_zones(
                    request.load_balancer_name(),
                    (&[], &request.availability_zones),
                    view,
                    admission,
                )
            };
        self.change(request, change, |availability_zones, _| {
            Ok(pb::DisableAvailabilityZonesForLoadBalancerResponse { availability_zones })
        })
        .await
    }

    async fn register_instances_with_load_balancer(
        &self,
        request: Request<pb::RegisterInstancesWithLoadBalancerRequest>,
    ) -> RpcResult<pb::RegisterInstancesWithLoadBalancerResponse> {
        let name = request.get_ref().load_balancer_name().to_owned();
        let change = |request: &pb::RegisterInstancesWithLoadBalancerRequest, view: &_, admission: &mut _| {
            instance::change(&name, (&request.instances, &[]), view, admission)
        };
        let response = self.change(request, change, |(), view| {
            Ok(pb::RegisterInstancesWithLoadBalancerResponse {
                instances: instance::all(classic::find(&name, view)?, view),
            })
        });
        response.await
    }

    async fn deregister_instances_from_load_balancer(
        &self,
        request: Request<pb::DeregisterInstancesFromLoadBalancerRequest>,
    ) -> RpcResult<pb::DeregisterInstancesFromLoadBalancerResponse> {
        let name = request.get_ref().load_balancer_name().to_owned();
        let change =
            |request: &pb::DeregisterInstancesFromLoadBalancerRequest, view: &_, admission: &mut _| {
                instance::change(&name, (&[], &request.instances), view, admission)
            };
        let response = self.change(request, change, |(), view| {
            Ok(pb::DeregisterInstancesFromLoadBalancerResponse {
                instances: instance::all(classic::find(&name, view)?, view),
            })
        });
        response.await
    }

    async fn describe_instance_health(
        &self,
        request: Request<pb::DescribeInstanceHealthRequest>,
    ) -> RpcResult<pb::DescribeInstanceHealthResponse> {
        let reports = self.shared().parts.proxies.reports("").await;
        let response = self.read(request, |request, view| {
            Ok(pb::DescribeInstanceHealthResponse {
                instance_states: instance::health(request, view, &reports)?,
            })
        });
        response.await
    }

    async fn create_lb_cookie_stickiness_policy(
        &self,
        request: Request<pb::CreateLbCookieStickinessPolicyRequest>,
    ) -> RpcResult<pb::CreateLbCookieStickinessPolicyResponse> {
        self.change(request, policy::create_for_lb_cookie, |(), _| {
            Ok(pb::CreateLbCookieStickinessPolicyResponse {})
        })
        .await
    }

    async fn create_app_cookie_stickiness_policy(
        &self,
        request: Request<pb::CreateAppCookieStickinessPolicyRequest>,
    ) -> RpcResult<pb::CreateAppCookieStickinessPolicyResponse> {
        self.change(request, policy::create_for_app_cookie, |(), _| {
            Ok(pb::CreateAppCookieStickinessPolicyResponse {})
        })
        .await
    }

    async fn describe_load_balancer_policies(
        &self,
        request: Request<pb::DescribeLoadBalancerPoliciesRequest>,
    ) -> RpcResult<pb::DescribeLoadBalancerPoliciesResponse> {
        let response = self.read(request, |request, view| {
            Ok(pb::DescribeLoadBalancerPoliciesResponse {
                policy_descriptions: policy::describe(request, view)?,
            })
        });
        response.await
    }

    async fn set_load_balancer_policies_of_listener(
        &self,
        request: Request<pb::SetLoadBalancerPoliciesOfListenerRequest>,
    ) -> RpcResult<pb::SetLoadBalancerPoliciesOfListenerResponse> {
        self.change(request, policy::set, |(), _| Ok(pb::SetLoadBalancerPoliciesOfListenerResponse {})).await
    }

    async fn delete_load_balancer_policy(
        &self,
        request: Request<pb::DeleteLoadBalancerPolicyRequest>,
    ) -> RpcResult<pb::DeleteLoadBalancerPolicyResponse> {
        self.change(request, policy::delete, |(), _| Ok(pb::DeleteLoadBalancerPolicyResponse {})).await
    }

    async fn add_tags(&self, request: Request<pb::AddTagsRequest>) -> RpcResult<pb::AddTagsResponse> {
        let change = |request: &pb::AddTagsRequest, view: &_, _: &mut _| {
            classic::change_tags(&request.load_balancer_names, &request.tags, &[], view)
        };
        self.change(request, change, |(), _| Ok(pb::AddTagsResponse {})).await
    }

    async fn remove_tags(
        &self,
        request: Request<pb::RemoveTagsRequest>,
    ) -> RpcResult<pb::RemoveTagsResponse> {
        let change = |request: &pb::RemoveTagsRequest, view: &_, _: &mut _| {
            classic::change_tags(&request.load_balancer_names, &[], &request.tags, view)
        };
        self.change(request, change, |(), _| Ok(pb::RemoveTagsResponse {})).await
    }

    async fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> RpcResult<pb::DescribeTagsResponse> {
        let response = self.read(request, |request, view| {
            Ok(pb::DescribeTagsResponse {
                tag_descriptions: classic::tags(&request.load_balancer_names, view)?,
            })
        });
        response.await
    }
}
