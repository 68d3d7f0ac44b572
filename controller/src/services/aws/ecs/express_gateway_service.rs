//! The handlers of ECS Express services.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::express_gateway_services_server::ExpressGatewayServices;
use berth_validation::ecs::express_gateway_service as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl ExpressGatewayServices for Handlers {
    fn create_express_gateway_service(
        &self,
        request: Request<pb::CreateExpressGatewayServiceRequest>,
    ) -> Reply<'_, pb::CreateExpressGatewayServiceResponse> {
        self.change(request, validate::create, |key, view| {
            let service = Some(validate::render_service(&key, view)?);
            Ok(pb::CreateExpressGatewayServiceResponse { service })
        })
    }

    fn describe_express_gateway_service(
        &self,
        request: Request<pb::DescribeExpressGatewayServiceRequest>,
    ) -> Reply<'_, pb::DescribeExpressGatewayServiceResponse> {
        self.read(request, |request, view| {
            let service = Some(validate::describe(request, view)?);
            Ok(pb::DescribeExpressGatewayServiceResponse { service })
        })
    }

    fn update_express_gateway_service(
        &self,
        request: Request<pb::UpdateExpressGatewayServiceRequest>,
    ) -> Reply<'_, pb::UpdateExpressGatewayServiceResponse> {
        self.change(request, validate::update, |key, view| {
            let service = Some(validate::updated(&key, view)?);
            Ok(pb::UpdateExpressGatewayServiceResponse { service })
        })
    }

    fn delete_express_gateway_service(
        &self,
        request: Request<pb::DeleteExpressGatewayServiceRequest>,
    ) -> Reply<'_, pb::DeleteExpressGatewayServiceResponse> {
        self.change(request, validate::delete, |key, view| {
            let service = Some(validate::render_service(&key, view)?);
            Ok(pb::DeleteExpressGatewayServiceResponse { service })
        })
    }
}
