//! The controller as a client of its own API, for stacks and for the targets of events and schedules.
//!
//! These calls are validated, authorised and audited like any other, as the principal of the given [`Caller`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use berth_process::telemetry;
pub(crate) use berth_stack::Failure;
use berth_types::access::role_name;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::Role;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::auth::session::{Claims, RoleSession};
use crate::api::auth::{Origin, Principal};
use crate::api::authorization::trusts_service;
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, Shared};
use crate::api::transport::Transport;
use crate::config::region::SelectedRegion;

/// The timeout of a call. It is longer than the time that a write may wait for a leader.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a stored caller identity, or an assumed role's session, stays valid. Revoking the access key or deleting
/// the role invalidates it sooner.
const SESSION_DURATION: Duration = Duration::from_secs(24 * 3600);

/// An in-process client of the controller's own API.
#[derive(Clone)]
pub(crate) struct Client {
    transport: Arc<dyn Transport>,
    shared: Arc<Shared>,
}

/// The principal and the region of an in-process call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    principal: Principal,
    region: Option<Region>,
    /// The trace of the request that stored this caller.
    traceparent: Option<String>,
}

/// The form in which a [`Caller`] is stored. Earlier releases stored only the claims.
#[derive(Serialize, Deserialize)]
struct StoredCaller {
    #[serde(flatten)]
    claims: Claims,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source_ip: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
}

/// Returns the trace of the request that stored a caller, if it was sampled.
pub(crate) fn stored_traceparent(stored: &str) -> Option<String> {
    serde_json::from_str::<StoredCaller>(stored).ok()?.traceparent
}

// === impl Caller ===

impl Caller {
    /// Creates a caller. A `region` of `None` is the installation's home region.
    pub(crate) fn new(principal: Principal, region: Option<&Region>) -> Self {
        // These calls never leave the process, which satisfies policies that require TLS.
        let origin = Origin { is_secure: true, ..principal.origin };
        Self { principal: Principal { origin, ..principal }, region: region.cloned(), traceparent: None }
    }

    /// Creates the caller with which `service` acts for a principal. It keeps the principal's address.
    pub(crate) fn on_behalf_of(principal: Principal, service: &'static str, region: Option<&Region>) -> Self {
        // As on AWS, a service role acts for itself, so its calls have no `aws:CalledVia`.
        let called_via = principal.assumed().is_none_or(|session| !session.is_service).then_some(service);
        let http_keys = vec![("aws:UserAgent", service.to_owned())];
        Self::new(Principal { called_via, http_keys, ..principal }, region)
    }

    /// Serialises the caller for storage in the state. [`Client::resume`] restores it with the same rights on any
    /// controller. The result cannot be used as a credential.
    pub(crate) fn stored(&self, now: Timestamp) -> String {
        let claims = self.principal.claims_until(now);
        let claims = Claims { until_unix_ms: now.plus(SESSION_DURATION).unix_ms(), ..claims };
        let (source_ip, traceparent) = (self.principal.origin.ip, telemetry::sampled_traceparent());
        serde_json::to_string(&StoredCaller { claims, source_ip, traceparent })
            .expect("the claims are always serialisable as JSON")
    }
}

// === impl Client ===

impl Client {
    pub(crate) fn view(&self) -> berth_state::state::View {
        self.shared.parts.consensus.view()
    }

    pub(crate) fn service_changes(&self) -> &super::keyed_lock::KeyedLock {
        &self.shared.service_changes
    }

    /// Creates the controller's client. Handlers can get it with [`Self::of`] for as long as a clone of it exists.
    pub(crate) fn new(transport: Arc<dyn Transport>, handlers: &Handlers) -> Self {
        let shared = Arc::clone(handlers.shared());
        // A weak reference avoids a cycle: the transport owns the routes, which own the handlers.
        shared.transport.get_or_init(|| Arc::downgrade(&transport));
        Self { transport, shared }
    }

    /// Returns the client for these handlers, or `None` while the controller shuts down.
    pub(crate) fn of(handlers: &Handlers) -> Option<Self> {
        let shared = Arc::clone(handlers.shared());
        Some(Self { transport: shared.transport.get()?.upgrade()?, shared })
    }

    /// Assumes a role as a service such as `events.amazonaws.com`. The session has only the rights that the role's
    /// policies grant.
    pub(crate) fn assume(
        &self,
        role_arn: &str,
        service: &str,
        source_arn: &str,
        region: Option<&Region>,
    ) -> Result<Caller, Failure> {
        let deployment = self.shared.parts.consensus.view();
        let role = deployment.role(role_name(role_arn));
        let role = role.ok_or_else(|| denied(format!("The role {role_arn} does not exist.")))?;
        if !trusts_service(role, service, source_arn, &deployment, self.shared.now()) {
            return Err(denied(format!("The trust policy of the role {role_arn} does not allow {service}.")));
        }
        let assumed = RoleSession {
            role: role_name(role_arn).to_owned(),
            role_id: Some(role.id.clone()),
            session: service.to_owned(),
            is_restricted: true,
            is_service: true,
            ..RoleSession::default()
        };
        let until_unix_ms = self.shared.now().plus(SESSION_DURATION).unix_ms();
        let issued_unix_ms = Some(self.shared.now().unix_ms());
        let claims = Claims { assumed: Some(assumed), until_unix_ms, issued_unix_ms, ..Claims::default() };
        let http_keys = vec![("aws:UserAgent", service.to_owned())];
        Ok(Caller::new(Principal { http_keys, ..self.principal_of(claims)? }, region))
    }

    /// Returns a caller that acts as `service` with administrator rights. Use it for a stored call that was authorised
    /// at the time it was stored.
    #[expect(clippy::unused_self, reason = "only a client makes callers without a principal")]
    pub(crate) fn service(&self, service: &str, region: Option<&Region>) -> Caller {
        Caller::new(Principal::of_key(service, Role::Admin), region)
    }

    /// Restores a caller from the output of [`Caller::stored`]. Fails if it has expired, or if its key, role or task no
    /// longer exists.
    pub(crate) fn resume(
        &self,
        stored: &str,
        service: &'static str,
        region: Option<&Region>,
    ) -> Result<Caller, Failure> {
        let caller = Caller::on_behalf_of(self.stored_principal(stored)?, service, region);
        Ok(Caller { traceparent: stored_traceparent(stored), ..caller })
    }

    /// Like [`Self::resume`], for calls that count as the caller's own.
    pub(crate) fn stored_principal(&self, stored: &str) -> Result<Principal, Failure> {
        let StoredCaller { claims, source_ip, .. } = serde_json::from_str(stored)
            .map_err(|_| denied("The stored caller is not readable.".to_owned()))?;
        let mut principal = self.principal_of(claims)?;
        principal.origin.ip = source_ip;
        Ok(Caller::new(principal, None).principal)
    }

    /// Calls an operation. `service` is the service's name in botocore. See [`berth_stack::Api::call`] for the JSON
    /// format.
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        service: &str,
        operation: &str,
        input: &Value,
    ) -> Result<Value, Failure> {
        // Waits poll, and their reads would bury the changes in the trace.
        let is_read = ["Describe", "List", "Get"].iter().any(|verb| operation.starts_with(verb));
        let trace = caller.traceparent.clone().or_else(telemetry::traceparent).filter(|_| !is_read);
        let caller = (caller.principal.clone(), SelectedRegion(caller.region.clone()));
        let call =
            telemetry::within(trace.as_deref(), self.transport.call(caller, service, operation, input));
        tokio::time::timeout(TIMEOUT, call).await.unwrap_or_else(|_| {
            Err(Failure {
                code: "RequestTimeout".to_owned(),
                message: format!("{operation} timed out."),
                is_transient: true,
            })
        })
    }

    /// Returns the client's transport, through which callers can look up the API's request schema.
    pub(crate) fn schema(&self) -> &dyn Transport {
        &*self.transport
    }

    fn principal_of(&self, claims: Claims) -> Result<Principal, Failure> {
        if self.shared.now().unix_ms() >= claims.until_unix_ms {
            return Err(denied(Error::from(Unauthenticated::SessionExpired).to_string()));
        }
        // Disable the API's own check for session expiry: it uses the host's clock, so a clock jump could fail a stack
        // operation. The check above is enough, because it runs again for each step of the operation.
        let claims = Claims { until_unix_ms: i64::MAX, ..claims };
        self.shared.authenticator.principal_of_claims(claims).map_err(|error| denied(error.to_string()))
    }
}

fn denied(message: String) -> Failure {
    Failure { code: "AccessDeniedException".to_owned(), message, is_transient: false }
}
