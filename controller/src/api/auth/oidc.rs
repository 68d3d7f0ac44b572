//! Who comes with the word of an identity provider (OpenID Connect): a token that the provider signed, and whose keys it publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_model::core::error::{ApiError, Exception};
use berth_model::iam::IdentityProvider;
use berth_process::jwt::{KeySet, Token, seconds};
use berth_process::telemetry::chain;
use jsonwebtoken::Algorithm;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::limits::{PROVIDER_KEYS_FRESH, PROVIDER_PATIENCE, PROVIDER_RETRY};
use crate::web;

/// How far the provider's clock and this one may be apart.
const LEEWAY_S: i64 = 60;
/// Those that need no secret of the provider.
const ALGORITHMS: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::ES256,
    Algorithm::ES384,
];

/// The keys of identity providers, asked for when they are needed.
#[derive(Debug)]
pub(crate) struct Providers {
    web: web::Client,
    kept: Mutex<BTreeMap<String, Kept>>,
    /// Held by whoever asks a provider: the others wait for what he learns.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
struct Kept {
    at: Instant,
    keys: Arc<KeySet>,
}

/// What a provider says of somebody, by the names of its claims.
pub(crate) type Claims = BTreeMap<String, Vec<String>>;

/// From whom a token says that it is. Nothing of that is proven.
pub(crate) fn issuer(token: &str) -> Option<String> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let payload: Value = serde_json::from_slice(&payload).ok()?;
    Some(payload.get("iss")?.as_str()?.to_owned())
}

/// The URL of a provider as it is kept.
pub(crate) fn place(issuer: &str) -> &str {
    issuer.strip_prefix("https://").unwrap_or_default().trim_end_matches('/')
}

// === impl Providers ===

impl Providers {
    pub(crate) fn new(web: web::Client) -> Self {
        Self { web, kept: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    /// What a token says, if it is this provider's, for somebody that the provider may speak to, and good now.
    pub(crate) async fn check(
        &self,
        token: &str,
        provider: &IdentityProvider,
        now_unix_ms: i64,
    ) -> Result<Claims, ApiError> {
        let refuse = |text: &str| ApiError::new(Exception::InvalidIdentityToken, text);
        let token = Token::parse(token).ok_or_else(|| refuse("The ID Token provided is not a valid JWT."))?;
        if !ALGORITHMS.contains(&token.algorithm) {
            return Err(refuse("The ID Token is signed in a way that is not accepted."));
        }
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
        if !issuers.iter().any(|issuer| place(issuer) == provider.place) {
            return Err(refuse("The ID Token is of another provider."));
        }
        if !audiences.iter().any(|audience| provider.audiences.contains(audience)) {
            return Err(refuse("Incorrect token audience"));
        }
        Ok(claims)
    }

    /// The provider's keys: those that are kept, as long as they are fresh and this one is among them. One that has just been asked is
    /// not asked again, whatever strangers send.
    async fn keys(&self, place: &str, token: &Token<'_>) -> Result<Arc<KeySet>, ApiError> {
        if let Some(keys) = self.kept(place, token) {
            return Ok(keys);
        }
        let _turn = self.turn.lock().await;
        if let Some(keys) = self.kept(place, token) {
            return Ok(keys);
        }
        let asked = tokio::time::timeout(PROVIDER_PATIENCE, self.fetch(place)).await;
        let asked = asked.unwrap_or_else(|_| Err(format!("no answer in {PROVIDER_PATIENCE:?}")));
        let before = self.kept.lock().get(place).map(|kept| Arc::clone(&kept.keys));
        let (keys, reason) = match asked {
            Ok(keys) => (Arc::new(keys), None),
            // Those of before may still be good.
            Err(reason) => (before.unwrap_or_default(), Some(reason)),
        };
        self.kept.lock().insert(place.to_owned(), Kept { at: Instant::now(), keys: Arc::clone(&keys) });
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

    fn kept(&self, place: &str, token: &Token<'_>) -> Option<Arc<KeySet>> {
        let kept = self.kept.lock().get(place).cloned()?;
        let age = kept.at.elapsed();
        // By the signature, because a provider may rotate a key without changing its `kid`.
        let has_it = || kept.keys.verify(token).is_some();
        (age < PROVIDER_RETRY || (has_it() && age < PROVIDER_KEYS_FRESH)).then_some(kept.keys)
    }

    async fn fetch(&self, place: &str) -> Result<KeySet, String> {
        let discovery = self.get(&format!("https://{place}/.well-known/openid-configuration")).await?;
        let url = discovery["jwks_uri"].as_str().filter(|url| url.starts_with("https://"));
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
