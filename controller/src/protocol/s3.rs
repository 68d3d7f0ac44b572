//! S3's REST protocol.
//!
//! ```text
//! request ► claim: which key ► s3s: signature, route, XML, aws-chunked ► guard ► operations ► the API's routes, in-process
//! ```
//!
//! Each request gets its own s3s service, which knows only the claimed access key. This is needed because the secret of
//! temporary credentials is derived from their session token, which s3s does not pass on. Authorisation and audit work
//! as for every other API call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use berth_proto::rpc::Portable;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use parking_lot::Mutex;
use s3s::auth::SimpleAuth;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3ServiceBuilder;
use s3s::{S3Error, S3Result, TrailingHeaders};

use self::body::MeteredBody;
use self::claim::Claim;
use self::host::Domain;
use super::{Endpoint, call, credential_fault};
use crate::api::Api;
use crate::api::auth::Principal;
use crate::api::auth::grant::WebSocketBaseUrl;
use crate::api::edge::RequestId;
use crate::api::handlers::Handlers;
use crate::config::region::SelectedRegion;
use crate::services::aws::s3::Transfer;
use crate::services::aws::s3::limits::XML_BYTES;

mod body;
mod bucket;
mod claim;
mod convert;
mod error;
mod guard;
mod host;
mod lenient;
mod lifecycle;
mod list;
mod object;
mod operations;
mod setting;
mod upload;

/// The controller's S3 handlers and advertised domain, shared by all S3 requests.
pub(super) struct S3Context {
    handlers: Handlers,
    domain: Domain,
}

/// The state of one S3 request and its response.
struct RequestContext {
    endpoint: Arc<Endpoint>,
    principal: Principal,
    /// The request's region, or `None` if it is signed for a region that is not served.
    region: Option<SelectedRegion>,
    /// Whether the request is signed with Signature Version 2.
    is_legacy: bool,
    id: RequestId,
    headers: HeaderMap,
    body: MeteredBody,
    /// Whether the signature has been verified. Until then, `principal` is only a claim.
    is_verified: AtomicBool,
    /// Whether the request has also passed the checks of `guard`.
    is_admitted: AtomicBool,
    trailers: Mutex<Option<TrailingHeaders>>,
    /// Headers to add to the response, unless it already has them.
    response_headers: Mutex<HeaderMap>,
}

/// Wraps a `RequestContext` to implement the s3s service traits.
struct Service(Arc<RequestContext>);

/// Middleware that serves requests that are signed for S3, in the `Authorization` header or as a presigned URL.
pub(super) async fn intercept(
    State(endpoint): State<Arc<Endpoint>>,
    request: Request,
    next: Next,
) -> Response {
    match Claim::of(request.uri(), request.headers()) {
        Some(claim) => Box::pin(serve(endpoint, claim, request)).await,
        None => next.run(request).await,
    }
}

async fn serve(endpoint: Arc<Endpoint>, claim: Claim, request: Request) -> Response {
    let id = RequestId::new(endpoint.entropy.u128());
    let (request, body) = request.into_parts();
    let (body, expects_continue) = (MeteredBody::new(body), request.headers.contains_key(header::EXPECT));
    let served = respond(endpoint, claim, request, body.clone(), &id).await;
    let mut response = served.unwrap_or_else(error::response);
    if expects_continue && !body.was_read() {
        // The client sent `Expect: 100-continue` and its body was not read. It may still send the body, so the
        // connection cannot be reused.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    } else if !response.status().is_success() {
        super::body::discard(body.rest()).await;
    }
    let headers = response.headers_mut();
    headers.extend(
        HeaderValue::try_from(id.as_str()).map(|id| (HeaderName::from_static("x-amz-request-id"), id)),
    );
    // The web console has the same origin, so a browser must never run a stored object as one of the console's pages.
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn respond(
    endpoint: Arc<Endpoint>,
    claim: Claim,
    mut request: http::request::Parts,
    body: MeteredBody,
    id: &RequestId,
) -> S3Result<Response> {
    if request.headers.contains_key("x-amz-account-id") {
        return Ok(error::control_api());
    }
    let failed = |error: S3Error| {
        endpoint.trail.unauthenticated(None, Some(&claim.access_key_id), error.code().as_str(), id);
        error
    };
    claim.prepare(&mut request, endpoint.clock.unix_ms()).map_err(failed)?;
    lenient::join_lists(&mut request.headers);
    let without_range = lenient::ignore_invalid_range(&mut request);
    let token = request.headers.get(super::SESSION_TOKEN).map(|token| token.to_str().unwrap_or_default());
    let held = || endpoint.authenticator.credentials(&claim.access_key_id, token, endpoint.clock.unix_ms());
    let held = endpoint.authenticator.retry_if_unknown(held).await;
    let held = held.map_err(|cause| failed(error::from_fault(credential_fault(cause), id)))?;
    let mut principal = held.principal.with_origin(&request.extensions).with_headers(&request.headers);
    principal.http_keys.extend(claim.condition_keys(&request, endpoint.clock.unix_ms()));
    let exchange = Arc::new(RequestContext {
        endpoint: Arc::clone(&endpoint),
        principal,
        region: claim
            .region
            .as_ref()
            .map_or_else(|| Some(SelectedRegion::default()), |name| endpoint.regions.choose(name)),
        is_legacy: claim.region.is_none(),
        id: id.clone(),
        headers: request.headers.clone(),
        body: body.clone(),
        is_verified: AtomicBool::new(false),
        is_admitted: AtomicBool::new(false),
        trailers: Mutex::default(),
        response_headers: Mutex::default(),
    });
    let mut service = exchange.service();
    service.set_auth(SimpleAuth::from_single(claim.access_key_id.as_str(), held.secret.as_str()));
    service.set_access(Service(Arc::clone(&exchange)));
    let request = http::Request::from_parts(request, s3s::Body::http_body_unsync(body));
    let mut response = service.build().call(request).await.map_err(|_| error::internal())?;
    if let Some(request) = without_range
        && response.status() == StatusCode::BAD_REQUEST
        && exchange.is_admitted.load(Ordering::Acquire)
    {
        let request = http::Request::from_parts(request, s3s::Body::empty());
        response = exchange.service().build().call(request).await.map_err(|_| error::internal())?;
    }
    if response.status() == StatusCode::FORBIDDEN && !exchange.is_verified.load(Ordering::Acquire) {
        endpoint.trail.unauthenticated(None, Some(&claim.access_key_id), "SignatureDoesNotMatch", id);
    }
    exchange.finish(response.map(Body::new).into_response())
}

/// Fuzz target: parsing an arbitrary `Authorization` header and query string must not panic.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(authorization: &str, query: &[u8]) {
    let request =
        http::Request::put([&b"/b/k?"[..], query].concat()).header(header::AUTHORIZATION, authorization);
    let Ok((mut request, ())) = request.body(()).map(http::Request::into_parts) else { return };
    if let Some(claim) = Claim::of(&request.uri, &request.headers) {
        drop(claim.prepare(&mut request, 0));
    }
}

// === impl S3Context ===

impl S3Context {
    pub(super) fn of(api: &Api) -> Self {
        let handlers = api.handlers().clone();
        Self { domain: Domain::of(&handlers.shared().parts.aws_address), handlers }
    }
}

// === impl RequestContext ===

impl RequestContext {
    fn service(self: &Arc<Self>) -> S3ServiceBuilder {
        let mut service = S3ServiceBuilder::new(Service(Arc::clone(self)));
        service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(self.config()))));
        service.set_host(self.endpoint.s3.domain.clone());
        service
    }

    fn config(&self) -> S3Config {
        let mut config = S3Config::default();
        config.xml_max_body_size = XML_BYTES;
        // Version 1 of the AWS CLI and boto3 presign URLs with it.
        config.enable_sig_v2 = true;
        // `Claim::prepare` has rejected unsigned headers, and has added those that are signed as part of a URL.
        let names = self.headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-amz-"));
        config.unsigned_amz_header_allowlist = names.map(str::to_owned).collect();
        config
    }

    /// Calls a method of `berth.s3.v1`, such as `Objects/HeadObject`.
    async fn call<Q: Portable, A: Portable>(&self, method: &str, request: &Q) -> S3Result<A> {
        self.transfer(method, request, Transfer::default()).await
    }

    /// Calls a method that returns nothing, for an operation whose output is empty.
    async fn call_void<Q: Portable, A: Default>(&self, method: &str, request: &Q) -> S3Result<A> {
        self.send(method, request.written(), Transfer::default()).await.map(|_| A::default())
    }

    /// Calls a method of `berth.s3.v1` with a `Transfer`, which carries object bytes outside the protobuf messages.
    async fn transfer<Q: Portable, A: Portable>(
        &self,
        method: &str,
        request: &Q,
        transfer: Transfer,
    ) -> S3Result<A> {
        let response = self.send(method, request.written(), transfer).await?;
        A::read(&response).map_err(|_| error::internal())
    }

    async fn send(&self, method: &str, message: Vec<u8>, transfer: Transfer) -> S3Result<bytes::Bytes> {
        let (path, mut extensions) = (format!("/berth.s3.v1.{method}"), Extensions::new());
        extensions.insert(transfer);
        let region = self.region.clone().unwrap_or_default();
        let caller = (Some(self.principal.clone()), region, self.id.clone(), WebSocketBaseUrl::default());
        let called =
            call::call_with(&self.endpoint.routes, &path, &message, caller, (&self.headers, extensions));
        called.await.map_err(|fault| error::from_fault(fault, &self.id))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok())
    }

    fn set_header(&self, name: &str, value: &str) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
        {
            self.response_headers.lock().insert(name, value);
        }
    }

    /// Returns the id of the account that owns all buckets.
    fn account(&self) -> String {
        self.endpoint.s3.handlers.shared().parts.consensus.view().scope().account.to_string()
    }

    fn finish(&self, mut response: Response) -> S3Result<Response> {
        if self.body.is_too_large() {
            return Err(error::new(
                "MaxMessageLengthExceeded",
                format!("The request exceeds {XML_BYTES} bytes."),
            ));
        }
        if self.body.exceeded_budget() {
            return Err(error::slow_down("Too many large requests, or an aws-chunked chunk is too large."));
        }
        for (name, value) in &*self.response_headers.lock() {
            response.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        if response.status() == StatusCode::OK && response.headers().contains_key(header::CONTENT_RANGE) {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        Ok(response)
    }
}
