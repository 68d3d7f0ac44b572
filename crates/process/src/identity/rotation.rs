//! Key rotation in the controllers' identity file.
//!
//! During a rotation the file holds two generations of keys. A controller accepts both, and uses the generation that
//! the replicated state selects. Finishing a rotation replaces the file's content with the new generation. Keys are
//! never sent through the Raft cluster.

use ring::digest::{SHA256, digest};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::{AccessKey, ClusterIdentity, Role, sealing_key};
use crate::entropy::Entropy;
use crate::tls;

/// The kinds of key in the controllers' identity file that can be rotated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    Ca,
    /// The key that encrypts secrets and session tokens.
    Sealing,
    /// The shared agent key.
    Agent,
    /// The shared proxy key.
    Proxy,
    /// The key with which controllers call each other.
    Peer,
    /// The access key in `admin.json`.
    Admin,
}

/// The fields that are added to an installation's identity file at its first key rotation.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The number of key rotations so far.
    #[serde(skip_serializing_if = "is_zero")]
    pub generation: u32,
    /// The shared proxy key, which is stored from the first key rotation on. Before that, it is derived from the key
    /// that encrypts secrets (the sealing key).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_key: Option<AccessKey>,
    /// The key for sticky session cookies. It is unchanged when the key that encrypts secrets is rotated, so that
    /// clients stay on their targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie_key: Option<Vec<u8>>,
    /// Earlier encryption (sealing) keys. They are used to decrypt values in backups from before a rotation, but never
    /// to decrypt session tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired_sealing_keys: Vec<String>,
    /// The ids of replaced access keys. These keys are rejected even if a restored backup contains them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired_key_ids: Vec<String>,
}

/// The next generation of keys during a rotation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextGeneration {
    /// Whether `berth rotate start` succeeded. Controllers ignore this flag and follow the replicated state.
    pub is_started: bool,
    /// The identity that replaces the current one in the identity file when the key rotation finishes.
    pub identity: ClusterIdentity,
}

// === impl KeyKind ===

impl KeyKind {
    pub const ALL: [Self; 6] = [Self::Ca, Self::Sealing, Self::Agent, Self::Proxy, Self::Peer, Self::Admin];

    /// Returns the key kind's name on the command line and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ca => "ca",
            Self::Sealing => "sealing-key",
            Self::Agent => "agent-key",
            Self::Proxy => "proxy-key",
            Self::Peer => "peer-key",
            Self::Admin => "admin-key",
        }
    }
}

// === impl ClusterIdentity ===

impl ClusterIdentity {
    /// Prepares a key rotation: returns a copy of this identity that also holds the next generation of keys. Only the
    /// keys listed in `kinds` are newly generated.
    pub fn prepare(&self, kinds: &[KeyKind], entropy: &Entropy) -> Result<Self, tls::Error> {
        let mut next = Self { next: None, ..self.clone() };
        next.history.generation += 1;
        next.history.cookie_key = Some(self.cookie_key());
        let mut proxy_key = self.proxy_key();
        for kind in KeyKind::ALL.into_iter().filter(|kind| kinds.contains(kind)) {
            let (key, role) = match kind {
                KeyKind::Ca => {
                    let name = format!("berth {} {}", self.cluster_id, next.history.generation);
                    next.authority = self.authority.successor(&name)?;
                    continue;
                }
                KeyKind::Sealing => {
                    next.history.retired_sealing_keys.push(self.sealing_key_hex.clone());
                    next.sealing_key_hex = sealing_key(entropy);
                    continue;
                }
                KeyKind::Agent => (&mut next.agent_key, Role::Agent),
                KeyKind::Proxy => (&mut proxy_key, Role::Proxy),
                KeyKind::Peer => (&mut next.peer_key, Role::Peer),
                KeyKind::Admin => (&mut next.admin_key, Role::Admin),
            };
            let old = std::mem::replace(key, AccessKey::generate(role, entropy));
            next.history.retired_key_ids.push(old.access_key_id);
        }
        next.history.proxy_key = Some(proxy_key);
        Ok(Self {
            next: Some(Box::new(NextGeneration { is_started: false, identity: next })),
            ..self.clone()
        })
    }

    /// Returns the next generation of keys, if one is prepared.
    pub fn prepared(&self) -> Option<&Self> {
        self.next.as_ref().map(|next| &next.identity)
    }

    /// Returns the identity whose keys are used for signing and encryption while the replicated state selects the key
    /// generation `generation`.
    pub fn active(&self, generation: u32) -> &Self {
        self.prepared().filter(|next| next.history.generation <= generation).unwrap_or(self)
    }

    /// Returns the sets of keys that are accepted: the current set and, during a key rotation, the new one.
    pub fn accepted(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.prepared())
    }

    /// Returns the kinds of key that the prepared key rotation replaces.
    pub fn rotating(&self) -> Vec<KeyKind> {
        let differs =
            |kind: &KeyKind| self.prepared().is_some_and(|next| next.secret(*kind) != self.secret(*kind));
        KeyKind::ALL.into_iter().filter(differs).collect()
    }

    /// Returns the CA certificates of the current and the prepared generation, as PEM.
    pub fn trusted_ca_pem(&self) -> String {
        let mut certificates: Vec<&str> =
            self.accepted().map(|keys| &*keys.authority.certificate_pem).collect();
        certificates.dedup();
        certificates.concat()
    }

    /// Returns the CA certificates that hosts should trust at the key generation `generation`, and a version that
    /// increases with each step of a key rotation.
    pub fn published_ca(&self, generation: u32) -> (String, u64) {
        let version = u64::from(self.history.generation) * 2;
        match self.prepared().is_some_and(|next| next.history.generation <= generation) {
            true => (self.trusted_ca_pem(), version + 1),
            false => (self.authority.certificate_pem.clone(), version),
        }
    }

    /// Returns a hash that identifies this identity's keys without revealing them.
    pub fn fingerprint(&self) -> String {
        let secrets = KeyKind::ALL.map(|kind| self.secret(kind)).join("\n");
        hex::encode(&digest(&SHA256, secrets.as_bytes()).as_ref()[..8])
    }

    /// Returns the key that proxies use for sticky session cookies.
    pub fn cookie_key(&self) -> Vec<u8> {
        self.history.cookie_key.clone().unwrap_or_else(|| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, self.sealing_key_hex.as_bytes());
            hmac::sign(&key, b"cookies of load balancers").as_ref().to_vec()
        })
    }

    fn secret(&self, kind: KeyKind) -> String {
        match kind {
            KeyKind::Ca => self.authority.key_pem.clone(),
            KeyKind::Sealing => self.sealing_key_hex.clone(),
            KeyKind::Agent => self.agent_key.secret_access_key.clone(),
            KeyKind::Proxy => self.proxy_key().secret_access_key,
            KeyKind::Peer => self.peer_key.secret_access_key.clone(),
            KeyKind::Admin => self.admin_key.secret_access_key.clone(),
        }
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::super::{AGENT_FILE, AgentIdentity, CONTROLLER_FILE};
    use super::*;

    fn identity(entropy: &Entropy) -> ClusterIdentity {
        ClusterIdentity::generate(entropy, "us-east-1", "000000000000", "aws").unwrap()
    }

    #[test]
    fn rotation_changes_only_the_selected_key() {
        let entropy = Entropy::seeded(1);
        let old = identity(&entropy);
        for kind in KeyKind::ALL {
            let prepared = old.prepare(&[kind], &entropy).unwrap();
            assert_eq!(prepared.rotating(), [kind]);
            assert_eq!(prepared.active(0).fingerprint(), old.fingerprint());
            assert_ne!(prepared.active(1).fingerprint(), old.fingerprint());
            assert_eq!(prepared.active(1).cookie_key(), old.cookie_key());
        }
    }

    #[test]
    fn agent_file_gets_the_new_key_when_the_rotation_starts() {
        let (directory, entropy) = (tempfile::tempdir().unwrap(), Entropy::seeded(1));
        let (directory, old) = (directory.path(), identity(&entropy));
        old.write_all(directory).unwrap();
        let prepare = |identity: ClusterIdentity| identity.prepare(&KeyKind::ALL, &entropy);
        let mut prepared = ClusterIdentity::update(directory, prepare).unwrap().unwrap();
        assert_eq!(ClusterIdentity::load(&directory.join(CONTROLLER_FILE)).unwrap(), prepared);
        let agent = || AgentIdentity::load(&directory.join(AGENT_FILE)).unwrap();
        assert_eq!(agent().agent_key, old.agent_key);
        assert_eq!(agent().ca_pem.matches("BEGIN CERTIFICATE").count(), 2);
        prepared.next.as_mut().unwrap().is_started = true;
        ClusterIdentity::update(directory, |_| Ok::<_, ()>(prepared.clone())).unwrap().unwrap();
        assert_eq!(agent().agent_key, prepared.active(1).agent_key);
    }
}
