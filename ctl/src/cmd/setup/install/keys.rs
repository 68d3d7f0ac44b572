//! The keys and the profile of the installation that `berth install` creates or extends.
//!
//! A profile or a host of another installation is never taken over.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use berth_process::identity::{ADMIN_FILE, CONTROLLER_FILE, ClusterIdentity};

use super::cluster::Selected;
use super::host::Host;
use crate::cmd::setup::init;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::inventory::{self, Inventory};
use crate::profile::Profiles;

pub(super) struct Keys {
    pub(super) directory: PathBuf,
    /// The ID of the installation, unless the keys are yet to be generated.
    pub(super) installation: Option<String>,
    /// Whether they come from `berth init` or from another machine, so that the installation exists already.
    pub(super) is_adopted: bool,
}

/// Whether a host has a `controller.json` with which no controller can start.
pub(super) async fn is_damaged_on(host: &Host) -> Result<bool, Failure> {
    let printed = host.act("reading the controller's keys", &["controller_keys"]).await?;
    let Some(encoded) = host.parse::<Option<String>>(&printed)? else { return Ok(false) };
    let file = base64::engine::general_purpose::STANDARD.decode(encoded);
    Ok(!is_valid(&file.or_usage(|| format!("{}: reading the controller's keys", host.destination()))?))
}

// === impl Keys ===

impl Keys {
    /// Finds the keys for these hosts, without writing anything.
    pub(super) fn find(
        context: &Context,
        selected: &Selected,
        inventory: &Inventory,
        hosts: &[Host],
    ) -> Result<Self, Failure> {
        let own = inventory::directory(context)?;
        let directory = selected.keys.clone().unwrap_or_else(|| own.clone());
        let installation = installation_in(&directory)?;
        let is_ours = |id: &String| installation.as_ref() == Some(id);
        let is_foreign =
            |host: &&Host| !host.facts.installation.is_empty() && !is_ours(&host.facts.installation);
        if let Some(host) = hosts.iter().find(is_foreign) {
            let (destination, id) = (host.destination(), &host.facts.installation);
            return Err(Failure::rejected(format!(
                "{destination} already belongs to installation {id}, whose keys profile `{}` does not have",
                selected.name
            ))
            .hint(format!(
                "run this with that installation's profile, or copy its keys to {} \
                 (/etc/berth/{CONTROLLER_FILE} of a controller's host is enough). To start afresh, run \
                 `berth uninstall --delete-data {destination}` first",
                own.display()
            )));
        }
        let is_listed = is_ours(&inventory.installation);
        let has_hosts = hosts.iter().any(|host| is_ours(&host.facts.installation));
        let is_other_profile =
            selected.profile.is_some() && !(selected.keys.is_some() && (is_listed || has_hosts));
        if is_other_profile || (!inventory.installation.is_empty() && !is_listed) {
            return Err(Failure::usage(format!(
                "profile `{}` belongs to another installation",
                selected.name
            ))
            .hint(
                "name a new profile with --profile NAME; to extend that installation, also name its \
                 controllers' hosts",
            ));
        }
        Ok(Self { directory, is_adopted: installation.is_some() && !is_listed, installation })
    }

    /// Generates the keys unless they exist, and returns the ID of the installation.
    pub(super) fn create(&self, context: &Context, controllers: &[String]) -> Result<String, Failure> {
        let region = context.overrides.region.as_deref().unwrap_or("us-east-1");
        Ok(init::write_keys(&self.directory, [region, "000000000000", "aws"], controllers)?.cluster_id)
    }

    /// Creates the profile, or adds `endpoints` to it.
    pub(super) fn store_profile(
        &self,
        context: &Context,
        name: &str,
        endpoints: Vec<String>,
        former: &[String],
    ) -> Result<(), Failure> {
        let mut all = Profiles::load(&context.home)?;
        let profile = all.profiles.entry(name.to_owned()).or_default();
        profile.identity.get_or_insert_with(|| self.directory.join(ADMIN_FILE));
        if !endpoints.is_empty() {
            profile.endpoints.retain(|endpoint| !former.contains(endpoint));
        }
        for endpoint in endpoints {
            if !profile.endpoints.contains(&endpoint) {
                profile.endpoints.push(endpoint);
            }
        }
        all.current.get_or_insert_with(|| name.to_owned());
        all.store(&context.home)
    }

    pub(super) fn controller_file(&self) -> Result<Vec<u8>, Failure> {
        let path = self.directory.join(CONTROLLER_FILE);
        std::fs::read(&path).or_usage(|| format!("reading {}", path.display()))
    }
}

/// A file of a later format counts as valid, because this program cannot judge it.
fn is_valid(file: &[u8]) -> bool {
    let Ok(document) = serde_json::from_slice::<serde_json::Value>(file) else { return false };
    match document["version"].as_u64() {
        Some(2..) => true,
        Some(_) => {
            document["kind"] == "controller" && serde_json::from_slice::<ClusterIdentity>(file).is_ok()
        }
        None => false,
    }
}

fn installation_in(directory: &Path) -> Result<Option<String>, Failure> {
    let path = directory.join(CONTROLLER_FILE);
    if !path.exists() {
        return Ok(None);
    }
    Ok(Some(ClusterIdentity::load(&path).or_usage(|| "reading the keys".to_owned())?.cluster_id))
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    #[test]
    fn only_a_file_that_a_controller_can_read_is_valid() {
        let identity = ClusterIdentity::generate(&Entropy::seeded(1), "us-east-1", "000000000000", "aws");
        let whole = String::from_utf8(identity.unwrap().encode()).unwrap();
        assert!(is_valid(whole.as_bytes()));
        assert!(is_valid(br#"{"version": 2}"#));
        for damaged in
            ["", &whole[..200], &whole.replace("peer_key", "qeer_key"), &whole.replace("kind", "kine")]
        {
            assert!(!is_valid(damaged.as_bytes()), "{damaged}");
        }
    }
}
