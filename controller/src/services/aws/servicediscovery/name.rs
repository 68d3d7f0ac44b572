//! The handlers for Cloud Map services.

use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::services_server::Services;
use berth_validation::servicediscovery::name as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Services for Handlers {
    fn create_service(
        &self,
        request: Request<pb::CreateServiceRequest>,
    ) -> Reply<'_, pb::CreateServiceResponse> {
        self.decide(request, validate::create, |done| {
            Ok(pb::CreateServiceResponse { service: Some(validate::get(&done.subject, &done.view)?) })
        })
    }

    fn get_service(&self, request: Request<pb::GetServiceRequest>) -> Reply<'_, pb::GetServiceResponse> {
        self.read(request, |request, view| {
            Ok(pb::GetServiceResponse { service: Some(validate::get(request.id(), view)?) })
        })
    }

    fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Reply<'_, pb::ListServicesResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListServicesResponse { services: page.items, next_token: page.next_token })
        })
    }

    fn update_service(
        &self,
        request: Request<pb::UpdateServiceRequest>,
    ) -> Reply<'_, pb::UpdateServiceResponse> {
        self.change(request, validate::update, |id, _| {
            Ok(pb::UpdateServiceResponse { operation_id: Some(id) })
        })
    }

    fn delete_service(
        &self,
        request: Request<pb::DeleteServiceRequest>,
    ) -> Reply<'_, pb::DeleteServiceResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceResponse {}))
    }

    fn get_service_attributes(
        &self,
        request: Request<pb::GetServiceAttributesRequest>,
    ) -> Reply<'_, pb::GetServiceAttributesResponse> {
        self.read(request, |request, view| {
            let service_attributes = Some(validate::attributes(request, view)?);
            Ok(pb::GetServiceAttributesResponse { service_attributes })
        })
    }

    fn update_service_attributes(
        &self,
        request: Request<pb::UpdateServiceAttributesRequest>,
    ) -> Reply<'_, pb::UpdateServiceAttributesResponse> {
        let put = |request: &_, view: &_, _: &mut _| validate::put_attributes(request, view);
        self.change(request, put, |(), _| Ok(pb::UpdateServiceAttributesResponse {}))
    }

    fn delete_service_attributes(
        &self,
        request: Request<pb::DeleteServiceAttributesRequest>,
    ) -> Reply<'_, pb::DeleteServiceAttributesResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_attributes(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteServiceAttributesResponse {}))
    }
}
