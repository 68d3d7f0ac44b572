//! Declares instances lost when no controller has received their heartbeat for too long.
//!
//! Silence does not prove a failure, because the controllers may be the ones that are cut off. So the larger the share
//! of a zone that is silent at once, the more cautious the planner is.
//!
//! * While **every** connected instance is silent, none is declared lost: there is nowhere to move tasks to, and the
//!   likeliest cause is on the controllers' side.
//! * While at least [`UNHEALTHY_ZONE_PERCENT`] of a zone is unreachable (silent, or declared lost and not back), one instance of
//!   the zone is declared lost per `instance_lost_after`. This also holds for a zone of one or two instances: its first
//!   instance is declared lost without extra delay, because none was declared lost just before it.
//! * Otherwise an instance is lost as soon as it has been silent for `instance_lost_after`.
//! * A single instance that its peers cannot reach either is lost sooner, if that is harmless ([`plan_unreachable`]).
//!
//! The view records which instances were declared lost and when, so a new leader continues at the same rate as the old
//! one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::Source;

use crate::{Plan, Policy};

/// If at least this percentage of a zone's instances is unreachable, the whole zone is assumed to have failed rather
/// than single instances. Source: Kubernetes' node lifecycle controller, `--unhealthy-zone-threshold` 0.55.
pub const UNHEALTHY_ZONE_PERCENT: usize = 55;

/// The time after an agent's shutdown during which its stale heartbeats may still be reported.
const STALE_HEARTBEAT_WINDOW: Duration = Duration::from_secs(6);

/// Decides which instances to declare lost. `silent` lists the instances that are marked as connected but have no live
/// agent session, with the time since each was last heard from.
pub fn plan(view: &State, silent: &BTreeMap<InstanceId, Duration>, now: Timestamp, policy: &Policy) -> Plan {
    let zones = zones(view, silent);
    let mut plan = Plan::default();
    if zones.values().all(|zone| zone.live == 0) {
        if zones.values().any(|zone| !zone.silent.is_empty()) {
            plan.notes.push("all connected instances missed their heartbeats: none is declared lost".into());
            plan.wake_at(now.plus(policy.instance_lost_after));
        }
        return plan;
    }
    for (name, zone) in &zones {
        zone.plan(name, now, policy.instance_lost_after, &mut plan);
    }
    plan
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

/// The liveness of one zone's instances, excluding deregistered ones.
#[derive(Default)]
struct Zone {
    /// The number of connected instances with a live session.
    live: usize,
    /// The instances that are recorded as connected but have no live agent session, each with how long it has been
    /// silent.
    silent: Vec<(Duration, InstanceId)>,
    /// The number of instances that were declared lost and have not returned.
    lost: usize,
    /// The latest time at which one of the `lost` instances was declared lost.
    last_lost_at: Option<Timestamp>,
}

fn zones<'a>(view: &'a State, silent: &BTreeMap<InstanceId, Duration>) -> BTreeMap<&'a str, Zone> {
    let mut zones: BTreeMap<&str, Zone> = BTreeMap::new();
    for instance in view.instances().filter(|instance| instance.status != InstanceStatus::Inactive) {
        zones.entry(instance.zone()).or_default().add(instance, silent.get(&instance.id).copied());
    }
    zones
}

// === impl Zone ===

impl Zone {
    fn add(&mut self, instance: &ContainerInstance, silence: Option<Duration>) {
        match (instance.connected, silence) {
            (true, None) => self.live += 1,
            (true, Some(silence)) => self.silent.push((silence, instance.id)),
            (false, _) => {
                self.lost += 1;
                self.last_lost_at = self.last_lost_at.max(Some(instance.connected_at));
            }
        }
    }

    fn is_mostly_unreachable(&self) -> bool {
        let gone = self.silent.len() + self.lost;
        gone * 100 >= (gone + self.live) * UNHEALTHY_ZONE_PERCENT
    }

    fn plan(&self, name: &str, now: Timestamp, lost_after: Duration, plan: &mut Plan) {
        let mut silent = self.silent.clone();
        silent.sort_by_key(|(silence, id)| (Reverse(*silence), *id));
        let slowed = self.is_mostly_unreachable();
        let mut allowed = COMMANDS_PER_PLAN.saturating_sub(plan.commands.len());
        let mut not_before = now;
        if slowed {
            not_before = self.last_lost_at.map_or(now, |at| at.plus(lost_after));
            allowed = allowed.min(usize::from(not_before <= now));
        }
        for (silence, id) in silent {
            if silence < lost_after {
                plan.wake_at(now.plus(lost_after - silence).max(not_before));
                return;
            }
            if allowed == 0 {
                // This instance is not declared lost yet, because losses in its zone are rate-limited or the plan has
                // its maximum number of commands.
                plan.wake_at(if slowed { not_before.max(now) } else { now });
                return;
            }
            allowed -= 1;
            plan.commands.push(Command::SetInstanceConnected { id, connected: false });
            plan.notes.push(format!("instance {id} in zone {name:?} sent no heartbeat for {silence:?}"));
            if slowed {
                not_before = now.plus(lost_after);
                plan.notes.push(format!(
                    "most of zone {name:?} is unreachable: declaring one instance lost per {lost_after:?}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests;
