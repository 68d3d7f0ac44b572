//! A cache of recently verified tokens. Clients reuse one token for many calls.
//!
//! Each entry is bound to the encrypted secret that the token was verified with, so replacing or removing a key takes
//! effect immediately.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::Principal;
use crate::limits::{VERIFIED_TOKEN_TTL, VERIFIED_TOKENS};

/// The cache of verified tokens, keyed by token.
#[derive(Debug, Default)]
pub(super) struct TokenCache(Mutex<HashMap<Box<str>, Entry>>);

#[derive(Debug)]
pub(super) struct Entry {
    principal: Principal,
    sealed_secret: Vec<u8>,
    until_unix_ms: i64,
}

// === impl TokenCache ===

impl TokenCache {
    /// Returns the cached principal of a token, if the token was verified with this secret and the entry has not
    /// expired.
    pub(super) fn get(&self, token: &str, sealed_secret: &[u8], now_unix_ms: i64) -> Option<Principal> {
        let entries = self.0.lock();
        let entry = entries.get(token)?;
        let holds = now_unix_ms < entry.until_unix_ms && entry.sealed_secret == sealed_secret;
        holds.then(|| entry.principal.clone())
    }

    /// Caches a verified token until `valid_until_unix_ms`, but for at most `VERIFIED_TOKEN_TTL`.
    pub(super) fn insert(
        &self,
        token: &str,
        sealed_secret: &[u8],
        principal: &Principal,
        now_unix_ms: i64,
        valid_until_unix_ms: i64,
    ) {
        let life_ms = i64::try_from(VERIFIED_TOKEN_TTL.as_millis()).unwrap_or(i64::MAX);
        let entry = Entry {
            principal: principal.clone(),
            sealed_secret: sealed_secret.to_vec(),
            until_unix_ms: valid_until_unix_ms.min(now_unix_ms.saturating_add(life_ms)),
        };
        let mut entries = self.0.lock();
        if entries.len() >= VERIFIED_TOKENS {
            entries.retain(|_, entry| now_unix_ms < entry.until_unix_ms);
        }
        if entries.len() >= VERIFIED_TOKENS {
            entries.clear();
        }
        entries.insert(token.into(), entry);
    }
}

#[cfg(test)]
mod tests {
    use berth_types::iam::access_key::Role;

    use super::*;

    fn principal() -> Principal {
        Principal::of_key("BKU1", Role::Admin)
    }

    #[test]
    fn entries_expire_and_are_bound_to_the_secret() {
        let verified = TokenCache::default();
        verified.insert("token", b"sealed", &principal(), 0, 10_000);
        assert_eq!(verified.get("token", b"sealed", 9_999), Some(principal()));
        assert_eq!(verified.get("token", b"sealed", 10_000), None);
        assert_eq!(verified.get("token", b"replaced", 0), None);
        assert_eq!(verified.get("other", b"sealed", 0), None);
        verified.insert("long", b"sealed", &principal(), 0, i64::MAX);
        assert_eq!(verified.get("long", b"sealed", 30_000), None, "not for as long as the token is valid");
    }

    #[test]
    fn the_cache_size_is_bounded() {
        let verified = TokenCache::default();
        for number in 0..=VERIFIED_TOKENS {
            verified.insert(&number.to_string(), b"sealed", &principal(), 0, 10_000);
        }
        assert!(verified.0.lock().len() <= VERIFIED_TOKENS);
    }
}
