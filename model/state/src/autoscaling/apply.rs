//! Applies the commands of Auto Scaling groups. Machine lifecycle steps are applied in [`step`].

use std::sync::Arc;

use berth_types::autoscaling::activity::{Activity, ActivityStatus};
use berth_types::autoscaling::driver::Driver;
use berth_types::autoscaling::limits::{ACTIVITIES, REFRESHES};
use berth_types::autoscaling::machine::{Cause, Machine, Phase, Retirement};
use berth_types::autoscaling::refresh::{Outcome, Refresh, RefreshResult};
use berth_types::autoscaling::{Command, Group, Launch, Retire, SetDesired, Status};
use berth_types::core::arn::uuid;
use berth_types::core::id::{ClusterName, Generation, Ids};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};

pub(crate) mod scaling;
mod step;

/// The resource kind of the event history entries about Auto Scaling groups and machine drivers.
const KIND: &str = "capacity";

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::PutGroup(group) => put(context, group),
        Command::RemoveGroup(name) => remove(context, name),
        Command::SetDesired(set) => set_desired(context, set),
        Command::Launch(launch) => add(context, launch),
        Command::Retire(retire) => mark_retiring(context, retire),
        Command::Protect { group, machines, is_protected } => {
            for id in machines {
                if let Some(machine) = context.state.asg.machines.get_mut(&(group.clone(), id.clone())) {
                    Arc::make_mut(machine).is_protected = *is_protected;
                }
            }
            context.changed(Change::Group(group.clone()));
            APPLIED
        }
        Command::Step { group, machine, step } => step::apply(context, group, machine, step),
        Command::StartRefresh { group, refresh } => start_refresh(context, group, refresh),
        Command::EndRefresh { group, id, outcome, reason } => {
            end_refresh(context, (group, id), *outcome, reason.as_deref())
        }
        Command::Note { group, cluster, candidate } => {
            find(context, group, None)?;
            let status = status(context, group);
            status.cluster.clone_from(cluster);
            status.candidate.clone_from(candidate);
            APPLIED
        }
        Command::Scaling(command) => scaling::apply(context, command),
        Command::PutDriver(driver) => put_driver(context, driver),
        Command::RemoveDriver(name) => {
            context.changed(Change::Group(String::new()));
            context.state.asg.drivers.remove(name).map_or(UNCHANGED, |_| APPLIED)
        }
    }
}

fn put(context: &mut Context<'_>, group: &Group) -> Reply {
    let current = context.state.asg.group(&group.name).map_or(0, |known| known.generation);
    if current != group.generation {
        return Err(Rejection::Stale { seen: group.generation, current });
    }
    let known = context.state.asg.group(&group.name).map(|known| known.desired);
    let status = status(context, &group.name);
    *status = Status { cluster: status.cluster.take(), cause: status.cause.clone(), ..Status::default() };
    if known != Some(group.desired) {
        status.cause = format!("A request set the desired capacity to {}.", group.desired);
    }
    store(context, group.clone());
    APPLIED
}

fn remove(context: &mut Context<'_>, name: &str) -> Reply {
    let tables = &mut context.state.asg;
    if tables.machines_of(name).next().is_some() {
        // Reject as stale: the group has launched a machine since the group's removal was planned.
        return Err(Rejection::Stale {
            seen: 0,
            current: tables.group(name).map_or(0, |group| group.generation),
        });
    }
    if tables.groups.remove(name).is_none() {
        return UNCHANGED;
    }
    tables.statuses.remove(name);
    tables.activities.remove(name);
    tables.refreshes.remove(name);
    tables.scaling.remove_group(name);
    context.changed(Change::Group(name.to_owned()));
    APPLIED
}

fn set_desired(context: &mut Context<'_>, set: &SetDesired) -> Reply {
    let mut group = find(context, &set.group, Some(set.generation))?;
    let (min, max) = set.bounds.unwrap_or((group.min, group.max));
    if min > max {
        return Err(Rejection::Malformed(format!("the minimum size {min} is above the maximum size {max}")));
    }
    let sizes = (min, max, set.desired.clamp(min, max));
    if sizes == (group.min, group.max, group.desired) {
        return UNCHANGED;
    }
    (group.min, group.max, group.desired) = sizes;
    status(context, &set.group).cause.clone_from(&set.cause);
    store(context, group);
    APPLIED
}

fn add(context: &mut Context<'_>, launch: &Launch) -> Reply {
    let group = find(context, &launch.group, Some(launch.generation))?;
    for machine in &launch.machines {
        begin_activity(context, machine, true, &launch.cause);
        put_machine(context, machine.clone());
    }
    let machines = match launch.machines.as_slice() {
        [machine] => format!("machine {}", machine.id),
        machines => format!("{} machines", machines.len()),
    };
    record_event(context, &group.name, &format!("launches {machines}. {}", launch.cause));
    store(context, Group { desired: launch.desired.min(group.max).max(group.min), ..group });
    APPLIED
}

fn mark_retiring(context: &mut Context<'_>, retire: &Retire) -> Reply {
    let group = find(context, &retire.group, Some(retire.generation))?;
    for id in &retire.machines {
        let known = context.state.asg.machines.get(&(group.name.clone(), id.clone()));
        let Some(machine) = known.filter(|machine| machine.is_active()) else { continue };
        let retirement = Retirement { cause: retire.cause, reason: retire.reason.clone(), at: context.now };
        let machine = Machine { retirement: Some(retirement), ..Machine::clone(machine) };
        end_activity(context, &machine, ActivityStatus::Cancelled, None);
        begin_activity(context, &machine, false, &retire.reason);
        record_event(context, &group.name, &format!("removes machine {id}. {}", retire.reason));
        put_machine(context, machine);
    }
    let status = status(context, &group.name);
    status.candidate = None;
    if retire.desired >= group.desired {
        status.cause = format!("It replaces a machine. {}", retire.reason);
    }
    store(context, Group { desired: retire.desired.min(group.max).max(group.min), ..group });
    APPLIED
}

fn start_refresh(context: &mut Context<'_>, name: &str, refresh: &Refresh) -> Reply {
    let group = find(context, name, None)?;
    if context.state.asg.active_refresh(name).is_some() {
        // Reject as stale, so that the request is validated again and fails with the proper API error.
        return Err(Rejection::Stale { seen: 0, current: group.generation });
    }
    let mut refresh = refresh.clone();
    refresh.machines.sort_unstable();
    record_event(context, name, &format!("starts instance refresh {}.", refresh.id));
    let all = context.state.asg.refreshes.get_or_insert(name, Default::default());
    all.push_back(refresh);
    if all.len() > REFRESHES {
        all.pop_front();
    }
    let status = status(context, name);
    (status.failures, status.launch_backoff) = (0, None);
    store(context, group);
    APPLIED
}

fn end_refresh(
    context: &mut Context<'_>,
    (name, id): (&str, &str),
    outcome: Outcome,
    reason: Option<&str>,
) -> Reply {
    let Some(refresh) = context.state.asg.active_refresh(name).filter(|active| active.id == id).cloned()
    else {
        return UNCHANGED;
    };
    let group = find(context, name, None)?;
    let left = context.state.asg.machines_of(name).filter(|machine| refresh.covers(machine));
    let left: Vec<Arc<Machine>> = left.filter(|machine| machine.phase <= Phase::Joined).cloned().collect();
    for machine in left.iter().filter(|machine| machine.cause() == Some(Cause::Refresh)) {
        end_activity(context, machine, ActivityStatus::Cancelled, Some("The instance refresh has ended."));
        put_machine(context, Machine { retirement: None, ..Machine::clone(machine) });
    }
    status(context, name).cause = "An instance refresh has ended.".to_owned();
    let remaining = u32::try_from(left.len()).unwrap_or(u32::MAX);
    let ended = RefreshResult { outcome, reason: reason.map(str::to_owned), remaining, at: context.now };
    if let Some(last) = context.state.asg.refreshes.get_mut(name).and_then(|all| all.back_mut()) {
        last.ended = Some(ended);
    }
    let verb = match outcome {
        Outcome::Successful => "has completed",
        Outcome::Failed => "has failed",
        Outcome::Cancelled => "has cancelled",
    };
    record_event(
        context,
        name,
        format!("{verb} instance refresh {id}. {}", reason.unwrap_or_default()).trim_end(),
    );
    store(context, group);
    APPLIED
}

fn put_driver(context: &mut Context<'_>, driver: &Driver) -> Reply {
    let known = context.state.asg.drivers.insert(driver.name.clone(), Arc::new(driver.clone()));
    let known = known.unwrap_or_default();
    if *known == *driver {
        return UNCHANGED;
    }
    let problem = driver.problem.iter().filter(|_| driver.problem != known.problem).cloned();
    let orphans = driver.orphans.keys().filter(|token| !known.orphans.contains_key(*token));
    let orphans = orphans.map(|token| format!("machine {token} is an orphan: no group knows it"));
    for text in problem.chain(orphans) {
        let message = format!("machine driver {}: {text}", driver.name);
        context.record_event(&ClusterName::new("default"), None, KIND, driver.name.clone(), message);
    }
    context.changed(Change::Group(String::new()));
    APPLIED
}

/// Returns a copy of a group. If `seen` is given, rejects the command as stale unless the group has that generation.
fn find(context: &Context<'_>, name: &str, seen: Option<Generation>) -> Result<Group, Rejection> {
    let group = context.state.asg.group(name).ok_or_else(|| gone("Auto Scaling group", name))?;
    match seen {
        Some(seen) if seen != group.generation => Err(Rejection::Stale { seen, current: group.generation }),
        Some(_) | None => Ok(Group::clone(group)),
    }
}

/// Increments a group's generation and stores the group.
fn store(context: &mut Context<'_>, mut group: Group) {
    group.generation += 1;
    context.changed(Change::Group(group.name.clone()));
    context.state.asg.groups.insert(group.name.clone(), Arc::new(group));
}

fn status<'a>(context: &'a mut Context<'_>, group: &str) -> &'a mut Status {
    context.changed(Change::Group(group.to_owned()));
    Arc::make_mut(context.state.asg.statuses.get_or_insert(group, Arc::default()))
}

fn put_machine(context: &mut Context<'_>, machine: Machine) {
    context.changed(Change::Group(machine.group.clone()));
    context.state.asg.machines.insert((machine.group.clone(), machine.id.clone()), Arc::new(machine));
}

/// Adds an event to the history of the group's cluster.
fn record_event(context: &mut Context<'_>, group: &str, text: &str) {
    let cluster = context.state.asg.status(group).and_then(|status| status.cluster.clone());
    let cluster = cluster.unwrap_or_else(|| ClusterName::new("default"));
    context.record_event(&cluster, None, KIND, group.to_owned(), format!("group {group} {text}"));
}

fn begin_activity(context: &mut Context<'_>, machine: &Machine, is_launch: bool, cause: &str) {
    // The activity id is derived from the machine and the log entry, so it is the same on every controller.
    let number = u128::from_str_radix(machine.id.trim_start_matches("i-"), 16).unwrap_or_default();
    let activity = Activity {
        id: uuid(Ids::from_seed(number ^ (u128::from(context.revision) << 68)).number()),
        machine: machine.id.clone(),
        zone: machine.spec.zone.clone(),
        is_launch,
        cause: cause.to_owned(),
        status: ActivityStatus::InProgress,
        message: None,
        started_at: context.now,
        ended_at: None,
    };
    let all = context.state.asg.activities.get_or_insert(&machine.group, Default::default());
    all.push_back(activity);
    while all.len() > ACTIVITIES {
        let Some(oldest) = all.iter().position(|activity| activity.ended_at.is_some()) else { break };
        all.remove(oldest);
    }
}

/// Returns the newest scaling activity of a machine.
fn last_activity<'a>(context: &'a mut Context<'_>, machine: &Machine) -> Option<&'a mut Activity> {
    let all = context.state.asg.activities.get_mut(&machine.group)?;
    let from_end = all.iter().rev().position(|activity| activity.machine == machine.id)?;
    all.get_mut(all.len() - 1 - from_end)
}

/// Ends the machine's scaling activity that is in progress, if there is one.
fn end_activity(context: &mut Context<'_>, machine: &Machine, status: ActivityStatus, message: Option<&str>) {
    let now = context.now;
    if let Some(activity) = last_activity(context, machine).filter(|activity| activity.ended_at.is_none()) {
        (activity.status, activity.ended_at) = (status, Some(now));
        activity.message = message.map(str::to_owned);
    }
}
