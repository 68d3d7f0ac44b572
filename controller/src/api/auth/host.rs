//! Authenticates joined hosts, and restricts every agent and proxy to the resources that belong to its credential.
//!
//! An agent's requests carry proof of an instance id (`berth_process::token::proof`), and handlers serve only that
//! instance. This layer checks that the instance belongs to the caller's key. Agent sessions repeat the check for as
//! long as they are open.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::token::proof::{self, Proof};
use berth_process::token::{self, verify_host};
use berth_raft::keyring::{HostCredential, Keyring};
use berth_raft::unavailable::Unavailable;
use berth_state::host::view::{active, denied};
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::host::{Component, parse_key_id};
use berth_types::iam::access_key::Role;
use berth_validation::Accepted;
use tonic::Status;

use super::super::chain::Next;
use super::super::error::{Error, Unauthenticated};
use super::super::handlers::Handlers;
use super::{Authenticator, Principal, SealingKey};
use crate::config::region::SelectedRegion;

/// This method needs no access key: the join token in the request authenticates the caller.
pub(super) const JOIN: &str = "/berth.host.v1.HostCredentials/JoinHost";
/// Only agents and proxies may call these methods, which belong to no region.
pub(super) const OF_ANY_HOST: [&str; 2] = [
    "/berth.host.v1.HostCredentials/RefreshHostCredential",
    "/berth.host.v1.HostCredentials/ReportStartFailures",
];

const AGENTS: &str = "/berth.agent.v1.";
const PROXIES: &str = "/berth.traffic.v1.";
/// The gRPC path of the agent session. Its handler binds the instance to the host, so it does its own check of who owns
/// the instance.
const AGENT_SESSION: &str = "/berth.agent.v1.Agents/Session";
const REGISTER: &str = "/berth.ecs.v1.ContainerInstances/RegisterContainerInstance";

/// Middleware that restricts agents and proxies to their own resources. It runs after region selection and the check of
/// the credential type.
pub(in crate::api) async fn restrict_to_own_resources(
    State(authenticator): State<Arc<Authenticator>>,
    mut request: Request,
    next: Next,
) -> Response {
    match authenticator.host_credential(&request) {
        Ok(Some(credential)) => drop(request.extensions_mut().insert(credential)),
        Ok(None) => {}
        Err(error) => return Status::from(error).into_http(),
    }
    next.run(request).await
}

// === impl Authenticator ===

impl Authenticator {
    /// Returns the keys in the controller's identity file.
    pub(crate) fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the keys in the controller's identity file that encrypt secrets.
    pub(crate) fn sealing_key(&self) -> &SealingKey {
        &self.sealing_key
    }

    /// Authenticates a joined host's token. Returns `None` if `key_id` is not the key id of a host.
    pub(super) fn host(&self, key_id: &str, token: &str) -> Option<Result<Principal, Error>> {
        parse_key_id(key_id).map(|host| self.verify_host(key_id, host, token))
    }

    fn verify_host(
        &self,
        key_id: &str,
        (id, component): (&str, Component),
        token: &str,
    ) -> Result<Principal, Error> {
        let (view, now_unix_ms) = (self.consensus.view(), self.clock.unix_ms());
        if view.cluster_id().is_empty() {
            return Err(Unavailable("this controller has not joined its cluster yet".into()).into());
        }
        let key = active(id, &view)?
            .key(component)
            .ok_or_else(|| Unauthenticated::UnknownKey(key_id.to_owned()))?;
        if let Some(principal) = self.token_cache.get(token, &key.current, now_unix_ms) {
            return Ok(principal);
        }
        let role = if component == Component::Agent { Role::Agent } else { Role::Proxy };
        for public_key in key.accepted(Timestamp::from_unix_ms(now_unix_ms)) {
            let claims = match verify_host(token, public_key, now_unix_ms) {
                Err(token::Error::Signature) => continue,
                verified => verified.map_err(Unauthenticated::from)?,
            };
            let (principal, until_unix_ms) =
                (Principal::of_key(key_id, role), claims.expires_at.saturating_mul(1_000));
            self.token_cache.insert(token, public_key, &principal, now_unix_ms, until_unix_ms);
            return Ok(principal);
        }
        Err(Unauthenticated::from(token::Error::Signature).into())
    }

    /// Checks that an agent or a proxy may make this request, and returns its credential. Returns `None` for other
    /// callers.
    fn host_credential(&self, request: &Request) -> Result<Option<HostCredential>, Error> {
        let Some(principal) = request.extensions().get::<Principal>() else { return Ok(None) };
        let (key_id, path) = (&principal.access_key_id, request.uri().path());
        if self.keyring.is_retired(key_id) {
            return Err(Unauthenticated::UnknownKey(key_id.to_string()).into());
        }
        if !matches!(principal.role, Role::Agent | Role::Proxy) {
            return Ok(None);
        }
        let (credential, view) = (self.keyring.credential(Arc::clone(key_id)), self.consensus.view());
        credential.check(&view)?;
        if let Some(id) = credential.host().filter(|_| !OF_ANY_HOST.contains(&path)) {
            if active(id, &view)?.region.as_ref() != SelectedRegion::of(request.extensions()) {
                return Err(denied(format!("Host {id} joined in another region.")).into());
            }
            if path == REGISTER || (principal.role == Role::Agent && path.starts_with(PROXIES)) {
                return Err(denied(format!("User: {key_id} is not authorized to call {path}")).into());
            }
        }
        if path.starts_with(AGENTS) && path != AGENT_SESSION {
            let proof = request.headers().get(proof::METADATA).and_then(|value| value.to_str().ok());
            let instance = proof.and_then(|proof| Proof::from_text(proof.to_owned()).id().parse().ok());
            credential.check_instance(instance.unwrap_or(InstanceId::UNPLACED), &view)?;
        }
        Ok(Some(credential))
    }
}

// === impl Handlers ===

impl Handlers {
    /// Returns a filter for changes to a container instance. The filter rejects a change if the caller is an agent and
    /// the instance belongs to another credential.
    pub(crate) fn own_instance<Q>(
        &self,
        request: &tonic::Request<Q>,
    ) -> impl Fn(Accepted<InstanceId>) -> Accepted<InstanceId> + Sync + use<Q> {
        let credential = request.extensions().get::<HostCredential>().cloned();
        let consensus = Arc::clone(&self.shared().parts.consensus);
        move |accepted| {
            let (instance, command) = accepted?;
            if let Some(credential) = &credential {
                credential.check_instance(instance, &consensus.view())?;
            }
            Ok((instance, command))
        }
    }
}
