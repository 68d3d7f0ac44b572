//! Verifies OpenID Connect ID tokens against the signing keys that their identity provider publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::jwt::{KeySet, Token, seconds};
use berth_process::oidc::{self, LEEWAY_S};
use berth_process::telemetry::chain;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;
use berth_types::iam::{IdentityProvider, stored_issuer};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::limits::{PROVIDER_KEYS_TTL, PROVIDER_RETRY, PROVIDER_TIMEOUT};
use crate::web;

/// The message for an expired web identity token. The query protocol tells it from an expired session by this text.
pub(crate) const TOKEN_EXPIRED: &str = "Token expired: it ended before now";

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
    /// Why the last fetch failed. The keys are then those of an earlier one.
    error: Option<String>,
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
        let claims = self.verify(token, &provider.place).await?;
        let now = now_unix_ms.div_euclid(1_000);
        let time = |name: &str| claims.get(name).and_then(seconds);
        if time("exp").is_none_or(|until| until.saturating_add(LEEWAY_S) <= now) {
            return Err(ApiError::new(Exception::TokenExpired, TOKEN_EXPIRED));
        }
        if time("nbf").is_some_and(|from| from > now.saturating_add(LEEWAY_S)) {
            return Err(refuse("The ID Token is not good yet."));
        }
        let mut claims: Claims = claims.iter().map(|(name, value)| (name.clone(), texts(value))).collect();
        if claims.get("sub").is_none_or(Vec::is_empty) {
            return Err(refuse("Missing a required claim: sub"));
        }
        let issuers = claims.get("iss").map(Vec::as_slice).unwrap_or_default();
        if !issuers.iter().any(|issuer| stored_issuer(issuer) == provider.place) {
            return Err(refuse("The ID Token is of another provider."));
        }
        // As on AWS, `azp` can be the audience, and the condition key `oaud` has the token's own `aud`.
        let is_accepted =
            |all: &&Vec<String>| all.iter().any(|audience| provider.audiences.contains(audience));
        let audience =
            ["aud", "azp"].into_iter().filter_map(|name| claims.get(name)).find(is_accepted).cloned();
        let own =
            claims.insert("aud".to_owned(), audience.ok_or_else(|| refuse("Incorrect token audience"))?);
        claims.insert("oaud".to_owned(), own.unwrap_or_default());
        Ok(claims)
    }

    /// Verifies that the provider at `place` signed a token, and returns its claims without checking them.
    pub(crate) async fn verify(&self, token: &str, place: &str) -> Result<oidc::Claims, ApiError> {
        const NO_KEY: &str = "Couldn't retrieve verification key from your identity provider";
        let token = Token::parse(token);
        let token = token.ok_or_else(|| {
            refuse("The ID Token provided is not a valid JWT with an RSA or ECDSA signature.")
        })?;
        let CachedKeys { keys, error, .. } = self.keys(place, &token).await;
        if !keys.has_key_for(&token) {
            return Err(match error {
                Some(reason) => ApiError::new(Exception::IdpCommunication, format!("{NO_KEY}: {reason}")),
                None => refuse(NO_KEY),
            });
        }
        keys.verify(&token)
            .cloned()
            .ok_or_else(|| refuse("The signature of the ID Token is not that of its provider."))
    }

    /// Returns the provider's keys, from the cache if they are fresh and one of them verifies the token. Fetches are at
    /// least `PROVIDER_RETRY` apart, so unauthenticated callers cannot flood the provider.
    async fn keys(&self, place: &str, token: &Token<'_>) -> CachedKeys {
        if let Some(keys) = self.cached(place, token) {
            return keys;
        }
        let _turn = self.fetch_lock.lock().await;
        if let Some(keys) = self.cached(place, token) {
            return keys;
        }
        let requested = tokio::time::timeout(PROVIDER_TIMEOUT, self.fetch(place)).await;
        let requested = requested.unwrap_or_else(|_| Err(format!("no answer in {PROVIDER_TIMEOUT:?}")));
        let before = self.cached.lock().get(place).map(|kept| Arc::clone(&kept.keys));
        let (keys, error) = match requested {
            Ok(keys) => (Arc::new(keys), None),
            // The fetch failed, but the cached keys may still be valid.
            Err(reason) => (before.unwrap_or_default(), Some(reason)),
        };
        if let Some(reason) = error.as_deref() {
            tracing::info!(provider = place, reason, "the keys of an identity provider cannot be read");
        }
        let fetched = CachedKeys { at: Instant::now(), keys, error };
        self.cached.lock().insert(place.to_owned(), fetched.clone());
        fetched
    }

    fn cached(&self, place: &str, token: &Token<'_>) -> Option<CachedKeys> {
        let kept = self.cached.lock().get(place).cloned()?;
        let age = kept.at.elapsed();
        // Test whether the cached keys include the token's key by verifying the signature, because a provider may
        // rotate a key without changing its `kid`.
        let has_it = || kept.keys.verify(token).is_some();
        (age < PROVIDER_RETRY || (has_it() && age < PROVIDER_KEYS_TTL)).then_some(kept)
    }

    /// Fetches a provider's discovery document.
    pub(crate) async fn discover(&self, place: &str) -> Result<Value, String> {
        self.get(&format!("https://{place}/.well-known/openid-configuration")).await
    }

    async fn fetch(&self, place: &str) -> Result<KeySet, String> {
        let discovery = self.discover(place).await?;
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

fn refuse(text: &str) -> ApiError {
    ApiError::new(Exception::InvalidIdentityToken, text)
}

/// Returns the values of a claim, which may be a list.
pub(crate) fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(all) => all.iter().flat_map(texts).collect(),
        Value::String(text) => vec![text.clone()],
        Value::Null | Value::Object(_) => Vec::new(),
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
    }
}
