//! The identity of an installation: its CA and access keys, and the files that store them.
//!
//! `berth init` generates a [`ClusterIdentity`] once and writes five files, each with only the data that its holder
//! needs:
//!
//! | File | Holder | Contents |
//! |---|---|---|
//! | [`CONTROLLER_FILE`] | controllers | everything: the CA's private key, all access keys, the sealing key |
//! | [`AGENT_FILE`] | agents | the agents' access key and the CA certificate |
//! | [`PROXY_FILE`] | proxies | the proxies' access key and the CA certificate |
//! | [`ADMIN_FILE`] | administrators | the administrator's access key and the CA certificate |
//! | [`CA_FILE`] | any client | only the CA certificate, as PEM, for third-party clients |
//!
//! Except for the PEM file, they are JSON with a version. All are readable only by their owner. The controllers' file
//! is the source of truth: [`ClusterIdentity::write_all`] derives the others from it and rewrites them on every run.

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
pub use rotation::{History, KeyKind, NextGeneration};

/// The name of the controllers' file in an identity directory.
pub const CONTROLLER_FILE: &str = "controller.json";
/// The name of the agents' file in an identity directory.
pub const AGENT_FILE: &str = "agent.json";
/// The name of the proxies' file in an identity directory.
pub const PROXY_FILE: &str = "proxy.json";
/// The name of the administrator's file in an identity directory.
pub const ADMIN_FILE: &str = "admin.json";
/// The name of the CA certificate file in an identity directory.
pub const CA_FILE: &str = "ca.pem";

/// The full identity of an installation, with its CA and all keys. Only controllers hold it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The installation's unique id: 32 hexadecimal digits.
    pub cluster_id: String,
    /// The CA that issues the controllers' certificates.
    pub authority: tls::CertificateAuthority,
    /// The region in ARNs and signatures.
    pub region: String,
    /// The account in ARNs.
    pub account: String,
    /// The partition in ARNs.
    pub partition: String,
    /// The access key with which controllers call each other.
    pub peer_key: AccessKey,
    /// The shared access key with which agents call controllers.
    pub agent_key: AccessKey,
    /// The access key with which the administrator calls controllers.
    pub admin_key: AccessKey,
    /// The key that encrypts secrets in the state: 32 bytes in hexadecimal.
    pub sealing_key_hex: String,
    /// The controllers' addresses (`host:port`) as configured when the identity was created. A controller without data
    /// queries them to learn whether the Raft cluster already exists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// The history of key rotations: the current generation number and the retired keys.
    #[serde(flatten)]
    pub history: History,
    /// The next generation of keys, while a rotation is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Box<NextGeneration>>,
}

/// The contents of the agents' identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentIdentity {
    /// The id of the installation that the agent belongs to.
    pub cluster_id: String,
    /// The CA certificates with which the controllers' TLS certificates are verified.
    pub ca_pem: String,
    /// The access key with which the agent calls controllers.
    pub agent_key: AccessKey,
}

/// The contents of the proxies' identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyIdentity {
    /// The id of the installation that the proxy belongs to.
    pub cluster_id: String,
    /// The CA certificates with which the controllers' TLS certificates are verified.
    pub ca_pem: String,
    /// The access key with which the proxy calls controllers.
    pub proxy_key: AccessKey,
}

/// The contents of the administrator's identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminIdentity {
    /// The id of the installation that this identity administers.
    pub cluster_id: String,
    /// The CA certificates with which the controllers' TLS certificates are verified.
    pub ca_pem: String,
    /// The access key with which the administrator calls controllers.
    pub admin_key: AccessKey,
    /// The region in ARNs and signatures.
    pub region: String,
}

// === impl ClusterIdentity ===

impl ClusterIdentity {
    /// Generates the identity of a new installation, with a new CA and random keys.
    pub fn generate(
        entropy: &Entropy,
        region: &str,
        account: &str,
        partition: &str,
    ) -> Result<Self, tls::Error> {
        let cluster_id = format!("{:032x}", entropy.u128());
        let authority = tls::CertificateAuthority::generate(&format!("berth {cluster_id}"))?;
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

    /// Reads the controllers' identity file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("controller", path)
    }

    /// Returns the content of the controllers' file.
    pub fn encode(&self) -> Vec<u8> {
        file::encode("controller", self)
    }

    /// Writes all identity files into `directory`, creating it if it is missing.
    ///
    /// If the directory already holds an identity, that identity is retained and returned, and the other files are
    /// rewritten from it. The files therefore end up consistent even if this runs twice, runs again after a crash at
    /// any point, or runs concurrently.
    pub fn write_all(&self, directory: &Path) -> Result<Self, Error> {
        let lock = file::lock(directory)?;
        let path = directory.join(CONTROLLER_FILE);
        let identity = if file::exists(&path)? {
            Self::load(&path)?
        } else {
            // Write the controllers' identity file first. The other identity files are derived from it, and must never
            // exist for an identity that no controller has.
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

    /// Writes the agent, proxy, admin and CA files. During a key rotation these files trust both the old and the new
    /// CA. The new access keys are written once the controllers accept them.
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

    /// Returns the part of the cluster's identity that agents receive: its id, the CA certificate and the agent key.
    pub fn agent(&self) -> AgentIdentity {
        AgentIdentity {
            cluster_id: self.cluster_id.clone(),
            ca_pem: self.authority.certificate_pem.clone(),
            agent_key: self.agent_key.clone(),
        }
    }

    /// Returns the shared access key with which proxies call controllers. Until the first key rotation it is derived
    /// from the key that encrypts secrets (the sealing key).
    pub fn proxy_key(&self) -> AccessKey {
        let derived = || AccessKey::derive(Role::Proxy, &self.sealing_key_hex);
        self.history.proxy_key.clone().unwrap_or_else(derived)
    }

    /// Returns the credentials that proxies receive: the cluster id, the CA certificate and the proxy key.
    pub fn proxy(&self) -> ProxyIdentity {
        ProxyIdentity {
            cluster_id: self.cluster_id.clone(),
            ca_pem: self.authority.certificate_pem.clone(),
            proxy_key: self.proxy_key(),
        }
    }

    /// Returns the part of the installation's identity that the administrator receives, including the CA certificate
    /// and the administrator's access key.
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
    /// Reads the agents' identity file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("agent", path)
    }
}

// === impl ProxyIdentity ===

impl ProxyIdentity {
    /// Reads the proxies' identity file. Also accepts the agents' file, which early Berth proxies used. A proxy that
    /// uses the agents' file is not sent the private keys of certificates.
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
    /// Reads the administrator's identity file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        file::read("admin", path)
    }
}

fn sealing_key(entropy: &Entropy) -> String {
    let mut key = [0; 32];
    entropy.fill(&mut key);
    hex::encode(key)
}

#[cfg(test)]
mod tests;
