//! The handlers of ECS Express services.

use berth_model::ecs::validate::express_gateway_service as validate;
use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::express_gateway_services_server::ExpressGatewayServices;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

impl ExpressGatewayServices for Handlers {
    async fn create_express_gateway_service(
        &self,
        request: Request<pb::CreateExpressGatewayServiceRequest>,
    ) -> Answer<pb::CreateExpressGatewayServiceResponse> {
        self.change(request, validate::create, |key, view| {
            let service = Some(validate::shown(&key, view)?);
            Ok(pb::CreateExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn describe_express_gateway_service(
        &self,
        request: Request<pb::DescribeExpressGatewayServiceRequest>,
    ) -> Answer<pb::DescribeExpressGatewayServiceResponse> {
        self.read(request, |request, view| {
            let service = Some(validate::describe(request, view)?);
            Ok(pb::DescribeExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn update_express_gateway_service(
        &self,
        request: Request<pb::UpdateExpressGatewayServiceRequest>,
    ) -> Answer<pb::UpdateExpressGatewayServiceResponse> {
        self.change(request, validate::update, |key, view| {
            let service = Some(validate::updated(&key, view)?);
            Ok(pb::UpdateExpressGatewayServiceResponse { service })
        })
        .await
    }

    async fn delete_express_gateway_service(
        &self,
        request: Request<pb::DeleteExpressGatewayServiceRequest>,
    ) -> Answer<pb::DeleteExpressGatewayServiceResponse> {
        self.change(request, validate::delete, |key, view| {
            let service = Some(validate::shown(&key, view)?);
            Ok(pb::DeleteExpressGatewayServiceResponse { service })
        })
        .await
    }
}
