//! A region's login key: it signs `x-amzn-oidc-data`, and the cookie key is derived from it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::elbv2::login::KEY_SUBJECT;
use rcgen::KeyPair;
use ring::digest::{SHA256, digest};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};

use crate::api::auth::SealingKey;

pub(super) struct LoginKey {
    /// A UUID, because libraries for AWS's load balancers accept nothing else.
    pub(super) id: String,
    public_pem: String,
    pkcs8: Vec<u8>,
}

// === impl LoginKey ===

impl LoginKey {
    pub(super) fn open(region: &State, sealing_key: &SealingKey) -> Option<Self> {
        let pem = sealing_key.unseal_stored(KEY_SUBJECT, region.elb().sealed_login_key())?;
        let pair = KeyPair::from_pem(&pem).ok()?;
        let id = uuid(u128::from_be_bytes(*digest(&SHA256, pair.public_key_raw()).as_ref().first_chunk()?));
        Some(Self { id, public_pem: pair.public_key_pem(), pkcs8: pair.serialize_der() })
    }

    /// Every proxy host knows the cookie key, so it changes with each key rotation.
    pub(super) fn cookie_key(&self, generation: u32) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.pkcs8);
        hmac::sign(&key, format!("session cookies {generation}").as_bytes()).as_ref().to_vec()
    }

    /// Returns the path at which proxies serve the public key, and the key.
    pub(super) fn document(&self) -> (String, String) {
        (format!("/oauth2/keys/{}", self.id), self.public_pem.clone())
    }

    /// Returns the three parts of a JWT. As on AWS, the signed text has base64 padding.
    pub(super) fn sign(&self, header: String, claims: String) -> Option<Vec<Vec<u8>>> {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &self.pkcs8, &random).ok()?;
        let text = format!("{}.{}", URL_SAFE.encode(&header), URL_SAFE.encode(&claims));
        let signature = pair.sign(&random, text.as_bytes()).ok()?;
        Some(vec![header.into_bytes(), claims.into_bytes(), signature.as_ref().to_vec()])
    }
}
