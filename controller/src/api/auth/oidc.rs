//! Verifies OpenID Connect ID tokens against the signing keys that their identity provider publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_model::core::error::{ApiError, Exception};
use berth_model::core::http_url;
use berth_model::iam::{IdentityProvider, stored_issuer};
use berth_process::jwt::{KeySet, Token, seconds};
use berth_process::telemetry::chain;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::limits::{PROVIDER_KEYS_TTL, PROVIDER_RETRY, PROVIDER_TIMEOUT};
use crate::web;

/// The allowed clock skew between the identity provider and this controller.
const LEEWAY_S: i64 = 60;

/// A cache of the signing keys of identity providers, which are fetched on demand.
#[derive(Debug)]
pub(crate) struct Providers {
    web: web::Client,
    cached: Mutex<BTreeMap<String, CachedKeys>>,
    /// Held while keys are fetched, so that concurrent requests wait for the result instead of fetching again.
    fetch_lock: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
struct CachedKeys {
    at: Instant,
    keys: Arc<KeySet>,
}

/// The claims of an ID token, by claim name.
pub(crate) type Claims = BTreeMap<String, Vec<String>>;

/// Returns the `iss` claim of a token, without verifying the token.
pub(crate) fn issuer(token: &str) -> Option<String> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let payload: Value = serde_json::from_slice(&payload).ok()?;
    Some(payload.get("iss")?.as_str()?.to_owned())
}

// === impl Providers ===

impl Providers {
    pub(crate) fn new(web: web::Client) -> Self {
        Self { web, cached: Mutex::default(), fetch_lock: tokio::sync::Mutex::default() }
    }

    /// Verifies a token's signature, issuer, audience and validity period against `provider`, and returns its claims.
    pub(crate) async fn check(
        &self,
        token: &str,
        provider: &IdentityProvider,
        now_unix_ms: i64,
    ) -> Result<Claims, ApiError> {
        let refuse = |text: &str| ApiError::new(Exception::InvalidIdentityToken, text);
        let token = Token::parse(token).ok_or_else(|| refuse("The ID Token provided is not a valid JWT."))?;
        let keys = self.keys(&provider.place, &token).await?;
        if !keys.has_key_for(&token) {
            return Err(refuse("Couldn't retrieve verification key from your identity provider"));
        }
        let claims = keys
            .verify(&token)
            .ok_or_else(|| refuse("The signature of the ID Token is not that of its provider."))?;
        let now = now_unix_ms.div_euclid(1_000);
        let time = |name: &str| claims.get(name).and_then(seconds);
        if time("exp").is_none_or(|until| until.saturating_add(LEEWAY_S) <= now) {
            return Err(ApiError::new(Exception::TokenExpired, "Token expired: it ended before now"));
        }
        if time("nbf").is_some_and(|from| from > now.saturating_add(LEEWAY_S)) {
            return Err(refuse("The ID Token is not good yet."));
        }
        let claims: Claims = claims.iter().map(|(name, value)| (name.clone(), texts(value))).collect();
        if claims.get("sub").is_none_or(Vec::is_empty) {
            return Err(refuse("Missing a required claim: sub"));
        }
        let issuers = claims.get("iss").map(Vec::as_slice).unwrap_or_default();
        let audiences = claims.get("aud").map(Vec::as_slice).unwrap_or_default();
        if !issuers.iter().any(|issuer| stored_issuer(issuer) == provider.place) {
            return Err(refuse("The ID Token is of another provider."));
        }
        if !audiences.iter().any(|audience| provider.audiences.contains(audience)) {
            return Err(refuse("Incorrect token audience"));
        }
        Ok(claims)
    }

    /// Returns the provider's keys, from the cache if they are fresh and one of them verifies the token. Fetches are at
    /// least `PROVIDER_RETRY` apart, so unauthenticated callers cannot flood the provider.
    async fn keys(&self, place: &str, token: &Token<'_>) -> Result<Arc<KeySet>, ApiError> {
        if let Some(keys) = self.cached(place, token) {
            return Ok(keys);
        }
        let _turn = self.fetch_lock.lock().await;
        if let Some(keys) = self.cached(place, token) {
            return Ok(keys);
        }
        let requested = tokio::time::timeout(PROVIDER_TIMEOUT, self.fetch(place)).await;
        let requested = requested.unwrap_or_else(|_| Err(format!("no answer in {PROVIDER_TIMEOUT:?}")));
        let before = self.cached.lock().get(place).map(|kept| Arc::clone(&kept.keys));
        let (keys, reason) = match requested {
            Ok(keys) => (Arc::new(keys), None),
            // The fetch failed, but the cached keys may still be valid.
            Err(reason) => (before.unwrap_or_default(), Some(reason)),
        };
        self.cached
            .lock()
            .insert(place.to_owned(), CachedKeys { at: Instant::now(), keys: Arc::clone(&keys) });
        match reason.filter(|_| keys.count() == 0) {
            None => Ok(keys),
            Some(reason) => {
                tracing::info!(provider = place, reason, "the keys of an identity provider cannot be read");
                let text =
                    format!("Couldn't retrieve verification key from your identity provider: {reason}");
                Err(ApiError::new(Exception::InvalidIdentityToken, text))
            }
        }
    }

    fn cached(&self, place: &str, token: &Token<'_>) -> Option<Arc<KeySet>> {
        let kept = self.cached.lock().get(place).cloned()?;
        let age = kept.at.elapsed();
        // Test whether the cached keys include the token's key by verifying the signature, because a provider may
        // rotate a key without changing its `kid`.
        let has_it = || kept.keys.verify(token).is_some();
        (age < PROVIDER_RETRY || (has_it() && age < PROVIDER_KEYS_TTL)).then_some(kept.keys)
    }

    async fn fetch(&self, place: &str) -> Result<KeySet, String> {
        let discovery = self.get(&format!("https://{place}/.well-known/openid-configuration")).await?;
        let url = discovery["jwks_uri"]
            .as_str()
            .filter(|url| http_url::parse(url).is_some_and(|parts| parts.scheme == "https"));
        let keys = self.get(url.ok_or("its configuration names no https jwks_uri")?).await?;
        KeySet::parse(keys.to_string().as_bytes())
            .map_err(|error| format!("its keys cannot be read: {error}"))
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let (status, body) = self.web.get(url).await.map_err(|error| format!("{url}: {}", chain(&error)))?;
        if !status.is_success() {
            return Err(format!("{url} answered with {status}"));
        }
        serde_json::from_slice(&body).map_err(|error| format!("{url}: {error}"))
    }
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(all) => all.iter().flat_map(texts).collect(),
        Value::String(text) => vec![text.clone()],
        Value::Null | Value::Object(_) => Vec::new(),
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
    }
}
