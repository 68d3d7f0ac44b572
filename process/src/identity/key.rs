//! Access keys: who somebody is, and the secret that proves it.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::entropy::Entropy;

/// An access key pair, in the shape of AWS's: 20 characters and 40.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// Public: names the key.
    pub access_key_id: String,
    /// Secret: signs requests.
    pub secret_access_key: String,
}

/// Whose access key it is. The third letter of the id tells, for people; what a key may do is the server's to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A controller among controllers: `BKP…`.
    Peer,
    /// An agent: `BKA…`.
    Agent,
    /// An administrator: `BKU…`.
    Admin,
    /// A proxy: `BKT…`.
    Proxy,
    /// A join token, which has the same form: `BKJ…`.
    Join,
}

/// The letters of RFC 4648 base 32, which AWS uses too: no 0, 1, 8 or 9 to take for a letter.
const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// 17 letters of 5 bits: two keys never meet.
const ID_LETTERS: usize = 17;

/// 30 bytes are 40 characters of base64, and 240 bits.
const SECRET_BYTES: usize = 30;

// === impl AccessKey ===

impl AccessKey {
    /// A new key pair.
    pub fn generate(role: Role, entropy: &Entropy) -> Self {
        Self::from_bytes(role, |bytes| entropy.fill(bytes))
    }

    /// The key pair that follows from a secret: whoever has that knows it.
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
