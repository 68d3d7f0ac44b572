//! The handlers of ECS capacity providers.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::capacity_providers_server::CapacityProviders;
use berth_validation::ecs::capacity_provider as validate;
use tonic::Request;

use super::render::cluster::{self, Include};
use super::render::{Tags, capacity_provider as render};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the capacity provider");

impl CapacityProviders for Handlers {
    fn create_capacity_provider(
        &self,
        request: Request<pb::CreateCapacityProviderRequest>,
    ) -> Reply<'_, pb::CreateCapacityProviderResponse> {
        self.change(
            request,
            |request, view, admission| validate::create(request, view, &self.drivers(), admission),
            |name, view| {
                let provider = render::user_defined(
                    view.capacity_provider(&name).ok_or(DELETED_ERROR)?,
                    view,
                    Tags::Shown,
                );
                Ok(pb::CreateCapacityProviderResponse { capacity_provider: Some(provider) })
            },
        )
    }

    fn describe_capacity_providers(
        &self,
        request: Request<pb::DescribeCapacityProvidersRequest>,
    ) -> Reply<'_, pb::DescribeCapacityProvidersResponse> {
        self.read(request, |request, view| {
            let described = validate::describe(request, view)?;
            let tags = Tags::if_included(&request.include, pb::CapacityProviderField::Tags)?;
            let show = |name: &String| match view.capacity_provider(name) {
                Some(provider) => render::user_defined(provider, view, tags),
                None => render::built_in(name, view),
            };
            Ok(pb::DescribeCapacityProvidersResponse {
                capacity_providers: described.page.items.iter().map(show).collect(),
                failures: described.failures,
                next_token: described.page.next_token,
            })
        })
    }

    fn update_capacity_provider(
        &self,
        request: Request<pb::UpdateCapacityProviderRequest>,
    ) -> Reply<'_, pb::UpdateCapacityProviderResponse> {
        self.change(
            request,
            |request, view, admission| validate::update(request, view, &self.drivers(), admission),
            |name, view| {
                let provider = render::user_defined(
                    view.capacity_provider(&name).ok_or(DELETED_ERROR)?,
                    view,
                    Tags::Shown,
                );
                Ok(pb::UpdateCapacityProviderResponse { capacity_provider: Some(provider) })
            },
        )
    }

    fn delete_capacity_provider(
        &self,
        request: Request<pb::DeleteCapacityProviderRequest>,
    ) -> Reply<'_, pb::DeleteCapacityProviderResponse> {
        self.change(
            request,
            |request, view, admission| validate::delete(request, view, admission),
            |provider, view| {
                let provider = render::deleted(&provider, view);
                Ok(pb::DeleteCapacityProviderResponse { capacity_provider: Some(provider) })
            },
        )
    }

    fn put_cluster_capacity_providers(
        &self,
        request: Request<pb::PutClusterCapacityProvidersRequest>,
    ) -> Reply<'_, pb::PutClusterCapacityProvidersResponse> {
        self.change(
            request,
            |request, view, _| validate::put_cluster_providers(request, view),
            |name, view| {
                let found = view.cluster(&name).ok_or(Error::DeletedConcurrently("the cluster"))?;
                let cluster = Some(cluster::cluster(found, view, Include::ECHO));
                Ok(pb::PutClusterCapacityProvidersResponse { cluster })
            },
        )
    }
}
