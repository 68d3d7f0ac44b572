//! The conditions of hosts and installations that were copied, rolled back or given another address.

use std::sync::Arc;
use std::time::Duration;

use berth_state::backup::view::{self, Entry};
use berth_state::state::State;
use berth_types::backup::history::Split;
use berth_types::condition::{Kind, Resource};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::identity::RefusedCopy;

use super::hosts::{name, resource, subject};
use super::{Judge, id};

/// How long a change is listed that Berth has dealt with by itself.
const NEWS: Duration = Duration::from_hours(1);

/// The number of volumes that a condition names.
const VOLUMES_NAMED: usize = 3;

/// The command with which a refused machine asks again. It is refused again if the other one still runs.
const TAKE_OVER: &str = "run `berth host take-over` on the machine at ADDRESS";

impl Judge<'_> {
    pub(super) fn identities(&mut self, region: &State) {
        let now = self.now;
        for host in region.instances().filter(|host| host.status != InstanceStatus::Inactive) {
            for copy in host.identity.copies.values().filter(|copy| copy.is_running(now)) {
                self.copy(region, host, copy);
            }
            let former = host.identity.former_address.filter(|(_, at)| now.since(*at) < NEWS);
            if let Some(((from, _), to)) = former.zip(host.identity.address) {
                let cause = format!(
                    "{} has changed its address from {from} to {to}, which Berth now uses",
                    name(host)
                );
                self.warn(
                    Kind::HostAddressChanged,
                    region,
                    &format!("{}/{to}", subject(host)),
                    resource(host),
                    &cause,
                )
                .with("DESTINATION", &format!("root@{to}"));
            }
            // Only a host without volumes gets this condition. On other hosts, the conditions of the volumes report the
            // rollback.
            if host.identity.rolled_back_at.is_some_and(|at| now.since(at) < NEWS)
                && !region.volumes().any(|it| it.is_on_disk_of(host.id))
            {
                let cause = format!("the disk of {} was rolled back to a snapshot", name(host));
                self.warn(Kind::HostRolledBack, region, &subject(host), resource(host), &cause);
            }
        }
    }

    fn copy(&mut self, region: &State, host: &ContainerInstance, copy: &RefusedCopy) {
        let is_new_host =
            |other: &ContainerInstance| other.address == copy.address && other.registered_at > copy.seen_at;
        if region.instances().any(|other| is_new_host(other)) {
            return;
        }
        let text =
            |address: Option<_>| address.as_ref().map_or_else(|| "unknown".to_owned(), ToString::to_string);
        let (address, own, name) = (text(copy.address), text(host.address), name(host));
        let cause = if copy.has_replaced_disk {
            format!("{name} runs at {own} from an older snapshot, so its original at {address} is refused")
        } else {
            format!(
                "the machine at {address} is a copy of {name} at {own}, so it is refused and runs nothing"
            )
        };
        let condition = self.warn(
            Kind::HostCopied,
            region,
            &format!("{}/{address}", subject(host)),
            resource(host),
            &cause,
        );
        if copy.has_replaced_disk {
            condition.cured_by(&format!("to return to the original's data, turn {own} off, and {TAKE_OVER}. Otherwise turn the original off"));
        } else if !host.connected {
            condition.cured_by(&format!(
                "start the original. If it is gone for good, {TAKE_OVER}, which loses the writes since the snapshot that no backup has"
            ));
        }
        condition
            .with("DESTINATION", &format!("root@{address}"))
            .with("ADDRESS", &address)
            .with("NAME", &format!("host-{}", address.replace('.', "-")));
    }

    /// Reports what the backup store says about other copies of the installation.
    pub(super) fn histories(&mut self) {
        let whole = self.whole;
        let (address, written_at) = match &whole.backups.split {
            None => return,
            Some(Split::Refused { address, written_at }) => (address, written_at),
            Some(Split::Contested { address }) => {
                let cause = format!(
                    "another copy of this installation, with a controller at {address}, runs and is refused by the backup store"
                );
                self.warn(Kind::BackupHistory, whole, "copy", Resource::Backups, &cause)
                    .cured_by("turn that copy off. If it is the one to keep, turn this one off, and follow the cure that it shows");
                return;
            }
        };
        let leader = self.observed.controllers.iter().find(|controller| controller.leader);
        let mut cause = "this installation".to_owned();
        cause.extend(leader.map(|leader| format!(" at {}", leader.address)));
        cause += " is a copy or was rolled back: the backup store has a history that it does not know";
        cause.extend(written_at.map(|at| format!(", with a backup from {}", to_the_second(at))));
        cause.extend((!address.is_empty()).then(|| format!(", written by {address}")));
        cause += &format!(". It makes no backups of {}", self.unsaved());
        for condition in &mut self.found.conditions {
            if condition.kind == Kind::Backup {
                condition.covered_by(Some(id(Kind::BackupHistory, whole, "")));
            }
        }
        self.warn(Kind::BackupHistory, whole, "", Resource::Backups, &cause).fails_if(true);
    }

    /// An agent rejects manifests that are older than its own, so such a host starts and stops nothing.
    pub(super) fn hosts_ahead(&mut self) {
        let whole = self.whole;
        let is_ahead = |host: &&Arc<ContainerInstance>| {
            let sample = self.observed.samples.get(&host.id).filter(|_| host.has_agent());
            sample.is_some_and(|sample| sample.manifest_generation > host.manifest_generation)
        };
        let count = whole.every_region().flat_map(State::instances).filter(is_ahead).count();
        if count == 0 || self.observed.lacks_quorum {
            return;
        }
        let hosts = if count == 1 { "1 host has".to_owned() } else { format!("{count} hosts have") };
        let cause = format!(
            "the controllers' data was rolled back: {hosts} seen newer changes, and no task starts or stops there"
        );
        self.warn(Kind::StateRolledBack, whole, "", Resource::Controllers, &cause).fails_if(true);
    }

    /// Names what would be backed up, as far as the caller may see it.
    fn unsaved(&self) -> String {
        let saved = view::entries(self.whole).filter(|entry| entry.has_data() && !entry.has_opted_out());
        let visible = saved.filter_map(|entry| entry.volume).filter(|(region, volume)| {
            (self.may_see)(region, &Resource::Volume(volume.cluster.clone(), volume.name.clone()))
        });
        let mut names =
            Vec::from_iter(visible.map(|(region, volume)| {
                self.qualified(region, &format!("{}/{}", volume.cluster, volume.name))
            }));
        let further = names.len().saturating_sub(VOLUMES_NAMED);
        names.truncate(VOLUMES_NAMED);
        names.insert(0, "its state".to_owned());
        names.extend((further > 0).then(|| format!("and {further} more volumes")));
        names.join(", ")
    }

    pub(super) fn rollbacks(&mut self, region: &State) {
        for (volume, rollback) in region.volumes().filter_map(|it| Some((it, it.rollback?))) {
            let subject = format!("{}/{}", volume.cluster, volume.name);
            let entry = Entry::of_volume(self.whole, region, volume);
            let backup_at = entry.status.latest.as_ref().filter(|_| entry.is_held()).map(|point| point.at);
            let is_newer = backup_at > Some(rollback.written_at);
            let mut cause =
                format!("volume {} was rolled back with its host's disk", self.qualified(region, &subject));
            if rollback.written_at > Timestamp::default() {
                cause += &format!(" to about {}", to_the_second(rollback.written_at));
            }
            cause += &backup_at.map_or_else(
                || ", and no backup has the writes that it has lost".to_owned(),
                |at| {
                    let age = if is_newer { "older" } else { "still newer" };
                    format!(
                        ", and is {age} than its backup from {}. Its backups are paused",
                        to_the_second(at)
                    )
                },
            );
            let paused = id(Kind::Backup, region, &subject);
            for condition in
                self.found.conditions.iter_mut().filter(|it| it.id == paused && backup_at.is_some())
            {
                condition.covered_by(Some(id(Kind::VolumeRolledBack, region, &subject)));
            }
            let resource = Resource::Volume(volume.cluster.clone(), volume.name.clone());
            let condition = self.warn(Kind::VolumeRolledBack, region, &subject, resource, &cause);
            if !is_newer {
                condition.cured_by("run `berth volume accept VOLUME` to keep this data");
            }
            condition.fails_if(true).with("VOLUME", &volume.name);
        }
    }
}

fn to_the_second(at: Timestamp) -> String {
    Timestamp::from_unix_ms(at.unix_ms() / 1_000 * 1_000).to_message().to_string()
}
