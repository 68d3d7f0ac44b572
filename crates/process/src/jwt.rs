//! Parses and verifies JSON Web Tokens and key sets of external issuers. Keys and fields that Berth does not understand
//! are ignored (RFC 7517, section 5, and RFC 7515, section 4). The parsers of `jsonwebtoken` would reject the whole
//! document instead. Callers check the claims.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use p521::ecdsa::signature::Verifier as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// The RSA and elliptic curve signature keys of a JWKS.
#[derive(Default)]
pub struct KeySet(Vec<(Value, DecodingKey)>);

/// The supported signature algorithms. All are asymmetric, so a public key is never used as an HMAC secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    ES256,
    ES384,
    ES512,
}

/// A token whose signature has not been verified.
pub struct Token<'a> {
    /// The `alg` field of the token's header.
    pub algorithm: Algorithm,
    /// The `kid` field of the token's header.
    pub key_id: Option<String>,
    signed: &'a str,
    signature: &'a str,
    claims: Map<String, Value>,
}

/// Returns a time claim in whole seconds, dropping the fraction that it may have (RFC 7519, section 2).
pub fn seconds(claim: &Value) -> Option<i64> {
    claim.as_f64().map(|seconds| seconds as i64)
}

// === impl KeySet ===

impl KeySet {
    /// Parses a JWKS, skipping unusable keys. Fails only if the document is not JSON or has no list of keys.
    pub fn parse(document: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Jwks {
            keys: Vec<Value>,
        }
        let Jwks { keys } = serde_json::from_slice(document)?;
        Ok(Self(keys.iter().filter_map(signature_key).collect()))
    }

    /// Returns the number of usable keys.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Serialises the set as a JWKS with only the keys and fields that Berth uses.
    pub fn to_json(&self) -> String {
        json!({ "keys": self.0.iter().map(|(fields, _)| fields).collect::<Vec<_>>() }).to_string()
    }

    /// Returns whether any key in the set could have signed the token, judging by the token's `kid`.
    pub fn has_key_for(&self, token: &Token<'_>) -> bool {
        self.candidates(token).next().is_some()
    }

    /// Returns the token's claims if a key in this set signed it, otherwise `None`.
    pub fn verify<'t>(&self, token: &'t Token<'_>) -> Option<&'t Map<String, Value>> {
        let is_signer = |(fields, key): &(Value, DecodingKey)| match token.algorithm.in_library() {
            Some(algorithm) => {
                jsonwebtoken::crypto::verify(token.signature, token.signed.as_bytes(), key, algorithm)
                    .unwrap_or(false)
            }
            None => verify_p521(fields, token).is_some(),
        };
        self.candidates(token).any(is_signer).then_some(&token.claims)
    }

    fn candidates(&self, token: &Token<'_>) -> impl Iterator<Item = &(Value, DecodingKey)> {
        let named =
            self.0.iter().filter(|(fields, _)| token.key_id.as_ref().is_none_or(|id| fields["kid"] == *id));
        named.filter(|(fields, key)| match token.algorithm.in_library() {
            Some(algorithm) => key.family().algorithms().contains(&algorithm),
            None => fields["crv"] == "P-521",
        })
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeySet").field("keys", &self.count()).finish()
    }
}

fn signature_key(given: &Value) -> Option<(Value, DecodingKey)> {
    if given["use"] == "enc" {
        return None;
    }
    // Some identity providers pad their base64 values, so strip the padding.
    let number = |name: &str| given[name].as_str().map(|text| text.trim_end_matches('='));
    let id = given["kid"].as_str();
    let fields = match given["kty"].as_str()? {
        "RSA" => json!({ "kty": "RSA", "kid": id, "n": number("n")?, "e": number("e")? }),
        "EC" => json!({ "kty": "EC", "kid": id, "crv": given["crv"], "x": number("x")?, "y": number("y")? }),
        _ => return None,
    };
    let key = DecodingKey::from_jwk(&serde_json::from_value(fields.clone()).ok()?).ok()?;
    Some((fields, key))
}

/// Verifies an ES512 signature, which `jsonwebtoken` does not support.
fn verify_p521(fields: &Value, token: &Token<'_>) -> Option<()> {
    const COORDINATE_BYTES: usize = 66;
    // An uncompressed point of SEC 1. Some providers drop a coordinate's leading zeros.
    let mut point = vec![4_u8];
    for name in ["x", "y"] {
        let bytes = URL_SAFE_NO_PAD.decode(fields[name].as_str()?).ok()?;
        point.resize(point.len() + COORDINATE_BYTES.checked_sub(bytes.len())?, 0);
        point.extend(bytes);
    }
    let signature =
        p521::ecdsa::Signature::from_slice(&URL_SAFE_NO_PAD.decode(token.signature).ok()?).ok()?;
    p521::ecdsa::VerifyingKey::from_sec1_bytes(&point).ok()?.verify(token.signed.as_bytes(), &signature).ok()
}

// === impl Algorithm ===

impl Algorithm {
    fn in_library(self) -> Option<jsonwebtoken::Algorithm> {
        Some(match self {
            Self::RS256 => jsonwebtoken::Algorithm::RS256,
            Self::RS384 => jsonwebtoken::Algorithm::RS384,
            Self::RS512 => jsonwebtoken::Algorithm::RS512,
            Self::PS256 => jsonwebtoken::Algorithm::PS256,
            Self::ES256 => jsonwebtoken::Algorithm::ES256,
            Self::ES384 => jsonwebtoken::Algorithm::ES384,
            Self::ES512 => return None,
        })
    }
}

// === impl Token ===

impl<'a> Token<'a> {
    /// Parses a token without verifying it. Returns `None` if it is malformed, or requires an extension with `crit`.
    pub fn parse(text: &'a str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Header {
            alg: Algorithm,
            kid: Option<String>,
            crit: Option<Value>,
        }
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let Header { alg, kid, crit: None } = decode(header)? else { return None };
        Some(Self { algorithm: alg, key_id: kid, signed, signature, claims: decode(claims)? })
    }

    /// Returns the claims without checking the signature.
    pub fn unverified_claims(&self) -> &Map<String, Value> {
        &self.claims
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::jwk::{Jwk, JwkSet};
    use jsonwebtoken::{Algorithm, EncodingKey};

    use super::*;
    use crate::entropy::Entropy;

    /// Returns a key pair, and a key set that contains its public key among unusable keys.
    fn provider() -> (rcgen::KeyPair, KeySet) {
        let pair = crate::crypto::generate_key().unwrap();
        let key = EncodingKey::from_ec_der(&pair.serialize_der());
        let mut own = json!(Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap());
        (own["kid"], own["x5c"]) = (json!("a"), json!(7));
        let document = json!({ "keys": [
            { "kty": "OKP", "crv": "X25519", "x": "AA" },
            { "kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA" },
            { "kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB" },
            { "kty": "oct", "k": "AA" },
            null,
            own,
        ]});
        (pair, KeySet::parse(document.to_string().as_bytes()).unwrap())
    }

    fn sign(header: &Value, pair: &rcgen::KeyPair) -> String {
        let signed =
            [header, &json!({ "sub": "me" })].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let (key, algorithm) = match header["alg"].as_str() {
            Some("HS256") => (EncodingKey::from_secret(pair.public_key_raw()).unwrap(), Algorithm::HS256),
            _ => (EncodingKey::from_ec_der(&pair.serialize_der()), Algorithm::ES256),
        };
        format!("{signed}.{}", jsonwebtoken::crypto::sign(signed.as_bytes(), &key, algorithm).unwrap())
    }

    fn is_valid(text: &str, keys: &KeySet) -> bool {
        Token::parse(text).is_some_and(|token| keys.verify(&token).is_some())
    }

    #[test]
    fn unknown_keys_and_fields_are_ignored_unless_they_are_critical() {
        let (pair, keys) = provider();
        let for_older_proxies: JwkSet = serde_json::from_str(&keys.to_json()).unwrap();
        assert_eq!(for_older_proxies.keys.len(), 1);
        let rows = [
            (json!({ "alg": "ES256", "kid": "a", "ver": 1, "jwk": { "kty": "new" } }), true),
            (json!({ "alg": "ES256" }), true),
            (json!({ "alg": "ES256", "kid": "b" }), false),
            (json!({ "alg": "ES256", "crit": ["ver"], "ver": 1 }), false),
            (json!({ "alg": "HS256" }), false),
            (json!({ "alg": "none" }), false),
        ];
        for (header, expected) in rows {
            assert_eq!(is_valid(&sign(&header, &pair), &keys), expected, "{header}");
        }
        assert_eq!([json!(12.5), json!("12")].map(|claim| seconds(&claim)), [Some(12), None]);
    }

    #[test]
    fn es512_signatures_are_verified() {
        let x = "AEC5U5SLyl_RF_LyKioodszOE-QO3NGMZ-uZVOSZHBKSF99RSGdHkh66Pm6jtaa-f7V6oUnwx4v9Sf-HYo19TWcm";
        let y = "AN8KkZSp6kCAd8bAk7T2yeScFdBXeZNsgRkvPfx98EoQ8FvgbJOWGII7EQzlo9455nYKYDIJ7SVlJeG2HaFqwQwJ";
        let document = json!({ "keys": [{ "kty": "EC", "crv": "P-521", "x": x, "y": y }] });
        let keys = KeySet::parse(document.to_string().as_bytes()).unwrap();
        let token = "eyJhbGciOiJFUzUxMiJ9.e30.AMh9RU9LuDqCfWxatmAN9GCs1oDDaNAHAbllnCv-mlqvS\
            rBytbzaaFE5UYX06ttcf9iOvrxlGRp-xSANNu3X32KkAb9cI5anZd29fcPaOYhpCCl04wV\
            xtRqhH-5PhPcLo2OT9BsoEgperjPK2VNE98aNaSNftBb8DqEuqbteiK27lb08";
        assert!(is_valid(token, &keys));
        assert!(!is_valid(&token.replace(".e30.", ".eyB9."), &keys));
    }

    #[test]
    fn no_altered_token_is_valid() {
        let ((pair, keys), entropy) = (provider(), Entropy::seeded(1));
        let token = sign(&json!({ "alg": "ES256" }), &pair);
        for _ in 0..40 {
            let mut bytes = token.clone().into_bytes();
            bytes[entropy.below(token.len() as u64) as usize] ^= 1 << entropy.below(7);
            assert!(!is_valid(str::from_utf8(&bytes).unwrap(), &keys), "{bytes:?}");
        }
    }
}
