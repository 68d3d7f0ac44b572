//! Access keys: an id that identifies the caller, and a secret that authenticates it.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::entropy::Entropy;

/// An access key pair in AWS's format: a 20-character id and a 40-character secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The public id of the key.
    pub access_key_id: String,
    /// The secret with which requests are signed.
    pub secret_access_key: String,
}

/// The kind of holder of an access key. It is encoded in the third letter of the id, only as a hint for people; the
/// server determines the key's permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A controller that calls other controllers. Its key id starts with `BKP`.
    Peer,
    /// An agent's key, whose id starts with `BKA`.
    Agent,
    /// An administrator: `BKU…`.
    Admin,
    /// A proxy, whose key id starts with `BKT`.
    Proxy,
    /// A join token, which has the same form as an access key: `BKJ…`.
    Join,
}

/// The RFC 4648 base32 alphabet, which AWS also uses. It omits 0, 1, 8 and 9, which can be mistaken for letters.
const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// The number of random characters in a key id. At 5 bits each, 17 characters make collisions negligible.
const ID_LETTERS: usize = 17;

/// The length of a secret: 30 bytes, or 240 bits, which encode as 40 base64 characters.
const SECRET_BYTES: usize = 30;

// === impl AccessKey ===

impl AccessKey {
    /// Generates a random key pair.
    pub fn generate(role: Role, entropy: &Entropy) -> Self {
        Self::from_bytes(role, |bytes| entropy.fill(bytes))
    }

    /// Derives a key pair deterministically from `secret`. Any holder of the secret can compute the same pair.
    pub(super) fn derive(role: Role, secret: &str) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let mut place = 0_u8;
        Self::from_bytes(role, |bytes| {
            place += 1;
            let made = hmac::sign(&key, &[b"access key ", &[role.letter() as u8, place][..]].concat());
            bytes.copy_from_slice(&made.as_ref()[..bytes.len()]);
        })
    }

    fn from_bytes(role: Role, mut fill: impl FnMut(&mut [u8])) -> Self {
        let mut id = [0; ID_LETTERS];
        fill(&mut id);
        let letters: String = id.iter().map(|byte| char::from(LETTERS[usize::from(byte & 31)])).collect();
        let mut secret = [0; SECRET_BYTES];
        fill(&mut secret);
        Self {
            access_key_id: format!("BK{}{letters}", role.letter()),
            secret_access_key: URL_SAFE_NO_PAD.encode(secret),
        }
    }
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessKey").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

// === impl Role ===

impl Role {
    fn letter(self) -> char {
        match self {
            Self::Peer => 'P',
            Self::Agent => 'A',
            Self::Admin => 'U',
            Self::Proxy => 'T',
            Self::Join => 'J',
        }
    }
}
