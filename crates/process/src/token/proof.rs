//! Proof of an agent's identity: the caller presents the secret from which its id was derived.
//!
//! Agents share one access key, which shows that a caller is an agent but not which agent. Each agent therefore
//! generates a secret and uses the secret's hash as its id. Knowing another agent's id is not enough to impersonate it,
//! and the controllers do not have to store the secrets.

use std::fmt;

use ring::digest::{SHA256, digest};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::entropy::Entropy;

/// The gRPC metadata key for the secret that proves the caller's ownership of an id.
pub const METADATA: &str = "berth-proof";

/// The secret that proves ownership of an id: 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof(String);

// === impl Proof ===

impl Proof {
    /// Generates a random secret.
    #[must_use]
    pub fn new(entropy: &Entropy) -> Self {
        Self(format!("{:032x}{:032x}", entropy.u128(), entropy.u128()))
    }

    /// Restores an agent's secret from its stored text.
    #[must_use]
    pub fn from_text(text: String) -> Self {
        Self(text)
    }

    /// Returns the secret as text, for storage.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns the id derived from this secret: the first half of its SHA-256, as 32 hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&digest(&SHA256, self.0.as_bytes()).as_ref()[..16])
    }

    pub(super) fn header(&self) -> MetadataValue<Ascii> {
        let mut header = self.0.parse().unwrap_or_else(|_| MetadataValue::from_static("?"));
        header.set_sensitive(true);
        header
    }
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proof").field(&self.id()).finish()
    }
}

/// The agent id derived from the secret that a request presents, or `None` if it presents no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenId(Option<String>);

// === impl ProvenId ===

impl ProvenId {
    /// Derives the calling agent's id from the secret that it presents in the request's metadata.
    #[must_use]
    pub fn of(metadata: &MetadataMap) -> Self {
        let text = metadata.get(METADATA).and_then(|value| value.to_str().ok());
        Self(text.map(|text| Proof::from_text(text.to_owned()).id()))
    }

    /// Checks that the request comes from the owner of `id`.
    ///
    /// # Errors
    /// Returns `PermissionDenied` if the proof is missing or belongs to another id.
    pub fn check(&self, id: &str) -> Result<(), Status> {
        if self.0.as_deref() == Some(id) {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "This caller cannot prove that it is {id}: its secret is not the one that this id was made from."
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_proves_the_id_of_its_secret_and_no_other() {
        let entropy = Entropy::seeded(1);
        let (mine, theirs) = (Proof::new(&entropy), Proof::new(&entropy));
        let mut metadata = MetadataMap::new();
        assert!(ProvenId::of(&metadata).check(&mine.id()).is_err());
        metadata.insert(METADATA, mine.header());
        assert!(ProvenId::of(&metadata).check(&mine.id()).is_ok());
        let refused = ProvenId::of(&metadata).check(&theirs.id()).unwrap_err();
        assert!(refused.message().contains(&theirs.id()));
        assert_eq!(mine.id().len(), 32);
        assert_eq!(Proof::from_text(mine.text().to_owned()).id(), mine.id());
    }

    #[test]
    fn debug_output_contains_no_secret() {
        let proof = Proof::new(&Entropy::seeded(1));
        assert!(!format!("{proof:?} {:?}", proof.header()).contains(proof.text()));
    }
}
