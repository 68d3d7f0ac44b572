//! Creates and verifies the ids in task endpoint paths. Each carries an HMAC that only this instance can compute.

use berth_process::entropy::Entropy;
use ring::hmac;

/// The length of an id's HMAC in hexadecimal digits. 128 bits cannot be guessed.
const HMAC_DIGITS: usize = 32;

/// The HMAC key that signs and verifies the ids in endpoint paths.
pub(super) struct IdSigner(hmac::Key);

/// Generates a random HMAC key, in the hexadecimal form in which it is stored.
pub(super) fn new_key(entropy: &Entropy) -> String {
    format!("{:032x}{:032x}", entropy.u128(), entropy.u128())
}

// === impl IdSigner ===

impl IdSigner {
    pub(super) fn new(key_hex: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key_hex.as_bytes()))
    }

    /// Returns the signed id of the task's container at index `at`.
    pub(super) fn of_container(&self, task_id: &str, at: usize) -> String {
        let subject = format!("{task_id}-{at}");
        format!("{subject}-{}", self.hmac_hex("container", &subject))
    }

    /// Returns the signed id of a task's credentials.
    pub(super) fn of_credentials(&self, task_id: &str) -> String {
        format!("{task_id}-{}", self.hmac_hex("credentials", task_id))
    }

    /// Verifies an id from [`Self::of_container`], and returns its task id and container index.
    pub(super) fn container<'a>(&self, id: &'a str) -> Option<(&'a str, usize)> {
        let subject = self.verify("container", id)?;
        let (task_id, at) = subject.rsplit_once('-')?;
        Some((task_id, at.parse().ok()?))
    }

    /// Verifies an id from [`Self::of_credentials`], and returns its task id.
    pub(super) fn credentials<'a>(&self, id: &'a str) -> Option<&'a str> {
        self.verify("credentials", id)
    }

    fn verify<'a>(&self, kind: &str, id: &'a str) -> Option<&'a str> {
        let (subject, code) = id.rsplit_once('-')?;
        let expected = self.hmac_hex(kind, subject);
        // Compare in constant time, because the expected code is a secret.
        let same =
            ring::hmac::verify(&self.0, code.as_bytes(), hmac::sign(&self.0, expected.as_bytes()).as_ref());
        same.is_ok().then_some(subject)
    }

    fn hmac_hex(&self, kind: &str, subject: &str) -> String {
        let tag = hmac::sign(&self.0, format!("{kind}/{subject}").as_bytes());
        hex::encode(&tag.as_ref()[..HMAC_DIGITS / 2])
    }
}

impl std::fmt::Debug for IdSigner {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Ids")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_and_tampered_ids_are_rejected() {
        let (ids, others) = (IdSigner::new("a"), IdSigner::new("b"));
        let id = ids.of_container("0123", 2);
        assert_eq!(ids.container(&id), Some(("0123", 2)));
        assert_eq!(others.container(&id), None);
        assert_eq!(ids.container(&id.replacen("0123", "0124", 1)), None);
        assert_eq!(ids.container(""), None);
        let credentials = ids.of_credentials("0123");
        assert_eq!(ids.credentials(&credentials), Some("0123"));
        assert_eq!(ids.credentials(&id), None, "what opens the one does not open the other");
    }
}
