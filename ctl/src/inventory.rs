//! The hosts that `berth install` has set up, and how SSH reaches them.
//!
//! Each profile has its own list, on the operator's machine. The controllers know nothing about SSH.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::profile::{DEFAULT_PROFILE, Profiles, write_private};
use crate::ssh::SshOptions;

const FILE: &str = "hosts.json";

/// The hosts of one installation, and the settings that hosts added later must share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Inventory {
    /// The ID of the installation, as in its identity files.
    pub(crate) installation: String,
    /// Whether the first controller has run. From then on, no controller gets `--bootstrap`.
    pub(crate) bootstrapped: bool,
    /// Whether strict mode was turned on and the shared keys off. It is done once, so that later choices last.
    pub(crate) secured: bool,
    /// Whether a run with `--restore` has begun and not ended. The first controller must then not start empty.
    pub(crate) restoring: bool,
    pub(crate) private_network: Option<String>,
    pub(crate) ssh: SshOptions,
    pub(crate) hosts: Vec<Entry>,
}

/// One host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Entry {
    /// What `ssh` is given.
    pub(crate) destination: String,
    /// The name under which the host appears.
    pub(crate) name: String,
    /// The address at which the other hosts reach it.
    pub(crate) address: String,
    pub(crate) behind_nat: bool,
}

/// Returns the name of the selected profile, which need not exist yet.
pub(crate) fn profile_name(context: &Context) -> Result<String, Failure> {
    let current = Profiles::load(&context.home)?.current;
    Ok(context.overrides.profile.clone().or(current).unwrap_or_else(|| DEFAULT_PROFILE.to_owned()))
}

/// Returns the directory with the keys and the inventory of the selected profile.
pub(crate) fn directory(context: &Context) -> Result<PathBuf, Failure> {
    let name = profile_name(context)?;
    // A profile can have any name, but its directory must stay below this one.
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains('/');
    let path = context.home.join("installations").join(if is_plain { name } else { hex::encode(name) });
    std::path::absolute(&path).or_usage(|| format!("finding {}", path.display()))
}

// === impl Inventory ===

impl Inventory {
    /// Loads the inventory of the selected profile, if it has one.
    pub(crate) fn load(context: &Context) -> Result<Option<Self>, Failure> {
        let path = directory(context)?.join(FILE);
        let reading = || format!("reading {}", path.display());
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => serde_json::from_str(&text.or_usage(reading)?).map(Some).or_usage(reading),
        }
    }

    /// Returns `named`, or the destinations of all hosts if it is empty.
    pub(crate) fn destinations_or(&self, named: &[String]) -> Result<Vec<String>, Failure> {
        if !named.is_empty() {
            return Ok(named.to_vec());
        }
        if self.hosts.is_empty() {
            return Err(Failure::usage("`berth install` has installed no hosts for this profile")
                .hint("name the hosts, as in root@a root@b root@c"));
        }
        Ok(self.hosts.iter().map(|entry| entry.destination.clone()).collect())
    }

    /// Returns `root@ADDRESS` with each other user as whom the operator logs in to a host. Cures name root, because the
    /// controllers know no logins.
    pub(crate) fn other_logins(&self, destination: &str) -> BTreeSet<String> {
        let address = destination.strip_prefix("root@").filter(|it| it.parse::<Ipv4Addr>().is_ok());
        let users = self
            .hosts
            .iter()
            .filter_map(|entry| entry.destination.trim_start_matches("ssh://").split_once('@'));
        let others = users.map(|(user, _)| user).filter(|user| *user != "root");
        others.filter_map(|user| Some(format!("{user}@{}", address?))).collect()
    }

    pub(crate) fn store(&self, context: &Context) -> Result<(), Failure> {
        let path = directory(context)?.join(FILE);
        let writing = || format!("writing {}", path.display());
        write_private(&path, &serde_json::to_string_pretty(self).or_usage(writing)?).or_usage(writing)
    }
}
