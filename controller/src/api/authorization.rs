//! The single authorisation point of the public API.
//!
//! ```text
//! layer: credential type ► current view     dispatch: decode ► declaration ► needs ► evaluate ► handler
//! ```
//!
//! Every protocol reaches the handlers through the same routes, so this covers gRPC, the AWS protocols, the console and
//! the Session Manager channel. Each operation declares the permissions that a request needs ([`Operations`],
//! [`Needs`]). An operation without a declaration is denied. The decision is a pure function of the principal, the
//! request, a view and the time. Open streams are re-checked periodically.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::clock::Clock;
use berth_proto::rpc::server::{Authorize, Decoded};
use berth_state::state::RegionView;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::Role;
use bytes::Bytes;
use futures::StreamExt as _;
use http::HeaderMap;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::{Code, Status};

mod context;
mod evaluate;
pub(crate) mod execution;
pub(crate) mod grace;
pub(crate) mod host_access;
#[cfg(test)]
mod inspect;
mod launch;
mod needs;
mod operations;
mod passed_roles;
pub(crate) mod probe;
pub(crate) mod pull;
pub(crate) mod resources;
pub(crate) mod service_role;
mod workload;

pub(crate) use evaluate::{has_administrator_rights, trusts_service};
pub(crate) use needs::{Needs, Resource};
pub(crate) use operations::{Operations, declare};
pub(crate) use workload::Workload;

use super::Consensus;
use super::audit::record::{ActionCheck, CallRecord, Verdict};
use super::auth::{self, Principal};
use super::chain::Next;
use super::error::{Error, IntoStatus as _};
use super::state_budget::{StateBudget, adds_to_state};
use crate::config::region::SelectedRegion;
use crate::limits::{AUTHORIZATION_CHECKS, STREAM_RECHECK};

/// The gRPC path of AssumeRole. A role's trust policy can also apply to administrators, so even their
/// calls must be checked against up-to-date state.
const ASSUME_ROLE: &str = "/berth.sts.v1.SecurityTokens/AssumeRole";

/// Decides whether a principal may make a request. Clones share their state.
#[derive(Clone)]
pub(crate) struct Authorizer {
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) clock: Clock,
    pub(super) operations: &'static Operations,
    pub(super) budget: StateBudget,
}

/// A request extension on calls that a Session Manager channel makes: the IAM action that authorised the session.
#[derive(Clone, Debug)]
pub(crate) struct GrantedBy(pub(crate) String);

/// A request extension that is present if the local view is up to date: it includes every write acknowledged before the
/// call.
#[derive(Clone, Copy)]
pub(super) struct Linearized;

/// The caller, region and method of a call to authorise.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) region: Option<&'a Region>,
    /// The gRPC path, `/package.Service/Method`.
    pub(crate) path: &'a str,
    pub(crate) granted_by: Option<&'a str>,
}

/// The per-call authorisation hook, which the generated dispatch invokes with the decoded request.
struct Guard {
    authorizer: Authorizer,
    principal: Principal,
    region: Option<Region>,
    path: String,
    granted_by: Option<GrantedBy>,
    record: Option<CallRecord>,
    /// Whether the replicated state has room for this request, if the request adds to it. An error is reported only to
    /// an authorised caller.
    budget_check: Option<Result<(), ApiError>>,
    has_passed: AtomicBool,
    /// The encoded request of a streaming call, retained so that it can be re-authorised.
    streamed: Mutex<Option<Bytes>>,
}

/// Middleware that checks the credential type, and installs the hook that evaluates IAM policies.
pub(super) async fn authorize(
    State(authorizer): State<Authorizer>,
    mut request: Request,
    next: Next,
) -> Response {
    let (path, extensions) = (request.uri().path(), request.extensions());
    let principal = extensions.get::<Principal>();
    if let Err(error) = auth::check(path, principal) {
        return error.into_status().into_http();
    }
    let Some(principal) = principal.filter(|principal| auth::is_under_policies(path, principal)) else {
        return next.run(request).await;
    };
    let mut guard = Guard {
        principal: principal.clone(),
        region: SelectedRegion::of(extensions).cloned(),
        path: path.to_owned(),
        granted_by: extensions.get().cloned(),
        record: extensions.get().cloned(),
        budget_check: None,
        has_passed: AtomicBool::new(false),
        streamed: Mutex::new(None),
        authorizer,
    };
    if adds_to_state(&guard.path) {
        guard.budget_check = Some(guard.authorizer.budget.check().await);
    }
    let guard = Arc::new(guard);
    // After this read, the local view includes every change that any controller acknowledged before the call.
    if guard.principal.role != Role::Admin || guard.path == ASSUME_ROLE {
        if let Err(unavailable) = guard.authorizer.consensus.linearized_view().await {
            return unavailable.into_status().into_http();
        }
        request.extensions_mut().insert(Linearized);
    }
    if guard.principal.assumed().is_some_and(|session| session.is_service)
        && let Err(error) = Box::pin(guard.restrict_passed_roles(request.body_mut())).await
    {
        return error.into_status().into_http();
    }
    request.extensions_mut().insert::<Arc<dyn Authorize>>(guard.clone());
    request.extensions_mut().insert(probe::Probe::of(&guard));
    let response = next.run(request).await;
    if Status::from_header_map(response.headers()).is_some_and(|status| status.code() != Code::Ok) {
        return response;
    }
    if !guard.has_passed.load(Ordering::Acquire) {
        // The handler responded without reading the first message of its stream, so the call was never authorised.
        return denied("The request was not authorized.".to_owned()).into_status().into_http();
    }
    let streamed = guard.streamed.lock().take();
    match streamed {
        Some(message) => response.map(|body| guard.watch(message, body)),
        None => response,
    }
}

fn denied(message: String) -> Error {
    ApiError::new(Exception::AccessDenied, message).into()
}

// === impl Authorizer ===

impl Authorizer {
    /// Checks whether the call would be allowed now, without recording it in the audit trail.
    pub(crate) fn probe(&self, call: Call<'_>, message: &dyn Any) -> Result<(), Error> {
        auth::check(call.path, Some(call.principal))?;
        self.decide(call, None, message, &mut drop)
    }

    /// Runs [`Self::probe`] on a protobuf-encoded request.
    pub(crate) fn probe_encoded(&self, call: Call<'_>, message: &[u8]) -> Result<(), Error> {
        let decoded = self.operations.get(call.path).and_then(|operation| operation.decode(message));
        self.probe(call, decoded.as_deref().unwrap_or(&()))
    }

    /// Evaluates every permission that the request needs, and returns the first denial. Resources are looked up in
    /// `earlier` if it is given, and policies always in the current state.
    fn decide(
        &self,
        call: Call<'_>,
        earlier: Option<&RegionView>,
        message: &dyn Any,
        note: &mut dyn FnMut(ActionCheck),
    ) -> Result<(), Error> {
        let undeclared = || denied(format!("The operation {} declares no permissions.", call.path));
        let operation = self.operations.get(call.path).ok_or_else(undeclared)?;
        let deployment = self.consensus.view();
        let now = Timestamp::from_unix_ms(self.clock.unix_ms());
        let view = earlier.cloned().unwrap_or_else(|| deployment.in_region(call.region));
        let mut needs = Needs::new(&operation.action, &view, &deployment, call.principal, call.granted_by);
        if !operation.declare(message, &mut needs) {
            return Err(undeclared());
        }
        if call.principal.role != Role::Admin {
            call.principal.check_current(&deployment, now)?;
            if needs.is_full() {
                let text =
                    format!("The request names too many resources. The limit is {AUTHORIZATION_CHECKS}.");
                return Err(ApiError::invalid(text).into());
            }
        }
        let mut denial = None;
        for check in evaluate::evaluate(needs, now) {
            if check.verdict == Verdict::Denied && denial.is_none() {
                let caller = call.principal.arn(deployment.scope());
                denial = Some(evaluate::denial(&caller, &check));
            }
            note(check);
        }
        denial.map_or(Ok(()), |message| Err(denied(message)))
    }
}

// === impl Guard ===

impl Authorize for Guard {
    fn authorize(&self, request: Decoded<'_>) -> Result<(), Status> {
        self.authorizer.decide(self.call(), None, request.message, &mut |check| {
            if let Some(record) = &self.record {
                record.add_check(check);
            }
        })?;
        if let Some(room) = self.budget_check.clone() {
            room.map_err(Error::from)?;
            self.authorizer.budget.record_admitted(request.encoded.len());
        }
        if request.is_stream {
            *self.streamed.lock() = Some(request.encoded.clone());
        }
        self.has_passed.store(true, Ordering::Release);
        Ok(())
    }
}

impl Guard {
    fn call(&self) -> Call<'_> {
        let granted_by = self.granted_by.as_ref().map(|action| action.0.as_str());
        Call { principal: &self.principal, region: self.region.as_ref(), path: &self.path, granted_by }
    }

    /// Wraps a response stream so that it ends with an error once the caller's credential is revoked or loses the
    /// permission.
    fn watch(self: Arc<Self>, message: Bytes, body: Body) -> Body {
        let (sender, mut reason) = oneshot::channel();
        let revoked = async move {
            // Sending fails if the stream has already ended.
            let _ = sender.send(self.revoked(&message).await);
        };
        let trailers = async move {
            let (status, mut trailers) = (reason.try_recv().ok()?, HeaderMap::new());
            Status::add_header(&status, &mut trailers).ok()?;
            Some(Ok(trailers))
        };
        Body::new(StreamBody::new(BodyStream::new(body).take_until(revoked)).with_trailers(trailers))
    }

    async fn revoked(&self, message: &[u8]) -> Status {
        loop {
            tokio::time::sleep(STREAM_RECHECK).await;
            let now = Timestamp::from_unix_ms(self.authorizer.clock.unix_ms());
            let current = self.principal.check_current(&self.authorizer.consensus.view(), now);
            if let Err(error) = current.and_then(|()| self.authorizer.probe_encoded(self.call(), message)) {
                return error.into();
            }
        }
    }
}
