//! Validates the requests for reboots, and describes their progress.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::ecs::disruption::{self, Subject, Surroundings};
use berth_planners::reboot::progress::Progress;
use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::service_group;
use berth_state::reboot::view::{advance, hosts};
use berth_state::state::{Installation, State};
use berth_types::core::error::ApiError;
use berth_types::core::schedule::Schedule;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::boot::{Cause, Phase, Reboot};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::reboot::window;

use crate::{Accepted, Admission};

/// A host that has needed a reboot for this long has missed a weekly window.
const OVERDUE_AFTER: Duration = Duration::from_secs(8 * 24 * 3_600);
const LONGEST_WINDOW_MINUTES: u32 = 24 * 60;
const CANNOT_REBOOT: &str = "its agent is older than 0.5.0, or runs without --reboot-command";

/// Validates RebootHosts, and returns one command for each region.
pub fn request(
    request: &pb::RebootHostsRequest,
    view: &Installation,
    now: Timestamp,
) -> Result<Vec<Command>, ApiError> {
    if request.all != request.hosts.is_empty() {
        return Err(ApiError::invalid("Name the hosts to reboot, or ask for all of them."));
    }
    let named: BTreeSet<&str> = request.hosts.iter().map(String::as_str).collect();
    let (mut missing, mut chosen) = (named.clone(), BTreeSet::new());
    for (_, host) in hosts(view).filter(|(_, host)| host.has_agent() || host.boot.is_rebooting_as_planned()) {
        let names = [host.host_name(), &host.id.to_string()];
        names.iter().for_each(|name| _ = missing.remove(*name));
        let is_named = request.all || names.iter().any(|name| named.contains(*name));
        if is_named && (!request.if_required || host.boot.required_since.is_some()) {
            if !host.boot.report.can_reboot {
                return Err(ApiError::client(format!(
                    "Host {} cannot be rebooted: {CANNOT_REBOOT}.",
                    names[0]
                )));
            }
            chosen.insert(host.id);
        }
    }
    if let Some(name) = missing.first() {
        return Err(ApiError::client(format!("No connected host is named {name:.100}.")));
    }
    let cause = if request.force { Cause::Forced } else { Cause::Planned };
    Ok(by_region(view, &|host| {
        let reboot = match &host.boot.reboot {
            _ if !chosen.contains(&host.id) => return None,
            None => Reboot::queued(&host.boot, cause, now),
            Some(known) if request.force && known.cause == Cause::Planned => {
                Reboot { cause, ..known.clone() }
            }
            Some(_) => return None,
        };
        Some(advance(host, Some(reboot), None))
    }))
}

/// Validates CancelReboots, and returns one command for each region.
pub fn cancel(view: &Installation) -> Vec<Command> {
    by_region(view, &|host| {
        let kept =
            host.boot.reboot.clone().filter(|it| it.cause == Cause::Shutdown || it.phase == Phase::Rebooting);
        (kept != host.boot.reboot || host.boot.failure.is_some()).then(|| advance(host, kept, None))
    })
}

pub fn update_window(
    request: &pb::UpdateRebootWindowRequest,
    _: &Installation,
    admission: &mut Admission,
) -> Accepted<()> {
    if let Some(given) = &request.window {
        if !(1..=LONGEST_WINDOW_MINUTES).contains(&given.minutes) || given.schedule.len() > 256 {
            return Err(ApiError::invalid(
                "A window lasts from 1 minute to 24 hours, and its schedule has at most 256 characters.",
            ));
        }
        Schedule::parse(&given.schedule, &given.timezone)
            .map_err(|error| ApiError::invalid(format!("{error}.")))?;
        window::start(given, admission.now)
            .ok_or_else(|| ApiError::invalid("The window never opens again."))?;
    }
    Ok(((), Command::SetRebootWindow(request.window.clone().map(Wire::new))))
}

/// Serves DescribeReboots. `also` has the ids of hosts to list whatever their status.
pub fn describe(around: &Surroundings<'_>, also: &[String], now: Timestamp) -> pb::RebootStatus {
    let (view, also) = (around.installation, BTreeSet::from_iter(also));
    let registered = hosts(view).filter(|(_, host)| host.status != InstanceStatus::Inactive);
    let mut hosts: Vec<_> =
        registered.map(|(region, host)| describe_host(region, host, around, now)).collect();
    hosts.retain(|host| host.status != "NONE" || also.contains(&host.container_instance_id));
    hosts.sort_by(|one, other| one.name.cmp(&other.name));
    let window = view.reboot_window.as_deref();
    pb::RebootStatus {
        window: window.cloned(),
        window_opens_at: window.and_then(|it| window::start(it, now)).map(Timestamp::to_message),
        hosts,
        upgrade_blocked_by: disruption::permit(view, Subject::Servers(around), now).err().unwrap_or_default(),
        group_warnings: view.every_region().flat_map(service_group::shared_hosts).collect(),
    }
}

fn describe_host(
    view: &State,
    host: &ContainerInstance,
    around: &Surroundings<'_>,
    now: Timestamp,
) -> pb::HostReboot {
    let boot = &host.boot;
    // Only the leader knows the proxies. If one is missing, the failure will say so.
    let progress = Progress { view, host, around, has_proxy: true, now };
    let (status, since, reason) = match (&boot.failure, &boot.reboot, boot.required_since) {
        (Some((at, reason)), ..) => ("FAILED", Some(*at), Some(reason.clone())),
        (_, Some(reboot), _) if reboot.cause == Cause::Shutdown => {
            ("SHUT_DOWN", Some(reboot.withdrawn_at), None)
        }
        (_, Some(reboot), _) => (reboot.phase.as_str(), Some(reboot.since), progress.check(reboot).err()),
        (.., Some(since)) => {
            let reason = match &around.installation.reboot_window {
                _ if !boot.report.can_reboot => Some(CANNOT_REBOOT.to_owned()),
                None => Some("no window is set; see `berth reboot --help`".to_owned()),
                Some(_) => disruption::permit(view, Subject::Host(host, around), now).err(),
            };
            (if now.since(since) < OVERDUE_AFTER { "REQUIRED" } else { "OVERDUE" }, Some(since), reason)
        }
        (None, None, None) => ("NONE", None, None),
    };
    pb::HostReboot {
        name: host.host_name().to_owned(),
        container_instance_id: host.id.to_string(),
        status: status.to_owned(),
        reason: reason.unwrap_or_default(),
        since: since.map(Timestamp::to_message),
        boot_id: boot.report.boot_id.clone(),
    }
}

fn by_region(view: &Installation, change: &dyn Fn(&ContainerInstance) -> Option<Command>) -> Vec<Command> {
    let of_region = |region: &State| {
        let commands: Vec<Command> = region.instances().filter_map(|host| change(host)).collect();
        (!commands.is_empty()).then(|| region.addressed(Command::Together(commands)))
    };
    view.every_region().filter_map(of_region).collect()
}
