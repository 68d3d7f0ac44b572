//! Applies commands for container instances and their attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::{ContainerInstance, Drain, InstanceStatus};
use berth_types::ecs::instance_health::{Checks, FailedCheck, Fault, Verdict};
use berth_types::ecs::limits::{ATTRIBUTES_PER_INSTANCE, FAULT_MESSAGE_BYTES};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::{Stop, StopCode};

use super::backoff;
use super::task;
use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::state::EndedResource;

pub(crate) fn register(context: &mut Context<'_>, offer: &ContainerInstance) -> Reply {
    if context.state.active_cluster(&offer.cluster).is_none() {
        return Err(ApiError::cluster_not_found().into());
    }
    if offer.status == InstanceStatus::Inactive {
        return Err(Rejection::Malformed(format!("{} registers as INACTIVE", offer.id)));
    }

    let outcome = match context.state.instance(offer.id).cloned() {
        None => add(context, offer),
        Some(known) => reregister(context, &known, offer),
    }?;
    if matches!(outcome, crate::command::Outcome::Applied) {
        crate::ec2::apply::vpc::record_zone_letter(context, offer.zone());
    }
    Ok(outcome)
}

fn add(context: &mut Context<'_>, offer: &ContainerInstance) -> Reply {
    let instance = ContainerInstance {
        connected: true,
        connected_at: context.now,
        held: Requirements::default(),
        manifest_generation: context.revision,
        running_count: 0,
        pending_count: 0,
        version: 1,
        drain: None,
        agent_ended_at: None,
        ..offer.clone()
    };
    announce(context, &instance, "registered", true);
    context.wake_daemons(&instance.cluster);
    context.changed(Change::Manifest(instance.id));
    context.state.put_instance(instance);
    APPLIED
}

/// Updates an instance that registers again. Its status, custom attributes and the resources held by its tasks are
/// preserved.
fn reregister(context: &mut Context<'_>, known: &ContainerInstance, offer: &ContainerInstance) -> Reply {
    if known.status == InstanceStatus::Inactive {
        let message = format!(
            "Container instance {} was deregistered; start its agent with an empty data directory to register it again.",
            known.id
        );
        return Err(ApiError::client(message).into());
    }
    if known.cluster != offer.cluster {
        let message = format!("Container instance {} belongs to cluster {}.", known.id, known.cluster);
        return Err(ApiError::invalid(message).into());
    }

    let mut renewed = known.clone();
    renewed.capacity = offer.capacity.clone();
    renewed.attributes = offer.attributes.clone();
    renewed.spec = offer.spec.clone();
    renewed.network = offer.network;
    renewed.address = offer.address.or(known.address);
    renewed.connected = true;
    renewed.agent_ended_at = None;
    renewed.health.is_silent = false;
    if renewed == *known {
        return UNCHANGED;
    }

    if !known.has_agent() {
        renewed.connected_at = context.now;
        announce(context, &renewed, "is back", true);
        context.wake_services_on(renewed.id);
        backoff::end_in(context, &renewed.cluster);
    }
    renewed.version += 1;
    context.instance_changed(renewed.id, renewed.cluster.clone(), true);
    context.wake_daemons(&renewed.cluster);
    context.state.put_instance(renewed);
    APPLIED
}

fn announce(context: &mut Context<'_>, instance: &ContainerInstance, what: &str, offers_more: bool) {
    let message = format!("container instance {} in zone {:?} {what}", instance.id, instance.zone());
    context.record_event(&instance.cluster, None, "container-instance", instance.id.to_string(), message);
    context.instance_changed(instance.id, instance.cluster.clone(), offers_more);
}

pub(crate) fn set_status(context: &mut Context<'_>, set: &SetInstanceStatus) -> Reply {
    if set.status == InstanceStatus::Inactive {
        return Err(Rejection::Malformed("instances become INACTIVE by being deregistered".into()));
    }
    for id in &set.ids {
        if find(context, *id)?.status == InstanceStatus::Inactive {
            return Err(gone("container instance", id));
        }
    }

    let mut reply = UNCHANGED;
    for id in &set.ids {
        let tasks = context.state.tasks_on(*id).filter(|task| !task.is_stopped()).count();
        let now = context.now;
        let instance = find(context, *id)?;
        let drain = drain(set, instance, tasks, now);
        if instance.status == set.status && instance.drain == drain {
            continue;
        }

        reply = APPLIED;
        instance.status = set.status;
        instance.drain = drain;
        instance.version += 1;
        let instance = instance.clone();
        let offers_more = set.status == InstanceStatus::Active;
        announce(context, &instance, &format!("is {}", set.status.as_str()), offers_more);
        context.wake_services_on(*id);
        context.wake_daemons(&instance.cluster);
    }
    reply
}

/// Returns the instance's drain state after the command. The latest request's options win, but the original start time
/// and task count are preserved.
fn drain(set: &SetInstanceStatus, known: &ContainerInstance, tasks: usize, now: Timestamp) -> Option<Drain> {
    if set.status != InstanceStatus::Draining {
        return None;
    }
    let begun = known.drain.as_ref();
    Some(Drain {
        started_at: begun.map_or(now, |drain| drain.started_at),
        deadline: set.deadline,
        stop_standalone: set.stop_standalone,
        tasks: begun.map_or_else(|| u32::try_from(tasks).unwrap_or(u32::MAX), |drain| drain.tasks),
    })
}

pub(crate) fn deregister(context: &mut Context<'_>, id: InstanceId, force: bool) -> Reply {
    if find(context, id)?.status == InstanceStatus::Inactive {
        return UNCHANGED;
    }
    let tasks: Vec<TaskId> =
        context.state.tasks_on(id).filter(|task| !task.is_stopped()).map(|task| task.id).collect();
    if !force && !tasks.is_empty() {
        let message = "Found running tasks on the instance. Stop them, drain the instance, or use force.";
        return Err(ApiError::new(Exception::InvalidParameter, message).into());
    }

    context.wake_services_on(id);
    let reason = Arc::from("Container instance deregistration forced by user");
    let stop = Stop { code: StopCode::TerminationNotice, reason, at: context.now };
    for task in tasks {
        task::force_stopped(context, task, &stop);
    }

    let now = context.now;
    let instance = find(context, id)?;
    instance.status = InstanceStatus::Inactive;
    instance.connected = false;
    instance.connected_at = now;
    instance.agent_ended_at = None;
    instance.version += 1;
    let instance = instance.clone();

    context.manifest_changed(id);
    context.ended(EndedResource::Instance(id));
    announce(context, &instance, "was deregistered", false);
    context.wake_daemons(&instance.cluster);
    APPLIED
}

pub(crate) fn set_connected(context: &mut Context<'_>, id: InstanceId, connected: bool) -> Reply {
    let now = context.now;
    let instance = find(context, id)?;
    let is_unchanged = instance.connected == connected && instance.agent_ended_at.is_none();
    if is_unchanged || instance.status == InstanceStatus::Inactive {
        return UNCHANGED;
    }

    instance.connected_at = now;
    instance.agent_ended_at = None;
    instance.health.is_silent = false;
    instance.version += 1;
    let instance = ContainerInstance { connected, ..instance.clone() };
    context.state.put_instance(instance.clone());

    announce(context, &instance, if connected { "is back" } else { "is lost" }, connected);
    if connected {
        backoff::end_in(context, &instance.cluster);
    }
    context.wake_services_on(id);
    context.wake_daemons(&instance.cluster);
    APPLIED
}

pub(crate) fn set_silent(context: &mut Context<'_>, instances: &[(InstanceId, bool)]) -> Reply {
    let mut reply = UNCHANGED;
    for &(id, is_silent) in instances {
        let Ok(instance) = find(context, id) else { continue };
        if !instance.connected || instance.health.is_silent == is_silent {
            continue;
        }
        instance.health.is_silent = is_silent;
        let cluster = instance.cluster.clone();
        if !is_silent {
            context.wake_daemons(&cluster);
        }
        context.instance_changed(id, cluster, !is_silent);
        reply = APPLIED;
    }
    reply
}

pub(crate) fn end_agent(context: &mut Context<'_>, id: InstanceId) -> Reply {
    let now = context.now;
    let instance = find(context, id)?;
    if !instance.has_agent() || instance.status == InstanceStatus::Inactive {
        return UNCHANGED;
    }
    instance.agent_ended_at = Some(now);
    instance.version += 1;
    let instance = instance.clone();
    announce(context, &instance, "has no agent for now: it ended in order", false);
    APPLIED
}

pub(crate) fn set_health(context: &mut Context<'_>, id: InstanceId, checks: Checks) -> Reply {
    let now = context.now;
    let instance = find(context, id)?;
    let before = std::mem::replace(&mut instance.health.checks, checks);
    if before == checks {
        return UNCHANGED;
    }
    if before.is_runtime_impaired != checks.is_runtime_impaired {
        instance.health.runtime_changed_at = Some(now);
    }
    if before.proxy != checks.proxy {
        instance.health.proxy_changed_at = Some(now);
    }
    instance.version += 1;
    let instance = instance.clone();
    announce_health(context, &instance);
    APPLIED
}

pub(crate) fn set_faults(context: &mut Context<'_>, id: InstanceId, faults: &[Fault]) -> Reply {
    if !faults.is_sorted_by(|fault, next| fault.kind < next.kind)
        || faults.iter().any(|fault| fault.message.len() > FAULT_MESSAGE_BYTES)
    {
        return Err(Rejection::Malformed(format!("the faults of {id} are repeated, unsorted or too long")));
    }
    let now = context.now;
    let instance = find(context, id)?;
    if instance.health.faults == faults {
        return UNCHANGED;
    }

    let is_reworded = instance.health.has_kinds_of(faults);
    let was_cut_off = instance.health.is_cut_off();
    instance.health.faults = faults.to_vec();
    if was_cut_off && !instance.health.is_cut_off() {
        instance.health.network_recovered_at = Some(now);
    }
    instance.version += 1;

    if is_reworded {
        let cluster = instance.cluster.clone();
        context.instance_changed(id, cluster, false);
        return APPLIED;
    }
    instance.health.faults_changed_at = Some(now);
    let instance = instance.clone();
    announce_health(context, &instance);
    APPLIED
}

pub(crate) fn set_failed_checks(context: &mut Context<'_>, id: InstanceId, checks: &[FailedCheck]) -> Reply {
    let now = context.now;
    let health = &mut find(context, id)?.health;
    if health.failed_checks == checks {
        return UNCHANGED;
    }
    let path = |check: &FailedCheck| check.port.is_none().then_some(check.peer);
    if health.failed_checks.iter().filter_map(path).ne(checks.iter().filter_map(path)) {
        health.paths_changed_at = Some(now);
    }
    health.failed_checks = checks.to_vec();
    APPLIED
}

pub(crate) fn set_verdicts(context: &mut Context<'_>, verdicts: &[(InstanceId, Verdict)]) -> Reply {
    let now = context.now;
    let mut reply = UNCHANGED;
    for (id, verdict) in verdicts {
        let Ok(instance) = find(context, *id) else { continue };
        if instance.health.verdict == *verdict {
            continue;
        }

        let was_cut_off = instance.health.is_cut_off();
        let before = std::mem::replace(&mut instance.health.verdict, verdict.clone());
        if was_cut_off && !instance.health.is_cut_off() {
            instance.health.network_recovered_at = Some(now);
        }
        let withdrawn_at = instance.health.withdrawn_at.unwrap_or(now);
        instance.health.withdrawn_at = verdict.avoids_any().then_some(withdrawn_at);
        instance.version += 1;

        let kind = |fault: &Fault| fault.kind;
        let has_same_kinds = before.faults.iter().map(kind).eq(verdict.faults.iter().map(kind));
        if has_same_kinds {
            let cluster = instance.cluster.clone();
            context.instance_changed(*id, cluster, false);
            context.wake_services_on(*id);
        } else {
            instance.health.faults_changed_at = Some(now);
            let instance = instance.clone();
            announce_health(context, &instance);
        }
        reply = APPLIED;
    }
    reply
}

fn announce_health(context: &mut Context<'_>, instance: &ContainerInstance) {
    let faults = instance.health.fault_messages();
    let what = if faults.is_empty() {
        backoff::end_in(context, &instance.cluster);
        "is healthy again".to_owned()
    } else {
        format!("is IMPAIRED: {}", faults.join("; "))
    };
    announce(context, instance, &what, instance.takes_tasks());
    context.wake_services_on(instance.id);
    context.wake_daemons(&instance.cluster);
}

pub(crate) fn put_attributes(context: &mut Context<'_>, puts: &[(InstanceId, Attributes)]) -> Reply {
    let mut after: BTreeMap<InstanceId, Attributes> = BTreeMap::new();
    for (id, attributes) in puts {
        let known = &find(context, *id)?.custom_attributes;
        let after = after.entry(*id).or_insert_with(|| known.clone());
        for (name, value) in attributes.iter() {
            after.put(name, value);
        }
        if after.len() > ATTRIBUTES_PER_INSTANCE {
            let message = format!("At most {ATTRIBUTES_PER_INSTANCE} custom attributes are allowed on {id}.");
            return Err(ApiError::new(Exception::AttributeLimitExceeded, message).into());
        }
    }

    for (id, attributes) in after {
        find(context, id)?.custom_attributes = attributes;
        attributes_changed(context, id)?;
    }
    APPLIED
}

pub(crate) fn delete_attributes(context: &mut Context<'_>, deletes: &[(InstanceId, String)]) -> Reply {
    for (id, _) in deletes {
        find(context, *id)?;
    }
    for (id, name) in deletes {
        find(context, *id)?.custom_attributes.remove(name);
        attributes_changed(context, *id)?;
    }
    APPLIED
}

fn attributes_changed(context: &mut Context<'_>, id: InstanceId) -> Result<(), Rejection> {
    let instance = find(context, id)?;
    instance.version += 1;
    let cluster = instance.cluster.clone();
    context.wake_daemons(&cluster);
    context.instance_changed(id, cluster, true);
    Ok(())
}

fn find<'a>(context: &'a mut Context<'_>, id: InstanceId) -> Result<&'a mut ContainerInstance, Rejection> {
    let instance = context.state.instances.get_mut(&id);
    instance.map(Arc::make_mut).ok_or_else(|| gone("container instance", id))
}
