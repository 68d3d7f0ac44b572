//! The handlers of Classic Load Balancers. They are stored with the other load balancers, in the model's `elbv2`.

use berth_proto::classic::v1 as pb;
use berth_proto::classic::v1::classic_load_balancers_server::ClassicLoadBalancers;
use berth_validation::elbv2::classic::{self, attribute, instance, listener, network, policy};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply, RpcResult};

pub(crate) mod definition;
mod permissions;

impl ClassicLoadBalancers for Handlers {
    fn create_load_balancer(
        &self,
        request: Request<pb::CreateLoadBalancerRequest>,
    ) -> Reply<'_, pb::CreateLoadBalancerResponse> {
        self.decide(request, classic::create, |done| {
            Ok(pb::CreateLoadBalancerResponse { dns_name: Some(done.subject) })
        })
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

    fn delete_load_balancer(
        &self,
        request: Request<pb::DeleteLoadBalancerRequest>,
    ) -> Reply<'_, pb::DeleteLoadBalancerResponse> {
        self.decide(request, classic::delete, |_| Ok(pb::DeleteLoadBalancerResponse {}))
    }

    fn create_load_balancer_listeners(
        &self,
        request: Request<pb::CreateLoadBalancerListenersRequest>,
    ) -> Reply<'_, pb::CreateLoadBalancerListenersResponse> {
        self.change(request, listener::create, |(), _| Ok(pb::CreateLoadBalancerListenersResponse {}))
    }

    fn delete_load_balancer_listeners(
        &self,
        request: Request<pb::DeleteLoadBalancerListenersRequest>,
    ) -> Reply<'_, pb::DeleteLoadBalancerListenersResponse> {
        self.change(request, listener::delete, |(), _| Ok(pb::DeleteLoadBalancerListenersResponse {}))
    }

    fn set_load_balancer_listener_ssl_certificate(
        &self,
        request: Request<pb::SetLoadBalancerListenerSslCertificateRequest>,
    ) -> Reply<'_, pb::SetLoadBalancerListenerSslCertificateResponse> {
        self.change(request, listener::set_certificate, |(), _| {
            Ok(pb::SetLoadBalancerListenerSslCertificateResponse {})
        })
    }

    fn configure_health_check(
        &self,
        request: Request<pb::ConfigureHealthCheckRequest>,
    ) -> Reply<'_, pb::ConfigureHealthCheckResponse> {
        let response = |check, _: &_| Ok(pb::ConfigureHealthCheckResponse { health_check: Some(check) });
        self.change(request, instance::configure_health_check, response)
    }

    fn describe_load_balancer_attributes(
        &self,
        request: Request<pb::DescribeLoadBalancerAttributesRequest>,
    ) -> Reply<'_, pb::DescribeLoadBalancerAttributesResponse> {
        self.read(request, |request, view| {
            let attributes = attribute::describe(request.load_balancer_name(), view)?;
            Ok(pb::DescribeLoadBalancerAttributesResponse { load_balancer_attributes: Some(attributes) })
        })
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

    fn apply_security_groups_to_load_balancer(
        &self,
        request: Request<pb::ApplySecurityGroupsToLoadBalancerRequest>,
    ) -> Reply<'_, pb::ApplySecurityGroupsToLoadBalancerResponse> {
        let apply = |request: &_, view: &_, _: &mut _| network::set_security_groups(request, view);
        self.change(request, apply, |security_groups, _| {
            Ok(pb::ApplySecurityGroupsToLoadBalancerResponse { security_groups })
        })
    }

    fn attach_load_balancer_to_subnets(
        &self,
        request: Request<pb::AttachLoadBalancerToSubnetsRequest>,
    ) -> Reply<'_, pb::AttachLoadBalancerToSubnetsResponse> {
        let change = |request: &pb::AttachLoadBalancerToSubnetsRequest, view: &_, _: &mut _| {
            network::change_subnets(request.load_balancer_name(), &request.subnets, &[], view)
        };
        self.change(request, change, |subnets, _| Ok(pb::AttachLoadBalancerToSubnetsResponse { subnets }))
    }

    fn detach_load_balancer_from_subnets(
        &self,
        request: Request<pb::DetachLoadBalancerFromSubnetsRequest>,
    ) -> Reply<'_, pb::DetachLoadBalancerFromSubnetsResponse> {
        let change = |request: &pb::DetachLoadBalancerFromSubnetsRequest, view: &_, _: &mut _| {
            network::change_subnets(request.load_balancer_name(), &[], &request.subnets, view)
        };
        self.change(request, change, |subnets, _| Ok(pb::DetachLoadBalancerFromSubnetsResponse { subnets }))
    }

    fn enable_availability_zones_for_load_balancer(
        &self,
        request: Request<pb::EnableAvailabilityZonesForLoadBalancerRequest>,
    ) -> Reply<'_, pb::EnableAvailabilityZonesForLoadBalancerResponse> {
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
    }

    fn disable_availability_zones_for_load_balancer(
        &self,
        request: Request<pb::DisableAvailabilityZonesForLoadBalancerRequest>,
    ) -> Reply<'_, pb::DisableAvailabilityZonesForLoadBalancerResponse> {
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

    fn create_lb_cookie_stickiness_policy(
        &self,
        request: Request<pb::CreateLbCookieStickinessPolicyRequest>,
    ) -> Reply<'_, pb::CreateLbCookieStickinessPolicyResponse> {
        self.change(request, policy::create_for_lb_cookie, |(), _| {
            Ok(pb::CreateLbCookieStickinessPolicyResponse {})
        })
    }

    fn create_app_cookie_stickiness_policy(
        &self,
        request: Request<pb::CreateAppCookieStickinessPolicyRequest>,
    ) -> Reply<'_, pb::CreateAppCookieStickinessPolicyResponse> {
        self.change(request, policy::create_for_app_cookie, |(), _| {
            Ok(pb::CreateAppCookieStickinessPolicyResponse {})
        })
    }

    fn describe_load_balancer_policies(
        &self,
        request: Request<pb::DescribeLoadBalancerPoliciesRequest>,
    ) -> Reply<'_, pb::DescribeLoadBalancerPoliciesResponse> {
        self.read(request, |request, view| {
            Ok(pb::DescribeLoadBalancerPoliciesResponse {
                policy_descriptions: policy::describe(request, view)?,
            })
        })
    }

    fn set_load_balancer_policies_of_listener(
        &self,
        request: Request<pb::SetLoadBalancerPoliciesOfListenerRequest>,
    ) -> Reply<'_, pb::SetLoadBalancerPoliciesOfListenerResponse> {
        self.change(request, policy::set, |(), _| Ok(pb::SetLoadBalancerPoliciesOfListenerResponse {}))
    }

    fn delete_load_balancer_policy(
        &self,
        request: Request<pb::DeleteLoadBalancerPolicyRequest>,
    ) -> Reply<'_, pb::DeleteLoadBalancerPolicyResponse> {
        self.change(request, policy::delete, |(), _| Ok(pb::DeleteLoadBalancerPolicyResponse {}))
    }

    fn add_tags(&self, request: Request<pb::AddTagsRequest>) -> Reply<'_, pb::AddTagsResponse> {
        let change = |request: &pb::AddTagsRequest, view: &_, _: &mut _| {
            classic::change_tags(&request.load_balancer_names, &request.tags, &[], view)
        };
        self.change(request, change, |(), _| Ok(pb::AddTagsResponse {}))
    }

    fn remove_tags(&self, request: Request<pb::RemoveTagsRequest>) -> Reply<'_, pb::RemoveTagsResponse> {
        let change = |request: &pb::RemoveTagsRequest, view: &_, _: &mut _| {
            classic::change_tags(&request.load_balancer_names, &[], &request.tags, view)
        };
        self.change(request, change, |(), _| Ok(pb::RemoveTagsResponse {}))
    }

    fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> Reply<'_, pb::DescribeTagsResponse> {
        self.read(request, |request, view| {
            Ok(pb::DescribeTagsResponse {
                tag_descriptions: classic::tags(&request.load_balancer_names, view)?,
            })
        })
    }
}
