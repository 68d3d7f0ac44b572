//! The handlers for Cloud Map services.

use berth_model::servicediscovery::validate::name as validate;
use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::services_server::Services;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

impl Services for Handlers {
    async fn create_service(
        &self,
        request: Request<pb::CreateServiceRequest>,
    ) -> Answer<pb::CreateServiceResponse> {
        let answer = self.decide(request, validate::create, |done| {
            Ok(pb::CreateServiceResponse { service: Some(validate::get(&done.subject, &done.view)?) })
        });
        answer.await
    }

    async fn get_service(&self, request: Request<pb::GetServiceRequest>) -> Answer<pb::GetServiceResponse> {
        let answer = self.read(request, |request, view| {
            Ok(pb::GetServiceResponse { service: Some(validate::get(request.id(), view)?) })
        });
        answer.await
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Answer<pb::ListServicesResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListServicesResponse { services: page.items, next_token: page.next_token })
        });
        answer.await
    }

    async fn update_service(
        &self,
        request: Request<pb::UpdateServiceRequest>,
    ) -> Answer<pb::UpdateServiceResponse> {
        let answer = self.change(request, validate::update, |id, _| {
            Ok(pb::UpdateServiceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn delete_service(
        &self,
        request: Request<pb::DeleteServiceRequest>,
    ) -> Answer<pb::DeleteServiceResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceResponse {})).await
    }

    async fn get_service_attributes(
        &self,
        request: Request<pb::GetServiceAttributesRequest>,
    ) -> Answer<pb::GetServiceAttributesResponse> {
        let answer = self.read(request, |request, view| {
            let service_attributes = Some(validate::attributes(request, view)?);
            Ok(pb::GetServiceAttributesResponse { service_attributes })
        });
        answer.await
    }

    async fn update_service_attributes(
        &self,
        request: Request<pb::UpdateServiceAttributesRequest>,
    ) -> Answer<pb::UpdateServiceAttributesResponse> {
        let put = |request: &_, view: &_, _: &mut _| validate::put_attributes(request, view);
        self.change(request, put, |(), _| Ok(pb::UpdateServiceAttributesResponse {})).await
    }

    async fn delete_service_attributes(
        &self,
        request: Request<pb::DeleteServiceAttributesRequest>,
    ) -> Answer<pb::DeleteServiceAttributesResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_attributes(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceAttributesResponse {})).await
    }
}
