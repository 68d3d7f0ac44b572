//! The choices of cryptography that Berth does not leave to the defaults of its libraries.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::crypto::CryptoProvider;

/// Returns the crypto provider. It is passed explicitly rather than installed as the process default, so that a library
/// that installs another default cannot affect Berth.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but deny.toml bans aws-lc, which needs cmake"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Generates an ECDSA key on the curve P-256, which ES256 tokens and ACM's `EC_prime256v1` require.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}
