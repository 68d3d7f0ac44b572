//! The network of a region, as EC2 tells it: the handlers.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::networks_server::Networks;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

mod catalog;
pub(super) mod definition;
mod launch_template;
mod permissions;
mod render;
mod security_group;
mod select;
mod tag;

use select::{Asked, select};

impl Networks for Handlers {
    async fn describe_availability_zones(
        &self,
        request: Request<pb::DescribeAvailabilityZonesRequest>,
    ) -> Answer<pb::DescribeAvailabilityZonesResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked { ids: &request.zone_names, filters: &request.filters, ..Asked::default() };
            let (availability_zones, _) = select(render::zones(view, &self.drivers()), &asked)?;
            Ok(pb::DescribeAvailabilityZonesResponse { availability_zones })
        });
        answer.await
    }

    async fn describe_vpcs(
        &self,
        request: Request<pb::DescribeVpcsRequest>,
    ) -> Answer<pb::DescribeVpcsResponse> {
        let range = self.shared().parts.addressing.range;
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.vpc_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (vpcs, next_token) = select(vec![render::vpc(view, range)], &asked)?;
            Ok(pb::DescribeVpcsResponse { vpcs, next_token })
        });
        answer.await
    }

    async fn describe_subnets(
        &self,
        request: Request<pb::DescribeSubnetsRequest>,
    ) -> Answer<pb::DescribeSubnetsResponse> {
        let range = self.shared().parts.addressing.range;
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.subnet_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (subnets, next_token) = select(render::subnets(view, &self.drivers(), range), &asked)?;
            Ok(pb::DescribeSubnetsResponse { subnets, next_token })
        });
        answer.await
    }

    async fn describe_security_groups(
        &self,
        request: Request<pb::DescribeSecurityGroupsRequest>,
    ) -> Answer<pb::DescribeSecurityGroupsResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.group_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let groups = select::named(render::security_groups(view), &request.group_names)?;
            let (security_groups, next_token) = select(groups, &asked)?;
            Ok(pb::DescribeSecurityGroupsResponse { security_groups, next_token })
        });
        answer.await
    }

    async fn describe_network_interfaces(
        &self,
        request: Request<pb::DescribeNetworkInterfacesRequest>,
    ) -> Answer<pb::DescribeNetworkInterfacesResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.network_interface_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (network_interfaces, next_token) = select(render::network_interfaces(view), &asked)?;
            Ok(pb::DescribeNetworkInterfacesResponse { network_interfaces, next_token })
        });
        answer.await
    }

    async fn describe_route_tables(
        &self,
        request: Request<pb::DescribeRouteTablesRequest>,
    ) -> Answer<pb::DescribeRouteTablesResponse> {
        let range = self.shared().parts.addressing.range;
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.route_table_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (route_tables, next_token) = select(vec![render::route_table(view, range)], &asked)?;
            Ok(pb::DescribeRouteTablesResponse { route_tables, next_token })
        });
        answer.await
    }

    async fn describe_instance_types(
        &self,
        request: Request<pb::DescribeInstanceTypesRequest>,
    ) -> Answer<pb::DescribeInstanceTypesResponse> {
        self.read(request, |request, _| catalog::instance_types(request, &self.drivers())).await
    }

    async fn describe_images(
        &self,
        request: Request<pb::DescribeImagesRequest>,
    ) -> Answer<pb::DescribeImagesResponse> {
        self.read(request, |request, view| catalog::images(request, view, &self.drivers())).await
    }

    async fn describe_instances(
        &self,
        request: Request<pb::DescribeInstancesRequest>,
    ) -> Answer<pb::DescribeInstancesResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.instance_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (reservations, next_token) = select(render::reservations(view), &asked)?;
            Ok(pb::DescribeInstancesResponse { reservations, next_token })
        });
        answer.await
    }
}
