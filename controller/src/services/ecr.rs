//! The way into the registry that the operator named, as ECR has it: the handler.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_model::core::error::{ApiError, Exception};
use berth_proto::ecr::v1 as pb;
use berth_proto::ecr::v1::registries_server::Registries;
use berth_proto::secretsmanager::v1::GetSecretValueRequest;
use serde::Deserialize;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};

pub(super) mod definition;
mod permissions;

/// For how long clients keep the answer. Source: ECR API, `GetAuthorizationToken`.
const LASTS: std::time::Duration = std::time::Duration::from_secs(12 * 3_600);

#[derive(Deserialize)]
struct Credentials {
    username: String,
    password: String,
}

impl Registries for Handlers {
    async fn get_authorization_token(
        &self,
        request: Request<pb::GetAuthorizationTokenRequest>,
    ) -> Answer<pb::GetAuthorizationTokenResponse> {
        let shared = self.shared();
        let answer = self.read(request, |request, view| {
            let Some(registry) = &shared.parts.registry else {
                let text =
                    "No registry is configured: start the controllers with --registry and --registry-secret.";
                return Err(ApiError::new(Exception::UnsupportedFeature, text));
            };
            if let Some(other) = request.registry_ids.iter().find(|id| **id != view.scope().account) {
                return Err(ApiError::invalid(format!("The registry with id '{other}' does not exist")));
            }
            let secret_id = Some(registry.secret.clone());
            let asked = GetSecretValueRequest { secret_id, ..Default::default() };
            let found = shared.secret(&asked, view)?;
            let credentials = serde_json::from_str::<Credentials>(found.secret_string()).map_err(|_| {
                let text =
                    format!("The secret {} is not JSON with a username and a password.", registry.secret);
                ApiError::new(Exception::Server, text)
            })?;
            let token = STANDARD.encode(format!("{}:{}", credentials.username, credentials.password));
            let expires_at = shared.now().plus(LASTS);
            Ok(pb::GetAuthorizationTokenResponse {
                authorization_data: vec![pb::AuthorizationData {
                    authorization_token: Some(token),
                    expires_at: Some(expires_at.to_message()),
                    proxy_endpoint: Some(registry.url.clone()),
                }],
            })
        });
        answer.await
    }
}
