//! The files that `berth join` writes: one identity each for the host's agent and proxy, and the seed of their first keys.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Error, file};
use crate::entropy::Entropy;
use crate::token::HostKey;

const SEED_KIND: &str = "host-seed";

/// A process on a host that has a separate host key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// `berth-agent`.
    Agent,
    /// `berth-proxy`.
    Proxy,
}

/// The initial identity of the agent or proxy of a joined host. Renewed keys are stored in that process's data
/// directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostIdentity {
    /// The id of the installation.
    pub cluster_id: String,
    /// The CA certificates at the time of the join.
    pub ca_pem: String,
    /// The id that the controllers gave the host.
    pub host_id: String,
    /// The first key of the agent or proxy, generated when the host joined.
    pub private_key: HostKey,
}

/// The seed from which a host's first keys are derived. It is stored before the join request is sent, so that a retried
/// join presents the same keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSeed {
    seed: HostKey,
}

// === impl Component ===

impl Component {
    /// Returns `agent` or `proxy`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Agent => "agent",
            Self::Proxy => "proxy",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Agent => "host-agent",
            Self::Proxy => "host-proxy",
        }
    }
}

// === impl HostIdentity ===

impl HostIdentity {
    /// Reads a host identity file. Returns `None` if the file holds a shared key instead.
    pub fn load(component: Component, path: &Path) -> Result<Option<Self>, Error> {
        match file::read(component.kind(), path) {
            Err(Error::Kind { found, .. }) if !found.starts_with("host-") => Ok(None),
            read => read.map(Some),
        }
    }

    /// Writes the identity to `path`, replacing the file atomically.
    pub fn write(&self, component: Component, path: &Path) -> Result<(), Error> {
        file::write(component.kind(), path, self)
    }
}

// === impl HostSeed ===

impl HostSeed {
    /// Reads the seed of the host's keys from `path`, or creates one if the file is missing.
    pub fn load_or_create(path: &Path, entropy: &Entropy) -> Result<Self, Error> {
        if file::exists(path)? { file::read(SEED_KIND, path) } else { Self::create(path, entropy) }
    }

    /// Generates a random seed for the host's first keys, and writes it to `path`.
    pub fn create(path: &Path, entropy: &Entropy) -> Result<Self, Error> {
        let seed = Self { seed: HostKey::generate(entropy) };
        file::write(SEED_KIND, path, &seed)?;
        Ok(seed)
    }

    /// Derives the initial host key of `component` from the seed.
    pub fn key(&self, component: Component) -> HostKey {
        self.seed.derive(component.name())
    }
}
