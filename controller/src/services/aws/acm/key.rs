//! The private keys of requested certificates.

use berth_process::compute;
use berth_types::acm::Certificate;
use rand::rngs::SysRng;
use rcgen::{Error, KeyPair};
use rsa::pkcs8::EncodePrivateKey as _;

/// Generates an RSA key if the certificate's request asked for one, and otherwise an ECDSA P-256 key.
pub(super) async fn generate(certificate: &Certificate) -> Result<KeyPair, Error> {
    if certificate.request.as_ref().and_then(|request| request.key_algorithm.as_deref()) != Some("RSA_2048") {
        return berth_process::crypto::generate_key();
    }
    let key = compute::run(|| rsa::PrivateKey::new(&mut SysRng, 2048).ok()?.to_pkcs8_der().ok()).await;
    KeyPair::try_from(key.ok_or(Error::KeyGenerationUnavailable)?.as_bytes())
}
