//! The installation as an OpenID Connect issuer: `GetWebIdentityToken`, and the two public documents.

use std::collections::BTreeMap;

use axum::response::IntoResponse as _;
use axum::routing::{MethodRouter, get};
use berth_proto::sts::v1 as pb;
use berth_proto::sts::v1::web_identity_tokens_server::WebIdentityTokens;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::iam::federation::{DISCOVERY_PATH, Federation, KEY_SET_PATH};
use berth_validation::iam::federation::{self as validate, NewKeys, Subject};
use http::{StatusCode, header};
use serde_json::Value;
use tonic::service::Routes;
use tonic::{Request, Response};

use super::signing;
use crate::api::auth::Principal;
use crate::api::authorization::resources;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;

impl WebIdentityTokens for Handlers {
    async fn get_web_identity_token(
        &self,
        request: Request<pb::GetWebIdentityTokenRequest>,
    ) -> RpcResult<pb::GetWebIdentityTokenResponse> {
        let (shared, principal) = (self.shared(), super::caller(&request)?);
        let (view, now) = (shared.installation().await?, shared.host_now());
        // A token cannot be recalled, and authentication may have used an older state.
        principal.check_not_revoked(&view)?;
        let region = view.in_region(SelectedRegion::of(request.extensions())).scope().region.clone();
        let subject = subject(&principal, region, &view);
        let token = validate::token(request.get_ref(), &subject, &view, (now, shared.parts.entropy.u128()))
            .map_err(Error::from)?;
        let signed = signing::sign(shared, &token).await.map_err(Error::from)?;
        let expiration = Some(token.expires_at.to_message());
        Ok(Response::new(pb::GetWebIdentityTokenResponse { web_identity_token: Some(signed), expiration }))
    }
}

/// Adds the public documents to the AWS endpoint. They come from the local state, so anonymous callers put no load on
/// other controllers.
pub(crate) fn add_routes(handlers: &Handlers, others: Routes) -> Routes {
    let router = others
        .into_axum_router()
        .route(DISCOVERY_PATH, document(handlers.clone(), |federation, _| federation.discovery_document()))
        .route(KEY_SET_PATH, document(handlers.clone(), Federation::key_set));
    Routes::from(router)
}

/// Returns the stored issuer, or a new one whose URL is this controller's AWS endpoint.
pub(crate) async fn stored_or_new(shared: &Shared) -> Result<Federation, Error> {
    if let Some(known) = shared.installation().await?.federation() {
        return Ok(known.clone());
    }
    let (current, next) = tokio::join!(signing::generate(shared), signing::generate(shared));
    let scheme = if shared.parts.aws_tls { "https" } else { "http" };
    Ok(validate::initial(
        format!("{scheme}://{}", shared.parts.aws_address),
        NewKeys { current: current?, next: next? },
    ))
}

fn document(handlers: Handlers, render: fn(&Federation, Timestamp) -> Value) -> MethodRouter {
    get(move || {
        let shared = handlers.shared();
        let body = shared.parts.consensus.view().federation().map(|it| render(it, shared.now()).to_string());
        std::future::ready(match body {
            Some(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
            None => (StatusCode::NOT_FOUND, "Outbound identity federation is disabled.\n").into_response(),
        })
    })
}

fn subject(principal: &Principal, region: String, view: &Installation) -> Subject {
    let key = view.access_key(&principal.access_key_id);
    let (arn, tags) = match principal.role_session() {
        Some((role, _)) => (resources::role(role, view).arn, view.role(role).map(|role| &role.tags)),
        None => {
            let user = key.and_then(|key| view.user(key.user.as_deref()?));
            (principal.arn(view.scope()), user.map(|user| &user.header.tags))
        }
    };
    let mut tags: BTreeMap<String, String> = tags.cloned().unwrap_or_default();
    tags.extend(principal.assumed().into_iter().flat_map(|session| session.tags.clone()));
    let session_end =
        principal.temporary.as_ref().map(|claims| Timestamp::from_unix_ms(claims.until_unix_ms));
    let until = session_end.into_iter().chain(key.and_then(|key| key.expires_at)).min();
    Subject { arn, tags, region, until }
}
