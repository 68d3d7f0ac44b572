//! `berth uninstall`: removes Berth from some hosts or from all.
//!
//! Volumes, the controllers' data and the keys stay unless `--delete-data` is given. A host leaves the inventory only
//! when it is clean, so an interrupted run can be repeated.

use std::io::IsTerminal as _;
use std::time::Duration;

use berth_proto::admin::v1::{Controller, RemoveControllerRequest};
use berth_proto::convention::phrase;
use berth_proto::ecs::v1::DeregisterContainerInstanceRequest;
use berth_proto::host::v1::{Host as Joined, RevokeHostRequest};
use berth_proto::scheduler::v1::{DescribeDrainsRequest, DrainInstancesRequest, DrainPhase};
use berth_proto::volume::v1::{DescribeVolumesRequest, Volume};
use clap::Args;

use super::install::cluster::{self, Selected, until};
use super::install::host::{Host, all, each};
use super::install::{endpoint, is_entry_of};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::inventory::{self, Inventory};
use crate::names::short;
use crate::profile::Profiles;
use crate::progress::Progress;
use crate::ssh::SshOptions;

mod lost;

/// How long service tasks may take to move before they are stopped.
const DRAIN_SECONDS: u32 = 120;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Remove Berth from hosts over SSH
#[derive(Debug, Args)]
#[command(after_help = "\
If the installation goes on, the hosts are drained and revoked first, and their controllers are removed. Docker
stays installed. Without --delete-data, `berth install` on all the same hosts brings a whole installation back.

Examples:
  berth uninstall root@c
  berth uninstall --lost root@c            for a machine that no longer exists
  berth uninstall --delete-data")]
pub(crate) struct Uninstall {
    /// The hosts, as ssh takes them [default: all of `berth install`]
    #[arg(value_name = "DESTINATION")]
    destinations: Vec<String>,
    #[command(flatten)]
    ssh: SshOptions,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Also delete the hosts' volumes, data and keys; with the last host, also the keys and the profile on this machine
    #[arg(long)]
    delete_data: bool,
    /// The machines are gone: remove them from the installation without connecting to them
    #[arg(long, requires = "destinations", conflicts_with = "delete_data")]
    lost: bool,
}

/// A host to remove, with what the controllers know of it.
struct Target<'a> {
    host: &'a Host,
    record: Option<Joined>,
    controller: Option<Controller>,
    volumes: Vec<Volume>,
    /// A session in the host's region, which need not be the selected one. `None` if no controller responds.
    session: Option<Session>,
}

/// Adds to a failure of SSH how to remove a machine that no longer exists.
pub(crate) fn suggest_lost(failure: Failure) -> Failure {
    match failure.hint.clone().filter(|_| failure.exit == Exit::Unreachable) {
        Some(hint) => {
            failure.hint(format!("{hint}. If the machine is gone, run `berth uninstall --lost` with it"))
        }
        None => failure,
    }
}

// === impl Uninstall ===

impl Uninstall {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let selected = Selected::load(context)?;
        let mut inventory = Inventory::load(context)?.unwrap_or_default();
        let (destinations, ssh) =
            (inventory.destinations_or(&self.destinations)?, self.ssh.or_stored(&inventory.ssh));
        let session = selected.profile.as_ref().map(|_| context.connect()).transpose()?;
        let (controllers, joined) = match &session {
            Some(session) => {
                (cluster::controllers(session).await.ok(), cluster::joined(session).await.unwrap_or_default())
            }
            None => (None, Vec::new()),
        };
        let hosts = if self.lost {
            lost::hosts(&destinations, &inventory, &ssh, controllers.as_deref(), &joined)?
        } else {
            Box::pin(Host::connect_all(&destinations, &ssh)).await.map_err(suggest_lost)?
        };
        selected.check_owns(&hosts)?;
        let mut targets = Vec::new();
        for host in &hosts {
            targets.push(Target::find(context, host, &joined, controllers.as_deref()).await?);
        }
        let unnamed =
            inventory.hosts.iter().filter(|entry| !hosts.iter().any(|host| is_entry_of(entry, host))).count();
        let is_named = |record: &Joined| hosts.iter().any(|host| host.facts.host_id == record.host_id);
        let hosts_stay =
            unnamed > 0 || joined.iter().any(|record| record.agent_connected && !is_named(record));
        let leaving = targets.iter().filter(|target| target.controller.is_some()).count();
        let is_whole =
            ends_installation(controllers.map(|all| all.len().saturating_sub(leaving)), hosts_stay)?;
        self.confirm(context, &targets, is_whole)?;
        if !is_whole {
            let progress = Progress::start(&context.output, "moving the tasks to other hosts");
            all(Box::pin(each(targets.iter().map(Target::drain))).await)?;
            progress.done("the hosts are drained");
        }
        // The hosts without a controller go first, so that a repeated run can still ask the controllers about the others.
        targets.sort_by_key(|target| target.controller.is_some());
        for target in &targets {
            let progress =
                Progress::start(&context.output, &format!("removing Berth from {}", target.host.facts.name));
            if let Some(session) = target.session.as_ref().filter(|_| !is_whole) {
                Box::pin(target.retire(context, session, &selected.name, self.lost)).await?;
            }
            if !self.lost {
                Box::pin(self.erase(target, is_whole)).await?;
            }
            if !is_whole {
                Box::pin(forget(context, target.host, &mut inventory, &ssh)).await?;
            }
            progress.done(&format!("removed Berth from {}", target.host.facts.name));
        }
        if is_whole && self.delete_data && !inventory.hosts.is_empty() {
            delete_keys(context, &selected)?;
        }
        Ok(Exit::Success)
    }

    fn confirm(&self, context: &Context, targets: &[Target<'_>], is_whole: bool) -> Result<(), Failure> {
        let names: Vec<&str> = targets.iter().map(|target| target.host.destination()).collect();
        let effect =
            if is_whole { "stops all their tasks" } else { "moves their service tasks to the other hosts" };
        let mut lines = vec![if self.lost {
            format!("This revokes the credentials of {}, and removes their controllers.", names.join(", "))
        } else {
            format!("This removes Berth from {}, and {effect}.", names.join(", "))
        }];
        lines.push(
            match (self.delete_data, is_whole) {
                (true, true) => {
                    "It deletes the volumes, the controllers' data and the keys. Scheduled backups then need \
                     their passphrase, and files of `berth backup save` a copy of the keys."
                }
                (true, false) => "It deletes the volumes, data and keys on these hosts.",
                (false, _) => "Volumes, the controllers' data and the keys stay where they are.",
            }
            .to_owned(),
        );
        let volumes: Vec<&str> =
            targets.iter().flat_map(|target| &target.volumes).map(|one| one.name.as_str()).collect();
        if !volumes.is_empty() {
            lines.push(format!(
                "These persistent volumes are there, and their services stop: {}.",
                volumes.join(", ")
            ));
        }
        if !volumes.is_empty() && !is_whole && !self.lost {
            lines.push("To keep them in use, run `berth instance drain ID --move-volumes` first.".to_owned());
        }
        let text = lines.join("\n");
        if self.yes {
            context.output.note(&text);
            return Ok(());
        }
        if !std::io::stdin().is_terminal() {
            return Err(
                Failure::usage(format!("confirmation is needed. {text}")).hint("add --yes to go ahead")
            );
        }
        context.output.text(&format!("{text}\nContinue? [y/N] "))?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).or_usage(|| "reading the answer".to_owned())?;
        if matches!(answer.trim(), "y" | "Y" | "yes") {
            Ok(())
        } else {
            Err(Failure::usage("nothing was changed"))
        }
    }

    async fn erase(&self, target: &Target<'_>, is_whole: bool) -> Result<(), Failure> {
        let data = if self.delete_data { "delete" } else { "keep" };
        let mut words = vec!["erase", data, if is_whole { "all" } else { "one" }];
        // A folder of the host is the operator's own, even if it serves as a volume.
        words.extend(
            target.volumes.iter().map(|volume| volume.source.as_str()).filter(|source| !source.contains('/')),
        );
        target.host.act("removing Berth", &words).await.map(drop)
    }
}

// === impl Target ===

impl<'a> Target<'a> {
    async fn find(
        context: &Context,
        host: &'a Host,
        joined: &[Joined],
        controllers: Option<&[Controller]>,
    ) -> Result<Self, Failure> {
        let record = joined.iter().find(|record| record.host_id == host.facts.host_id).cloned();
        let is_own = |one: &&Controller| host.facts.advertised() == Some(one.address.as_str());
        let controller = controllers.unwrap_or_default().iter().find(is_own).cloned();
        let connect =
            |_| record.as_ref().map_or_else(|| context.connect(), |it| context.connect_in(&it.region));
        let session = controllers.map(connect).transpose()?.map(|session| session.for_waits());
        let mut volumes = Vec::new();
        if let Some((session, record)) = session.as_ref().zip(record.as_ref()) {
            let request = DescribeVolumesRequest { cluster: record.cluster.clone(), ..Default::default() };
            volumes = session.client.call(request).await?.volumes;
            let instance = &record.container_instance_id;
            volumes.retain(|volume| {
                !instance.is_empty() && short(&volume.container_instance_arn) == instance.as_str()
            });
        }
        Ok(Self { host, record, controller, volumes, session })
    }

    async fn drain(&self) -> Result<(), Failure> {
        let record = self.record.as_ref().filter(|record| record.agent_connected);
        let Some((session, record)) = self.session.as_ref().zip(record) else {
            return Ok(());
        };
        let request = DrainInstancesRequest {
            cluster: record.cluster.clone(),
            container_instances: vec![record.container_instance_id.clone()],
            deadline_seconds: Some(DRAIN_SECONDS),
            stop_standalone: true,
            move_volumes: false,
        };
        session.client.call(request).await?;
        let drained = until(DRAIN_TIMEOUT, || is_drained(session, record)).await;
        drained.map_err(|failure| failure.hint("`berth instance drains` shows what each task is waiting for"))
    }

    /// Takes the host out of an installation that goes on.
    async fn retire(
        &self,
        context: &Context,
        session: &Session,
        profile: &str,
        is_lost: bool,
    ) -> Result<(), Failure> {
        if let Some(record) = &self.record {
            session.client.call(RevokeHostRequest { host_id: record.host_id.clone() }).await?;
            // An instance with volumes stays listed, as the record of where they are.
            if self.volumes.is_empty() && !record.container_instance_id.is_empty() {
                let request = DeregisterContainerInstanceRequest {
                    cluster: Some(record.cluster.clone()),
                    container_instance: Some(record.container_instance_id.clone()),
                    force: Some(true),
                };
                if let Err(failure) = session.client.call(request).await {
                    context.output.note(&format!("The instance of {} stays listed: {failure}", record.name));
                } else if !is_lost {
                    self.host.act("removing the instance's ID", &["forget_instance"]).await?;
                }
            }
        }
        let Some(controller) = &self.controller else { return Ok(()) };
        // The removal is rejected while the other controllers still copy this one's data.
        let request = RemoveControllerRequest { controller_id: controller.controller_id.clone() };
        let remove = || async {
            match session.client.call(request.clone()).await {
                Err(failure) if failure.message.contains(phrase::STILL_COPYING) => Err(failure),
                ended => Ok(ended),
            }
        };
        until(cluster::START_TIMEOUT, remove).await??;
        let gone = endpoint(self.host, &controller.address).await;
        let mut profiles = Profiles::load(&context.home)?;
        if let Some(profile) =
            profiles.profiles.get_mut(profile).filter(|profile| profile.endpoints.len() > 1)
        {
            profile.endpoints.retain(|one| *one != gone);
        }
        profiles.store(&context.home)
    }
}

/// Whether the installation ends. `controllers_staying` is `None` if no controller responds.
fn ends_installation(controllers_staying: Option<usize>, hosts_stay: bool) -> Result<bool, Failure> {
    match (controllers_staying, hosts_stay) {
        (None | Some(0), false) => Ok(true),
        (Some(0), true) => Err(Failure::rejected("the other hosts would be left without a controller").hint(
            "name all hosts, or first add hosts with `berth install` until there are three controllers",
        )),
        (None, true) => Err(Failure::unreachable("no controller responds, so the hosts cannot be drained")
            .hint("start the controllers, or name all hosts")),
        (Some(_), _) => Ok(false),
    }
}

async fn is_drained(session: &Session, record: &Joined) -> Result<(), Failure> {
    let container_instances = vec![record.container_instance_id.clone()];
    let response = session
        .client
        .call(DescribeDrainsRequest { cluster: record.cluster.clone(), container_instances })
        .await?;
    if response.drains.iter().any(|drain| drain.phase() == DrainPhase::Draining) {
        return Err(Failure::rejected(format!("{} still runs tasks", record.name)));
    }
    Ok(())
}

/// Takes a host out of the inventory, and closes the other hosts' firewalls to its address, which someone else may get.
async fn forget(
    context: &Context,
    host: &Host,
    inventory: &mut Inventory,
    ssh: &SshOptions,
) -> Result<(), Failure> {
    let Some(index) = inventory.hosts.iter().position(|entry| is_entry_of(entry, host)) else {
        return Ok(());
    };
    let gone = inventory.hosts.remove(index);
    let closed =
        each(inventory.hosts.iter().map(|other| close(&other.destination, ssh, &gone.address))).await;
    if let Err(failure) = all(closed) {
        context.output.note(&format!("Firewall rules for {} may remain. {failure}", gone.address));
    }
    inventory.store(context)
}

async fn close(destination: &str, ssh: &SshOptions, address: &str) -> Result<(), Failure> {
    Host::connect(destination, ssh).await?.act("closing the firewall", &["close", address]).await.map(drop)
}

/// Deletes what `berth install` wrote on this machine. Keys that `berth init` wrote elsewhere stay, with their profile.
fn delete_keys(context: &Context, selected: &Selected) -> Result<(), Failure> {
    let directory = inventory::directory(context)?;
    if selected.keys.as_ref() == Some(&directory) {
        let mut profiles = Profiles::load(&context.home)?;
        profiles.profiles.remove(&selected.name);
        profiles.current = profiles.current.filter(|current| *current != selected.name);
        profiles.store(&context.home)?;
    }
    std::fs::remove_dir_all(&directory).or_usage(|| format!("removing {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_controller_goes_only_with_the_last_host() {
        let rows = [
            (Some(2), true, Some(false)),
            (Some(1), false, Some(false)),
            (Some(0), true, None),
            (Some(0), false, Some(true)),
            (None, true, None),
            (None, false, Some(true)),
        ];
        for (controllers, hosts_stay, expected) in rows {
            assert_eq!(
                ends_installation(controllers, hosts_stay).ok(),
                expected,
                "{controllers:?} {hosts_stay}"
            );
        }
    }
}
