//! The handlers of route tables, gateways and elastic IP addresses.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::routes_server::Routes;
use berth_types::ec2::vpc::{Address, EgressOnlyGateway};
use berth_validation::ec2::vpc::{gateway, ipv6, route};
use tonic::Request;

use super::render::route as render;
use super::render::vpc::state;
use super::select::{Selection, page, select};
use super::vpc::{edits, named};
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl Routes for Handlers {
    edits! {
        delete_route_table(DeleteRouteTableRequest) = route::delete_table;
        create_route(CreateRouteRequest) = route::create;
        replace_route(CreateRouteRequest) = route::replace;
        delete_route(DeleteRouteRequest) = route::delete;
        disassociate_route_table(DisassociateRouteTableRequest) = route::disassociate;
        delete_internet_gateway(DeleteInternetGatewayRequest) = gateway::delete_internet;
        attach_internet_gateway(AttachInternetGatewayRequest) = gateway::attach;
        detach_internet_gateway(AttachInternetGatewayRequest) = gateway::detach;
        release_address(ReleaseAddressRequest) = gateway::release;
    }

    fn create_route_table(
        &self,
        request: Request<pb::CreateRouteTableRequest>,
    ) -> Reply<'_, pb::CreateRouteTableResponse> {
        self.edit_vpc(request, route::create_table, |table, catalog| pb::CreateRouteTableResponse {
            client_token: table.client_token.clone(),
            route_table: render::tables(&[table], catalog, self.task_range()).pop(),
        })
    }

    fn associate_route_table(
        &self,
        request: Request<pb::AssociateRouteTableRequest>,
    ) -> Reply<'_, pb::AssociateRouteTableResponse> {
        self.edit_vpc(request, route::associate, |id, _| pb::AssociateRouteTableResponse {
            association_id: Some(id),
            association_state: state("associated"),
        })
    }

    fn replace_route_table_association(
        &self,
        request: Request<pb::ReplaceRouteTableAssociationRequest>,
    ) -> Reply<'_, pb::ReplaceRouteTableAssociationResponse> {
        self.edit_vpc(request, route::replace_association, |id, _| {
            let association_state = state("associated");
            pb::ReplaceRouteTableAssociationResponse { new_association_id: Some(id), association_state }
        })
    }

    fn create_internet_gateway(
        &self,
        request: Request<pb::CreateInternetGatewayRequest>,
    ) -> Reply<'_, pb::CreateInternetGatewayResponse> {
        self.edit_vpc(request, gateway::create_internet, |gateway, catalog| {
            let internet_gateway = Some(render::internet_gateway(&gateway, catalog.view));
            pb::CreateInternetGatewayResponse { internet_gateway }
        })
    }

    fn describe_internet_gateways(
        &self,
        request: Request<pb::DescribeInternetGatewaysRequest>,
    ) -> Reply<'_, pb::DescribeInternetGatewaysResponse> {
        self.read_vpc(request, |request, catalog| {
            let all = named(&request.internet_gateway_ids, catalog)?;
            let all = all.iter().map(|gateway| render::internet_gateway(gateway, catalog.view)).collect();
            let (internet_gateways, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeInternetGatewaysResponse { internet_gateways, next_token })
        })
    }

    fn create_egress_only_internet_gateway(
        &self,
        request: Request<pb::CreateEgressOnlyInternetGatewayRequest>,
    ) -> Reply<'_, pb::CreateEgressOnlyInternetGatewayResponse> {
        self.edit_vpc(request, ipv6::create_gateway, |gateway, _| {
            pb::CreateEgressOnlyInternetGatewayResponse {
                egress_only_internet_gateway: Some(render::egress_only_gateway(&gateway)),
                client_token: gateway.client_token,
            }
        })
    }

    async fn delete_egress_only_internet_gateway(
        &self,
        request: Request<pb::DeleteEgressOnlyInternetGatewayRequest>,
    ) -> RpcResult<pb::DeleteEgressOnlyInternetGatewayResponse> {
        let response = pb::DeleteEgressOnlyInternetGatewayResponse { return_code: Some(true) };
        self.edit_vpc(request, ipv6::delete_gateway, |(), _| response).await
    }

    fn describe_egress_only_internet_gateways(
        &self,
        request: Request<pb::DescribeEgressOnlyInternetGatewaysRequest>,
    ) -> Reply<'_, pb::DescribeEgressOnlyInternetGatewaysResponse> {
        self.read_vpc(request, |request, catalog| {
            // Unlike for other resources, clients expect an unknown id to be left out.
            let (ids, all) = (&request.egress_only_internet_gateway_ids, catalog.all::<EgressOnlyGateway>());
            let named = all.iter().filter(|gateway| ids.is_empty() || ids.contains(&gateway.id));
            let (egress_only_internet_gateways, next_token) =
                select(named.map(render::egress_only_gateway).collect(), &page!(request))?;
            Ok(pb::DescribeEgressOnlyInternetGatewaysResponse { egress_only_internet_gateways, next_token })
        })
    }

    fn create_nat_gateway(
        &self,
        request: Request<pb::CreateNatGatewayRequest>,
    ) -> Reply<'_, pb::CreateNatGatewayResponse> {
        self.edit_vpc(request, gateway::create_nat, |gateway, catalog| pb::CreateNatGatewayResponse {
            nat_gateway: Some(render::nat_gateway(&gateway, catalog.view)),
            client_token: gateway.client_token,
        })
    }

    fn delete_nat_gateway(
        &self,
        request: Request<pb::DeleteNatGatewayRequest>,
    ) -> Reply<'_, pb::DeleteNatGatewayResponse> {
        self.edit_vpc(request, gateway::delete_nat, |id, _| pb::DeleteNatGatewayResponse {
            nat_gateway_id: Some(id),
        })
    }

    fn describe_nat_gateways(
        &self,
        request: Request<pb::DescribeNatGatewaysRequest>,
    ) -> Reply<'_, pb::DescribeNatGatewaysResponse> {
        self.read_vpc(request, |request, catalog| {
            let all = named(&request.nat_gateway_ids, catalog)?;
            let all = all.iter().map(|gateway| render::nat_gateway(gateway, catalog.view)).collect();
            let (nat_gateways, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeNatGatewaysResponse { nat_gateways, next_token })
        })
    }

    fn describe_vpn_gateways(
        &self,
        request: Request<pb::DescribeVpnGatewaysRequest>,
    ) -> Reply<'_, pb::DescribeVpnGatewaysResponse> {
        self.read(request, |request, _| {
            let requested = Selection {
                ids: &request.vpn_gateway_ids,
                filters: &request.filters,
                ..Selection::default()
            };
            Ok(pb::DescribeVpnGatewaysResponse { vpn_gateways: select(Vec::new(), &requested)?.0 })
        })
    }

    fn allocate_address(
        &self,
        request: Request<pb::AllocateAddressRequest>,
    ) -> Reply<'_, pb::AllocateAddressResponse> {
        self.edit_vpc(request, gateway::allocate, |address, catalog| {
            let pb::Address {
                allocation_id, public_ip, domain, public_ipv4_pool, network_border_group, ..
            } = render::address(&address, catalog);
            pb::AllocateAddressResponse {
                allocation_id,
                public_ip,
                domain,
                public_ipv4_pool,
                network_border_group,
            }
        })
    }

    fn disassociate_address(
        &self,
        request: Request<pb::DisassociateAddressRequest>,
    ) -> Reply<'_, pb::DoneResponse> {
        self.read_vpc(request, |request, catalog| {
            gateway::disassociate(request, catalog).map(|()| pb::DoneResponse { is_done: Some(true) })
        })
    }

    fn describe_addresses(
        &self,
        request: Request<pb::DescribeAddressesRequest>,
    ) -> Reply<'_, pb::DescribeAddressesResponse> {
        self.read_vpc(request, |request, catalog| {
            let mut ids = request.allocation_ids.clone();
            for ip in &request.public_ips {
                ids.push(gateway::by_ip(ip, catalog)?.id);
            }
            let all = named(&ids, catalog)?.iter().map(|address| render::address(address, catalog)).collect();
            let (addresses, _) =
                select(all, &Selection { filters: &request.filters, ..Selection::default() })?;
            Ok(pb::DescribeAddressesResponse { addresses })
        })
    }

    fn describe_addresses_attribute(
        &self,
        request: Request<pb::DescribeAddressesAttributeRequest>,
    ) -> Reply<'_, pb::DescribeAddressesAttributeResponse> {
        self.read_vpc(request, |request, catalog| {
            let all = named::<Address>(&request.allocation_ids, catalog)?;
            let all = all.iter().map(|address| render::address(address, catalog)).collect();
            let (max_results, next_token) = (request.max_results, request.next_token.as_deref());
            let (found, next_token) =
                select(all, &Selection { max_results, next_token, ..Selection::default() })?;
            let attribute = |it: pb::Address| pb::AddressAttribute {
                allocation_id: it.allocation_id,
                public_ip: it.public_ip,
            };
            let addresses = found.into_iter().map(attribute).collect();
            Ok(pb::DescribeAddressesAttributeResponse { addresses, next_token })
        })
    }
}
