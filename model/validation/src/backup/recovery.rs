//! Decides which volumes are restored without a request: all of them after a rebuild, and those of a lost host if their
//! services ask for it.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::backup::view::{self, Entry};
use berth_state::command::Command;
use berth_state::state::{Installation, State};
use berth_state::volume::view::writing_services;
use berth_types::backup::{self, DUMP, Plan};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::lease::FENCED_AFTER;
use berth_types::volume::{self, Action, Kind, Method, Phase, Source, Volume, label};

use crate::volume::target::Targets;

/// How long a failed recovery waits before it is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// After a rebuild, hosts join at about the same time. Waiting this long after the last keeps all volumes from landing on
/// the first.
const JOIN_WINDOW: Duration = Duration::from_secs(5);
/// A longer gap between two observations of a quorum means that the controllers were off, frozen or cut off.
const LONGEST_GAP: Duration = Duration::from_secs(15);

/// For how long the leader has had a quorum without interruption. A host could reconnect only in that time, so only that
/// time counts towards a recovery.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uptime {
    since: Timestamp,
    observed_at: Timestamp,
}

impl Uptime {
    /// Records that the leader has a quorum at `now`.
    pub fn observe(&mut self, now: Timestamp) {
        if now.since(self.observed_at) > LONGEST_GAP || now < self.since {
            self.since = now;
        }
        self.observed_at = now;
    }
}

/// Returns the commands that prepare a saved state for new machines. The old hosts are revoked, so that one that has
/// survived cannot come back beside its replacement.
pub fn rebuild(whole: &Installation, plan: Plan) -> Vec<Command> {
    let revoke = |id: &String| Command::Host(Box::new(berth_types::host::Command::Revoke(id.clone())));
    let mut commands = vec![backup::Command::Rebuild(plan).into()];
    commands
        .extend(whole.hosts().all().filter(|host| host.revoked_at.is_none()).map(|host| revoke(&host.id)));
    for region in whole.every_region() {
        for (volume, operation) in region.volumes().filter_map(|it| Some((it, it.active_operation()?))) {
            let why = "The installation was rebuilt.".to_owned();
            let step = if operation.phase == Phase::CleaningUp {
                volume::Step::Finish(why)
            } else {
                volume::Step::Fail(why)
            };
            commands.push(command(region, &[volume], Action::Advance(operation.id, step)));
        }
        let is_lost_copy = |volume: &&Volume| {
            volume.is_kept_copy() && Entry::of_volume(whole, region, volume).status.latest.is_none()
        };
        for volume in region.volumes().filter(is_lost_copy) {
            commands.extend(
                [Action::Release(None), Action::Forget].map(|action| command(region, &[volume], action)),
            );
        }
        let gone = region.instances().map(|it| Command::DeregisterInstance { id: it.id, force: true });
        commands.extend(gone.map(|command| region.addressed(command)));
    }
    commands
}

/// Returns the commands that start recoveries, report overdue backups, and remove the status of deleted volumes.
pub fn plan(whole: &Installation, uptime: Uptime, ids: &mut Ids) -> Vec<Command> {
    let now = uptime.observed_at;
    let late = view::entries(whole).filter(|it| it.is_overdue(now) && !it.status.is_reported_overdue);
    let mut commands: Vec<Command> = late.map(|it| backup::Command::MarkOverdue(it.subject).into()).collect();
    let deleted = whole.backups.statuses.keys().filter(|subject| view::entry(whole, subject).is_none());
    commands.extend(deleted.map(|subject| backup::Command::Forget(subject.clone()).into()));
    for region in whole.every_region() {
        let (mut targets, mut planned) = (Targets::new(region, &[]), BTreeSet::new());
        for volume in region.volumes().filter(|volume| is_cut_off(region, volume)) {
            let entry = Entry::of_volume(whole, region, volume);
            if planned.contains(&(&volume.cluster, &volume.name)) || !is_wanted(&entry) {
                continue;
            }
            let Ok(group) = members(whole, &entry) else { continue };
            if !group.iter().all(|member| is_due(member, uptime)) {
                continue;
            }
            let Ok(to) = target(region, volume, &mut targets) else { continue };
            let (special, restored): (Vec<_>, Vec<_>) = group.iter().partition(|member| is_special(member));
            let begin = Action::Begin {
                id: ids.short(),
                kind: Kind::Restore,
                from: volume.host,
                to,
                method: Method::Recovery,
            };
            for (members, action) in [(restored, begin), (special, Action::Release(None))] {
                let volumes: Vec<&Volume> = members.iter().filter_map(|it| Some(it.volume?.1)).collect();
                planned.extend(volumes.iter().map(|volume| (&volume.cluster, &volume.name)));
                commands.extend((!volumes.is_empty()).then(|| command(region, &volumes, action)));
            }
        }
    }
    commands
}

/// Returns why a volume that is to be recovered cannot be, now or when its host is lost.
pub(super) fn obstacle(whole: &Installation, entry: &Entry<'_>) -> Option<String> {
    let (region, volume) =
        entry.volume.filter(|(_, it)| it.active_operation().is_none() && is_wanted(entry))?;
    let lasting = members(whole, entry).err();
    if lasting.is_some() || !is_cut_off(region, volume) {
        return lasting;
    }
    let failed = || failed_recovery(volume).map(|operation| operation.message.clone());
    target(region, volume, &mut Targets::new(region, &[])).err().or_else(failed)
}

fn is_cut_off(region: &State, volume: &Volume) -> bool {
    volume.host.is_some_and(|host| region.instance(host).is_none_or(|instance| !instance.connected))
}

fn is_special(entry: &Entry<'_>) -> bool {
    entry.status.latest.as_ref().is_some_and(|point| point.is_special)
}

fn is_wanted(entry: &Entry<'_>) -> bool {
    entry.awaits_restore() || delay(entry).is_some()
}

/// Returns how long the volume's host must be lost, if a service that writes to it asks for recovery.
fn delay(entry: &Entry<'_>) -> Option<Duration> {
    let (region, volume) = entry.volume?;
    let definitions = writing_services(region, volume)
        .filter_map(|service| region.task_definition(&service.task_definition));
    definitions.filter_map(|it| label::recover_after(&it.definition)).max()
}

/// Returns the volumes that must share a host with `volume`, including it.
fn colocated<'a>(region: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let names =
        berth_state::volume::view::colocated(region, &volume.cluster, BTreeSet::from([volume.name.clone()]));
    names.iter().filter_map(|name| region.volume(&volume.cluster, name)).collect()
}

/// Returns the volumes that are recovered together. A rebuild brings back what it can. An automatic recovery discards
/// recent writes, so it happens only if the services can then start.
fn members<'a>(whole: &'a Installation, entry: &Entry<'a>) -> Result<Vec<Entry<'a>>, String> {
    check(entry)?;
    let Some((region, volume)) = entry.volume else { return Ok(Vec::new()) };
    let beside = colocated(region, volume).into_iter().filter(|other| other.host == volume.host);
    let checked =
        beside.map(|other| Entry::of_volume(whole, region, other)).map(|other| check(&other).map(|()| other));
    if entry.awaits_restore() { Ok(checked.flatten().collect()) } else { checked.collect() }
}

fn check(entry: &Entry<'_>) -> Result<(), String> {
    let Some((region, volume)) = entry.volume.filter(|_| !is_special(entry)) else { return Ok(()) };
    let name = &volume.name;
    match &entry.status.latest {
        None => return Err(format!("Volume {name} has no backup.")),
        Some(_) if entry.has_opted_out() => return Err(format!("Volume {name} has opted out of backups.")),
        Some(point) if point.method == DUMP => {
            return Err(format!("The backup of volume {name} is a dump, which you must load."));
        }
        Some(_) if matches!(volume.source, Source::Driver(_)) => {
            return Err(format!("Volume {name} has its own driver or driver options."));
        }
        Some(_) if entry.awaits_restore() => return Ok(()),
        Some(_) if entry.interval().is_none() => return Err("Backups are disabled.".to_owned()),
        Some(_) => {}
    }
    if delay(entry).is_none() && writing_services(region, volume).next().is_some() {
        return Err(format!("No service that writes to volume {name} asks for its recovery."));
    }
    if let Some(service) = writing_services(region, volume).find(|service| !service.settings.at_most_one) {
        return Err(format!(
            "Service {} writes to volume {name}, and does not set atMostOne.",
            service.key.name
        ));
    }
    let unfenced = berth_state::volume::view::users(region, volume)
        .find(|(task, claim)| claim.is_writable && !task.scheduling.is_fenced);
    unfenced
        .map_or(Ok(()), |(task, _)| Err(format!("Task {} writes to volume {name} without a lease.", task.id)))
}

fn is_due(entry: &Entry<'_>, Uptime { since, observed_at: now }: Uptime) -> bool {
    let Some((region, volume)) = entry.volume else { return false };
    if volume.active_operation().is_some()
        || failed_recovery(volume).is_some_and(|it| now.since(it.updated_at) < RETRY_AFTER)
    {
        return false;
    }
    if entry.awaits_restore() {
        let mut hosts =
            region.instances_in(&volume.cluster).filter(|it| it.status != InstanceStatus::Inactive);
        return hosts.all(|host| now.since(host.connected_at) >= JOIN_WINDOW);
    }
    // Every lease of a lost host began before it was declared lost, or before the controllers were restored and came up.
    let host = volume.host.and_then(|host| region.instance(host));
    let lost_at = host.map_or(since, |it| it.connected_at);
    let absence =
        host.filter(|it| it.status != InstanceStatus::Inactive).map(|it| it.boot.expected_absence());
    now.since(lost_at.max(since)) >= delay(entry).max(absence).unwrap_or_default().max(FENCED_AFTER)
}

fn failed_recovery(volume: &Volume) -> Option<&volume::Operation> {
    volume.operation.as_ref().filter(|it| it.method == Method::Recovery && it.phase == Phase::Failed)
}

/// Chooses the new host. It avoids the one on which the last attempt failed, if there is another.
fn target(region: &State, volume: &Volume, targets: &mut Targets<'_>) -> Result<InstanceId, String> {
    let all = colocated(region, volume);
    let names: Vec<String> = all.iter().map(|it| it.name.clone()).collect();
    let placed = all.iter().filter(|it| !is_cut_off(region, it)).find_map(|it| it.host);
    let avoided = failed_recovery(volume).map(|operation| [operation.to]);
    let other = || Targets::new(region, &avoided?).choose(&volume.cluster, &names, None).ok();
    targets.choose(&volume.cluster, &names, placed.or_else(other)).map_err(|error| error.message)
}

fn command(region: &State, volumes: &[&Volume], action: Action) -> Command {
    let names = volumes.iter().map(|volume| volume.name.clone()).collect();
    region.addressed(Command::Volume(Box::new(volume::Command {
        cluster: volumes[0].cluster.clone(),
        names,
        action,
    })))
}
