//! The OCI Distribution API 1.1, below `/v2/` on the AWS port.
//!
//! AWS authorises each registry request as an ECR operation. Berth calls that operation in-process, as the client's
//! principal. Policies, rate limits and the audit trail therefore apply unchanged. Only the bytes of layers bypass the
//! API: they are streamed between the connection and the blob store after the call has succeeded.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::rpc::Portable;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};
use subtle::ConstantTimeEq as _;
use tonic::service::Routes;

use crate::api::Api;
use crate::api::auth::Principal;
use crate::api::edge::RequestId;
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::Handlers;
use crate::config::region::SelectedRegion;
use crate::limits::BODIES_BYTES;
use crate::protocol::direct::{self, BodyBudget};
use crate::services::aws::ecr::token;

mod blobs;
mod failure;
mod lists;
mod manifests;
mod route;
mod uploads;

use failure::{Code, Failure};
use route::Route;
#[cfg(any(test, fuzzing))]
pub use route::fuzz;

/// The header with the digest of a manifest or a blob.
const CONTENT_DIGEST: &str = "docker-content-digest";

/// The HTTP endpoint of the OCI Distribution API.
pub(crate) struct Registry {
    handlers: Handlers,
    routes: Routes,
    /// Limits the total size of the manifest bodies that are being received.
    body_budget: BodyBudget,
}

/// An authenticated request.
struct Call<'a> {
    registry: &'a Registry,
    request: &'a Parts,
    principal: Principal,
    region: SelectedRegion,
    id: RequestId,
}

// === impl Registry ===

impl Registry {
    /// Creates the endpoint. `routes` are the gRPC routes of `api`, which it calls in-process.
    pub(crate) fn new(api: &Api, routes: Routes) -> Self {
        Self { handlers: api.handlers().clone(), routes, body_budget: BodyBudget::new(BODIES_BYTES) }
    }

    /// Returns routes that serve `/v2/` and pass all other paths to `others`.
    pub(crate) fn add_routes(self, others: Routes) -> Routes {
        Routes::from(others.into_axum_router().layer(from_fn_with_state(Arc::new(self), serve)))
    }

    async fn respond(&self, request: &Parts, body: &mut Body) -> Result<Response, Failure> {
        let route = Route::parse(request.uri.path());
        let method = &request.method;
        if let (Ok(Route::Blob(name, digest)), Some(token)) = (&route, parameter(request, "token"))
            && matches!(*method, Method::GET | Method::HEAD)
        {
            let region = token::open_download(self.handlers.shared(), &token, name, digest);
            let region = region
                .ok_or_else(|| Failure::new(Code::Denied, "The download URL is not valid or has expired."))?;
            return blobs::send(self, &region, name, digest, request).await;
        }
        let call = self.authenticate(request).await?;
        match (route?, method) {
            (Route::Base, &Method::GET | &Method::HEAD) => {
                Ok(json("application/json", &serde_json::json!({})))
            }
            (Route::Catalog, &Method::GET) => lists::catalog(&call).await,
            (Route::Tags(name), &Method::GET) => lists::tags(&call, name).await,
            (Route::Referrers(name, digest), &Method::GET) => lists::referrers(&call, name, &digest).await,
            (Route::Manifest(name, reference), &Method::GET | &Method::HEAD) => {
                manifests::get(&call, name, &reference).await
            }
            (Route::Manifest(name, reference), &Method::PUT) => {
                manifests::put(&call, name, &reference, body).await
            }
            (Route::Manifest(name, reference), &Method::DELETE) => {
                manifests::delete(&call, name, &reference).await
            }
            (Route::Blob(name, digest), &Method::HEAD) => blobs::head(&call, name, &digest).await,
            (Route::Blob(name, digest), &Method::GET) => blobs::get(&call, name, &digest).await,
            (Route::Blob(name, digest), &Method::DELETE) => blobs::delete(&call, name, &digest).await,
            (Route::Uploads(name), &Method::POST) => Box::pin(uploads::start(&call, name, body)).await,
            (Route::Upload(name, id), &Method::GET | &Method::HEAD) => uploads::status(&call, name, id).await,
            (Route::Upload(name, id), &Method::PATCH) => uploads::append(&call, name, id, body).await,
            (Route::Upload(name, id), &Method::PUT) => uploads::finish(&call, name, id, body).await,
            (Route::Upload(name, id), &Method::DELETE) => uploads::cancel(&call, name, id).await,
            _ => Err(Failure::new(Code::Unsupported, format!("The method {method} is not supported here."))),
        }
    }

    /// Checks basic authentication. The user is `AWS` with a password from GetAuthorizationToken, or an access key id
    /// with its secret.
    async fn authenticate<'a>(&'a self, request: &'a Parts) -> Result<Call<'a>, Failure> {
        let missing = || {
            Failure::new(
                Code::Unauthorized,
                "Log in first, with `aws ecr get-login-password` and `docker login`.",
            )
        };
        let (user, password) = basic_credentials(&request.headers).ok_or_else(missing)?;
        let shared = self.handlers.shared();
        let known = shared.authenticator.retry_if_unknown(|| {
            if user == token::USER {
                return token::open_password(shared, &password);
            }
            let held = shared.authenticator.credentials(&user, None, shared.now().unix_ms())?;
            let is_right: bool = held.secret.as_bytes().ct_eq(password.as_bytes()).into();
            if is_right {
                Ok((held.principal, SelectedRegion::default()))
            } else {
                Err(Unauthenticated::UnknownKey(user.clone()).into())
            }
        });
        let id = RequestId::new(shared.parts.entropy.u128());
        match known.await {
            Ok((principal, region)) => Ok(Call {
                registry: self,
                request,
                principal: principal.with_origin(&request.extensions).with_headers(&request.headers),
                region,
                id,
            }),
            Err(Error::Unauthenticated(_)) => {
                shared.parts.audit.unauthenticated(None, None, "UnrecognizedClientException", &id);
                Err(Failure::new(Code::Unauthorized, "The password is wrong or has expired. Log in again."))
            }
            Err(error) => Err(error.into()),
        }
    }
}

// === impl Call ===

impl Call<'_> {
    /// Calls an operation of ECR.
    async fn ecr<A: Portable>(&self, operation: &str, request: &impl prost::Message) -> Result<A, Failure> {
        let path = format!("/berth.ecr.v1.Registries/{operation}");
        let caller = (self.principal.clone(), self.region.clone(), self.id.clone());
        let message = request.encode_to_vec();
        let response =
            direct::call_encoded(&self.registry.routes, &path, &message, caller, &self.request.headers);
        A::read(&Box::pin(response).await?)
            .map_err(|_| Failure::new(Code::Unavailable, "The response cannot be decoded."))
    }

    fn parameter(&self, name: &str) -> Option<String> {
        parameter(self.request, name)
    }

    fn header(&self, name: header::HeaderName) -> Option<&str> {
        self.request.headers.get(name)?.to_str().ok()
    }
}

async fn serve(State(registry): State<Arc<Registry>>, request: Request, next: Next) -> Response {
    if !matches!(request.uri().path().strip_prefix("/v2"), Some(rest) if rest.is_empty() || rest.starts_with('/'))
    {
        return next.run(request).await;
    }
    let (request, mut body) = request.into_parts();
    let mut response = match Box::pin(registry.respond(&request, &mut body)).await {
        Ok(response) => response,
        Err(failure) => {
            tracing::debug!(method = %request.method, path = request.uri.path(), ?failure, "a registry request failed");
            direct::discard(body).await;
            failure.into_response()
        }
    };
    let headers = response.headers_mut();
    headers.insert("docker-distribution-api-version", HeaderValue::from_static("registry/2.0"));
    // The registry has the same origin as the web console, so a browser must never render content that was pushed to
    // it.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':').filter(|(user, _)| !user.is_empty())?;
    scheme.eq_ignore_ascii_case("basic").then(|| (user.to_owned(), password.to_owned()))
}

fn parameter(request: &Parts, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.uri.query()?.as_bytes());
    pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn json(media_type: &'static str, document: &serde_json::Value) -> Response {
    ([(header::CONTENT_TYPE, media_type)], document.to_string()).into_response()
}
