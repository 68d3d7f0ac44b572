//! The handlers for Cloud Map services.

use berth_model::servicediscovery::validate::name as validate;
use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::services_server::Services;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl Services for Handlers {
    async fn create_service(
        &self,
        request: Request<pb::CreateServiceRequest>,
    ) -> RpcResult<pb::CreateServiceResponse> {
        let response = self.decide(request, validate::create, |done| {
            Ok(pb::CreateServiceResponse { service: Some(validate::get(&done.subject, &done.view)?) })
        });
        response.await
    }

    async fn get_service(
        &self,
        request: Request<pb::GetServiceRequest>,
    ) -> RpcResult<pb::GetServiceResponse> {
        let response = self.read(request, |request, view| {
            Ok(pb::GetServiceResponse { service: Some(validate::get(request.id(), view)?) })
        });
        response.await
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> RpcResult<pb::ListServicesResponse> {
        let response = self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListServicesResponse { services: page.items, next_token: page.next_token })
        });
        response.await
    }

    async fn update_service(
        &self,
        request: Request<pb::UpdateServiceRequest>,
    ) -> RpcResult<pb::UpdateServiceResponse> {
        let response = self.change(request, validate::update, |id, _| {
            Ok(pb::UpdateServiceResponse { operation_id: Some(id) })
        });
        response.await
    }

    async fn delete_service(
        &self,
        request: Request<pb::DeleteServiceRequest>,
    ) -> RpcResult<pb::DeleteServiceResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceResponse {})).await
    }

    async fn get_service_attributes(
        &self,
        request: Request<pb::GetServiceAttributesRequest>,
    ) -> RpcResult<pb::GetServiceAttributesResponse> {
        let response = self.read(request, |request, view| {
            let service_attributes = Some(validate::attributes(request, view)?);
            Ok(pb::GetServiceAttributesResponse { service_attributes })
        });
        response.await
    }

    async fn update_service_attributes(
        &self,
        request: Request<pb::UpdateServiceAttributesRequest>,
    ) -> RpcResult<pb::UpdateServiceAttributesResponse> {
        let put = |request: &_, view: &_, _: &mut _| validate::put_attributes(request, view);
        self.change(request, put, |(), _| Ok(pb::UpdateServiceAttributesResponse {})).await
    }

    async fn delete_service_attributes(
        &self,
        request: Request<pb::DeleteServiceAttributesRequest>,
    ) -> RpcResult<pb::DeleteServiceAttributesResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_attributes(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceAttributesResponse {})).await
    }
}
