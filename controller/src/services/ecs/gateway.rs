//! The handlers of ECS gateways.

use berth_model::ecs::validate::gateway as validate;
use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::gateways_server::Gateways;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the gateway");

impl Gateways for Handlers {
    async fn create_gateway(
        &self,
        request: Request<pb::CreateGatewayRequest>,
    ) -> RpcResult<pb::CreateGatewayResponse> {
        self.decide(request, validate::create, |done| {
            let gateway = done.view.gateways().gateway(&done.subject).ok_or(DELETED_ERROR)?;
            Ok(pb::CreateGatewayResponse {
                gateway_arn: Some(gateway.arn(done.view.scope())),
                name: Some(gateway.name.clone()),
                status: gateway.spec.status,
            })
        })
        .await
    }

    async fn describe_gateway(
        &self,
        request: Request<pb::DescribeGatewayRequest>,
    ) -> RpcResult<pb::DescribeGatewayResponse> {
        self.read(request, |request, view| {
            Ok(pb::DescribeGatewayResponse { gateway: Some(validate::describe(request, view)?) })
        })
        .await
    }

    async fn describe_gateway_resources(
        &self,
        request: Request<pb::DescribeGatewayResourcesRequest>,
    ) -> RpcResult<pb::DescribeGatewayResourcesResponse> {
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
        .await
    }

    async fn update_gateway(
        &self,
        request: Request<pb::UpdateGatewayRequest>,
    ) -> RpcResult<pb::UpdateGatewayResponse> {
        self.decide(request, validate::update, |done| {
            let gateway = done.view.gateways().gateway(&done.subject).ok_or(DELETED_ERROR)?;
            Ok(pb::UpdateGatewayResponse {
                gateway_arn: Some(gateway.arn(done.view.scope())),
                name: Some(gateway.name.clone()),
                status: gateway.spec.status,
            })
        })
        .await
    }

    async fn delete_gateway(
        &self,
        request: Request<pb::DeleteGatewayRequest>,
    ) -> RpcResult<pb::DeleteGatewayResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |gateway, view| {
            Ok(pb::DeleteGatewayResponse {
                gateway_arn: Some(gateway.arn(view.scope())),
                name: Some(gateway.name),
                status: Some(pb::GatewayStatus::Deleted.into()),
            })
        })
        .await
    }

    async fn list_gateways(
        &self,
        request: Request<pb::ListGatewaysRequest>,
    ) -> RpcResult<pb::ListGatewaysResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListGatewaysResponse { gateways: page.items, next_token: page.next_token })
        })
        .await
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

    async fn associate_gateway_with_cluster(
        &self,
        request: Request<pb::AssociateGatewayWithClusterRequest>,
    ) -> RpcResult<pb::AssociateGatewayWithClusterResponse> {
        let associate = |request: &_, view: &_, _: &mut _| validate::associate(request, view);
        self.decide(request, associate, |done| {
            let (gateway_arn, cluster_arn, status) = done.subject;
            Ok(pb::AssociateGatewayWithClusterResponse {
                gateway_arn: Some(gateway_arn),
                cluster_arn: Some(cluster_arn),
                status: Some(status.into()),
            })
        })
        .await
    }

    async fn disassociate_gateway_from_cluster(
        &self,
        request: Request<pb::DisassociateGatewayFromClusterRequest>,
    ) -> RpcResult<pb::DisassociateGatewayFromClusterResponse> {
        let disassociate = |request: &_, view: &_, _: &mut _| validate::disassociate(request, view);
        self.change(request, disassociate, |(gateway_arn, cluster_arn, status), _| {
            Ok(pb::DisassociateGatewayFromClusterResponse {
                gateway_arn: Some(gateway_arn),
                cluster_arn: Some(cluster_arn),
                status: Some(status.into()),
            })
        })
        .await
    }

    async fn list_gateway_cluster_associations(
        &self,
        request: Request<pb::ListGatewayClusterAssociationsRequest>,
    ) -> RpcResult<pb::ListGatewayClusterAssociationsResponse> {
        self.read(request, |request, view| {
            let page = validate::list_associations(request, view)?;
            Ok(pb::ListGatewayClusterAssociationsResponse {
                gateway_cluster_associations: page.items,
                next_token: page.next_token,
            })
        })
        .await
    }
}
