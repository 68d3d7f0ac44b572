//! The EC2 handlers that describe a region's network, instances and images.

use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::networks_server::Networks;
use berth_state::ec2::view::vpc::Catalog;
use berth_types::core::error::ApiError;
use berth_types::ec2::zone;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

mod catalog;
pub(crate) mod definition;
mod endpoint;
mod key_pair;
mod launch_template;
mod permissions;
mod prefix_list;
mod render;
mod route;
mod security_group;
mod select;
mod tag;
mod vpc;

use select::vpc::with_zone_names;
use select::{Selection, page, select};
use vpc::named;

impl Networks for Handlers {
    fn describe_availability_zones(
        &self,
        request: Request<pb::DescribeAvailabilityZonesRequest>,
    ) -> Reply<'_, pb::DescribeAvailabilityZonesResponse> {
        self.read_vpc(request, |request, catalog| {
            let filters = with_zone_names(&request.filters, &catalog.zones);
            let all = letters(request, catalog)?
                .into_iter()
                .map(|letter| render::vpc::zone(letter, catalog))
                .collect();
            let (availability_zones, _) =
                select(all, &Selection { filters: &filters, ..Selection::default() })?;
            Ok(pb::DescribeAvailabilityZonesResponse { availability_zones })
        })
    }

    fn describe_vpcs(
        &self,
        request: Request<pb::DescribeVpcsRequest>,
    ) -> Reply<'_, pb::DescribeVpcsResponse> {
        self.read_vpc(request, |request, catalog| {
            let all = named(&request.vpc_ids, catalog)?;
            let all = all.iter().map(|vpc| render::vpc::vpc(vpc, catalog.view, self.task_range())).collect();
            let (vpcs, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeVpcsResponse { vpcs, next_token })
        })
    }

    fn describe_subnets(
        &self,
        request: Request<pb::DescribeSubnetsRequest>,
    ) -> Reply<'_, pb::DescribeSubnetsResponse> {
        self.read_vpc(request, |request, catalog| {
            let filters = with_zone_names(&request.filters, &catalog.zones);
            let all = render::vpc::subnets(&named(&request.subnet_ids, catalog)?, catalog, self.task_range());
            let (subnets, next_token) = select(all, &Selection { filters: &filters, ..page!(request) })?;
            Ok(pb::DescribeSubnetsResponse { subnets, next_token })
        })
    }

    fn describe_security_groups(
        &self,
        request: Request<pb::DescribeSecurityGroupsRequest>,
    ) -> Reply<'_, pb::DescribeSecurityGroupsResponse> {
        self.read(request, |request, view| {
            let requested = Selection {
                ids: &request.group_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let groups = select::named(render::group::all(view), &request.group_names)?;
            let (security_groups, next_token) = select(groups, &requested)?;
            Ok(pb::DescribeSecurityGroupsResponse { security_groups, next_token })
        })
    }

    fn describe_network_interfaces(
        &self,
        request: Request<pb::DescribeNetworkInterfacesRequest>,
    ) -> Reply<'_, pb::DescribeNetworkInterfacesResponse> {
        self.read_vpc(request, |request, catalog| {
            let filters = with_zone_names(&request.filters, &catalog.zones);
            let requested = Selection { filters: &filters, ..page!(request, &request.network_interface_ids) };
            let (network_interfaces, next_token) = select(render::network_interfaces(catalog), &requested)?;
            Ok(pb::DescribeNetworkInterfacesResponse { network_interfaces, next_token })
        })
    }

    fn describe_route_tables(
        &self,
        request: Request<pb::DescribeRouteTablesRequest>,
    ) -> Reply<'_, pb::DescribeRouteTablesResponse> {
        self.read_vpc(request, |request, catalog| {
            let all =
                render::route::tables(&named(&request.route_table_ids, catalog)?, catalog, self.task_range());
            let (route_tables, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeRouteTablesResponse { route_tables, next_token })
        })
    }

    fn describe_instance_types(
        &self,
        request: Request<pb::DescribeInstanceTypesRequest>,
    ) -> Reply<'_, pb::DescribeInstanceTypesResponse> {
        self.read(request, |request, _| catalog::instance_types(request, &self.drivers()))
    }

    fn describe_images(
        &self,
        request: Request<pb::DescribeImagesRequest>,
    ) -> Reply<'_, pb::DescribeImagesResponse> {
        self.read(request, |request, view| catalog::images(request, view, &self.drivers()))
    }

    fn describe_instances(
        &self,
        request: Request<pb::DescribeInstancesRequest>,
    ) -> Reply<'_, pb::DescribeInstancesResponse> {
        self.read_vpc(request, |request, catalog| {
            let filters = with_zone_names(&request.filters, &catalog.zones);
            let requested = Selection { filters: &filters, ..page!(request, &request.instance_ids) };
            let (reservations, next_token) = select(render::reservations(catalog), &requested)?;
            Ok(pb::DescribeInstancesResponse { reservations, next_token })
        })
    }
}

/// Returns the letters of the availability zones that a request names, or of all listed zones if it names none.
fn letters(
    request: &pb::DescribeAvailabilityZonesRequest,
    catalog: &Catalog<'_>,
) -> Result<BTreeSet<char>, ApiError> {
    let region = &catalog.view.scope().region;
    let by_name = request.zone_names.iter().map(|name| catalog.zones.letter_of(name).ok_or(name));
    let by_id =
        request.zone_ids.iter().map(|id| ('a'..='z').find(|it| zone::id(*it, region) == *id).ok_or(id));
    match by_name.chain(by_id).collect::<Result<BTreeSet<char>, _>>() {
        Ok(letters) if letters.is_empty() => Ok(catalog.zones.listed()),
        Ok(letters) => Ok(letters),
        Err(missing) => {
            Err(ApiError::invalid(format!("The availability zone '{missing:.128}' does not exist")))
        }
    }
}
