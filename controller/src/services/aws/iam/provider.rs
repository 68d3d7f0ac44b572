//! The handlers for IAM identity providers.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::identity_providers_server::IdentityProviders;
use berth_validation::iam::provider;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

impl IdentityProviders for Handlers {
    fn create_open_id_connect_provider(
        &self,
        request: Request<pb::CreateOpenIdConnectProviderRequest>,
    ) -> Reply<'_, pb::CreateOpenIdConnectProviderResponse> {
        let create = |request: &_, view: &_, admission: &mut _| provider::create(request, view, admission);
        self.change(request, create, |place, view| {
            let provider =
                view.identity_provider(&place).ok_or(Error::DeletedConcurrently("the identity provider"))?;
            let arn = Some(view.scope().identity_provider(&place));
            Ok(pb::CreateOpenIdConnectProviderResponse { arn, tags: render::tags(&provider.tags) })
        })
    }

    fn get_open_id_connect_provider(
        &self,
        request: Request<pb::GetOpenIdConnectProviderRequest>,
    ) -> Reply<'_, pb::GetOpenIdConnectProviderResponse> {
        self.read(request, |request, view| {
            let provider = provider::find(request.arn(), view)?;
            Ok(pb::GetOpenIdConnectProviderResponse {
                url: Some(provider.place.clone()),
                client_ids: provider.audiences.iter().cloned().collect(),
                thumbprints: provider.thumbprints.clone(),
                create_date: Some(provider.created_at.to_message()),
                tags: render::tags(&provider.tags),
            })
        })
    }

    fn list_open_id_connect_providers(
        &self,
        request: Request<pb::ListOpenIdConnectProvidersRequest>,
    ) -> Reply<'_, pb::ListOpenIdConnectProvidersResponse> {
        self.read(request, |_, view| {
            let arn = |place: &str| Some(view.scope().identity_provider(place));
            let entries =
                view.identity_providers().map(|one| pb::OpenIdConnectProviderEntry { arn: arn(&one.place) });
            Ok(pb::ListOpenIdConnectProvidersResponse { providers: entries.collect() })
        })
    }

    changes! {
        delete_open_id_connect_provider(DeleteOpenIdConnectProviderRequest) -> DeleteOpenIdConnectProviderResponse =
            |request, view| provider::delete(request, view);
        add_client_id_to_open_id_connect_provider(AddClientIdToOpenIdConnectProviderRequest)
            -> AddClientIdToOpenIdConnectProviderResponse =
            |request, view| provider::update(request.arn(), view, |it| it.audiences.extend([request.client_id().to_owned()]));
        remove_client_id_from_open_id_connect_provider(RemoveClientIdFromOpenIdConnectProviderRequest)
            -> RemoveClientIdFromOpenIdConnectProviderResponse =
            |request, view| provider::update(request.arn(), view, |it| it.audiences.retain(|id| id != request.client_id()));
        update_open_id_connect_provider_thumbprint(UpdateOpenIdConnectProviderThumbprintRequest)
            -> UpdateOpenIdConnectProviderThumbprintResponse =
            |request, view| provider::update(request.arn(), view, |it| it.thumbprints.clone_from(&request.thumbprints));
        tag_open_id_connect_provider(TagOpenIdConnectProviderRequest) -> TagOpenIdConnectProviderResponse =
            |request, view| provider::tag(request.arn(), &request.tags, &[], view);
        untag_open_id_connect_provider(UntagOpenIdConnectProviderRequest) -> UntagOpenIdConnectProviderResponse =
            |request, view| provider::tag(request.arn(), &[], &request.tag_keys, view);
    }

    reads! {
        list_open_id_connect_provider_tags(ListOpenIdConnectProviderTagsRequest) -> ListOpenIdConnectProviderTagsResponse =
            |request, view| {
                let tags = render::tags(&provider::find(request.arn(), view)?.tags);
                paged!(ListOpenIdConnectProviderTagsResponse.tags, request, tags, |tag: &pb::Tag| tag.key().to_owned(), |tag| tag)
            };
    }
}
