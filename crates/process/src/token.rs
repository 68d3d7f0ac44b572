//! The short-lived tokens that authenticate gRPC requests.
//!
//! A client signs a token with its secret access key. The server looks up the secret by the access key id in the token,
//! and verifies the signature. The secret is never sent. A token is a JWT signed with HMAC-SHA256, sent as the metadata
//! `authorization: Bearer <token>`.

mod host_key;
pub mod proof;
mod signer;

use std::time::Duration;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::{Deserialize, Serialize};
use tonic::metadata::MetadataMap;

use crate::entropy::Entropy;

pub use host_key::{HostKey, verify_host};
pub use signer::{Key, Signer};

/// The gRPC metadata key that carries the token.
pub const METADATA: &str = "authorization";

/// The gRPC metadata key that carries the session token of temporary credentials.
pub const SESSION_METADATA: &str = "x-amz-security-token";

/// The clock skew that is tolerated between a token's signer and its verifier.
pub const LEEWAY: Duration = Duration::from_secs(60);

/// The longest token lifetime that [`verify`] accepts, not counting [`LEEWAY`]. It limits how long a leaked token can
/// be used.
pub const MAX_LIFETIME: Duration = Duration::from_secs(300);

const SCHEME: &str = "Bearer ";

/// The JWT claims of a token. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The id of the access key that signed the token.
    #[serde(rename = "iss")]
    pub access_key_id: String,
    #[serde(rename = "iat")]
    pub issued_at: i64,
    /// The start of the token's validity.
    #[serde(rename = "nbf")]
    pub not_before: i64,
    /// The end of the token's validity.
    #[serde(rename = "exp")]
    pub expires_at: i64,
    /// The token's unique id.
    #[serde(rename = "jti")]
    pub id: String,
}

/// The reason why a token is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the request has no bearer token: send `authorization: Bearer TOKEN`, with a token from `berth token`"
    )]
    Missing,
    #[error("the token is malformed: expected a JWT signed with HS256, as printed by `berth token`")]
    Malformed,
    /// A claim or header field is missing or has the wrong type.
    #[error(
        "the token is invalid: {0}; it needs the string claims iss and jti, and the integer claims iat, nbf and exp"
    )]
    Invalid(String),
    /// The token's lifetime exceeds [`MAX_LIFETIME`].
    #[error("the token's lifetime is {lifetime_s} seconds; the maximum is {}", MAX_LIFETIME.as_secs())]
    Lifetime {
        /// The seconds from the token's creation to its expiry.
        lifetime_s: i64,
    },
    #[error("the token's signature does not match")]
    Signature,
    #[error("the token expired {expired_s} seconds ago")]
    Expired { expired_s: i64 },
    /// The token is not valid yet, which means that the client's and the server's clocks disagree.
    #[error("the token is not valid for another {early_s} seconds: check the clocks of both hosts")]
    NotYetValid { early_s: i64 },
}

/// Returns a token for `access_key_id`, signed with `secret` and valid for `ttl` from `now_unix_ms`.
pub fn sign(access_key_id: &str, secret: &str, now_unix_ms: i64, ttl: Duration) -> String {
    let claims = claims(access_key_id, now_unix_ms, ttl);
    // The library refuses an empty key. An HMAC pads its key with zeros, so this is the same one, which no server accepts.
    let secret = if secret.is_empty() { "\0" } else { secret };
    EncodingKey::from_secret(secret.as_bytes())
        .and_then(|key| jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key))
        .expect("an HMAC accepts any message, and any key that is not empty")
}

/// Returns the access key id in `token` without verifying the token, so that the caller can look up the secret.
pub fn access_key_id(token: &str) -> Result<String, Error> {
    let decoded = jsonwebtoken::dangerous::insecure_decode::<Claims>(token);
    decoded.map(|decoded| decoded.claims.access_key_id).map_err(|error| from_jwt_error(&error))
}

/// Verifies the token's signature in constant time, then its validity period, and returns its claims.
pub fn verify(token: &str, secret: &str, now_unix_ms: i64) -> Result<Claims, Error> {
    let key = DecodingKey::from_secret(secret.as_bytes()).map_err(|_| Error::Signature)?;
    let decoded = jsonwebtoken::decode::<Claims>(token, &key, &signature_only());
    check_times(decoded.map_err(|error| from_jwt_error(&error))?.claims, now_unix_ms)
}

fn claims(access_key_id: &str, now_unix_ms: i64, ttl: Duration) -> Claims {
    let now = now_unix_ms.div_euclid(1_000);
    Claims {
        access_key_id: access_key_id.to_owned(),
        issued_at: now,
        not_before: now,
        expires_at: now.saturating_add(seconds(ttl)),
        id: format!("{:032x}", Entropy::system().u128()),
    }
}

fn check_times(claims: Claims, now_unix_ms: i64) -> Result<Claims, Error> {
    let (now, leeway) = (now_unix_ms.div_euclid(1_000), seconds(LEEWAY));
    if now.saturating_sub(leeway) >= claims.expires_at {
        return Err(Error::Expired { expired_s: now.saturating_sub(claims.expires_at) });
    }
    if now.saturating_add(leeway) < claims.not_before {
        return Err(Error::NotYetValid { early_s: claims.not_before.saturating_sub(now) });
    }
    // A creation time in the future must not extend the token's validity.
    let lifetime_s = claims.expires_at.saturating_sub(claims.issued_at.min(now));
    if lifetime_s > seconds(MAX_LIFETIME) + leeway {
        return Err(Error::Lifetime { lifetime_s });
    }
    Ok(claims)
}

/// Returns the bearer token in a request's metadata.
pub fn bearer(metadata: &MetadataMap) -> Result<&str, Error> {
    let value = metadata.get(METADATA).ok_or(Error::Missing)?;
    let value = value.to_str().map_err(|_binary| Error::Malformed)?;
    value.strip_prefix(SCHEME).ok_or(Error::Missing)
}

/// Returns validation settings that check only the signature. jsonwebtoken would check times against the system clock,
/// so `check_times` checks them against the injected clock instead.
fn signature_only() -> Validation {
    let mut validation = Validation::new(Algorithm::HS256);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.validate_aud = false;
    validation
}

fn from_jwt_error(error: &jsonwebtoken::errors::Error) -> Error {
    match error.kind() {
        jsonwebtoken::errors::ErrorKind::InvalidSignature => Error::Signature,
        jsonwebtoken::errors::ErrorKind::Json(cause) if cause.is_data() => Error::Invalid(cause.to_string()),
        _ => Error::Malformed,
    }
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    const NOW: i64 = 1_700_000_000_000;
    const TTL: Duration = Duration::from_secs(300);

    fn token() -> String {
        sign("BKA123", "secret", NOW, TTL)
    }

    #[test]
    fn a_token_is_verified_with_its_secret() {
        let token = token();
        assert_eq!(access_key_id(&token).unwrap(), "BKA123");
        let claims = verify(&token, "secret", NOW).unwrap();
        assert_eq!(claims.access_key_id, "BKA123");
        assert_eq!(
            (claims.issued_at, claims.not_before, claims.expires_at),
            (1_700_000_000, 1_700_000_000, 1_700_000_300)
        );
        assert_eq!(verify(&token, "Secret", NOW), Err(Error::Signature));
    }

    #[test]
    fn validity_has_a_minute_of_leeway() {
        let token = token();
        let after = |seconds: i64| verify(&token, "secret", NOW + seconds * 1_000).map(|_| ());
        assert_eq!(after(-60), Ok(()));
        assert_eq!(after(-61), Err(Error::NotYetValid { early_s: 61 }));
        assert_eq!(after(359), Ok(()));
        assert_eq!(after(360), Err(Error::Expired { expired_s: 60 }));
    }

    #[test]
    fn a_token_with_an_empty_secret_is_never_valid() {
        let token = sign("key", "", 0, Duration::from_secs(60));
        assert!(matches!(verify(&token, "secret", 0), Err(Error::Signature)));
        assert!(matches!(verify(&token, "", 0), Err(Error::Signature)));
    }

    fn signed(claims: &serde_json::Value) -> String {
        jsonwebtoken::encode(&Header::default(), claims, &EncodingKey::from_secret(b"secret").unwrap())
            .unwrap()
    }

    #[test]
    fn a_long_lived_token_is_rejected() {
        let now = NOW / 1_000;
        let rows = [
            (now, now + 360, None),
            (now, now + 361, Some(361)),
            (now + 86_000, now + 86_300, Some(86_300)),
            (now - 3_600, now + 10, Some(3_610)),
            (i64::MIN, i64::MAX, Some(i64::MAX)),
        ];
        for (iat, exp, lifetime) in rows {
            let token =
                signed(&serde_json::json!({"iss": "a", "jti": "b", "iat": iat, "nbf": now, "exp": exp}));
            let expected = lifetime.map(|lifetime_s| Error::Lifetime { lifetime_s });
            assert_eq!(verify(&token, "secret", NOW).err(), expected);
        }
    }

    #[test]
    fn a_missing_claim_is_named() {
        for claim in ["iss", "iat", "nbf", "exp", "jti"] {
            let mut claims = serde_json::to_value(verify(&token(), "secret", NOW).unwrap()).unwrap();
            claims.as_object_mut().unwrap().remove(claim);
            let message = access_key_id(&signed(&claims)).unwrap_err().to_string();
            assert!(message.contains(&format!("missing field `{claim}`")), "{message}");
        }
    }

    #[test]
    fn token_ids_are_unique() {
        let id = |token: String| verify(&token, "secret", NOW).unwrap().id;
        assert_ne!(id(token()), id(token()));
    }

    #[test]
    fn changed_claims_do_not_verify() {
        let token = token();
        let parts: Vec<_> = token.split('.').collect();
        let mut claims = verify(&token, "secret", NOW).unwrap();
        claims.access_key_id = "BKU999".to_owned();
        let forged = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&claims).unwrap());
        let forged = format!("{}.{forged}.{}", parts[0], parts[2]);
        assert_eq!(verify(&forged, "secret", NOW), Err(Error::Signature));
    }

    #[test]
    fn a_token_without_a_signature_is_rejected() {
        let token = token();
        let parts: Vec<_> = token.split('.').collect();
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","typ":"JWT"}"#);
        for unsigned in [format!("{none}.{}.", parts[1]), format!("{}.{}.", parts[0], parts[1])] {
            assert!(verify(&unsigned, "secret", NOW).is_err(), "{unsigned}");
        }
    }

    #[test]
    fn arbitrary_text_is_a_malformed_token() {
        for text in ["", "a.b", "a.b.c", "...."] {
            assert_eq!(access_key_id(text), Err(Error::Malformed), "{text:?}");
            assert_eq!(verify(text, "secret", NOW), Err(Error::Malformed), "{text:?}");
        }
    }

    #[test]
    fn only_a_bearer_token_is_taken_from_the_metadata() {
        let mut metadata = MetadataMap::new();
        assert_eq!(bearer(&metadata), Err(Error::Missing));
        metadata.insert(METADATA, "Basic YTpi".parse().unwrap());
        assert_eq!(bearer(&metadata), Err(Error::Missing));
        metadata.insert(METADATA, "Bearer abc".parse().unwrap());
        assert_eq!(bearer(&metadata), Ok("abc"));
    }
}
