//! Registry passwords and download tokens.
//!
//! Neither is stored. Each is encrypted for one purpose, so a password in Docker's configuration cannot be used to call
//! the rest of the API. A password acts on behalf of its creator, and becomes invalid with the key, session or task
//! that created it.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use berth_proto::ecr::v1 as pb;
use berth_proto::secretsmanager::v1::GetSecretValueRequest;
use berth_state::state::State;
use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_validation::ecr::check_registry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Request;

use crate::api::auth::{Claims, Principal};
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;

/// The user name that goes with a registry password. Source: ECR API.
pub(crate) const USER: &str = "AWS";

/// How long a registry password is valid. Source: ECR API, `GetAuthorizationToken`.
const PASSWORD_LIFETIME: Duration = Duration::from_secs(12 * 3_600);
const DOWNLOAD_LIFETIME: Duration = Duration::from_secs(3_600);
const PASSWORD_SUBJECT: &str = "ecr password";
const DOWNLOAD_SUBJECT: &str = "ecr download";

/// Registry credentials as stored in a secret. ECR's pull-through cache calls the password `accessToken`.
#[derive(Deserialize)]
pub(super) struct Credentials {
    pub(super) username: String,
    #[serde(alias = "accessToken")]
    pub(super) password: String,
}

#[derive(Serialize, Deserialize)]
struct Password {
    claims: Claims,
    region: Option<Region>,
}

/// The content of a download token, which allows downloading one layer.
#[derive(Serialize, Deserialize)]
struct Download {
    repository: String,
    digest: Digest,
    region: Option<Region>,
    until: Timestamp,
}

/// Serves `GetAuthorizationToken`, for the registry of `--registry` if there is one, and otherwise for the built-in
/// registry.
pub(super) async fn issue(
    handlers: &Handlers,
    request: Request<pb::GetAuthorizationTokenRequest>,
) -> RpcResult<pb::GetAuthorizationTokenResponse> {
    let shared = handlers.shared();
    let principal =
        request.extensions().get::<Principal>().ok_or_else(|| Error::from(Unauthenticated::NoPrincipal))?;
    let mut until = shared.host_now().plus(PASSWORD_LIFETIME);
    let claims = principal.claims_until(until);
    let response = handlers.read(request, |request, view| {
        request.registry_ids.iter().try_for_each(|id| check_registry(id, view))?;
        let (username, password, endpoint) = if let Some(registry) = &shared.parts.registry {
            let Credentials { username, password } = credentials(shared, &registry.secret, view)?;
            (username, password, registry.url.clone())
        } else {
            until = Timestamp::from_unix_ms(claims.until_unix_ms);
            let password = Password { claims, region: view.region().cloned() };
            (USER.to_owned(), seal(shared, PASSWORD_SUBJECT, &password), endpoint(shared))
        };
        Ok(pb::GetAuthorizationTokenResponse {
            authorization_data: vec![pb::AuthorizationData {
                authorization_token: Some(STANDARD.encode(format!("{username}:{password}"))),
                expires_at: Some(until.to_message()),
                proxy_endpoint: Some(endpoint),
            }],
        })
    });
    response.await
}

/// Decrypts a registry password, and returns its principal and its region.
pub(crate) fn open_password(shared: &Shared, password: &str) -> Result<(Principal, SelectedRegion), Error> {
    let opened: Option<Password> = open(shared, PASSWORD_SUBJECT, password);
    let Password { claims, region } = opened.ok_or_else(|| Unauthenticated::UnknownKey(USER.to_owned()))?;
    Ok((shared.authenticator.principal_of_claims(claims)?, SelectedRegion(region)))
}

/// Returns a URL from which anyone can download a layer for an hour.
pub(super) fn download_url(
    shared: &Shared,
    region: &SelectedRegion,
    repository: &str,
    digest: &Digest,
) -> String {
    let download = Download {
        repository: repository.to_owned(),
        digest: digest.clone(),
        region: region.0.clone(),
        until: shared.now().plus(DOWNLOAD_LIFETIME),
    };
    format!(
        "{}/v2/{repository}/blobs/{digest}?token={}",
        endpoint(shared),
        seal(shared, DOWNLOAD_SUBJECT, &download)
    )
}

/// Verifies a download token for this layer. Returns the token's region, or `None` if it is invalid or has expired.
pub(crate) fn open_download(
    shared: &Shared,
    token: &str,
    repository: &str,
    digest: &Digest,
) -> Option<SelectedRegion> {
    let download: Download = open(shared, DOWNLOAD_SUBJECT, token)?;
    let is_valid =
        download.repository == repository && download.digest == *digest && shared.now() < download.until;
    is_valid.then_some(SelectedRegion(download.region))
}

/// Reads registry credentials from a Secrets Manager secret.
pub(super) fn credentials(shared: &Shared, secret: &str, view: &State) -> Result<Credentials, ApiError> {
    let request = GetSecretValueRequest { secret_id: Some(secret.to_owned()), ..Default::default() };
    serde_json::from_str(shared.secret(&request, view)?.secret_string()).map_err(|_| {
        ApiError::new(
            Exception::Server,
            format!("The secret {secret} is not JSON with a username and a password."),
        )
    })
}

/// Returns the registry's base URL. A host without a port is assumed to be a load balancer with HTTPS on port 443.
pub(crate) fn endpoint(shared: &Shared) -> String {
    let host = &shared.parts.registry_host;
    let is_secure = shared.parts.aws_tls || !host.contains(':');
    format!("{}://{host}", if is_secure { "https" } else { "http" })
}

pub(crate) fn seal(shared: &Shared, subject: &str, value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("strings and numbers always serialise to JSON");
    URL_SAFE_NO_PAD.encode(shared.authenticator.seal(subject, &text, &shared.parts.entropy))
}

pub(crate) fn open<T: DeserializeOwned>(shared: &Shared, subject: &str, token: &str) -> Option<T> {
    serde_json::from_str(&shared.authenticator.unseal_token(subject, &URL_SAFE_NO_PAD.decode(token).ok()?)?)
        .ok()
}
