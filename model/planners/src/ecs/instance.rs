//! Declares instances lost when no controller has received their heartbeat for too long.
//!
//! Silence does not prove a failure, because the controllers may be the ones that are cut off.
//!
//! * A silent instance gets no new tasks ([`plan_silence`]).
//! * It is lost once it has been silent for `instance_lost_after`. Instances that fall silent together are lost together,
//!   so that one decision finds room for all their tasks.
//! * While most of the fleet is silent, none is declared lost ([`suggests_partition`]).
//! * A single instance that its peers cannot reach either is lost sooner, if that is harmless ([`plan_unreachable`]).

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::Phase;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::SILENCE_LEVEL;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::Source;

use crate::{Plan, Policy};

/// From this share of silent instances, the fault is more likely on the controllers' side. Source: Kubernetes' node
/// lifecycle controller, `--unhealthy-zone-threshold` 0.55.
const PARTITION_PERCENT: usize = 55;

/// Fewer silent instances than this are taken for failed, whatever their share. Source: the same controller.
const PARTITION_INSTANCES: usize = 3;

/// Instances whose last heartbeats are this close have fallen silent together. It covers two liveness reports.
const TOGETHER: Duration = Duration::from_secs(2);

/// The most instances that one plan declares lost. The next plan continues.
const LOST_PER_PLAN: usize = 2_000;

/// The time after an agent's shutdown during which its stale heartbeats may still be reported.
const STALE_HEARTBEAT_WINDOW: Duration = Duration::from_secs(6);

/// Decides which instances to declare lost. `silent` lists the instances that are marked as connected but have no live
/// agent session, with the time since each was last heard from.
pub fn plan(view: &State, silent: &BTreeMap<InstanceId, Duration>, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    let Some(&longest) = silent.values().max() else { return plan };
    let timeout = policy.instance_lost_after;
    if suggests_partition(view, |id| silent.contains_key(&id)) {
        plan.notes.push("most instances missed their heartbeats: none is declared lost".into());
        plan.wake_at(now.plus(timeout));
        return plan;
    }
    let together = silent.values().filter(|silence| **silence + TOGETHER >= longest);
    let shortest = together.min().copied().unwrap_or(longest);
    if shortest < timeout {
        plan.wake_at(now.plus(timeout - shortest));
        return plan;
    }
    for (&id, silence) in silent.iter().filter(|(_, silence)| **silence >= timeout).take(LOST_PER_PLAN) {
        plan.commands.push(Command::SetInstanceConnected { id, connected: false });
        plan.notes.push(format!("instance {id} sent no heartbeat for {silence:?}"));
    }
    plan
}

/// Returns whether so many connected instances are silent that none of them is declared lost. One whole zone is never too
/// many, as long as all other instances are heard.
pub fn suggests_partition(view: &State, is_silent: impl Fn(InstanceId) -> bool) -> bool {
    let connected = view.instances().filter(|instance| instance.connected);
    let (mut silent, heard): (Vec<_>, Vec<_>) = connected.partition(|instance| is_silent(instance.id));
    if heard.is_empty() {
        return !silent.is_empty();
    }
    // The silence of a host that was told to reboot has a known cause.
    silent.retain(|instance| !instance.boot.has_reached(Phase::Rebooting));
    let Some(zone) = silent.first().map(|instance| instance.zone()) else { return false };
    let is_one_zone = silent.iter().all(|instance| instance.zone() == zone)
        && heard.iter().all(|instance| instance.zone() != zone);
    let is_most = 100 * silent.len() >= PARTITION_PERCENT * (silent.len() + heard.len());
    is_most && silent.len() >= PARTITION_INSTANCES && !is_one_zone
}

/// Returns the command that records which instances are silent, if that has changed. While all are silent, it records
/// none, because tasks would have nowhere else to go.
pub fn plan_silence(
    view: &State,
    silent: &BTreeMap<InstanceId, Duration>,
    policy: &Policy,
) -> Option<Command> {
    let connected = || view.instances().filter(|instance| instance.connected);
    if policy.level < SILENCE_LEVEL || connected().all(|instance| silent.contains_key(&instance.id)) {
        return None;
    }
    let changed =
        connected().filter(|instance| instance.health.is_silent != silent.contains_key(&instance.id));
    let changes = Vec::from_iter(changed.map(|instance| (instance.id, !instance.health.is_silent)));
    (!changes.is_empty()).then_some(Command::SetSilent(changes))
}

/// Declares an instance lost before the timeout, because neither the controllers nor its peers can reach it.
///
/// The host may still come back. So this is done only if a mistake costs no more than a few surplus tasks. A lost host
/// that is draining may be deleted, and an operation on one of its volumes fails.
pub fn plan_unreachable(view: &State, id: InstanceId, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    let Some(instance) = view.instance(id) else { return plan };
    let was_just_lost = |other: &ContainerInstance| {
        !other.connected && now.since(other.connected_at) < policy.instance_lost_after
    };
    // An operator who has raised the timeout wants to ride out such gaps.
    let waits = policy.instance_lost_after > Policy::default().instance_lost_after
        || instance.status != InstanceStatus::Active
        || view.instances().any(|other| was_just_lost(other))
        || view.volumes().any(|volume| volume.host == Some(id))
        || view.tasks_on(id).any(|task| !task.is_stopped() && needs_timeout(view, task));
    if !waits {
        plan.commands.push(Command::SetInstanceConnected { id, connected: false });
        plan.notes.push(format!("instance {id} is unreachable for the controllers and for its peers"));
    }
    plan
}

/// Returns whether harm could follow if the task were wrongly taken for lost.
fn needs_timeout(view: &State, task: &Task) -> bool {
    let Some(service) = task.service().and_then(|key| view.service(&key)) else {
        // The next run of a schedule may be waiting for this task to stop.
        return task.desired == DesiredStatus::Stopped;
    };
    let mut volumes =
        view.task_definition(&task.definition).into_iter().flat_map(|it| &it.definition.volumes);
    let has_data = volumes.any(|it| Source::of(it).is_some() || it.efs_volume_configuration.is_some())
        || !task.scheduling.volumes.is_empty();
    let forbids_surplus = service.settings.at_most_one
        || service.bounds.ceiling(service.desired_count) <= service.desired_count;
    // A daemon's task is never replaced on another host.
    !service.is_daemon() && (has_data || forbids_surplus)
}

/// Returns the commands that mark instances as connected again after a heartbeat. Heartbeats within [`STALE_HEARTBEAT_WINDOW`] of an
/// agent's shutdown may be stale and are ignored. Later heartbeats mean that the agent is running, and that its
/// shutdown notice was applied late.
pub fn plan_reconnections(view: &State, heard: &[InstanceId], now: Timestamp) -> Vec<Command> {
    let is_back = |id: &&InstanceId| {
        let ended_at = view.instance(**id).and_then(|instance| instance.agent_ended_at);
        ended_at.is_none_or(|ended_at| now.since(ended_at) > STALE_HEARTBEAT_WINDOW)
    };
    heard
        .iter()
        .filter(is_back)
        .map(|id| Command::SetInstanceConnected { id: *id, connected: true })
        .collect()
}

#[cfg(test)]
mod tests;
