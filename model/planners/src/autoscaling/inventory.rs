//! Compares the machines that a driver lists with the machines recorded in the replicated state.
//!
//! A driver's report is ignored if a connected agent contradicts it, or if it omits most machines: a fault in the
//! provider's API must not be mistaken for the loss of all those machines.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::autoscaling::view::{is_connected, is_managed, pinned_by};
use berth_state::command::Command;
use berth_state::state::{Installation, State};
use berth_types::autoscaling::limits::ORPHANS;
use berth_types::autoscaling::machine::{Cause, Machine, Phase};
use berth_types::autoscaling::{self, Driver, Retire, Step};
use berth_types::core::time::Timestamp;

/// How long an orphaned machine is reported before it is deleted. This is longer than any `create` call can take.
pub const ORPHAN_AGE: Duration = Duration::from_secs(25 * 60);
/// How long a new machine may be missing from a driver's list, which is eventually consistent in some clouds.
const LIST_DELAY: Duration = Duration::from_secs(30);

/// The state of a machine according to its driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedState {
    /// The machine is starting or running.
    Alive,
    /// The machine will be interrupted at this time.
    Interrupting(Timestamp),
    /// The machine is stopping or stopped.
    Stopped,
    /// The machine does not exist.
    Gone,
}

/// The result of comparing a driver's machine list with the state.
#[derive(Debug, Default)]
pub struct Findings<'a> {
    /// Why the driver's machine list was ignored as implausible. If set, there are no other findings.
    pub problem: Option<String>,
    /// The new value of `Driver::orphans`: the listed machines that belong to no group.
    pub orphans: BTreeMap<String, Timestamp>,
    /// The tokens of the orphaned machines that are old enough to delete.
    pub expired: Vec<String>,
    /// The machines that the driver did not list as alive, with their regions. Confirm each with the driver's `get`
    /// before calling [`observed`].
    pub unconfirmed: Vec<(&'a State, &'a Machine)>,
}

/// Returns the machines of a driver in all regions.
pub fn machines<'a>(
    whole: &'a Installation,
    driver: &'a str,
) -> impl Iterator<Item = (&'a State, &'a Machine)> {
    let of_region = |region: &'a State| region.asg().machines().map(move |machine| (region, &**machine));
    whole.every_region().flat_map(of_region).filter(move |(_, machine)| machine.spec.driver == driver)
}

/// Compares a driver's machine list, keyed by machine token, with the replicated state. The state must have been read
/// after the list. `listed_at` is when the `list` call began.
pub fn compare<'a>(
    whole: &'a Installation,
    driver: &'a Driver,
    listed: &BTreeMap<String, ReportedState>,
    listed_at: Timestamp,
) -> Findings<'a> {
    let is_expected = |machine: &Machine| match machine.phase {
        Phase::Running | Phase::Joined | Phase::Draining => {
            machine.driver_id.is_some() && listed_at.since(machine.created_at) >= LIST_DELAY
        }
        Phase::Planned | Phase::Creating | Phase::Deleting => false,
    };
    let expected: Vec<_> = machines(whole, &driver.name).filter(|(_, it)| is_expected(it)).collect();
    let missing = expected.iter().filter(|(_, machine)| !listed.contains_key(&machine.id)).count();
    if missing * 2 > expected.len() {
        let problem =
            format!("its list lacks {missing} of {} known machines, and is ignored", expected.len());
        return Findings { problem: Some(problem), orphans: driver.orphans.clone(), ..Findings::default() };
    }
    // Two drivers may share a hypervisor, so a machine that belongs to another driver is not an orphan.
    let is_known = |token: &str| whole.every_region().any(|region| region.asg().machine(token).is_some());
    let orphans =
        listed.iter().filter(|(token, seen)| **seen != ReportedState::Gone && !is_known(token)).take(ORPHANS);
    let since = |token: &String| driver.orphans.get(token).copied().unwrap_or(listed_at);
    let orphans: BTreeMap<String, Timestamp> =
        orphans.map(|(token, _)| (token.clone(), since(token))).collect();
    // Never delete orphans after a restore from backup: they may be machines that are newer than the backup and hold
    // data.
    let is_expired = |since: Timestamp| !whole.was_restored() && listed_at.since(since) >= ORPHAN_AGE;
    let expired =
        orphans.iter().filter(|(_, since)| is_expired(**since)).map(|(token, _)| token.clone()).collect();
    let is_doubtful = |machine: &Machine| match listed.get(&machine.id) {
        Some(seen) => *seen != ReportedState::Alive && machine.phase >= Phase::Running,
        None => is_expected(machine),
    };
    let unconfirmed =
        machines(whole, &driver.name).filter(|(_, it)| it.is_active() && is_doubtful(it)).collect();
    Findings { problem: None, orphans, expired, unconfirmed }
}

/// Returns the command, if any, to propose once the driver has confirmed a machine's state. `view` is the state of the
/// machine's region.
pub fn observed(
    view: &State,
    machine: &Machine,
    reported_state: ReportedState,
    now: Timestamp,
) -> Option<Command> {
    let group = view.asg().group(&machine.group).filter(|_| machine.is_active())?;
    let step = |step| {
        Command::from(autoscaling::Command::Step {
            group: group.name.clone(),
            machine: machine.id.clone(),
            step,
        })
    };
    let retire = |cause, reason: &str, is_replaced: bool| {
        Command::from(autoscaling::Command::Retire(Retire {
            group: group.name.clone(),
            generation: group.generation,
            machines: vec![machine.id.clone()],
            desired: group.desired.saturating_sub(u32::from(!is_replaced)),
            cause,
            reason: reason.to_owned(),
        }))
    };
    let (cause, state) = match reported_state {
        ReportedState::Alive => return None,
        ReportedState::Interrupting(deadline) => {
            let retire = retire(Cause::Notice, "Its driver has announced an interruption.", true);
            let deadline = deadline.min(now.plus(group.tuning.drain));
            let both = Command::Together(vec![retire, step(Step::Drain { deadline })]);
            return pinned_by(view, machine, now).is_none().then_some(both);
        }
        ReportedState::Stopped => (Cause::Unhealthy, "stopped"),
        ReportedState::Gone => (Cause::Gone, "gone"),
    };
    if machine.is_starting() {
        return Some(step(Step::LaunchFailed(format!(
            "Machine {} was {state} before it joined.",
            machine.id
        ))));
    }
    let is_suspended =
        ["HealthCheck", "ReplaceUnhealthy", "Terminate"].iter().any(|it| group.is_suspended(it));
    (!is_suspended && !is_connected(view, machine))
        .then(|| retire(cause, &format!("Its driver reports it {state}."), !is_managed(view, group)))
}
