//! `berth rotate distribute`: puts the key files on the hosts over SSH, and restarts the servers that run with others.
//!
//! Keys that the installation uses are never taken from a host.

use std::path::Path;

use berth_process::identity::{CONTROLLER_FILE, ClusterIdentity};
use berth_proto::admin::v1::Controller;
use berth_proto::host::v1::{ControllerKeys, KeyRotation};
use clap::Args;
use serde_json::json;

use super::{Directory, describe};
use crate::cmd::setup::install::cluster;
use crate::cmd::setup::install::cluster::{START_TIMEOUT, Selected, until};
use crate::cmd::setup::install::host::Host;
use crate::cmd::setup::install::rolling;
use crate::cmd::setup::uninstall::suggest_lost;
use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::inventory::Inventory;
use crate::progress::Progress;
use crate::ssh::SshOptions;

#[derive(Debug, Args)]
#[command(after_help = "\
Controllers get controller.json, and hosts that use the shared keys get agent.json and proxy.json. Each file is synced to \
disk. A server restarts only if it runs with another file, the leader's last, and containers keep running. It stops at \
the first host that does not come back, and is safe to run again.

Examples:
  berth rotate distribute
  berth rotate distribute root@a root@b root@c --dir ./berth-keys       for hosts that were installed by hand")]
pub(crate) struct Distribute {
    /// The hosts, as ssh takes them [default: those of `berth install`]
    #[arg(value_name = "DESTINATION")]
    destinations: Vec<String>,
    #[command(flatten)]
    directory: Directory,
    #[command(flatten)]
    ssh: SshOptions,
}

// === impl Distribute ===

impl Distribute {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let directory = self.directory.path(context)?;
        let identity = ClusterIdentity::load(&directory.join(CONTROLLER_FILE));
        let identity = identity.or_usage(|| "reading the identity".to_owned())?;
        let inventory = Inventory::load(context)?.unwrap_or_default();
        let destinations = inventory.destinations_or(&self.destinations)?;
        let session = context.connect()?;
        rolling::check_controllers(&cluster::controllers(&session).await?).map_err(|failure| {
            failure.hint("nothing was changed. Repair it with `berth install`, or remove it with `berth controller remove`")
        })?;
        check_current(&identity, &describe(context).await?)?;
        let ssh = self.ssh.or_stored(&inventory.ssh);
        let hosts = Box::pin(Host::connect_all(&destinations, &ssh)).await.map_err(suggest_lost)?;
        Selected::load(context)?.check_owns(&hosts)?;
        let mut pending: Vec<&Host> =
            hosts.iter().filter(|host| !host.facts.key_holders.is_empty()).collect();
        let mut restarted = Vec::new();
        while !pending.is_empty() {
            rolling::await_turn(context, &session).await?;
            // Each restart can cause an election, so the leader is looked up for each host.
            let controllers = until(START_TIMEOUT, || rolling::healthy_controllers(&session)).await?;
            pending.sort_by_key(|host| rolling::turn(&host.facts, &controllers));
            let host = pending.remove(0);
            let delivered = Box::pin(deliver(context, &session, host, &directory, &controllers)).await;
            let has_restarted = delivered.map_err(|failure| {
                failure.hint("the remaining hosts were not changed. Repair this one, then run this again")
            })?;
            if has_restarted {
                restarted.push(host.facts.name.clone());
            }
        }
        let rotation = describe(context).await?;
        check_complete(&identity, &rotation)?;
        let next = super::next_step(&rotation).map(|step| format!("\n{step}")).unwrap_or_default();
        let text = || {
            format!(
                "Every controller has the keys. Servers restarted on {} of {} hosts.{next}",
                restarted.len(),
                hosts.len()
            )
        };
        context.output.document(&json!({ "restarted": restarted }), || restarted.clone(), text)
    }
}

/// Returns whether a server was restarted.
async fn deliver(
    context: &Context,
    session: &Session,
    host: &Host,
    directory: &Path,
    before: &[Controller],
) -> Result<bool, Failure> {
    let name = &host.facts.name;
    let mut progress = Progress::start(&context.output, &format!("copying the keys to {name}"));
    let was_connected = rolling::is_connected(session, &host.facts).await;
    let mut has_restarted = false;
    for unit in ["controller", "agent", "proxy"] {
        if host.facts.key_holders.iter().any(|holder| holder == unit) {
            let path = directory.join(format!("{unit}.json"));
            let file = std::fs::read(&path).or_usage(|| format!("reading {}", path.display()))?;
            let printed = host.feed("copying the keys", &["replace_keys", unit], file.as_slice()).await?;
            has_restarted |= host.parse::<bool>(&printed)?;
        }
    }
    if has_restarted {
        progress.update(&format!("waiting for {name} to come back"));
        rolling::await_back(session, host, before, was_connected).await?;
    }
    progress.done(&format!("{name} has the keys"));
    Ok(has_restarted)
}

/// Rejects a file that lacks the keys in use, or that would bring back keys which a controller has dropped.
fn check_current(identity: &ClusterIdentity, rotation: &KeyRotation) -> Result<(), Failure> {
    let active = identity.active(rotation.generation);
    let fingerprint = active.fingerprint();
    let knows_it =
        |keys: &ControllerKeys| keys.fingerprint == fingerprint || keys.next_fingerprint == fingerprint;
    let has_newer = |keys: &ControllerKeys| keys.generation > identity.history.generation;
    if active.history.generation == rotation.generation
        && rotation.controllers.iter().any(knows_it)
        && !rotation.controllers.iter().any(has_newer)
    {
        return Ok(());
    }
    Err(Failure::rejected(format!("this {CONTROLLER_FILE} is not the installation's newest")).hint(format!(
        "nothing was changed. Check --dir, or copy /etc/berth/{CONTROLLER_FILE} from a controller's host"
    )))
}

/// Fails for a controller that does not run with this file.
fn check_complete(identity: &ClusterIdentity, rotation: &KeyRotation) -> Result<(), Failure> {
    let fingerprint = identity.fingerprint();
    let next_fingerprint = identity.prepared().map(ClusterIdentity::fingerprint).unwrap_or_default();
    let lacks_it =
        |keys: &&ControllerKeys| keys.fingerprint != fingerprint || keys.next_fingerprint != next_fingerprint;
    let lacking: Vec<&str> =
        rotation.controllers.iter().filter(lacks_it).map(|keys| keys.address.as_str()).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    Err(Failure::rejected(format!("these controllers do not have the keys yet: {}", lacking.join(", ")))
        .hint("run this again, and name their hosts"))
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;
    use berth_process::identity::KeyKind;

    use super::*;

    fn running_with(file: &ClusterIdentity, generation: u32) -> KeyRotation {
        let keys = ControllerKeys {
            generation: file.history.generation,
            fingerprint: file.fingerprint(),
            next_fingerprint: file.prepared().map(ClusterIdentity::fingerprint).unwrap_or_default(),
            ..ControllerKeys::default()
        };
        KeyRotation { generation, controllers: vec![keys], ..KeyRotation::default() }
    }

    #[test]
    fn a_file_without_the_keys_in_use_or_with_dropped_ones_is_not_distributed() {
        let entropy = Entropy::seeded(1);
        let generate = || ClusterIdentity::generate(&entropy, "us-east-1", "000000000000", "aws").unwrap();
        let old = generate();
        let prepared = old.prepare(&[KeyKind::Sealing], &entropy).unwrap();
        let finished = prepared.prepared().unwrap();
        let prepared_elsewhere = old.prepare(&[KeyKind::Sealing], &entropy).unwrap();
        let files = [&old, &prepared, finished, &prepared_elsewhere, &generate()];
        for (stage, rotation, expected) in [
            ("idle", running_with(&old, 0), [true, true, false, true, false]),
            ("prepared", running_with(&prepared, 0), [true, true, false, true, false]),
            ("started", running_with(&prepared, 1), [false, true, true, false, false]),
            ("finished", running_with(finished, 1), [false, false, true, false, false]),
        ] {
            assert_eq!(files.map(|file| check_current(file, &rotation).is_ok()), expected, "{stage}");
        }
        let is_complete = files.map(|file| check_complete(file, &running_with(&prepared, 0)).is_ok());
        assert_eq!(is_complete, [false, true, false, false, false]);
    }
}
