//! The handlers of ECS Express services.

use berth_model::ecs::validate::express_gateway_service as validate;
use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::express_gateway_services_server::ExpressGatewayServices;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl ExpressGatewayServices for Handlers {
    async fn create_express_gateway_service(
        &self,
        request: Request<pb::CreateExpressGatewayServiceRequest>,
    ) -> RpcResult<pb::CreateExpressGatewayServiceResponse> {
        self.change(request, validate::create, |key, view| {
            let service = Some(validate::render_service(&key, view)?);
            Ok(pb::CreateExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn describe_express_gateway_service(
        &self,
        request: Request<pb::DescribeExpressGatewayServiceRequest>,
    ) -> RpcResult<pb::DescribeExpressGatewayServiceResponse> {
        self.read(request, |request, view| {
            let service = Some(validate::describe(request, view)?);
            Ok(pb::DescribeExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn update_express_gateway_service(
        &self,
        request: Request<pb::UpdateExpressGatewayServiceRequest>,
    ) -> RpcResult<pb::UpdateExpressGatewayServiceResponse> {
        self.change(request, validate::update, |key, view| {
            let service = Some(validate::updated(&key, view)?);
            Ok(pb::UpdateExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn delete_express_gateway_service(
        &self,
        request: Request<pb::DeleteExpressGatewayServiceRequest>,
    ) -> RpcResult<pb::DeleteExpressGatewayServiceResponse> {
        self.change(request, validate::delete, |key, view| {
            let service = Some(validate::render_service(&key, view)?);
            Ok(pb::DeleteExpressGatewayServiceResponse { service })
        })
        .await
    }
}
