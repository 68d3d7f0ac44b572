//! The Elastic Load Balancing handlers for load balancers.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::load_balancers_server::LoadBalancers;
use berth_state::state::State;
use berth_types::ec2::subnet;
use berth_types::elbv2::{HOSTED_ZONE, LoadBalancer};
use berth_validation::elbv2 as validate;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

pub(crate) mod definition;
mod listener;
mod login;
mod permissions;
mod reconcile;
mod rule;
mod tag;
mod target_group;
pub(crate) mod trust_store;

const DELETED_ERROR: Error = Error::DeletedConcurrently("the resource");

impl LoadBalancers for Handlers {
    async fn create_load_balancer(
        &self,
        request: Request<pb::CreateLoadBalancerRequest>,
    ) -> RpcResult<pb::CreateLoadBalancerResponse> {
        let domain = &self.shared().parts.traffic_domain;
        let response = self.decide(request, validate::create_balancer, |done| {
            let found = done.view.elb().balancers().find(|balancer| balancer.name == done.subject);
            let load_balancers = vec![balancer(found.ok_or(DELETED_ERROR)?, &done.view, domain)];
            Ok(pb::CreateLoadBalancerResponse { load_balancers })
        });
        response.await
    }

    async fn describe_load_balancers(
        &self,
        request: Request<pb::DescribeLoadBalancersRequest>,
    ) -> RpcResult<pb::DescribeLoadBalancersResponse> {
        let domain = &self.shared().parts.traffic_domain;
        let response = self.read(request, |request, view| {
            let page = validate::balancers(request, view)?;
            let load_balancers = page.items.into_iter().map(|one| balancer(one, view, domain)).collect();
            Ok(pb::DescribeLoadBalancersResponse { load_balancers, next_marker: page.next_token })
        });
        response.await
    }

    fn delete_load_balancer(
        &self,
        request: Request<pb::DeleteLoadBalancerRequest>,
    ) -> Reply<'_, pb::DeleteLoadBalancerResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_balancer(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteLoadBalancerResponse {}))
    }

    fn describe_load_balancer_attributes(
        &self,
        request: Request<pb::DescribeLoadBalancerAttributesRequest>,
    ) -> Reply<'_, pb::DescribeLoadBalancerAttributesResponse> {
        self.read(request, |request, view| {
            let attributes = validate::balancer_attributes(request, view)?;
            Ok(pb::DescribeLoadBalancerAttributesResponse { attributes })
        })
    }

    fn modify_load_balancer_attributes(
        &self,
        request: Request<pb::ModifyLoadBalancerAttributesRequest>,
    ) -> Reply<'_, pb::ModifyLoadBalancerAttributesResponse> {
        self.change(request, validate::modify_balancer_attributes, |attributes, _| {
            Ok(pb::ModifyLoadBalancerAttributesResponse { attributes })
        })
    }

    fn set_subnets(&self, request: Request<pb::SetSubnetsRequest>) -> Reply<'_, pb::SetSubnetsResponse> {
        self.change(request, validate::set_subnets, |response, _| Ok(response))
    }

    fn set_security_groups(
        &self,
        request: Request<pb::SetSecurityGroupsRequest>,
    ) -> Reply<'_, pb::SetSecurityGroupsResponse> {
        let set = |request: &_, view: &_, _: &mut _| validate::set_security_groups(request, view);
        self.change(request, set, |security_group_ids, _| {
            Ok(pb::SetSecurityGroupsResponse { security_group_ids })
        })
    }

    fn set_ip_address_type(
        &self,
        request: Request<pb::SetIpAddressTypeRequest>,
    ) -> Reply<'_, pb::SetIpAddressTypeResponse> {
        self.decide(request, validate::address_type::set, |done| {
            Ok(pb::SetIpAddressTypeResponse { ip_address_type: Some(done.subject) })
        })
    }

    fn describe_capacity_reservation(
        &self,
        request: Request<pb::DescribeCapacityReservationRequest>,
    ) -> Reply<'_, pb::DescribeCapacityReservationResponse> {
        self.read(request, |request, view| {
            let minimum_load_balancer_capacity = validate::capacity::describe(request, view)?;
            Ok(pb::DescribeCapacityReservationResponse { minimum_load_balancer_capacity })
        })
    }

    fn modify_capacity_reservation(
        &self,
        request: Request<pb::ModifyCapacityReservationRequest>,
    ) -> Reply<'_, pb::ModifyCapacityReservationResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::capacity::modify(request, view);
        self.change(request, modify, |minimum_load_balancer_capacity, _| {
            Ok(pb::ModifyCapacityReservationResponse { minimum_load_balancer_capacity })
        })
    }

    fn describe_account_limits(
        &self,
        request: Request<pb::DescribeAccountLimitsRequest>,
    ) -> Reply<'_, pb::DescribeAccountLimitsResponse> {
        self.read(request, |request, _| {
            let page = validate::limits(request)?;
            Ok(pb::DescribeAccountLimitsResponse { limits: page.items, next_marker: page.next_token })
        })
    }
}

fn balancer(balancer: &LoadBalancer, view: &State, domain: &str) -> pb::LoadBalancer {
    let region = &view.scope().region;
    let spec = balancer.spec.to_owned_message();
    let mut zones = spec.availability_zones.clone();
    if let Some(address) = balancer.address {
        if zones.is_empty() {
            zones.push(pb::AvailabilityZone::default());
        }
        let allocation_id = zones[0].load_balancer_addresses.pop().and_then(|given| given.allocation_id);
        zones[0].load_balancer_addresses = vec![pb::LoadBalancerAddress {
            ip_address: Some(address.to_string()),
            allocation_id,
            ipv6_address: balancer.address_v6.map(|it| it.to_string()),
        }];
    }
    let lacks_ipv6 = balancer.is_dualstack() && balancer.address.is_some() && balancer.address_v6.is_none();
    let reason =
        lacks_ipv6.then(|| "Serves only IPv4: --traffic-addresses had no IPv6 address for it".to_owned());
    let source_nat = spec
        .enable_prefix_for_ipv6_source_nat
        .clone()
        .or_else(|| balancer.is_network().then(|| "off".to_owned()));
    pb::LoadBalancer {
        load_balancer_arn: Some(balancer.arn(view.scope())),
        load_balancer_name: Some(balancer.name.clone()),
        dns_name: Some(balancer.dns_name(region, domain)),
        created_time: Some(balancer.created_at.to_message()),
        vpc_id: spec.vpc_id.clone().or_else(|| Some(subnet::id("vpc", region))),
        state: Some(pb::LoadBalancerState { code: Some("active".to_owned()), reason }),
        enable_prefix_for_ipv6_source_nat: source_nat,
        canonical_hosted_zone_id: Some(HOSTED_ZONE.to_owned()),
        availability_zones: zones,
        ..spec
    }
}
