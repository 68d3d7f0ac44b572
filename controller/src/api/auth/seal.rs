//! Encrypts the secrets in the replicated state. The key is only in the controllers' identity file, so neither the data
//! directory nor a snapshot reveals the secrets.

use std::fmt;

use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_state::state::View;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Encrypts and decrypts secrets, with the keys of all generations in the identity file.
pub struct SealingKey {
    current: LessSafeKey,
    /// The encryption key that a prepared key rotation will switch to, and a function that returns whether the rotation
    /// has started.
    next: Option<(LessSafeKey, Box<dyn Fn() -> bool + Send + Sync>)>,
    retired: Vec<LessSafeKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a sealing key is 64 hexadecimal digits")]
pub struct InvalidSealingKey;

// === impl SealingKey ===

impl SealingKey {
    /// Parses a single encryption key, in the format of the identity file's `sealing_key_hex`.
    pub fn from_hex(digits: &str) -> Result<Self, InvalidSealingKey> {
        Ok(Self { current: parse(digits)?, next: None, retired: Vec::new() })
    }

    /// Loads all encryption keys of an identity file. New values are encrypted with the key generation that is current
    /// in `view`.
    pub fn of(
        identity: &ClusterIdentity,
        view: impl Fn() -> View + Send + Sync + 'static,
    ) -> Result<Self, InvalidSealingKey> {
        let retired = identity.history.retired_sealing_keys.iter().map(|digits| parse(digits));
        let mut key = Self {
            retired: retired.collect::<Result<_, _>>()?,
            ..Self::from_hex(&identity.sealing_key_hex)?
        };
        if let Some(next) = identity.prepared() {
            let generation = next.history.generation;
            let is_started = move || view().hosts().key_generation >= generation;
            key.next = Some((parse(&next.sealing_key_hex)?, Box::new(is_started)));
        }
        Ok(key)
    }

    fn active(&self) -> &LessSafeKey {
        self.next.as_ref().filter(|(_, is_started)| is_started()).map_or(&self.current, |(next, _)| next)
    }

    /// Encrypts a secret. The access key id is the associated data, so a ciphertext that is copied to another access
    /// key cannot be decrypted.
    ///
    /// The nonce is random and is stored before the ciphertext. An installation encrypts so few secrets in its lifetime
    /// that 96 random bits do not repeat.
    pub fn seal(&self, access_key_id: &str, secret: &str, entropy: &Entropy) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        entropy.fill(&mut nonce);
        let mut sealed = secret.as_bytes().to_vec();
        let aad = Aad::from(access_key_id.as_bytes());
        self.active()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut sealed)
            .expect("a secret is far shorter than the cipher's limit of 256 GiB");
        [nonce.as_slice(), &sealed].concat()
    }

    /// Decrypts the output of [`Self::seal`]. Returns `None` if it was encrypted with another key or for another access
    /// key, or was modified.
    ///
    /// Retired keys are not tried, so use this function for tokens that a caller presents.
    pub fn unseal(&self, access_key_id: &str, sealed: &[u8]) -> Option<String> {
        let next = self.next.iter().map(|(next, _)| next);
        next.chain([&self.current]).find_map(|key| open(key, access_key_id, sealed))
    }

    /// Decrypts a value stored in the replicated state. After a restore from a backup, the value may be encrypted with
    /// a retired key.
    pub fn unseal_stored(&self, subject: &str, sealed: &[u8]) -> Option<String> {
        self.unseal(subject, sealed)
            .or_else(|| self.retired.iter().find_map(|key| open(key, subject, sealed)))
    }

    /// Returns whether a value is encrypted with the active key, which is used for new values.
    pub(crate) fn is_current(&self, subject: &str, sealed: &[u8]) -> bool {
        open(self.active(), subject, sealed).is_some()
    }
}

fn parse(digits: &str) -> Result<LessSafeKey, InvalidSealingKey> {
    let bytes = hex::decode(digits).map_err(|_| InvalidSealingKey)?;
    UnboundKey::new(&CHACHA20_POLY1305, &bytes).map(LessSafeKey::new).map_err(|_| InvalidSealingKey)
}

fn open(key: &LessSafeKey, subject: &str, sealed: &[u8]) -> Option<String> {
    let (nonce, ciphertext) = sealed.split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut secret = ciphertext.to_vec();
    let opened = key.open_in_place(nonce, Aad::from(subject.as_bytes()), &mut secret).ok()?;
    String::from_utf8(opened.to_vec()).ok()
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SealingKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: char) -> SealingKey {
        SealingKey::from_hex(&digit.to_string().repeat(64)).unwrap()
    }

    #[test]
    fn unsealing_needs_the_same_key_and_access_key_id() {
        let sealed = key('a').seal("BKU1", "secret", &Entropy::seeded(1));
        assert_eq!(key('a').unseal("BKU1", &sealed).as_deref(), Some("secret"));
        assert_eq!(key('b').unseal("BKU1", &sealed), None);
        assert_eq!(key('a').unseal("BKU2", &sealed), None);
        let mut changed = sealed.clone();
        *changed.last_mut().unwrap() ^= 1;
        assert_eq!(key('a').unseal("BKU1", &changed), None);
        assert_eq!(key('a').unseal("BKU1", &sealed[..5]), None);
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
    }

    #[test]
    fn sealing_twice_gives_different_ciphertexts() {
        let entropy = Entropy::seeded(1);
        assert_ne!(key('a').seal("BKU1", "secret", &entropy), key('a').seal("BKU1", "secret", &entropy));
    }

    #[test]
    fn a_retired_key_decrypts_stored_values_but_not_tokens() {
        let entropy = Entropy::seeded(1);
        let old = ClusterIdentity::generate(&entropy, "us-east-1", "000000000000", "aws").unwrap();
        let prepared = old.prepare(&[berth_process::identity::KeyKind::Sealing], &entropy).unwrap();
        let of = |identity| SealingKey::of(identity, View::default).unwrap();
        let sealed = of(&prepared).seal("BKU1", "secret", &entropy);
        assert!(of(&old).unseal("BKU1", &sealed).is_some(), "the new key seals nothing before the start");
        let finished = of(prepared.active(1));
        assert_eq!(finished.unseal("BKU1", &sealed), None);
        assert_eq!(finished.unseal_stored("BKU1", &sealed).as_deref(), Some("secret"));
        assert!(!finished.is_current("BKU1", &sealed));
        assert!(of(&prepared).unseal("BKU1", &finished.seal("BKU1", "secret", &entropy)).is_some());
    }

    #[test]
    fn rejects_malformed_keys() {
        for text in ["", "ab", &"x".repeat(64), &"a".repeat(65)] {
            assert_eq!(SealingKey::from_hex(text).err(), Some(InvalidSealingKey), "{text}");
        }
    }
}
