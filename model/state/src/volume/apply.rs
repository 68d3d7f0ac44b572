//! Applies the commands of persistent volumes: binds volumes to instances, and records the steps of their operations.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, Revision, ServiceKey};
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::task::{StopCode, Task};
use berth_types::volume::limits::VOLUME_COPY_ATTEMPTS;
use berth_types::volume::{
    Action, Attachment, Command, FELLOWS_LEVEL, Kind, Method, Operation, Phase, Progress, Restore, Rollback,
    Source, Step, Volume, WRITERS_LEVEL, label,
};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ecs::apply::{backoff, room, task};
use crate::volume::view;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let Command { cluster, names, action } = command;
    let mut volumes = Vec::new();
    for name in names {
        let volume = match (context.state.volume(cluster, name), action) {
            (Some(volume), Action::Adopt { epoch, .. }) if !volume.is_older_than(*epoch) => return UNCHANGED,
            (Some(volume), _) => volume.clone(),
            (None, Action::Adopt { source, .. }) => unbound(context, cluster, name, source),
            (None, Action::Begin { method: Method::Backup { .. }, .. }) => {
                unbound(context, cluster, name, &Source::Docker(name.clone()))
            }
            (None, _) => return Err(gone("volume", name)),
        };
        check(context, &volume, action)?;
        volumes.push(volume);
    }
    for volume in volumes {
        match action {
            Action::Begin { id, kind, to, method, .. } => begin(context, volume, *id, *kind, *to, method),
            Action::Advance(_, step) => advance(context, volume, step),
            Action::Release(host) => release(context, volume, *host),
            Action::Forget => remove(context, &volume),
            Action::Accept if volume.rollback.is_none() => {}
            Action::Accept => {
                report_change(context, &volume, "keeps the data that it was rolled back to");
                put(context, Volume { rollback: None, ..volume });
            }
            Action::Adopt { host, source, epoch } => adopt(context, volume, *host, source, *epoch),
        }
    }
    APPLIED
}

/// Records the volumes of a task that is being placed, and binds unbound volumes to the task's instance.
pub(crate) fn attach(context: &mut Context<'_>, task: &mut Task) {
    let Some(definition) = context.state.task_definition(&task.definition).cloned() else { return };
    let service = task.service().and_then(|key| context.state.service(&key)).cloned();
    let mut claims = view::claims(context.state, service.as_deref(), &definition.facts);
    claims.extend(task.scheduling.volumes.drain(..).map(|attachment| attachment.claim));
    let named = service.as_deref().filter(|_| context.shared.level >= FELLOWS_LEVEL);
    let chosen =
        named.and_then(|it| view::host_name::choose(context.state, it, &definition.definition, &claims));
    task.scheduling.host_name = chosen.as_deref().map(Arc::from);
    for claim in claims {
        let known = context.state.volume(&task.cluster, &claim.name).cloned();
        let mut volume = known.unwrap_or_else(|| unbound(context, &task.cluster, &claim.name, &claim.source));
        volume.source = claim.source.clone();
        if volume.host.is_none() {
            (volume.host, volume.epoch) = (Some(task.instance), context.revision);
            report_change(context, &volume, &format!("is bound to container instance {}", task.instance));
        }
        if context.shared.level >= WRITERS_LEVEL {
            let writer = service.as_deref().filter(|_| claim.is_writable);
            let mut admitted =
                view::writers::admitted(context.state, &volume, writer, context.now, context.shared.level);
            admitted.host_names.extend(writer.map(|it| it.key.name.clone()).zip(chosen.clone()));
            volume.writers = Some(admitted);
        }
        volume.services.extend(service.iter().map(|service| service.key.name.clone()));
        // A task without the label undoes only the choice of its own service, not that of another one with this volume.
        let chooser = service.as_ref().map_or(task.definition.family.as_str(), |it| it.key.name.as_str());
        volume.backup_interval = match label::interval(&definition.definition, &claim.name, &claim.source) {
            Some(interval) if volume.backup_interval.as_ref().is_some_and(|(old, _)| *old == interval) => {
                volume.backup_interval
            }
            Some(interval) => Some((interval, chooser.to_owned())),
            None => volume.backup_interval.filter(|(_, by)| by != chooser && !by.is_empty()),
        };
        task.scheduling.volumes.push(Attachment { claim, epoch: volume.epoch, must_exist: volume.has_data });
        put(context, volume);
    }
}

/// Marks a task's volumes as holding data once any of its containers has started.
pub(crate) fn mark_as_used(context: &mut Context<'_>, task: &Task) {
    let has_started = task.observed.started_at.is_some()
        || task.observed.containers.iter().any(|it| it.exit_code.is_some());
    for attachment in task.scheduling.volumes.iter().filter(|_| has_started) {
        let volume = context.state.volume(&task.cluster, &attachment.claim.name);
        if let Some(volume) = volume.filter(|volume| !volume.has_data && volume.epoch == attachment.epoch) {
            put(context, Volume { has_data: true, ..volume.clone() });
        }
    }
}

/// Marks the volumes whose data was on a host's disk.
pub(crate) fn mark_rolled_back(context: &mut Context<'_>, host: InstanceId, rollback: Rollback) {
    for volume in Vec::from_iter(context.state.volumes().filter(|it| it.is_on_disk_of(host)).cloned()) {
        report_change(context, &volume, "was rolled back with its host's disk");
        put(context, Volume { rollback: Some(rollback), ..volume });
    }
}

fn check(context: &Context<'_>, volume: &Volume, action: &Action) -> Result<(), Rejection> {
    let name = &volume.name;
    let refuse = |message: String| Err(ApiError::client(message).into());
    match (action, volume.active_operation()) {
        (Action::Adopt { .. }, _) => Ok(()),
        (Action::Advance(_, Step::Copy), Some(operation)) if operation.attempts >= VOLUME_COPY_ATTEMPTS => {
            refuse(format!("The copy of volume {name} was interrupted {VOLUME_COPY_ATTEMPTS} times."))
        }
        (Action::Advance(id, step), Some(operation)) if operation.id == *id => {
            let phase = operation.phase;
            let is_next = match step {
                Step::Heartbeat(_) => true,
                Step::Stop | Step::Keep(_) | Step::NoteRestore(_) => true,
                Step::Copy => view::is_ready_to_copy(context.state, volume),
                Step::Verify(_) => matches!(phase, Phase::Copying | Phase::Verified),
                Step::Rebind => phase >= Phase::Verified,
                Step::Finish(_) => {
                    phase == Phase::CleaningUp || (phase > Phase::Stopping && operation.kind != Kind::Move)
                }
                Step::Fail(_) => phase < Phase::CleaningUp,
            };
            if is_next {
                return Ok(());
            }
            refuse(format!(
                "Not possible while the {} of volume {name} is {}.",
                operation.kind.as_str(),
                phase.as_str()
            ))
        }
        (Action::Advance(..), _) => {
            refuse(format!("The operation on volume {name} was cancelled or has ended."))
        }
        (_, Some(operation)) => {
            refuse(format!("A {} of volume {name} is in progress.", operation.kind.as_str()))
        }
        // The volume's host changed after the request was validated. This rejection makes the handler validate it
        // again.
        (Action::Begin { from, .. }, None) if *from != volume.host => Err(gone("volume", name)),
        (Action::Begin { kind: Kind::Delete, .. }, None)
            if !view::is_ready_to_copy(context.state, volume) =>
        {
            Err(gone("volume", name))
        }
        (Action::Forget, None) if volume.host.is_some() => Err(gone("volume", name)),
        (Action::Begin { .. } | Action::Release(_) | Action::Forget | Action::Accept, None) => Ok(()),
    }
}

fn begin(
    context: &mut Context<'_>,
    mut volume: Volume,
    id: u64,
    kind: Kind,
    to: InstanceId,
    method: &Method,
) {
    let is_live = kind == Kind::Move
        && context.shared.level >= berth_types::backup::LEVEL
        && volume.host.into_iter().chain([to]).all(|host| view::can_back_up(context.state, host));
    if !is_live {
        stop_users(context, &volume, format!("Stopped for a {} of volume {}.", kind.as_str(), volume.name));
    }
    volume.operation = Some(Operation {
        id,
        kind,
        from: volume.host,
        to,
        epoch: context.revision,
        phase: if is_live { Phase::Preparing } else { Phase::Stopping },
        method: if is_live { Method::Live } else { method.clone() },
        attempts: 0,
        progress: Progress::default(),
        checksum: String::new(),
        message: String::new(),
        updated_at: context.now,
    });
    report_change(context, &volume, &format!("{} started", kind.as_str()));
    put(context, volume);
}

fn advance(context: &mut Context<'_>, mut volume: Volume, step: &Step) {
    let Some(mut operation) = volume.operation.take() else { return };
    let (kind, was_preparing) = (operation.kind.as_str(), operation.phase == Phase::Preparing);
    operation.updated_at = context.now;
    match step {
        Step::Heartbeat(progress) => operation.progress = *progress,
        Step::Stop if was_preparing => {
            operation.phase = Phase::Stopping;
            stop_users(context, &volume, format!("Stopped for a {kind} of volume {}.", volume.name));
        }
        Step::Stop => {}
        Step::Keep(name) => keep(context, &volume.cluster, name, operation.to),
        Step::Copy => {
            operation.phase = operation.phase.max(Phase::Copying);
            operation.attempts += 1;
        }
        Step::Verify(checksum) => (operation.phase, operation.checksum) = (Phase::Verified, checksum.clone()),
        Step::NoteRestore(data_at) => volume.restore = Some(Restore { at: context.now, data_at: *data_at }),
        Step::Rebind => {
            operation.phase = Phase::CleaningUp;
            (volume.host, volume.is_host_chosen) = (Some(operation.to), true);
            volume.rollback.take_if(|_| operation.kind == Kind::Restore);
            volume.has_data |= !operation.checksum.is_empty();
            report_change(context, &volume, &format!("is bound to container instance {}", operation.to));
        }
        Step::Finish(_) if operation.kind == Kind::Delete => return remove(context, &volume),
        Step::Finish(warning) => {
            if matches!(operation.kind, Kind::Restore | Kind::Move) {
                start_afresh(context, &volume);
            }
            (operation.phase, operation.message) = (Phase::Succeeded, warning.clone());
            report_change(context, &volume, format!("{kind} succeeded. {warning}").trim_end());
        }
        Step::Fail(reason) => {
            (operation.phase, operation.message) = (Phase::Failed, reason.clone());
            report_change(context, &volume, &format!("{kind} failed: {reason}"));
        }
    }
    // A move that fails while it prepares has completed no copy, and the tasks still run with the current epoch.
    if operation.phase >= Phase::Succeeded && !was_preparing {
        // The operation has ended, so raise the volume's version (epoch). Any leftover copies that the operation made
        // then count as outdated, unless a task has used them.
        volume.epoch = context.revision;
    }
    put(context, Volume { operation: Some(operation), ..volume });
}

/// Records the data that a restore has replaced. It is not backed up until a task uses it.
fn keep(context: &mut Context<'_>, cluster: &ClusterName, name: &str, host: InstanceId) {
    if context.state.volume(cluster, name).is_none() {
        let new = unbound(context, cluster, name, &Source::Docker(name.to_owned()));
        let backup_interval = Some((label::Interval::Off, String::new()));
        put(
            context,
            Volume { host: Some(host), epoch: context.revision, has_data: true, backup_interval, ..new },
        );
    }
}

fn release(context: &mut Context<'_>, mut volume: Volume, host: Option<InstanceId>) {
    stop_users(context, &volume, format!("Volume {} was released.", volume.name));
    // Otherwise the backups of the empty volume would make retention delete those of the data.
    if host.is_none() && context.shared.level >= WRITERS_LEVEL {
        volume.created_at = context.now;
    }
    volume.rollback.take_if(|_| host != volume.host);
    let volume = Volume { host, epoch: context.revision, has_data: false, is_host_chosen: true, ..volume };
    let to = host.map(|host| format!(" to container instance {host}")).unwrap_or_default();
    start_afresh(context, &volume);
    report_change(context, &volume, &format!("was released{to}"));
    put(context, volume);
}

fn adopt(context: &mut Context<'_>, mut volume: Volume, host: InstanceId, source: &Source, epoch: Revision) {
    stop_users(context, &volume, format!("A newer copy of volume {} was found.", volume.name));
    volume.rollback.take_if(|_| volume.host != Some(host));
    let volume =
        Volume { host: Some(host), source: source.clone(), epoch, has_data: true, operation: None, ..volume };
    start_afresh(context, &volume);
    report_change(
        context,
        &volume,
        &format!("is bound to container instance {host}, which has the newest copy"),
    );
    put(context, volume);
}

/// Lets the services of a volume that has other data or another host start at once, and on that host.
fn start_afresh(context: &mut Context<'_>, volume: &Volume) {
    if context.shared.level < berth_types::ecs::room::LEVEL {
        return;
    }
    let services = view::mounting_services(context.state, volume).map(|(service, _)| service.key.clone());
    for key in services.collect::<Vec<_>>() {
        backoff::forget_failures(context, &key);
        if let Some(host) = volume.host {
            room::follow_volume(context.state, &key, host);
        }
    }
    backoff::end_in(context, &volume.cluster);
}

fn stop_users(context: &mut Context<'_>, volume: &Volume, reason: String) {
    let tasks = view::users(context.state, volume).map(|(task, _)| task.id).collect();
    // Ignore the result. A command to stop tasks can be rejected only if it comes from a service's planner.
    let _ = task::stop(context, &StopTasks { service: None, tasks, code: StopCode::UserInitiated, reason });
}

fn unbound(context: &Context<'_>, cluster: &ClusterName, name: &str, source: &Source) -> Volume {
    Volume {
        cluster: cluster.clone(),
        name: name.to_owned(),
        source: source.clone(),
        host: None,
        epoch: 0,
        has_data: false,
        is_host_chosen: false,
        services: BTreeSet::new(),
        created_at: context.now,
        operation: None,
        backup_interval: None,
        writers: None,
        rollback: None,
        restore: None,
    }
}

fn put(context: &mut Context<'_>, volume: Volume) {
    context.state.volumes.insert((volume.cluster.clone(), volume.name.clone()), Arc::new(volume));
}

fn remove(context: &mut Context<'_>, volume: &Volume) {
    report_change(context, volume, "was deleted");
    context.state.volumes.remove(&(volume.cluster.clone(), volume.name.clone()));
    if context.shared.level < WRITERS_LEVEL {
        return;
    }
    let former = context.state.tasks_in(&volume.cluster);
    let former = former.filter(|task| task.is_stopped() && view::mounts(context.state, task, &volume.source));
    for id in former.map(|task| task.id).collect::<Vec<_>>() {
        if let Some(task) = context.state.tasks.get_mut(&id) {
            Arc::make_mut(task).scheduling.had_deleted_volume = true;
        }
    }
}

/// Records a history event for the volume, and wakes the planners that may be waiting for it.
fn report_change(context: &mut Context<'_>, volume: &Volume, what: &str) {
    context.record_event(
        &volume.cluster,
        None,
        "volume",
        volume.name.clone(),
        format!("volume {} {what}", volume.name),
    );
    for name in &volume.services {
        context.changed(Change::Service(ServiceKey { cluster: volume.cluster.clone(), name: name.clone() }));
    }
    if let Some(host) = volume.host {
        context.instance_changed(host, volume.cluster.clone(), true);
    }
}
