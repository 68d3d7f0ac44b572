//! The identity of a cluster: its authority and its access keys, and the files they are kept in.
//!
//! `berth init` makes a [`ClusterIdentity`] once and writes five files, each with no more than its holder needs:
//!
//! | File | Holder | Holds |
//! |---|---|---|
//! | [`CONTROLLER_FILE`] | controllers | everything: the authority's key, all access keys, the sealing key |
//! | [`AGENT_FILE`] | agents | the agents' access key and the authority's certificate |
//! | [`PROXY_FILE`] | proxies | the proxies' access key and the authority's certificate |
//! | [`ADMIN_FILE`] | people | the administrator's access key and the authority's certificate |
//! | [`CA_FILE`] | anybody | the authority's certificate alone, as PEM, for clients of others' making |
//!
//! The other files are JSON with a version. All are readable by their owner only. The controllers' file is the one truth: the
//! others follow from it, and are written again from it whenever [`ClusterIdentity::write_all`] is run.

pub(crate) mod file;
mod host;
mod key;
mod rotation;

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::entropy::Entropy;
use crate::tls;

pub use file::Error;
pub use host::{Component, HostIdentity, HostSeed};
pub use key::{AccessKey, Role};
pub use rotation::{History, KeyKind, Next};

/// The controllers' file in the directory of an identity.
pub const CONTROLLER_FILE: &str = "controller.json";
/// The agents' file in the directory of an identity.
pub const AGENT_FILE: &str = "agent.json";
/// The proxies' file in the directory of an identity.
pub const PROXY_FILE: &str = "proxy.json";
/// The administrator's file in the directory of an identity.
pub const ADMIN_FILE: &str = "admin.json";
/// The authority's certificate in the directory of an identity.
pub const CA_FILE: &str = "ca.pem";

/// What controllers hold.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Tells one installation from another: 32 hexadecimal digits.
    pub cluster_id: String,
    /// Issues the controllers' certificates.
    pub authority: tls::Authority,
    /// The region in ARNs and signatures.
    pub region: String,
    /// The account in ARNs.
    pub account: String,
    /// The partition in ARNs.
    pub partition: String,
    /// With which controllers call each other.
    pub peer_key: AccessKey,
    /// With which agents call controllers.
    pub agent_key: AccessKey,
    /// With which the administrator calls controllers.
    pub admin_key: AccessKey,
    /// Encrypts the secrets in the state: 32 bytes as hexadecimal digits.
    pub sealing_key_hex: String,
    /// Where the controllers were to be when it was made, as `host:port`: one without data asks there whether the cluster exists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// What earlier rotations left.
    #[serde(flatten)]
    pub history: History,
    /// The keys of a rotation that is not finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Box<Next>>,
}

/// What agents hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentIdentity {
    /// The installation that the agent belongs to.
    pub cluster_id: String,
    /// What controllers prove themselves with.
    pub ca_pem: String,
    /// With which the agent calls controllers.
    pub agent_key: AccessKey,
}

/// What proxies hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyIdentity {
    /// The installation that the proxy belongs to.
    pub cluster_id: String,
    /// What controllers prove themselves with.
    pub ca_pem: String,
    /// With which the proxy calls controllers.
    pub proxy_key: AccessKey,
}

/// What an administrator holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminIdentity {
    /// The installation that is administered.
    pub cluster_id: String,
    /// What controllers prove themselves with.
    pub ca_pem: String,
    /// With which the administrator calls controllers.
    pub admin_key: AccessKey,
    /// The region in ARNs and signatures.
    pub region: String,
}

// === impl ClusterIdentity ===

impl ClusterIdentity {
    /// A new installation, with keys that nobody else has.
    pub fn generate(
        entropy: &Entropy,
        region: &str,
        account: &str,
        partition: &str,
    ) -> Result<Self, tls::Error> {
        let cluster_id = format!("{:032x}", entropy.u128());
        let authority = tls::Authority::generate(&format!("berth {cluster_id}"))?;
        Ok(Self {
            cluster_id,
            authority,
            region: region.to_owned(),
            account: account.to_owned(),
            partition: partition.to_owned(),
            peer_key: AccessKey::generate(Role::Peer, entropy),
            agent_key: AccessKey::generate(Role::Agent, entropy),
            admin_key: AccessKey::generate(Role::Admin, entropy),
            sealing_key_hex: sealing_key(entropy),
            endpoints: Vec::new(),
            history: History::default(),
            next: None,
        })
    }

    /// Reads a controllers' file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("controller", path)
    }

    /// Writes the files into `directory`, which is made when it is missing.
    ///
    /// When the directory holds an identity already, that one is kept, the other files are written from it,
    /// and it is returned: run twice, run again after a crash at any point, or run by two at once, this ends with
    /// files that belong together.
    pub fn write_all(&self, directory: &Path) -> Result<Self, Error> {
        let lock = file::lock(directory)?;
        let path = directory.join(CONTROLLER_FILE);
        let identity = if file::exists(&path)? {
            Self::load(&path)?
        } else {
            // First, so that the others are never of an identity that no controller has.
            file::write("controller", &path, self)?;
            self.clone()
        };
        identity.write_derived(directory)?;
        drop(lock);
        Ok(identity)
    }

    /// Changes the identity in `directory` and rewrites the other files. If `change` fails, nothing is written.
    pub fn update<E>(
        directory: &Path,
        change: impl FnOnce(Self) -> Result<Self, E>,
    ) -> Result<Result<Self, E>, Error> {
        let _lock = file::lock(directory)?;
        let path = directory.join(CONTROLLER_FILE);
        let changed = change(Self::load(&path)?);
        if let Ok(identity) = &changed {
            file::write("controller", &path, identity)?;
            identity.write_derived(directory)?;
        }
        Ok(changed)
    }

    /// During a rotation these files trust both CAs. They get the new access keys once the controllers accept them.
    fn write_derived(&self, directory: &Path) -> Result<(), Error> {
        let keys = self.next.as_ref().filter(|next| next.is_started).map_or(self, |next| &next.identity);
        let ca_pem = || self.trusted_ca_pem();
        file::write(
            "agent",
            &directory.join(AGENT_FILE),
            &AgentIdentity { ca_pem: ca_pem(), ..keys.agent() },
        )?;
        file::write(
            "proxy",
            &directory.join(PROXY_FILE),
            &ProxyIdentity { ca_pem: ca_pem(), ..keys.proxy() },
        )?;
        file::write(
            "admin",
            &directory.join(ADMIN_FILE),
            &AdminIdentity { ca_pem: ca_pem(), ..keys.admin() },
        )?;
        file::replace(&directory.join(CA_FILE), ca_pem().as_bytes())
    }

    /// What agents are given of it.
    pub fn agent(&self) -> AgentIdentity {
        AgentIdentity {
            cluster_id: self.cluster_id.clone(),
            ca_pem: self.authority.certificate_pem.clone(),
            agent_key: self.agent_key.clone(),
        }
    }

    /// With which proxies call controllers. Until the first rotation it is derived from the sealing key.
    pub fn proxy_key(&self) -> AccessKey {
        let derived = || AccessKey::derive(Role::Proxy, &self.sealing_key_hex);
        self.history.proxy_key.clone().unwrap_or_else(derived)
    }

    /// What proxies are given of it.
    pub fn proxy(&self) -> ProxyIdentity {
        ProxyIdentity {
            cluster_id: self.cluster_id.clone(),
            ca_pem: self.authority.certificate_pem.clone(),
            proxy_key: self.proxy_key(),
        }
    }

    /// What the administrator is given of it.
    pub fn admin(&self) -> AdminIdentity {
        AdminIdentity {
            cluster_id: self.cluster_id.clone(),
            ca_pem: self.authority.certificate_pem.clone(),
            admin_key: self.admin_key.clone(),
            region: self.region.clone(),
        }
    }
}

impl fmt::Debug for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterIdentity")
            .field("cluster_id", &self.cluster_id)
            .field("region", &self.region)
            .field("account", &self.account)
            .field("partition", &self.partition)
            .finish_non_exhaustive()
    }
}

// === impl AgentIdentity ===

impl AgentIdentity {
    /// Reads an agents' file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("agent", path)
    }
}

// === impl ProxyIdentity ===

impl ProxyIdentity {
    /// Reads a proxies' file, or an agents': the first proxies had that, and get no keys of certificates with it.
    pub fn load(path: &Path) -> Result<Self, Error> {
        match file::read("proxy", path) {
            Err(Error::Kind { found, .. }) if found == "agent" => {
                let AgentIdentity { cluster_id, ca_pem, agent_key } = AgentIdentity::load(path)?;
                Ok(Self { cluster_id, ca_pem, proxy_key: agent_key })
            }
            read => read,
        }
    }
}

// === impl AdminIdentity ===

impl AdminIdentity {
    /// Reads an administrator's file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("admin", path)
    }
}

fn sealing_key(entropy: &Entropy) -> String {
    let mut key = [0; 32];
    entropy.fill(&mut key);
    hex(&key)
}

/// Lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests;
