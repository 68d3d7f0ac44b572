//! The handlers of ECS services.

use berth_proto::convention::PROJECT_FILTER;
use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::services_server::Services;
use berth_validation::ecs::service as validate;
use tonic::Request;

use super::diagnosis::{self, Reader};
use super::render::{Tags, service as render};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the service");
/// A project has at most three names: its own, the prefix of its services, and the one under earlier releases.
const PROJECT_NAMES: usize = 3;

impl Services for Handlers {
    fn create_service(
        &self,
        request: Request<pb::CreateServiceRequest>,
    ) -> Reply<'_, pb::CreateServiceResponse> {
        self.change(request, validate::create, |key, view| {
            let service = view.service(&key).ok_or(DELETED_ERROR)?;
            Ok(pb::CreateServiceResponse { service: Some(render::service(service, view, Tags::Shown)) })
        })
    }

    fn describe_services(
        &self,
        request: Request<pb::DescribeServicesRequest>,
    ) -> Reply<'_, pb::DescribeServicesResponse> {
        let reader = Reader::of(&request);
        self.read(request, move |request, view| {
            let (found, failures) = validate::describe(request, view)?;
            let tags = Tags::if_included(&request.include, pb::ServiceField::Tags)?;
            let services = found
                .into_iter()
                .map(|service| pb::Service {
                    diagnosis: diagnosis::render(service, view, &reader),
                    ..render::service(service, view, tags)
                })
                .collect();
            Ok(pb::DescribeServicesResponse { services, failures })
        })
    }

    fn list_services_by_namespace(
        &self,
        request: Request<pb::ListServicesByNamespaceRequest>,
    ) -> Reply<'_, pb::ListServicesByNamespaceResponse> {
        self.read(request, |request, view| {
            let page = validate::list_by_namespace(request, view)?;
            let service_arns = page.items.iter().map(|key| view.scope().service(key)).collect();
            Ok(pb::ListServicesByNamespaceResponse { service_arns, next_token: page.next_token })
        })
    }

    fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Reply<'_, pb::ListServicesResponse> {
        let projects = request.metadata().get_all(PROJECT_FILTER).iter().take(PROJECT_NAMES);
        let projects: Vec<String> =
            projects.filter_map(|name| Some(name.to_str().ok()?.to_owned())).collect();
        self.read(request, move |request, view| {
            let page = validate::list_of_projects(request, &projects, view)?;
            let service_arns = page.items.iter().map(|key| view.scope().service(key)).collect();
            Ok(pb::ListServicesResponse { service_arns, next_token: page.next_token })
        })
    }

    fn update_service(
        &self,
        request: Request<pb::UpdateServiceRequest>,
    ) -> Reply<'_, pb::UpdateServiceResponse> {
        self.change(request, validate::update, |key, view| {
            let service = view.service(&key).ok_or(DELETED_ERROR)?;
            Ok(pb::UpdateServiceResponse { service: Some(render::service(service, view, Tags::Shown)) })
        })
    }

    fn delete_service(
        &self,
        request: Request<pb::DeleteServiceRequest>,
    ) -> Reply<'_, pb::DeleteServiceResponse> {
        self.change(
            request,
            |request, view, _| validate::delete(request, view),
            |key, view| {
                let service = view.service(&key).ok_or(DELETED_ERROR)?;
                Ok(pb::DeleteServiceResponse { service: Some(render::service(service, view, Tags::Shown)) })
            },
        )
    }
}
