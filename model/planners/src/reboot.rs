//! Grants the one slot for a reboot, and takes each host that reboots or shuts down through its phases.
//!
//! Every phase has a timeout. A reboot that fails gives the host its tasks back, and ends the round. A host that shuts
//! down by itself cannot be held up, so its timeouts are short, and it goes on after them.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::ingress::view::drain_time;
use berth_state::reboot::view::{advance, hosts};
use berth_state::state::{Installation, State};
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::{Cause, Phase, RETURN_TIMEOUT, Reboot};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::task::StopCode;
use berth_types::reboot::window;

use crate::Plan;
use crate::ecs::disruption::{self, Permit, Subject, Surroundings};

pub mod progress;

use progress::Progress;

/// Longer than the default deregistration delay and the longest stop timeout together.
const PHASE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long tasks get to move if the host cannot wait.
const HURRIED_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a host whose tasks have stopped waits for a lock. Its services with volumes are down meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_mins(4);
/// How long a round may stand still before it fails, so that no reboot comes when nobody expects it any more. It is
/// shorter than the wait of `berth reboot`.
const QUEUE_TIMEOUT: Duration = Duration::from_mins(50);
/// From getting the slot to being back.
const LONGEST_TURN: Duration = PHASE_TIMEOUT.saturating_mul(3).saturating_add(RETURN_TIMEOUT);

/// Plans the reboots of all regions. `proxies` names the hosts whose proxies are ready.
pub fn plan(around: &Surroundings<'_>, proxies: &BTreeSet<String>, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let failed_at =
        hosts(around.installation).filter_map(|(_, host)| Some(host.boot.failure.as_ref()?.0)).max();
    for (view, host) in hosts(around.installation) {
        let progress = Progress { view, host, around, has_proxy: proxies.contains(host.host_name()), now };
        let command = match &host.boot.reboot {
            Some(reboot) if reboot.phase == Phase::Queued && Some(reboot.since) < failed_at => {
                Some(advance(host, None, None))
            }
            _ => step(&progress).unwrap_or_else(|reason| Some(fail(host, reason))),
        };
        plan.commands.extend(command.map(|command| view.addressed(command)));
    }
    if plan.commands.is_empty() {
        plan.commands.extend(expire(around, now).or_else(|| grant(around, proxies, failed_at, now)));
    }
    plan
}

/// Returns whether there can be anything to plan.
pub fn has_work(installation: &Installation) -> bool {
    hosts(installation).any(|(_, ContainerInstance { boot, status, .. })| {
        let is_due = boot.required_since.is_some() && installation.reboot_window.is_some();
        boot.reboot.is_some()
            || (*status != InstanceStatus::Inactive && (boot.report.is_shutting_down || is_due))
    })
}

/// Fails the first host of a round that has stood still for too long, which ends the round.
fn expire(around: &Surroundings<'_>, now: Timestamp) -> Option<Command> {
    let all = || hosts(around.installation);
    let reboots =
        || all().filter_map(|(_, host)| host.boot.reboot.as_ref()).filter(|it| it.cause != Cause::Shutdown);
    if reboots().any(|it| it.phase != Phase::Queued) {
        return None;
    }
    let mut moved_at = reboots().map(|it| it.since).max()?;
    // A boot extends only a round that has not expired yet, which the controllers may have been unable to record.
    for booted_at in all().map(|(_, host)| host.boot.booted_at).collect::<BTreeSet<_>>() {
        if booted_at.since(moved_at) < QUEUE_TIMEOUT + LONGEST_TURN {
            moved_at = moved_at.max(booted_at);
        }
    }
    if now.since(moved_at) < QUEUE_TIMEOUT {
        return None;
    }
    let queued = all().filter(|(_, host)| host.boot.phase() == Some(Phase::Queued));
    let (view, host) = queued.min_by_key(|(_, host)| host.host_name())?;
    let obstacle = disruption::permit(view, Subject::Host(host, around), now).err();
    let obstacle = obstacle.map(|it| format!(", because {it}")).unwrap_or_default();
    let reason = format!("it could not begin within {} minutes{obstacle}", QUEUE_TIMEOUT.as_secs() / 60);
    Some(view.addressed(fail(host, reason)))
}

fn grant(
    around: &Surroundings<'_>,
    proxies: &BTreeSet<String>,
    failed_at: Option<Timestamp>,
    now: Timestamp,
) -> Option<Command> {
    let installation = around.installation;
    let window = installation.reboot_window.as_ref().filter(|_| !installation.is_drill());
    let opened_at = window
        .and_then(|it| window::start(it, now))
        .filter(|start| *start <= now && failed_at < Some(*start));
    // A system that asks again after its reboot waits for the next window.
    let is_due = |ContainerInstance { boot, .. }: &ContainerInstance| match boot.phase() {
        Some(phase) => phase == Phase::Queued,
        None => boot.required_since.is_some() && boot.report.can_reboot && opened_at > Some(boot.booted_at),
    };
    let mut due: Vec<_> = hosts(installation).filter(|(_, host)| is_due(host)).collect();
    due.sort_by_key(|(_, host)| host.host_name());
    let is_permitted = |(view, host): &(&State, &ContainerInstance)| {
        disruption::permit(view, Subject::Host(host, around), now).is_ok()
    };
    let (view, host) = due.into_iter().find(is_permitted)?;
    let running = view.tasks_on(host.id).filter(|task| task.is_running()).filter_map(|task| task.service());
    let mut services: BTreeSet<_> = running.collect();
    services
        .retain(|key| view.service(key).is_some_and(|service| disruption::is_complete(view, service, now)));
    let cause = host.boot.reboot.as_ref().map_or(Cause::Planned, |queued| queued.cause);
    let had_proxy = proxies.contains(host.host_name());
    let reboot =
        Reboot { phase: Phase::Withdrawing, had_proxy, services, ..Reboot::queued(&host.boot, cause, now) };
    Some(view.addressed(advance(host, Some(reboot), None)))
}

/// Returns the next command for one host, or why its reboot has failed.
fn step(progress: &Progress<'_>) -> Result<Option<Command>, String> {
    let Progress { view, host, now, .. } = *progress;
    let (boot, end) = (&host.boot, || Ok(Some(advance(host, None, None))));
    if host.status == InstanceStatus::Inactive {
        return if boot.reboot.is_some() { end() } else { Ok(None) };
    }
    let is_this_boot = boot.reboot.as_ref().is_some_and(|reboot| reboot.boot_id == boot.report.boot_id);
    let is_shutdown = boot.reboot.as_ref().is_some_and(|reboot| reboot.cause == Cause::Shutdown);
    if boot.report.is_shutting_down && !(is_this_boot && (is_shutdown || boot.has_reached(Phase::Rebooting)))
    {
        let reboot = Reboot { phase: Phase::Draining, ..Reboot::queued(boot, Cause::Shutdown, now) };
        return Ok(Some(advance(host, Some(reboot), None)));
    }
    let Some(reboot) = &boot.reboot else { return Ok(None) };
    if is_shutdown && !boot.report.is_shutting_down {
        return if progress.has_settled() { end() } else { Ok(None) };
    }
    if !is_this_boot && reboot.phase < Phase::Rebooting {
        return end();
    }
    if reboot.phase == Phase::Queued || (is_shutdown && reboot.phase == Phase::Rebooting) {
        return Ok(None);
    }
    if reboot.phase == Phase::Rebooting && is_this_boot && !boot.report.error.is_empty() {
        return Err(boot.report.error.clone());
    }
    let is_hurried = reboot.cause != Cause::Planned && reboot.phase < Phase::Rebooting;
    let timeout = match reboot.phase {
        Phase::Draining | Phase::Stopping if is_hurried => HURRIED_TIMEOUT,
        Phase::Withdrawing if is_hurried => HURRIED_TIMEOUT + drain_time(view),
        Phase::Rebooting if progress.lock(reboot).is_some() => LOCK_TIMEOUT,
        Phase::Rebooting => RETURN_TIMEOUT,
        Phase::Queued | Phase::Withdrawing | Phase::Draining | Phase::Stopping | Phase::Starting => {
            PHASE_TIMEOUT + drain_time(view)
        }
    };
    let permit = match progress.check(reboot) {
        Ok(permit) => permit,
        Err(_) if now.since(reboot.since) < timeout => return Ok(None),
        Err(_) if is_hurried => Permit::default(),
        Err(reason) => return Err(format!("after {} minutes, {reason}", timeout.as_secs() / 60)),
    };
    let enter = |phase| advance(host, Some(Reboot { phase, since: now, ..reboot.clone() }), None);
    Ok(Some(match reboot.phase {
        Phase::Queued | Phase::Withdrawing => enter(Phase::Draining),
        Phase::Draining => permit.guard(with_stops(view, host, enter(Phase::Stopping))),
        Phase::Stopping => enter(Phase::Rebooting),
        Phase::Rebooting => enter(Phase::Starting),
        Phase::Starting => return end(),
    }))
}

/// Returns the stop reason for the tasks that are still on a host when its reboot cannot wait any longer.
pub fn stop_reason(host: &ContainerInstance) -> String {
    let verb = if host.boot.report.is_shutting_down { "shutting down" } else { "being rebooted" };
    format!("Host {} is {verb}.", host.host_name())
}

/// Adds the stops of a host's standalone tasks to a command. The new phase tells the services to stop theirs.
fn with_stops(view: &State, host: &ContainerInstance, command: Command) -> Command {
    let mut plan = Plan { commands: vec![command], ..Plan::default() };
    plan.stop_standalone(
        view.tasks_on(host.id).map(AsRef::as_ref),
        StopCode::TerminationNotice,
        &stop_reason(host),
    );
    Command::Together(plan.commands)
}

/// A host that has not come back counts as shut down from now on. Its failure then ends when it returns.
fn fail(host: &ContainerInstance, reason: String) -> Command {
    let is_away =
        host.boot.has_reached(Phase::Rebooting) && (!host.has_agent() || host.boot.report.is_shutting_down);
    let away = host
        .boot
        .reboot
        .clone()
        .filter(|_| is_away)
        .map(|reboot| Reboot { cause: Cause::Shutdown, ..reboot });
    advance(host, away, Some(reason))
}
