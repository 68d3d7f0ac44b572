//! `berth upgrade`: replaces the package on one host at a time, the leader's last.

use std::os::unix::fs::DirBuilderExt as _;

use berth_proto::admin::v1::Controller;
use clap::Args;
use serde_json::json;

use super::install::catalog::{Catalog, Offer, PackageOptions};
use super::install::cluster::{self, START_TIMEOUT, Selected, until};
use super::install::host::{Facts, Host};
use super::install::package::{Package, Programs, numbers};
use super::install::rolling;
use super::uninstall::suggest_lost;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::inventory::{self, Inventory};
use crate::progress::Progress;
use crate::ssh::SshOptions;

/// Upgrade the hosts over SSH, one at a time
#[derive(Debug, Args)]
#[command(after_help = "\
It installs the version of this `berth`, or --package. It saves a backup first, because a downgrade in place is not \
possible. The leader is upgraded last, and containers keep running. It stops at the first host that does not come \
back, and continues there when you run it again.

Examples:
  berth upgrade
  berth upgrade --package ./berth_0.5.0_amd64.deb --dry-run
  berth upgrade root@a root@b root@c       for hosts that were installed by hand")]
pub(crate) struct Upgrade {
    /// The hosts, as ssh takes them [default: those of `berth install`]
    #[arg(value_name = "DESTINATION")]
    destinations: Vec<String>,
    #[command(flatten)]
    packages: PackageOptions,
    #[command(flatten)]
    ssh: SshOptions,
    /// Also upgrade hosts that run this package already
    #[arg(long)]
    force: bool,
    /// Do not save a backup of the controllers' state first
    #[arg(long)]
    no_backup: bool,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

// === impl Upgrade ===

impl Upgrade {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let inventory = Inventory::load(context)?.unwrap_or_default();
        let destinations = inventory.destinations_or(&self.destinations)?;
        let mut catalog = self.packages.find()?;
        let controllers = cluster::controllers(&session).await?;
        rolling::check_controllers(&controllers).map_err(|failure| {
            failure.hint(
                "nothing was changed. Start it, or remove it with `berth controller remove`, before you \
                 upgrade",
            )
        })?;
        let ssh = self.ssh.or_stored(&inventory.ssh);
        let hosts = Box::pin(Host::connect_all(&destinations, &ssh)).await.map_err(suggest_lost)?;
        Selected::load(context)?.check_owns(&hosts)?;
        let mut pending = Box::pin(self.choose(context, &hosts, &mut catalog)).await?;
        for (Host { facts, .. }, offer) in pending.iter().filter(|_| !self.dry_run) {
            context.output.note(&format!("{} runs {}, and gets {offer}.", facts.name, facts.version));
        }
        let oldest =
            pending.iter().map(|(host, _)| &host.facts.version).min_by_key(|version| numbers(version));
        let backup = match oldest.filter(|_| !self.dry_run && !self.no_backup) {
            Some(version) => Box::pin(back_up(context, version)).await.map_err(|failure| {
                failure.hint(
                    "nothing was changed, because no backup could be saved. --no-backup upgrades without one",
                )
            })?,
            None => None,
        };
        let (mut names, mut lines) = (Vec::new(), Vec::new());
        while !pending.is_empty() {
            if !self.dry_run {
                rolling::await_turn(context, &session)
                    .await
                    .map_err(|failure| failure.hint("run `berth upgrade` again afterwards"))?;
            }
            // Each restart can cause an election, so the leader is looked up for each host.
            let controllers = until(START_TIMEOUT, || rolling::healthy_controllers(&session)).await?;
            pending.sort_by_key(|(host, _)| rolling::turn(&host.facts, &controllers));
            let (host, offer) = pending.remove(0);
            let name = &host.facts.name;
            if self.dry_run {
                lines.push(format!("Would upgrade {name} from {} to {offer}.", host.facts.version));
            } else {
                Box::pin(replace(context, &session, host, offer.package, &controllers)).await?;
            }
            names.push(name.clone());
        }
        if !self.dry_run || names.is_empty() {
            lines.push(format!("Upgraded {} of {} hosts.", names.len(), hosts.len()));
        }
        let document = json!({ "upgraded": names, "dryRun": self.dry_run, "backup": backup });
        context.output.document(&document, || names.clone(), || lines.join("\n"))?;
        Ok(Exit::Success)
    }

    /// Returns the hosts that need an upgrade, each with its package. Fails if one of them would be downgraded.
    async fn choose<'a>(
        &self,
        context: &Context,
        hosts: &'a [Host],
        catalog: &'a mut Catalog,
    ) -> Result<Vec<(&'a Host, Offer<'a>)>, Failure> {
        for Host { facts, .. } in hosts {
            if facts.version.is_empty() {
                return Err(Failure::usage(format!("Berth is not installed on {}", facts.name))
                    .hint("`berth install` adds a host"));
            }
            catalog.download(context, facts).await?;
        }
        let mut pending = Vec::new();
        for host in hosts {
            match catalog.offer(host, if self.force { "" } else { &host.facts.package }).await? {
                Some(offer) => {
                    check_not_older(&host.facts, &offer.package.version, &offer.programs)?;
                    pending.push((host, offer));
                }
                None => context.output.note(&format!("{} already runs this package.", host.facts.name)),
            }
        }
        Ok(pending)
    }
}

/// Each run writes a new file. After an interrupted upgrade, only the first run's backup may suit the earlier version.
async fn back_up(context: &Context, version: &str) -> Result<Option<String>, Failure> {
    let folder = inventory::directory(context)?.join("upgrades");
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    created.or_usage(|| format!("creating {}", folder.display()))?;
    let now = prost_types::Timestamp { seconds: context.now_unix_ms() / 1000, nanos: 0 };
    let version: Vec<String> = numbers(version).iter().map(u64::to_string).collect();
    let name = format!("{}-{}.backup", version.join("."), now.to_string().replace(['-', ':'], ""));
    let file = match crate::cmd::administration::backup::save_state(context, &folder.join(name)).await {
        // The version does not tell, because the programs up to 0.3.0 all call themselves 0.1.0.
        Err(failure) if failure.is_unknown_operation() => {
            context.output.prompt("warning: no backup was saved, because these controllers cannot make one");
            return Ok(None);
        }
        saved => saved?,
    };
    context.output.note(&format!("Saved a backup as {}.", file.display()));
    Ok(Some(file.display().to_string()))
}

async fn replace(
    context: &Context,
    session: &Session,
    host: &Host,
    package: &Package,
    before: &[Controller],
) -> Result<(), Failure> {
    let name = &host.facts.name;
    let mut progress = Progress::start(&context.output, &format!("upgrading {name}"));
    let stopped = |failure: Failure| {
        failure.hint("the remaining hosts were not changed. Repair this one, then run `berth upgrade` again")
    };
    let was_connected = rolling::is_connected(session, &host.facts).await;
    package.install(host).await.map_err(stopped)?;
    progress.update(&format!("waiting for {name} to come back"));
    rolling::await_back(session, host, before, was_connected).await.map_err(stopped)?;
    package.record(host).await?;
    progress.done(&format!("upgraded {name}"));
    Ok(())
}

/// Compares the versions of the programs and of the packages, and the feature levels, which differ between builds of one
/// version. A controller that prints no level is older than any that does.
fn check_not_older(facts: &Facts, package_version: &str, offered: &Programs) -> Result<(), Failure> {
    let versions = [(&facts.version, offered.version.as_str()), (&facts.deb_version, package_version)];
    let older =
        versions.into_iter().find(|(old, new)| !numbers(new).is_empty() && numbers(old) > numbers(new));
    let (installed, new) = match (older, facts.level) {
        (Some((installed, new)), _) => (installed.clone(), new.to_owned()),
        (None, Some(level)) if offered.level < Some(level) => {
            let new =
                offered.level.map_or_else(|| "an earlier build".to_owned(), |level| format!("level {level}"));
            (format!("feature level {level}"), new)
        }
        (None, _) => return Ok(()),
    };
    Err(Failure::usage(format!("{} runs {installed}, so {new} would be a downgrade", facts.name))
        .hint("a downgrade in place is not supported; see Downgrade in docs/operate/upgrade.md"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_downgrade_is_rejected() {
        for (installed_level, version, level, is_allowed) in [
            (None, "0.9.9", None, false),
            (None, "0.10.0+next", None, true),
            (None, "1.0.0", Some(30), true),
            (Some(30), "0.10.0 (12345678)", Some(30), true),
            (Some(30), "0.10.0", Some(29), false),
            (Some(30), "0.10.0", None, false),
        ] {
            let facts = Facts { version: "0.10.0".to_owned(), level: installed_level, ..Facts::default() };
            let offered = Programs { version: version.to_owned(), level };
            assert_eq!(check_not_older(&facts, "", &offered).is_ok(), is_allowed, "{offered:?}");
        }
    }
}
