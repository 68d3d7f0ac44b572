//! The handlers of identity providers.

use berth_model::iam::validate;
use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::identity_providers_server::IdentityProviders;
use tonic::Request;

use super::macros::changes;
use super::render;
use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};

impl IdentityProviders for Handlers {
    async fn create_open_id_connect_provider(
        &self,
        request: Request<pb::CreateOpenIdConnectProviderRequest>,
    ) -> Answer<pb::CreateOpenIdConnectProviderResponse> {
        let create =
            |request: &_, view: &_, admission: &mut _| validate::create_provider(request, view, admission);
        let answer = self.change(request, create, |place, view| {
            let provider = view.identity_provider(&place).ok_or(Error::Vanished("the identity provider"))?;
            let arn = Some(view.scope().identity_provider(&place));
            Ok(pb::CreateOpenIdConnectProviderResponse { arn, tags: render::tags(&provider.tags) })
        });
        answer.await
    }

    async fn get_open_id_connect_provider(
        &self,
        request: Request<pb::GetOpenIdConnectProviderRequest>,
    ) -> Answer<pb::GetOpenIdConnectProviderResponse> {
        let answer = self.read(request, |request, view| {
            let provider = validate::provider(request.arn(), view)?;
            Ok(pb::GetOpenIdConnectProviderResponse {
                url: Some(provider.place.clone()),
                client_ids: provider.audiences.iter().cloned().collect(),
                thumbprints: provider.thumbprints.clone(),
                create_date: Some(provider.created_at.to_message()),
                tags: render::tags(&provider.tags),
            })
        });
        answer.await
    }

    async fn list_open_id_connect_providers(
        &self,
        request: Request<pb::ListOpenIdConnectProvidersRequest>,
    ) -> Answer<pb::ListOpenIdConnectProvidersResponse> {
        let answer = self.read(request, |_, view| {
            let arn = |place: &str| Some(view.scope().identity_provider(place));
            let entries =
                view.identity_providers().map(|one| pb::OpenIdConnectProviderEntry { arn: arn(&one.place) });
            Ok(pb::ListOpenIdConnectProvidersResponse { providers: entries.collect() })
        });
        answer.await
    }

    changes! {
        delete_open_id_connect_provider(DeleteOpenIdConnectProviderRequest) -> DeleteOpenIdConnectProviderResponse =
            |request, view| validate::delete_provider(request, view);
    }
}
