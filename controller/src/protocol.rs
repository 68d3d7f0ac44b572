//! The AWS-compatible HTTP endpoint, for unmodified AWS clients.
//!
//! ```text
//! HTTP/1.1 ► key ► body (limit) ► signature ► unpack ► codec: read ► the API's routes, in-process ► codec: write
//! ```
//!
//! Every controller serves it on a separate port. It shares handlers, authorisation, limits and traces with gRPC: each
//! request goes through [`crate::api`]'s routes with its principal already attached. This module deals only with how
//! requests are signed, routed and encoded, and not with their meaning.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::from_fn_with_state;
use axum::routing::{any, get, post};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use http::HeaderMap;
use http::request::Parts;
use tonic::service::Routes;
use tracing::{debug, warn};

mod audit;
mod body;
mod call;
mod cbor;
mod channel;
mod codec;
mod confirm;
mod declared_exceptions;
pub(crate) mod direct;
mod event_stream;
pub(crate) mod exec;
mod fault;
mod form;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub(crate) mod internal;
pub mod json;
mod query;
mod remote_write;
mod rest;
mod rest_json;
mod rest_xml;
mod s3;
pub mod schema;
pub mod sigv4;
pub mod target;
mod unimplemented_fields;
mod unsupported;

use channel::Channels;
use codec::{Codec, Response};
use fault::Fault;
use sigv4::{Authorization, SESSION_TOKEN, SignatureError};

use crate::api::Api;
use crate::api::audit::Trail;
use crate::api::auth::grant::WebSocketBaseUrl;
use crate::api::auth::{Authenticator, ResolvedCredential, allows_anonymous};
use crate::api::edge::RequestId;
use crate::api::error::{Error, IntoStatus, Unauthenticated};
use crate::config::region::{Regions, SelectedRegion};
use crate::limits::{ANONYMOUS_BODIES_BYTES, BODIES_BYTES};
use crate::services::definition::AwsService;

/// The state that the handlers of the AWS endpoint share.
pub struct Endpoint {
    routes: Routes,
    authenticator: Arc<Authenticator>,
    regions: Regions,
    clock: Clock,
    entropy: Entropy,
    scheme: &'static str,
    channels: Arc<Channels>,
    body_budget: body::BodyBudget,
    anonymous_body_budget: body::BodyBudget,
    trail: Trail,
    s3: s3::S3Context,
}

/// Whether the endpoint is served over TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Plain HTTP.
    Plain,
    /// HTTPS.
    Tls,
}

// === impl Endpoint ===

impl Endpoint {
    /// Creates an endpoint that forwards calls to `routes`, the routes of `api`. Session Manager data channels end on
    /// `shutdown`.
    pub fn new(
        api: &Api,
        routes: Routes,
        (clock, entropy): (Clock, Entropy),
        transport: Transport,
        shutdown: Shutdown,
    ) -> Self {
        let (authenticator, regions) = (api.authenticator(), api.regions());
        let channels = Channels::new(channel::Parts {
            routes: routes.clone(),
            authenticator: Arc::clone(&authenticator),
            sessions: api.sessions(),
            exec_streams: api.exec_streams(),
            trail: api.audit(),
            regions: regions.clone(),
            clock: clock.clone(),
            entropy: entropy.clone(),
            shutdown,
        });
        let scheme = match transport {
            Transport::Plain => "ws",
            Transport::Tls => "wss",
        };
        let (body_budget, anonymous_body_budget) =
            (body::BodyBudget::new(BODIES_BYTES), body::BodyBudget::new(ANONYMOUS_BODIES_BYTES));
        let channels = Arc::new(channels);
        Self {
            routes,
            authenticator,
            regions,
            clock,
            entropy,
            scheme,
            channels,
            body_budget,
            anonymous_body_budget,
            trail: api.audit(),
            s3: s3::S3Context::of(api),
        }
    }

    /// Builds the endpoint's routes. `beside` adds the other routes that are served on the same port. S3 requests are
    /// intercepted first, because an object key can be any path.
    pub fn into_routes(self, beside: impl FnOnce(Routes) -> Routes) -> Routes {
        let channels =
            Router::new().route(channel::PATH, any(channel::connect)).with_state(Arc::clone(&self.channels));
        let endpoint = Arc::new(self);
        let written = Router::new()
            .route(remote_write::PATH, post(remote_write::write))
            .route(crate::api::auth::CONFIRMATION_PATH, get(confirm::confirm))
            .with_state(Arc::clone(&endpoint));
        let routes =
            beside(Routes::from(channels.merge(written).fallback(serve).with_state(Arc::clone(&endpoint))));
        let router = routes
            .into_axum_router()
            .layer(from_fn_with_state(Arc::clone(&endpoint), unsupported::intercept));
        Routes::from(router.layer(from_fn_with_state(endpoint, s3::intercept)))
    }

    /// Returns the WebSocket base URL at which the caller reached this endpoint, for the stream URLs of its sessions.
    fn websocket_base_url(&self, headers: &HeaderMap) -> WebSocketBaseUrl {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        // A reverse proxy that terminates TLS sets this header.
        let scheme = if text("x-forwarded-proto") == Some("https") { "wss" } else { self.scheme };
        text("host")
            .map_or_else(WebSocketBaseUrl::default, |host| WebSocketBaseUrl(format!("{scheme}://{host}")))
    }

    async fn dispatch(&self, codec: Codec, request: Request, id: &RequestId) -> Result<Response, Fault> {
        let (request, body) = request.into_parts();
        if !request.headers.contains_key(http::header::AUTHORIZATION) && !codec.is_signed() {
            return self.dispatch_anonymous(codec, &request, body, id).await;
        }
        // Look up the access key first, so that no body is buffered for an unknown key.
        let (authorization, held) = match self.resolve_credential(&request.headers).await {
            Ok(known) => known,
            Err(fault) => {
                body::discard(body).await;
                return Err(fault);
            }
        };
        let sent = self.body_budget.collect(body).await?;
        authorization.verify(&request, &sent.bytes, &held.secret, self.clock.unix_ms())?;
        let principal = held.principal.with_origin(&request.extensions).with_headers(&request.headers);
        let body = body::decompress(&request.headers, sent.bytes.clone())?;
        let found = codec.operation(&request, &body);
        let (service, operation) = found.ok_or_else(|| {
            unsupported::beyond_placeholders(authorization.service)
                .unwrap_or_else(|| codec.not_served(&request, &body))
        })?;
        let region = self.region(&authorization, service)?;
        let message = codec.read(operation, &request, &body)?;
        let caller = (Some(principal), region, id.clone(), self.websocket_base_url(&request.headers));
        let known = |fault| declared_exceptions::as_declared(service, operation, fault);
        if operation.is_stream {
            let body =
                call::call_streaming(&self.routes, operation, &message, caller, &request.headers).await;
            return Ok(codec::stream(operation, body.map_err(known)?, id));
        }
        let answer = call::call(&self.routes, operation, &message, caller, &request.headers).await;
        codec.encode_response(service, operation, &answer.map_err(known)?, id)
    }

    /// Serves an unsigned request, if its operation needs no authentication.
    async fn dispatch_anonymous(
        &self,
        codec: Codec,
        request: &Parts,
        body: Body,
        id: &RequestId,
    ) -> Result<Response, Fault> {
        let sent = self.anonymous_body_budget.collect(body).await?;
        let found = codec.operation(request, &sent.bytes);
        let (service, operation) = found
            .filter(|(_, operation)| allows_anonymous(&operation.path))
            .ok_or(SignatureError::Missing)?;
        let message = codec.read(operation, request, &sent.bytes)?;
        let caller = (None, SelectedRegion::default(), id.clone(), self.websocket_base_url(&request.headers));
        let response = call::call(&self.routes, operation, &message, caller, &request.headers).await;
        codec.encode_response(service, operation, &response?, id)
    }

    /// Returns the region in the request's signature. Rejects a region that is not served, and a signature for the
    /// wrong service.
    fn region(
        &self,
        signed: &Authorization<'_>,
        service: &AwsService,
    ) -> Result<SelectedRegion, SignatureError> {
        if signed.service != service.signing_name {
            let text = format!("Credential should be scoped to correct service: '{}'.", service.signing_name);
            return Err(SignatureError::Invalid(text));
        }
        if service.is_global {
            return Ok(SelectedRegion::default());
        }
        self.regions.choose(signed.region).ok_or_else(|| {
            let names = self.regions.names();
            SignatureError::Invalid(format!("Credential should be scoped to a valid region: {names}."))
        })
    }

    /// Parses the `Authorization` header and looks up its access key. The signature is not verified yet.
    async fn resolve_credential<'a>(
        &self,
        headers: &'a HeaderMap,
    ) -> Result<(Authorization<'a>, ResolvedCredential), Fault> {
        let authorization = Authorization::of(headers)?;
        let token = headers.get(SESSION_TOKEN).map(|token| token.to_str());
        let token = token.transpose().map_err(|_| SignatureError::Unrecognized)?;
        let held =
            || self.authenticator.credentials(authorization.access_key_id, token, self.clock.unix_ms());
        let held = self.authenticator.retry_if_unknown(held).await;
        Ok((authorization, held.map_err(credential_fault)?))
    }
}

/// Converts an authentication error into a fault, with AWS's wording for unknown keys and expired sessions.
fn credential_fault(error: Error) -> Fault {
    match error {
        Error::Unauthenticated(Unauthenticated::UnknownKey(_)) => SignatureError::Unrecognized.into(),
        Error::Unauthenticated(Unauthenticated::SessionExpired) => SignatureError::Expired.into(),
        other => Fault::from(&other.into_status()),
    }
}

async fn serve(State(endpoint): State<Arc<Endpoint>>, request: Request) -> Response {
    let id = RequestId::new(endpoint.entropy.u128());
    let (codec, claim) = (Codec::of(request.headers()), audit::Claim::of(request.headers()));
    match endpoint.dispatch(codec, request, &id).await {
        Ok(response) => response,
        Err(fault) => {
            if fault.status().is_server_error() {
                warn!(
                    request_id = %id,
                    exception = fault.name,
                    error = fault.message,
                    "a request got no response"
                );
            } else {
                debug!(
                    request_id = %id,
                    exception = fault.name,
                    error = fault.message,
                    "a request was rejected"
                );
            }
            claim.report(&endpoint.trail, &fault, &id);
            codec.fault(&fault, &id)
        }
    }
}
