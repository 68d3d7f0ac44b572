//! The tokens of hosts. They are signed with Ed25519, so the controllers store only public keys.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use super::{Claims, Error, check_times, claims, from_jwt_error};
use crate::entropy::Entropy;

const HEADER: &str = r#"{"typ":"JWT","alg":"EdDSA"}"#;

/// A host's Ed25519 private key. It is serialised as base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostKey([u8; 32]);

/// Verifies the signature and the validity period of a host's token, and returns its claims.
pub fn verify_host(token: &str, public_key: &[u8], now_unix_ms: i64) -> Result<Claims, Error> {
    let (signed, signature) = token.rsplit_once('.').ok_or(Error::Malformed)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| Error::Malformed)?;
    let key = UnparsedPublicKey::new(&ED25519, public_key);
    key.verify(signed.as_bytes(), &signature).map_err(|_| Error::Signature)?;
    let decoded = jsonwebtoken::dangerous::insecure_decode::<Claims>(token);
    check_times(decoded.map_err(|error| from_jwt_error(&error))?.claims, now_unix_ms)
}

// === impl HostKey ===

impl HostKey {
    pub fn generate(entropy: &Entropy) -> Self {
        let mut seed = [0; 32];
        entropy.fill(&mut seed);
        Self(seed)
    }

    /// Derives a separate key for `purpose`. The original key cannot be computed from the derived key.
    pub(crate) fn derive(&self, purpose: &str) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), purpose.as_bytes());
        Self(tag.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Returns the public key, which the controllers store.
    pub fn public_key(&self) -> Vec<u8> {
        self.pair().public_key().as_ref().to_vec()
    }

    /// Returns a signed token for `key_id`, valid for `ttl` from `now_unix_ms`.
    pub fn sign(&self, key_id: &str, now_unix_ms: i64, ttl: Duration) -> String {
        let claims = serde_json::to_vec(&claims(key_id, now_unix_ms, ttl))
            .expect("strings and numbers always serialise to JSON");
        let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(HEADER), URL_SAFE_NO_PAD.encode(claims));
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.pair().sign(signed.as_bytes())))
    }

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.0).expect("any 32 bytes are a valid seed")
    }
}

impl TryFrom<String> for HostKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let seed = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        seed.map(Self).ok_or("a host key is 32 bytes in base64")
    }
}

impl From<HostKey> for String {
    fn from(key: HostKey) -> Self {
        URL_SAFE_NO_PAD.encode(key.0)
    }
}

impl fmt::Debug for HostKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostKey")
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MAX_LIFETIME, access_key_id, sign};
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    #[test]
    fn a_token_is_valid_for_its_key_and_lifetime() {
        let key = HostKey::generate(&Entropy::seeded(1));
        let (token, public_key) = (key.sign("host-1/agent", NOW, MAX_LIFETIME), key.public_key());
        assert_eq!(access_key_id(&token).unwrap(), "host-1/agent");
        assert!(verify_host(&token, &public_key, NOW).is_ok());
        assert_eq!(verify_host(&token, &key.derive("proxy").public_key(), NOW), Err(Error::Signature));
        assert!(matches!(verify_host(&token, &public_key, NOW + 400_000), Err(Error::Expired { .. })));
        let symmetric = sign("host-1/agent", &URL_SAFE_NO_PAD.encode(&public_key), NOW, MAX_LIFETIME);
        assert_eq!(verify_host(&symmetric, &public_key, NOW), Err(Error::Signature));
    }

    #[test]
    fn no_changed_or_truncated_token_is_valid() {
        let key = HostKey::generate(&Entropy::seeded(2));
        let (token, public_key) = (key.sign("host-1/agent", NOW, MAX_LIFETIME), key.public_key());
        for at in 0..token.len() {
            let other = if &token[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
            assert!(verify_host(&changed, &public_key, NOW).is_err(), "{changed}");
            assert!(verify_host(&token[..at], &public_key, NOW).is_err());
        }
    }
}
