//! The handlers of ECS gateways.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::gateways_server::Gateways;
use berth_validation::ecs::gateway as validate;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the gateway");

impl Gateways for Handlers {
    fn create_gateway(
        &self,
        request: Request<pb::CreateGatewayRequest>,
    ) -> Reply<'_, pb::CreateGatewayResponse> {
        self.decide(request, validate::create, |done| {
            let gateway = done.view.gateways().gateway(&done.subject).ok_or(DELETED_ERROR)?;
            Ok(pb::CreateGatewayResponse {
                gateway_arn: Some(gateway.arn(done.view.scope())),
                name: Some(gateway.name.clone()),
                status: gateway.spec.status,
            })
        })
    }

    fn describe_gateway(
        &self,
        request: Request<pb::DescribeGatewayRequest>,
    ) -> Reply<'_, pb::DescribeGatewayResponse> {
        self.read(request, |request, view| {
            Ok(pb::DescribeGatewayResponse { gateway: Some(validate::describe(request, view)?) })
        })
    }

    fn describe_gateway_resources(
        &self,
        request: Request<pb::DescribeGatewayResourcesRequest>,
    ) -> Reply<'_, pb::DescribeGatewayResourcesResponse> {
        self.read(request, |request, view| {
            let (gateway_arn, page) = validate::describe_resources(request, view)?;
            let resources = pb::GatewayInfrastructureResources { host_shared_alb: page.items };
            Ok(pb::DescribeGatewayResourcesResponse {
                gateway_resources: Some(pb::GatewayResources {
                    gateway_arn: Some(gateway_arn),
                    resources: Some(resources),
                }),
                next_token: page.next_token,
            })
        })
    }

    fn update_gateway(
        &self,
        request: Request<pb::UpdateGatewayRequest>,
    ) -> Reply<'_, pb::UpdateGatewayResponse> {
        self.decide(request, validate::update, |done| {
            let gateway = done.view.gateways().gateway(&done.subject).ok_or(DELETED_ERROR)?;
            Ok(pb::UpdateGatewayResponse {
                gateway_arn: Some(gateway.arn(done.view.scope())),
                name: Some(gateway.name.clone()),
                status: gateway.spec.status,
            })
        })
    }

    fn delete_gateway(
        &self,
        request: Request<pb::DeleteGatewayRequest>,
    ) -> Reply<'_, pb::DeleteGatewayResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |gateway, view| {
            Ok(pb::DeleteGatewayResponse {
                gateway_arn: Some(gateway.arn(view.scope())),
                name: Some(gateway.name),
                status: Some(pb::GatewayStatus::Deleted.into()),
            })
        })
    }

    fn list_gateways(
        &self,
        request: Request<pb::ListGatewaysRequest>,
    ) -> Reply<'_, pb::ListGatewaysResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListGatewaysResponse { gateways: page.items, next_token: page.next_token })
        })
    }

    async fn describe_gateway_route(
        &self,
        request: Request<pb::DescribeGatewayRouteRequest>,
    ) -> RpcResult<pb::DescribeGatewayRouteResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let gateway_route = Some(validate::describe_route(request, view, now)?);
            Ok(pb::DescribeGatewayRouteResponse { gateway_route })
        })
        .await
    }

    async fn list_gateway_routes(
        &self,
        request: Request<pb::ListGatewayRoutesRequest>,
    ) -> RpcResult<pb::ListGatewayRoutesResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let page = validate::list_routes(request, view, now)?;
            Ok(pb::ListGatewayRoutesResponse { gateway_routes: page.items, next_token: page.next_token })
        })
        .await
    }

    fn associate_gateway_with_cluster(
        &self,
        request: Request<pb::AssociateGatewayWithClusterRequest>,
    ) -> Reply<'_, pb::AssociateGatewayWithClusterResponse> {
        let associate = |request: &_, view: &_, _: &mut _| validate::associate(request, view);
        self.decide(request, associate, |done| {
            let (gateway_arn, cluster_arn, status) = done.subject;
            Ok(pb::AssociateGatewayWithClusterResponse {
                gateway_arn: Some(gateway_arn),
                cluster_arn: Some(cluster_arn),
                status: Some(status.into()),
            })
        })
    }

    fn disassociate_gateway_from_cluster(
        &self,
        request: Request<pb::DisassociateGatewayFromClusterRequest>,
    ) -> Reply<'_, pb::DisassociateGatewayFromClusterResponse> {
        let disassociate = |request: &_, view: &_, _: &mut _| validate::disassociate(request, view);
        self.change(request, disassociate, |(gateway_arn, cluster_arn, status), _| {
            Ok(pb::DisassociateGatewayFromClusterResponse {
                gateway_arn: Some(gateway_arn),
                cluster_arn: Some(cluster_arn),
                status: Some(status.into()),
            })
        })
    }

    fn list_gateway_cluster_associations(
        &self,
        request: Request<pb::ListGatewayClusterAssociationsRequest>,
    ) -> Reply<'_, pb::ListGatewayClusterAssociationsResponse> {
        self.read(request, |request, view| {
            let page = validate::list_associations(request, view)?;
            Ok(pb::ListGatewayClusterAssociationsResponse {
                gateway_cluster_associations: page.items,
                next_token: page.next_token,
            })
        })
    }
}
