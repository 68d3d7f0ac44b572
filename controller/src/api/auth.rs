//! Authentication: identifies the caller of a request. [`super::authorization`] decides what the caller may do.
//!
//! A request carries a token that its sender signed with the secret of an access key. This layer looks the key up in
//! the state, decrypts its secret, verifies the token, and puts the [`Principal`] into the request's extensions for the
//! inner layers. A request that already has a principal was authenticated in this process: a remote client cannot set
//! extensions.
//!
//! The keys of controllers and proxies come from the identity file, because a joining controller has no state to look
//! them up in.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::token;
use berth_raft::keyring::Keyring;
use berth_raft::unavailable::Unavailable;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::Role;
use http::HeaderMap;
use tonic::Status;

use super::Consensus;
use super::chain::Next;
use super::error::{Error, Unauthenticated};
use crate::limits::UNKNOWN_CREDENTIAL_WAIT;

mod access;
pub(crate) mod grant;
pub(crate) mod host;
pub(crate) mod login;
pub(crate) mod loopback;
pub(crate) mod oidc;
mod principal;
mod seal;
pub(crate) mod session;
mod token_cache;

pub(crate) use access::{CONFIRMATION_PATH, allows_anonymous, check, is_under_policies};
pub use principal::{Origin, Principal, TaskRole};
pub use seal::{InvalidSealingKey, SealingKey};
pub(crate) use session::{Claims, RoleSession};
use token_cache::TokenCache;

/// Verifies tokens and resolves them to principals.
pub(crate) struct Authenticator {
    consensus: Arc<dyn Consensus>,
    sealing_key: SealingKey,
    keyring: Keyring,
    /// The host's clock, against which the times in clients' tokens are checked.
    clock: Clock,
    /// The host's clock with jumps filtered out. Controllers use it to sign their calls to each other.
    checked_clock: Clock,
    token_cache: TokenCache,
}

/// The secret of a credential, and the principal that owns the credential.
pub(crate) struct ResolvedCredential {
    /// The secret that requests are signed with.
    pub(crate) secret: String,
    pub(crate) principal: Principal,
}

// === impl Authenticator ===

impl Authenticator {
    /// Creates an authenticator that looks up access keys in the state of `consensus`.
    pub(crate) fn new(
        consensus: Arc<dyn Consensus>,
        identity: &ClusterIdentity,
        clock: Clock,
    ) -> Result<Self, InvalidSealingKey> {
        let views = Arc::clone(&consensus);
        let sealing_key = SealingKey::of(identity, move || views.view())?;
        Ok(Self {
            consensus,
            sealing_key,
            keyring: Keyring::new(identity),
            clock: clock.host(),
            checked_clock: clock,
            token_cache: TokenCache::default(),
        })
    }

    /// Runs `authenticate`, and retries it on an up-to-date state if the credential is unknown. Another controller may
    /// have just created the credential.
    pub(crate) async fn retry_if_unknown<T>(
        &self,
        authenticate: impl Fn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        match authenticate() {
            Err(Error::Unauthenticated(Unauthenticated::UnknownKey(_) | Unauthenticated::SessionExpired)) => {
            }
            known => return known,
        }
        // Without a quorum this read fails or times out, and the retry uses the local state.
        drop(tokio::time::timeout(UNKNOWN_CREDENTIAL_WAIT, self.consensus.linearized_view()).await);
        authenticate()
    }

    /// Returns the principal that signed the bearer token of a gRPC request.
    fn signer(&self, headers: &HeaderMap) -> Result<Principal, Error> {
        let token = bearer(headers).map_err(Unauthenticated::from)?;
        let Some(session) = headers.get(token::SESSION_METADATA) else { return self.principal(token) };
        let id = token::access_key_id(token).map_err(Unauthenticated::from)?;
        let now_unix_ms = self.clock.unix_ms();
        let held = self.credentials(&id, Some(session.to_str().unwrap_or_default()), now_unix_ms)?;
        token::verify(token, &held.secret, now_unix_ms).map_err(Unauthenticated::from)?;
        Ok(held.principal)
    }

    /// Returns the secret and the principal for an access key id and an optional session token.
    pub(crate) fn credentials(
        &self,
        id: &str,
        session: Option<&str>,
        now_unix_ms: i64,
    ) -> Result<ResolvedCredential, Error> {
        let (view, now) = (self.consensus.view(), Timestamp::from_unix_ms(now_unix_ms));
        if view.cluster_id().is_empty() {
            return Err(Unavailable("this controller has not joined its cluster yet".into()).into());
        }
        let Some(token) = session else {
            let key = principal::usable_key(id, &view, now)?;
            let secret = self.sealing_key.unseal_stored(id, &key.sealed_secret);
            let secret = secret.ok_or_else(|| Unauthenticated::Unreadable(id.to_owned()))?;
            return Ok(ResolvedCredential { secret, principal: Principal::of_stored(key, &view) });
        };
        let opened = session::decrypt_token(&self.sealing_key, id, token);
        let mut opened = opened.ok_or_else(|| Unauthenticated::UnknownKey(id.to_owned()))?;
        // A token of an earlier release has no issue time. Assume the earliest, so that a policy can revoke it.
        let earliest = opened.claims.until_unix_ms.saturating_sub(session::LONGEST_MS);
        opened.claims.issued_unix_ms.get_or_insert(earliest);
        Ok(ResolvedCredential {
            secret: opened.secret,
            principal: Principal::of_claims(Arc::new(opened.claims), &view, now)?,
        })
    }

    /// Issues temporary credentials with the given claims.
    pub(crate) fn issue(&self, mut claims: Claims, entropy: &Entropy) -> session::TemporaryCredentials {
        claims.issued_unix_ms.get_or_insert_with(|| self.clock.unix_ms());
        session::issue(&self.sealing_key, claims, entropy)
    }

    /// Encrypts the secret of a new access key for storage in the state.
    pub(crate) fn seal(&self, id: &str, secret: &str, entropy: &Entropy) -> Vec<u8> {
        self.sealing_key.seal(id, secret, entropy)
    }

    /// Decrypts the output of [`Self::seal`]. Returns `None` if it was encrypted with another key or for another `id`.
    pub(crate) fn unseal(&self, id: &str, sealed: &[u8]) -> Option<String> {
        self.sealing_key.unseal_stored(id, sealed)
    }

    /// Decrypts a token that a caller presents. Unlike [`Self::unseal`], it does not try retired keys.
    pub(crate) fn unseal_token(&self, subject: &str, sealed: &[u8]) -> Option<String> {
        self.sealing_key.unseal(subject, sealed)
    }

    /// Returns the principal for the claims of a session token, if the claims are still valid.
    pub(crate) fn principal_of_claims(&self, claims: Claims) -> Result<Principal, Error> {
        let now = Timestamp::from_unix_ms(self.clock.unix_ms());
        Principal::of_claims(Arc::new(claims), &self.consensus.view(), now)
    }

    /// Verifies a bearer token and returns the principal that signed it.
    pub(crate) fn principal(&self, token: &str) -> Result<Principal, Error> {
        let id = token::access_key_id(token).map_err(Unauthenticated::from)?;
        if let Some(host) = self.host(&id, token) {
            return host;
        }
        let view = self.consensus.view();
        let now_unix_ms = self.clock.unix_ms();
        let known = view.access_key(&id);
        if known.is_some_and(|key| !key.is_usable(Timestamp::from_unix_ms(now_unix_ms))) {
            return Err(Unauthenticated::UnknownKey(id).into());
        }
        let Some(key) = known else {
            return self.peer(&id, token, view.cluster_id().is_empty(), now_unix_ms);
        };
        if let Some(principal) = self.token_cache.get(token, &key.sealed_secret, now_unix_ms) {
            return Ok(principal);
        }
        let secret = self.sealing_key.unseal_stored(&id, &key.sealed_secret);
        let secret = secret.ok_or_else(|| Unauthenticated::Unreadable(id.clone()))?;
        let claims = self.verify(token, &secret, key.role, now_unix_ms)?;
        let principal = Principal::of_stored(key, &view);
        let until_unix_ms = claims.expires_at.saturating_mul(1_000);
        self.token_cache.insert(token, &key.sealed_secret, &principal, now_unix_ms, until_unix_ms);
        Ok(principal)
    }

    /// Verifies a token. If a token from another controller fails, it is checked again with the clock that ignores
    /// sudden jumps of the host's time. A leader stays leader when its clock jumps, so it must still accept its
    /// followers' reads and writes.
    fn verify(
        &self,
        token: &str,
        secret: &str,
        role: Role,
        now_unix_ms: i64,
    ) -> Result<token::Claims, Unauthenticated> {
        let verified = token::verify(token, secret, now_unix_ms).or_else(|error| match role {
            Role::Peer => token::verify(token, secret, self.checked_clock.unix_ms()).or(Err(error)),
            _ => Err(error),
        });
        verified.map_err(Unauthenticated::from)
    }

    /// Authenticates an access key that is not stored in the cluster state, by comparing it with the controller and
    /// proxy keys in the identity file.
    fn peer(&self, id: &str, token: &str, stateless: bool, now_unix_ms: i64) -> Result<Principal, Error> {
        for (key, role) in self.keyring.file_keys() {
            if id == key.access_key_id {
                self.verify(token, &key.secret_access_key, role, now_unix_ms)?;
                return Ok(Principal::of_key(id, role));
            }
        }
        if stateless {
            return Err(Unavailable("this controller has not joined its cluster yet".into()).into());
        }
        Err(Unauthenticated::UnknownKey(id.to_owned()).into())
    }
}

/// Middleware that authenticates the caller and adds its [`Principal`] to the request.
pub(crate) async fn authenticate(
    State(authenticator): State<Arc<Authenticator>>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if !access::allows_anonymous(parts.uri.path()) && parts.extensions.get::<Principal>().is_none() {
        let principal = match authenticator.retry_if_unknown(|| authenticator.signer(&parts.headers)).await {
            Ok(principal) => principal.with_origin(&parts.extensions).with_headers(&parts.headers),
            Err(error) => return Status::from(error).into_http(),
        };
        parts.extensions.insert(principal);
    }
    next.run(Request::from_parts(parts, body)).await
}

/// Returns the bearer token in a request's headers.
fn bearer(headers: &HeaderMap) -> Result<&str, token::Error> {
    let value = headers.get(token::METADATA).ok_or(token::Error::Missing)?;
    let value = value.to_str().map_err(|_| token::Error::Malformed)?;
    value.strip_prefix("Bearer ").ok_or(token::Error::Missing)
}
