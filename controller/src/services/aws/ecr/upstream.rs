//! A client that pulls from the upstream registry of a cache rule, with Basic or Bearer authentication.

use std::io;
use std::time::Duration;

use berth_process::telemetry::chain;
use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::State;
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::ecr::limits::MANIFEST_BYTES;
use berth_types::ecr::manifest::{DOCKER_IMAGE, DOCKER_INDEX, OCI_IMAGE, OCI_INDEX};
use berth_types::ecr::{CacheRule, Reference};
use berth_validation::ecr::{cache, check_registry};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use http::{Method, StatusCode, header};
use reqwest::{Client, RequestBuilder, Response, Url};
use serde::Deserialize;
use tonic::Request;

use super::content::digest_of;
use super::token::{self, Credentials};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;
use crate::limits::WEB_MAX_RETRY_AFTER;
use crate::store::blobs::ByteStream;
use crate::web::parse_retry_after;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of each read. A layer download may take any time, as long as bytes keep arriving.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a complete manifest or token response.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(15);
const TOKEN_BYTES: usize = 64 << 10;
/// The lifetime of a token that states none. Source: the token specification of the Distribution project.
const TOKEN_SECONDS: u64 = 60;
const MAX_TOKEN_SECONDS: u64 = 3_600;

/// A client of one upstream registry.
pub(super) struct Upstream<'a> {
    shared: &'a Shared,
    /// Identifies the registry and the credentials. Tokens and rate limits belong to this pair.
    account: Digest,
    client: Client,
    origin: String,
    credentials: Option<Credentials>,
}

/// The reason why a request to an upstream registry failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("it was not found")]
    NotFound,
    #[error("access was denied; check the name of the image and the credentials of the rule")]
    Denied,
    #[error("it responded with {0}")]
    Status(StatusCode),
    #[error("it responded with {status}, and is not asked again for {seconds} s")]
    Deferred { status: StatusCode, seconds: u64 },
    #[error("{0}")]
    Invalid(String),
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
    #[serde(default)]
    expires_in: serde_json::Value,
}

/// Serves `ValidatePullThroughCacheRule` by logging in to the upstream registry.
pub(super) async fn validate(
    handlers: &Handlers,
    request: Request<pb::ValidatePullThroughCacheRuleRequest>,
) -> RpcResult<pb::ValidatePullThroughCacheRuleResponse> {
    let view = handlers.shared().linearized_view(SelectedRegion::of(request.extensions())).await?;
    let request = request.into_inner();
    check_registry(request.registry_id(), &view).map_err(Error::from)?;
    let rule = view::cache_rule(request.ecr_repository_prefix(), &view).map_err(Error::from)?;
    let checked = async {
        Upstream::new(handlers.shared(), rule, &view)?
            .send(Method::GET, "", None, Some(DOCUMENT_TIMEOUT))
            .await
    };
    let failure = checked.await.err().map(|failure| format!("Cannot use the upstream registry: {failure}"));
    let shown = cache::render(rule, &view);
    Ok(tonic::Response::new(pb::ValidatePullThroughCacheRuleResponse {
        ecr_repository_prefix: shown.ecr_repository_prefix,
        registry_id: shown.registry_id,
        upstream_registry_url: shown.upstream_registry_url,
        credential_arn: shown.credential_arn,
        upstream_repository_prefix: shown.upstream_repository_prefix,
        is_valid: Some(failure.is_none()),
        failure,
    }))
}

/// The quoted value of a parameter in a `WWW-Authenticate` header.
pub(crate) fn challenge_parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let mut parts = challenge.split('"');
    loop {
        let (before, value) = (parts.next()?, parts.next()?);
        let key = before.trim_end().strip_suffix('=')?.trim_end().rsplit([' ', ',']).next()?;
        if key.eq_ignore_ascii_case(name) {
            return Some(value);
        }
    }
}

// === impl Upstream ===

impl<'a> Upstream<'a> {
    pub(super) fn new(shared: &'a Shared, rule: &CacheRule, view: &State) -> Result<Self, Failure> {
        let credentials = rule.credential_arn.as_ref().map(|secret| token::credentials(shared, secret, view));
        let client = shared.parts.web.builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(READ_TIMEOUT);
        let credentials = credentials.transpose().map_err(|error| Failure::Invalid(error.message))?;
        let (origin, login) = (rule.origin(), credentials.as_ref().map(|it| (&it.username, &it.password)));
        let account = digest_of(Algorithm::Sha256, serde_json::json!([origin, login]).to_string().as_bytes());
        Ok(Self { shared, account, client: client.build()?, origin, credentials })
    }

    /// Returns the digest that a tag points at, or `None` if the registry does not tell it this way. Docker Hub does not
    /// count a HEAD request as a pull.
    pub(super) async fn digest(&self, name: &str, tag: &str) -> Result<Option<Digest>, Failure> {
        match self
            .send(Method::HEAD, &format!("{name}/manifests/{tag}"), Some(name), Some(DOCUMENT_TIMEOUT))
            .await
        {
            Ok(response) => {
                let digest = text(&response, header::HeaderName::from_static("docker-content-digest"));
                Ok(digest.and_then(|digest| digest.parse().ok()))
            }
            Err(limited @ Failure::Status(StatusCode::TOO_MANY_REQUESTS)) => Err(limited),
            Err(_) => Ok(None),
        }
    }

    /// Fetches a manifest, and returns its media type and its bytes.
    pub(super) async fn manifest(
        &self,
        name: &str,
        reference: &Reference,
    ) -> Result<(Option<String>, Bytes), Failure> {
        let response = self
            .send(Method::GET, &format!("{name}/manifests/{reference}"), Some(name), Some(DOCUMENT_TIMEOUT))
            .await?;
        let media_type = text(&response, header::CONTENT_TYPE).map(str::to_owned);
        Ok((media_type, read(response, MANIFEST_BYTES).await?))
    }

    /// Streams the bytes of a layer. The stream fails if there are more than `size`.
    pub(super) async fn layer(&self, name: &str, digest: &Digest, size: u64) -> Result<ByteStream, Failure> {
        let response = self.send(Method::GET, &format!("{name}/blobs/{digest}"), Some(name), None).await?;
        let mut left = size;
        let bounded = response.bytes_stream().map(move |chunk| {
            let chunk = chunk.map_err(|error| io::Error::other(Failure::from(error)))?;
            let rest = left.checked_sub(chunk.len() as u64);
            left =
                rest.ok_or_else(|| io::Error::other("the upstream layer is larger than its manifest says"))?;
            Ok(chunk)
        });
        Ok(bounded.boxed())
    }

    /// Sends a request for a path below `/v2/`, and retries once with credentials after an authentication
    /// challenge.
    async fn send(
        &self,
        method: Method,
        path: &str,
        name: Option<&str>,
        timeout: Option<Duration>,
    ) -> Result<Response, Failure> {
        if let Some((status, left)) = self.shared.upstream_delays.get(self.account.as_str()) {
            return Err(Failure::Deferred { status, seconds: left.as_secs() + 1 });
        }
        let request = || {
            let accepted = [OCI_INDEX, DOCKER_INDEX, OCI_IMAGE, DOCKER_IMAGE, "*/*"].join(", ");
            let request = self
                .client
                .request(method.clone(), format!("{}/v2/{path}", self.origin))
                .header(header::ACCEPT, accepted);
            timeout.into_iter().fold(request, RequestBuilder::timeout)
        };
        let known = name.and_then(|name| self.shared.upstream_tokens.get(&self.token_key(name)));
        let response =
            known.into_iter().fold(request(), |it, (token, _)| it.bearer_auth(token)).send().await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return self.successful(response);
        }
        let challenge = text(&response, header::WWW_AUTHENTICATE).unwrap_or_default();
        let authorized = if challenge.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer")) {
            request().bearer_auth(self.token(challenge, name).await?)
        } else {
            self.with_credentials(request())
        };
        self.successful(authorized.send().await?)
    }

    async fn token(&self, challenge: &str, name: Option<&str>) -> Result<String, Failure> {
        let invalid = |reason: &str| Failure::Invalid(format!("its token service {reason}"));
        let realm = challenge_parameter(challenge, "realm").and_then(|realm| Url::parse(realm).ok());
        let mut url = realm.ok_or_else(|| invalid("has no valid URL"))?;
        if url.scheme() != "https" && self.origin.starts_with("https:") {
            return Err(invalid("does not use TLS"));
        }
        let service =
            challenge_parameter(challenge, "service").map(|service| ("service", service.to_owned()));
        let scope = name.map(|name| ("scope", format!("repository:{name}:pull")));
        url.query_pairs_mut().extend_pairs(service.into_iter().chain(scope));
        let response = self.with_credentials(self.client.get(url)).timeout(DOCUMENT_TIMEOUT).send().await?;
        let body = read(self.successful(response)?, TOKEN_BYTES).await?;
        let issued = serde_json::from_slice::<Token>(&body).map_err(|_| invalid("returned no token"))?;
        let token = issued.token.or(issued.access_token).ok_or_else(|| invalid("returned no token"))?;
        if let Some(name) = name {
            let lifetime = Duration::from_secs(
                issued.expires_in.as_u64().unwrap_or(TOKEN_SECONDS).min(MAX_TOKEN_SECONDS),
            );
            // Stop using the token early, so that it does not expire on its way.
            self.shared.upstream_tokens.insert(&self.token_key(name), token.clone(), lifetime * 9 / 10);
        }
        Ok(token)
    }

    fn token_key(&self, name: &str) -> String {
        format!("{} {name}", self.account)
    }

    /// Converts an error status to a failure, and remembers its `Retry-After`.
    fn successful(&self, response: Response) -> Result<Response, Failure> {
        match response.status() {
            StatusCode::OK => Ok(response),
            StatusCode::NOT_FOUND => Err(Failure::NotFound),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(Failure::Denied),
            status => {
                if let Some(delay) =
                    parse_retry_after(response.headers(), self.shared.parts.clock.host().unix_ms())
                {
                    self.shared.upstream_delays.insert(
                        self.account.as_str(),
                        status,
                        delay.min(WEB_MAX_RETRY_AFTER),
                    );
                }
                Err(Failure::Status(status))
            }
        }
    }

    fn with_credentials(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.credentials {
            Some(Credentials { username, password }) => request.basic_auth(username, Some(password)),
            None => request,
        }
    }
}

impl From<reqwest::Error> for Failure {
    /// The error omits the URL, because a redirect may have added a signature to the URL.
    fn from(error: reqwest::Error) -> Self {
        Self::Invalid(chain(&error.without_url()).to_string())
    }
}

fn text(response: &Response, name: header::HeaderName) -> Option<&str> {
    response.headers().get(name)?.to_str().ok()
}

async fn read(mut response: Response, limit: usize) -> Result<Bytes, Failure> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > limit {
            return Err(Failure::Invalid(format!("its response is larger than {limit} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_challenge_parameter_is_found_whatever_the_others_contain(scope in "[ -!#-~]*", realm in "[ -!#-~]*") {
            let challenge = format!(r#"Bearer scope="{scope}", error=none,Realm = "{realm}",service="x""#);
            prop_assert_eq!(challenge_parameter(&challenge, "realm"), Some(realm.as_str()));
            prop_assert_eq!(challenge_parameter(&challenge, "service"), Some("x"));
            prop_assert_eq!(challenge_parameter(&challenge, "other"), None);
        }
    }
}
