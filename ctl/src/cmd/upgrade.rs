//! `berth upgrade`: replaces the package on one host at a time, the leader's last.
//!
//! A host has come back when everything on it that worked before works again. That needs no request that older
//! controllers lack.

use std::time::Duration;

use berth_proto::admin::v1::Controller;
use clap::Args;
use serde_json::json;

use super::install::cluster::{self, START_TIMEOUT, Selected, until};
use super::install::host::{Facts, Host};
use super::install::package::{self, Package, PackageOptions, numbers};
use super::uninstall::suggest_lost;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::inventory::Inventory;
use crate::progress::Progress;
use crate::ssh::SshOptions;

/// The time between the two looks that must both find a host well. Just after a restart, the controllers still report
/// the old process, and a server that is about to crash still runs.
const SETTLE: Duration = Duration::from_secs(2);

/// Upgrade the hosts over SSH, one at a time
#[derive(Debug, Args)]
#[command(after_help = "\
The leader is upgraded last. Containers keep running. It stops at the first host that does not come back, and
continues there when you run it again. Save a backup first: a downgrade in place is not possible.

Examples:
  berth upgrade
  berth upgrade --package ./berth_0.4.0_amd64.deb --dry-run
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
        let packages = self.packages.find()?;
        let controllers = cluster::controllers(&session).await?;
        check_controllers(&controllers).map_err(|failure| {
            failure.hint(
                "nothing was changed. Start it, or remove it with `berth controller remove`, before you \
                 upgrade",
            )
        })?;
        let ssh = self.ssh.or_stored(&inventory.ssh);
        let hosts = Box::pin(Host::connect_all(&destinations, &ssh)).await.map_err(suggest_lost)?;
        Selected::load(context)?.check_owns(&hosts)?;
        let mut pending: Vec<(&Host, &Package)> = Vec::new();
        for host in &hosts {
            let package = package::pick(&packages, &host.facts)?;
            check_version(&host.facts, &package.version)?;
            if self.force || host.facts.package != package.digest()? {
                pending.push((host, package));
            } else {
                context.output.note(&format!("{} already runs this package.", host.facts.name));
            }
        }
        let (mut names, mut lines) = (Vec::new(), Vec::new());
        while !pending.is_empty() {
            // Each restart can cause an election, so the leader is looked up for each host.
            let controllers = until(START_TIMEOUT, || healthy_controllers(&session)).await?;
            pending.sort_by_key(|(host, _)| turn(&host.facts, &controllers));
            let (host, package) = pending.remove(0);
            let (name, path) = (&host.facts.name, package.path.display());
            if self.dry_run {
                lines.push(format!("Would upgrade {name} from {} with {path}.", host.facts.version));
            } else {
                Box::pin(replace(context, &session, host, package, &controllers)).await?;
            }
            names.push(name.clone());
        }
        if !self.dry_run || names.is_empty() {
            lines.push(format!("Upgraded {} of {} hosts.", names.len(), hosts.len()));
        }
        let document = json!({ "upgraded": names, "dryRun": self.dry_run });
        context.output.document(&document, || names.clone(), || lines.join("\n"))?;
        Ok(Exit::Success)
    }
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
    let was_connected = is_connected(session, &host.facts).await;
    package.install(host).await.map_err(stopped)?;
    progress.update(&format!("waiting for {name} to come back"));
    let twice = || async move {
        check_back(session, host, before, was_connected).await?;
        tokio::time::sleep(SETTLE).await;
        check_back(session, host, before, was_connected).await
    };
    if let Err(failure) = until(START_TIMEOUT, twice).await {
        let unit = ["controller", "proxy"]
            .into_iter()
            .find(|unit| failure.message.contains(unit))
            .unwrap_or("agent");
        let failure = Failure::wait_failed(format!("{name} did not come back: {}", failure.message));
        return Err(stopped(host.with_log(failure, unit).await));
    }
    package.record(host).await?;
    progress.done(&format!("upgraded {name}"));
    Ok(())
}

async fn check_back(
    session: &Session,
    host: &Host,
    before: &[Controller],
    was_connected: bool,
) -> Result<(), Failure> {
    check_units(&host.facts, &Box::pin(host.look()).await?)?;
    check_caught_up(before, &healthy_controllers(session).await?)?;
    if was_connected && !is_connected(session, &host.facts).await {
        return Err(Failure::rejected("its agent is not connected"));
    }
    Ok(())
}

/// False also for a host with the shared keys, which the controllers do not list.
async fn is_connected(session: &Session, facts: &Facts) -> bool {
    let joined = cluster::joined(session).await.unwrap_or_default();
    joined.iter().any(|host| host.host_id == facts.host_id && host.agent_connected)
}

async fn healthy_controllers(session: &Session) -> Result<Vec<Controller>, Failure> {
    let controllers = cluster::controllers(session).await?;
    check_controllers(&controllers)?;
    Ok(controllers)
}

fn check_controllers(controllers: &[Controller]) -> Result<(), Failure> {
    if let Some(down) = controllers.iter().find(|one| !one.reachable) {
        return Err(Failure::rejected(format!("the controller at {} is down", down.address)));
    }
    if !controllers.iter().any(|one| one.leader) {
        return Err(Failure::rejected("the controllers have no leader"));
    }
    Ok(())
}

/// Checks that every voter votes again, and has the log entries that existed before the restart.
fn check_caught_up(before: &[Controller], now: &[Controller]) -> Result<(), Failure> {
    let newest = before.iter().filter_map(|one| one.log_index).max().unwrap_or_default();
    for old in before.iter().filter(|one| one.voter) {
        let is_back = |one: &Controller| {
            one.address == old.address && one.voter && one.log_index.is_none_or(|index| index >= newest)
        };
        if !now.iter().any(is_back) {
            return Err(Failure::rejected(format!("the controller at {} has not caught up", old.address)));
        }
    }
    Ok(())
}

fn check_units(before: &Facts, now: &Facts) -> Result<(), Failure> {
    if let Some(unit) = before.active.iter().find(|unit| !now.runs(unit)) {
        return Err(Failure::rejected(format!("berth-{unit} does not run")));
    }
    match before.ready.iter().chain(&now.was_ready).find(|unit| !now.ready.contains(unit)) {
        Some(unit) => Err(Failure::rejected(format!("berth-{unit} is not ready"))),
        None => Ok(()),
    }
}

fn check_version(facts: &Facts, offered: &str) -> Result<(), Failure> {
    if facts.version.is_empty() {
        return Err(Failure::usage(format!("Berth is not installed on {}", facts.name))
            .hint("`berth install` adds a host"));
    }
    let is_newer =
        |installed: &&String| !numbers(offered).is_empty() && numbers(installed) > numbers(offered);
    match [&facts.version, &facts.deb_version].into_iter().find(is_newer) {
        None => Ok(()),
        Some(installed) => {
            Err(Failure::usage(format!("{} runs {installed}, so {offered} would be a downgrade", facts.name))
                .hint("a downgrade in place is not supported; see Downgrade in docs/install.md"))
        }
    }
}

/// Orders the hosts: followers, then hosts without a controller, then the leader.
fn turn(facts: &Facts, controllers: &[Controller]) -> u8 {
    match controllers.iter().find(|one| facts.advertised() == Some(one.address.as_str())) {
        Some(own) if own.leader => 2,
        Some(_) => 0,
        None => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn controllers(leader: &str, log_index: u64) -> Vec<Controller> {
        let one = |address: &str| Controller {
            address: address.to_owned(),
            voter: true,
            reachable: true,
            leader: address == leader,
            log_index: Some(log_index),
            ..Controller::default()
        };
        vec![one("a:1"), one("b:1")]
    }

    #[test]
    fn the_leader_comes_last() {
        let host = |flags: &str| Facts { controller_flags: flags.to_owned().into(), ..Facts::default() };
        let hosts = [host("--advertise a:1"), host("--advertise=b:1"), host("")];
        assert_eq!(hosts.each_ref().map(|facts| turn(facts, &controllers("a:1", 1))), [2, 0, 1]);
        assert_eq!(hosts.each_ref().map(|facts| turn(facts, &controllers("b:1", 1))), [0, 2, 1]);
    }

    #[test]
    fn a_controller_that_is_down_or_behind_stops_the_upgrade() {
        let mut all = controllers("a:1", 7);
        assert!(check_controllers(&all).is_ok() && check_caught_up(&all, &controllers("b:1", 8)).is_ok());
        assert!(check_caught_up(&all, &controllers("a:1", 6)).is_err());
        all[1].reachable = false;
        assert_eq!(check_controllers(&all).unwrap_err().message, "the controller at b:1 is down");
    }

    #[test]
    fn what_worked_before_must_work_again() {
        let running = Facts { active: vec!["proxy".to_owned()], ..Facts::default() };
        let ready = Facts { ready: vec!["proxy".to_owned()], ..running.clone() };
        assert!(check_units(&running, &running).is_ok() && check_units(&running, &ready).is_ok());
        assert!(check_units(&ready, &running).is_err() && check_units(&running, &Facts::default()).is_err());
        let broken_earlier = Facts { was_ready: vec!["proxy".to_owned()], ..running.clone() };
        assert!(check_units(&running, &broken_earlier).is_err());
    }

    #[test]
    fn a_downgrade_is_rejected() {
        let facts = Facts { version: "0.10.0".to_owned(), ..Facts::default() };
        let allowed =
            ["0.9.9", "0.10.0", "0.10.0+next", "1.0.0"].map(|version| check_version(&facts, version).is_ok());
        assert_eq!(allowed, [false, true, true, true]);
    }
}
