//! Authentication: who calls. What it may do is decided in [`super::authorization`].
//!
//! A request carries a token that its sender signed with the secret of an access key. The key is looked up in the
//! state, its secret unsealed, the token verified, and the [`Principal`] put into the request's extensions, where
//! everything behind finds it. A request that has a principal already was authenticated by whoever put it there: no
//! network can set extensions.
//!
//! The keys of controllers and proxies are known from the identity file: a controller that joins has no state to find them in.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_model::core::time::Timestamp;
use berth_model::iam::access_key::Role;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::token;
use http::HeaderMap;
use tonic::Status;

use super::Consensus;
use super::chain::Next;
use super::error::{Error, Unauthenticated};
use crate::error::Unavailable;
use crate::keyring::Keyring;
use crate::limits::UNKNOWN_CREDENTIAL;

mod access;
pub(crate) mod grant;
pub(crate) mod host;
pub(crate) mod loopback;
pub(crate) mod oidc;
mod principal;
mod seal;
pub(crate) mod session;
mod verified;

pub(crate) use access::{CONFIRMATION_PATH, check, is_open_to_all, is_under_policies};
pub use principal::{Origin, Principal, TaskRole};
pub use seal::{NotASealingKey, SealingKey};
pub(crate) use session::{Assumed, Claims};
use verified::Verified;

/// Knows callers by their tokens.
pub(crate) struct Authenticator {
    consensus: Arc<dyn Consensus>,
    sealing_key: SealingKey,
    keyring: Keyring,
    /// The host's clock, which clients' clocks are compared with.
    clock: Clock,
    /// The same without its jumps, by which controllers sign their calls to each other.
    checked_clock: Clock,
    verified: Verified,
}

/// What a request is to be signed with.
pub(crate) struct Held {
    /// The secret.
    pub(crate) secret: String,
    /// Who holds it.
    pub(crate) principal: Principal,
}

// === impl Authenticator ===

impl Authenticator {
    /// Looks keys up in the state of `consensus`.
    pub(crate) fn new(
        consensus: Arc<dyn Consensus>,
        identity: &ClusterIdentity,
        clock: Clock,
    ) -> Result<Self, NotASealingKey> {
        let views = Arc::clone(&consensus);
        let sealing_key = SealingKey::of(identity, move || views.view())?;
        Ok(Self {
            consensus,
            sealing_key,
            keyring: Keyring::new(identity),
            clock: clock.host(),
            checked_clock: clock,
            verified: Verified::default(),
        })
    }

    /// Runs `authenticate`, and once more on the current state if it does not know the credential. Another controller
    /// may have created it a moment ago.
    pub(crate) async fn current<T>(&self, authenticate: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        match authenticate() {
            Err(Error::Unauthenticated(Unauthenticated::UnknownKey(_) | Unauthenticated::SessionExpired)) => {
            }
            known => return known,
        }
        // Without a quorum the local state decides.
        drop(tokio::time::timeout(UNKNOWN_CREDENTIAL, self.consensus.linearized_view()).await);
        authenticate()
    }

    /// Who signed the bearer token of a gRPC request.
    fn signer(&self, headers: &HeaderMap) -> Result<Principal, Error> {
        let token = bearer(headers).map_err(Unauthenticated::from)?;
        let Some(session) = headers.get(token::SESSION_METADATA) else { return self.principal(token) };
        let id = token::access_key_id(token).map_err(Unauthenticated::from)?;
        let now_unix_ms = self.clock.unix_ms();
        let held = self.credentials(&id, Some(session.to_str().unwrap_or_default()), now_unix_ms)?;
        token::verify(token, &held.secret, now_unix_ms).map_err(Unauthenticated::from)?;
        Ok(held.principal)
    }

    /// The secret that belongs to an access key id, and to a session token if there is one.
    pub(crate) fn credentials(
        &self,
        id: &str,
        session: Option<&str>,
        now_unix_ms: i64,
    ) -> Result<Held, Error> {
        let (view, now) = (self.consensus.view(), Timestamp::from_unix_ms(now_unix_ms));
        if view.cluster_id().is_empty() {
            return Err(Unavailable("this controller has not joined its cluster yet".into()).into());
        }
        let Some(token) = session else {
            let key = principal::usable_key(id, &view, now)?;
            let secret = self.sealing_key.unseal_stored(id, &key.sealed_secret);
            let secret = secret.ok_or_else(|| Unauthenticated::Unreadable(id.to_owned()))?;
            return Ok(Held { secret, principal: Principal::of_stored(key, &view) });
        };
        let opened = session::open(&self.sealing_key, id, token);
        let opened = opened.ok_or_else(|| Unauthenticated::UnknownKey(id.to_owned()))?;
        Ok(Held {
            secret: opened.secret,
            principal: Principal::of_claims(Arc::new(opened.claims), &view, now)?,
        })
    }

    /// Temporary credentials.
    pub(crate) fn issue(&self, claims: Claims, entropy: &Entropy) -> session::Temporary {
        session::issue(&self.sealing_key, claims, entropy)
    }

    /// Encrypts the secret of a new key, as the state keeps it.
    pub(crate) fn seal(&self, id: &str, secret: &str, entropy: &Entropy) -> Vec<u8> {
        self.sealing_key.seal(id, secret, entropy)
    }

    /// Decrypts what [`Self::seal`] made. `None` when it was made with another key or for something else.
    pub(crate) fn unseal(&self, id: &str, sealed: &[u8]) -> Option<String> {
        self.sealing_key.unseal_stored(id, sealed)
    }

    /// As [`Self::unseal`], for a token that a caller presents. Retired keys are not tried.
    pub(crate) fn unseal_token(&self, subject: &str, sealed: &[u8]) -> Option<String> {
        self.sealing_key.unseal(subject, sealed)
    }

    /// Who holds a token with these claims, if they are still valid.
    pub(crate) fn holder(&self, claims: Claims) -> Result<Principal, Error> {
        let now = Timestamp::from_unix_ms(self.clock.unix_ms());
        Principal::of_claims(Arc::new(claims), &self.consensus.view(), now)
    }

    /// Who signed a token.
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
        if let Some(principal) = self.verified.recall(token, &key.sealed_secret, now_unix_ms) {
            return Ok(principal);
        }
        let secret = self.sealing_key.unseal_stored(&id, &key.sealed_secret);
        let secret = secret.ok_or_else(|| Unauthenticated::Unreadable(id.clone()))?;
        let claims = self.verify(token, &secret, key.role, now_unix_ms)?;
        let principal = Principal::of_stored(key, &view);
        let until_unix_ms = claims.expires_at.saturating_mul(1_000);
        self.verified.remember(token, &key.sealed_secret, &principal, now_unix_ms, until_unix_ms);
        Ok(principal)
    }

    /// A leader whose clock has jumped keeps its term, so it must still accept the reads and writes of its followers.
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

    /// A key that the state does not have: that of the controllers, that of the proxies, or nobody's.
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

/// The layer that finds out who calls.
pub(crate) async fn authenticate(
    State(authenticator): State<Arc<Authenticator>>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if !access::is_open_to_all(parts.uri.path()) && parts.extensions.get::<Principal>().is_none() {
        let principal = match authenticator.current(|| authenticator.signer(&parts.headers)).await {
            Ok(principal) => principal.connected(&parts.extensions),
            Err(error) => return Status::from(error).into_http(),
        };
        parts.extensions.insert(principal);
    }
    next.run(Request::from_parts(parts, body)).await
}

/// The token that a request carries.
fn bearer(headers: &HeaderMap) -> Result<&str, token::Error> {
    let value = headers.get(token::METADATA).ok_or(token::Error::Missing)?;
    let value = value.to_str().map_err(|_| token::Error::Malformed)?;
    value.strip_prefix("Bearer ").ok_or(token::Error::Missing)
}
