//! Generates the issuer's keys, and signs tokens with them. Private keys leave this module only sealed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::compute;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::federation::{Algorithm, SEAL_CONTEXT, SigningKey};
use berth_validation::iam::federation::UnsignedToken;
use rand::rngs::SysRng;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P384_SHA384_FIXED_SIGNING as P384, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
};
use rsa::pkcs8::EncodePrivateKey as _;
use rsa::traits::PublicKeyParts as _;
use serde_json::json;

use crate::api::handlers::Shared;

/// Source: RFC 7518, section 3.3.
const RSA_BITS: usize = 2_048;
const P384_COORDINATE_BYTES: usize = 48;

/// Generates one key for each algorithm.
pub(crate) async fn generate(shared: &Shared) -> Result<Vec<SigningKey>, ApiError> {
    let mut keys = Vec::new();
    for algorithm in Algorithm::ALL {
        let pair = compute::run_for_request(move || key_pair(algorithm)).await;
        let (private, public) =
            pair.ok_or_else(|| ApiError::new(Exception::Server, "Cannot generate a signing key."))?;
        // The key's thumbprint. Source: RFC 7638.
        let id = encode(digest(&SHA256, json!(public).to_string().as_bytes()));
        keys.push(SigningKey { id, algorithm, public, sealed: shared.seal(SEAL_CONTEXT, &private) });
    }
    Ok(keys)
}

/// Returns the token as a signed JWT.
pub(super) async fn sign(shared: &Shared, token: &UnsignedToken<'_>) -> Result<String, ApiError> {
    let (algorithm, private) = (token.key.algorithm, shared.unseal(SEAL_CONTEXT, &token.key.sealed)?);
    let header = json!({"alg": algorithm.name(), "kid": token.key.id, "typ": "JWT"});
    let message = format!("{}.{}", encode(header.to_string()), encode(&token.payload));
    let work =
        move || signature(algorithm, &private, &message).map(|signature| format!("{message}.{signature}"));
    compute::run_for_request(work)
        .await
        .ok_or_else(|| ApiError::new(Exception::Server, "Cannot sign the token."))
}

/// Returns a new private key, and the members of its public JWK.
fn key_pair(algorithm: Algorithm) -> Option<(String, BTreeMap<String, String>)> {
    let (private, members) = match algorithm {
        Algorithm::Rs256 => {
            let key = rsa::PrivateKey::new(&mut SysRng, RSA_BITS).ok()?;
            let (n, e) = (
                encode(key.n().to_be_bytes_trimmed_vartime()),
                encode(key.e().to_be_bytes_trimmed_vartime()),
            );
            let private = key.to_pkcs8_der().ok()?;
            (encode(private.as_bytes()), vec![("kty", "RSA".to_owned()), ("n", n), ("e", e)])
        }
        Algorithm::Es384 => {
            let random = SystemRandom::new();
            let private = EcdsaKeyPair::generate_pkcs8(&P384, &random).ok()?;
            let pair = EcdsaKeyPair::from_pkcs8(&P384, private.as_ref(), &random).ok()?;
            // The first byte only says that the point is not compressed.
            let (x, y) = pair.public_key().as_ref().get(1..)?.split_at_checked(P384_COORDINATE_BYTES)?;
            let (x, y) = (encode(x), encode(y));
            (encode(private), vec![("kty", "EC".to_owned()), ("crv", "P-384".to_owned()), ("x", x), ("y", y)])
        }
    };
    Some((private, members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()))
}

/// Signs with ring, because the `rsa` crate, which `jsonwebtoken` would use, does not sign in constant time.
fn signature(algorithm: Algorithm, private: &str, message: &str) -> Option<String> {
    let (private, random) = (URL_SAFE_NO_PAD.decode(private).ok()?, SystemRandom::new());
    match algorithm {
        Algorithm::Rs256 => {
            let pair = RsaKeyPair::from_pkcs8(&private).ok()?;
            let mut signature = vec![0; pair.public().modulus_len()];
            pair.sign(&RSA_PKCS1_SHA256, &random, message.as_bytes(), &mut signature).ok()?;
            Some(encode(signature))
        }
        Algorithm::Es384 => {
            let pair = EcdsaKeyPair::from_pkcs8(&P384, &private, &random).ok()?;
            pair.sign(&random, message.as_bytes()).ok().map(encode)
        }
    }
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
