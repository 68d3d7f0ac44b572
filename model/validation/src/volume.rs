//! Validates requests on persistent volumes.

use std::collections::BTreeSet;

use berth_planners::ecs::disruption::{self, Subject};
use berth_proto::agent::v1 as agent;
use berth_proto::convention::is_related;
use berth_proto::volume::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_state::volume::view;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, Ids, InstanceId};
use berth_types::volume::{self, Action, Kind, Source, Step, Volume};

use self::target::Targets;
use crate::{Accepted, Admission};

pub(crate) mod definition;
pub mod existing;
pub(crate) mod launch;
pub(crate) mod nested;
pub mod replacement;
pub(crate) mod target;
pub(crate) mod writers;

/// Looks up the volume that a request names.
pub fn find<'a>(cluster: &str, name: &str, view: &'a State) -> Result<&'a Volume, ApiError> {
    let cluster = cluster_name(cluster, view)?;
    view.volume(cluster, name)
        .ok_or_else(|| ApiError::client(format!("Cluster {cluster} has no volume {name}.")))
}

/// Returns the volumes for `DescribeVolumes`.
pub fn describe<'a>(
    request: &pb::DescribeVolumesRequest,
    view: &'a State,
) -> Result<Vec<&'a Volume>, ApiError> {
    if request.names.is_empty() {
        let all = view.volumes_in(cluster_name(&request.cluster, view)?);
        return Ok(all.filter(|it| is_related(&it.name, it.source.as_str(), &request.related_to)).collect());
    }
    let names: BTreeSet<&String> = request.names.iter().collect();
    names.into_iter().map(|name| find(&request.cluster, name, view)).collect()
}

/// Validates `MoveVolume`.
pub fn start_move(
    request: &pb::MoveVolumeRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    let host = connected_host(volume, view)?;
    let wanted = instance(&request.container_instance, volume, view)?;
    if wanted == Some(host) {
        return Err(ApiError::client(format!(
            "Volume {} is already on container instance {host}.",
            volume.name
        )));
    }
    accept(plan_move(volume, wanted, &mut Targets::new(view, &[host]), view, &mut admission.ids)?)
}

/// Returns the commands that move the volumes off `hosts`. A volume with a driver cannot be moved, so it stays, with
/// the volumes that share a task with it.
pub fn evacuate(hosts: &[InstanceId], view: &State, ids: &mut Ids) -> Result<Vec<Command>, ApiError> {
    let mut targets = Targets::new(view, hosts);
    let mut moves: Vec<volume::Command> = Vec::new();
    for volume in view.volumes().filter(|volume| volume.host.is_some_and(|host| hosts.contains(&host))) {
        let is_moving = volume.active_operation().is_some_and(|operation| operation.kind == Kind::Move)
            || moves.iter().any(|one| one.cluster == volume.cluster && one.names.contains(&volume.name));
        if !is_moving && moved_with(volume, view).all(|one| check_movable(one).is_ok()) {
            moves.push(plan_move(volume, None, &mut targets, view, ids)?);
        }
    }
    Ok(moves.into_iter().map(|one| Command::Volume(Box::new(one))).collect())
}

/// Validates `BackupVolume` for a backup that stops the volume's tasks. Not used for live backups.
pub fn backup(
    request: &pb::BackupVolumeRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    check_no_other_users(volume, view)?;
    let users: Vec<_> = view::users(view, volume).map(|(task, _)| task.id).collect();
    let permit = disruption::permit(view, Subject::Tasks(&users), admission.now).map_err(|reason| {
        ApiError::client(format!("The tasks of volume {} cannot stop now, because {reason}.", volume.name))
    })?;
    let (begun, command) =
        accept(begin(volume, Kind::Backup, connected_host(volume, view)?, &mut admission.ids))?;
    Ok((begun, permit.guard(command)))
}

/// Validates the first message of a `RestoreVolume` stream.
pub fn restore(
    request: &pb::RestoreVolumeRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    let to = match instance(&request.container_instance, volume, view)?.filter(|id| Some(*id) != volume.host)
    {
        Some(other) => {
            check_movable(volume)?;
            Targets::new(view, &[]).choose(
                &volume.cluster,
                std::slice::from_ref(&volume.name),
                Some(other),
            )?
        }
        None => {
            check_no_other_users(volume, view)?;
            connected_host(volume, view)?
        }
    };
    accept(begin(volume, Kind::Restore, to, &mut admission.ids))
}

/// Validates `ReleaseVolume`.
pub fn release(
    request: &pb::ReleaseVolumeRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    let to = instance(&request.container_instance, volume, view)?;
    let running = view::users(view, volume).find(|(task, _)| task.is_running() && view.is_reachable(task));
    if let Some((task, _)) = running.filter(|_| to != volume.host) {
        return Err(ApiError::client(format!(
            "Volume {} is in use by task {}. Move it to keep its data, or scale its services to 0 first.",
            volume.name, task.id
        )));
    }
    accept(command(volume, Action::Release(to)))
}

/// Validates `AcceptVolume`.
pub fn accept_rollback(
    request: &pb::AcceptVolumeRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<volume::Command> {
    accept(command(find(&request.cluster, &request.name, view)?, Action::Accept))
}

/// Validates `DeleteVolume`.
pub fn delete(
    request: &pb::DeleteVolumeRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    let mut services = view::services(view, &volume.cluster);
    let service = services.find(|(_, claims)| claims.iter().any(|claim| claim.name == volume.name));
    let service = service.map(|(service, _)| format!("service {}", service.key.name));
    if let Some(user) =
        service.or_else(|| view::users(view, volume).next().map(|(task, _)| format!("task {}", task.id)))
    {
        return Err(ApiError::client(format!("Volume {} is in use by {user}.", volume.name)));
    }
    // `compose down -v` must keep a data folder, but an older CLI takes this one for a named volume.
    if !request.data_folder
        && view.task_definitions().any(|it| volume::label::is_data_folder(&it.definition, &volume.source))
    {
        let name = &volume.name;
        return Err(ApiError::client(format!(
            "Volume {name} is a data folder. Only `berth volume delete` of an up-to-date CLI deletes it."
        )));
    }
    if volume.host.is_none() {
        return accept(command(volume, Action::Forget));
    }
    check_no_other_users(volume, view)?;
    accept(begin(volume, Kind::Delete, connected_host(volume, view)?, &mut admission.ids))
}

/// Validates `CancelVolumeOperation`.
pub fn cancel(
    request: &pb::CancelVolumeOperationRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<volume::Command> {
    let volume = find(&request.cluster, &request.name, view)?;
    let Some(operation) = volume.active_operation().filter(|operation| operation.kind != Kind::Delete) else {
        return Err(ApiError::client(format!(
            "No move, backup or restore of volume {} is in progress.",
            volume.name
        )));
    };
    let all = view
        .volumes_in(&volume.cluster)
        .filter(|it| it.active_operation().is_some_and(|it| it.id == operation.id));
    let action = Action::Advance(operation.id, Step::Fail("It was cancelled.".to_owned()));
    accept(volume::Command {
        names: all.map(|volume| volume.name.clone()).collect(),
        ..command(volume, action)
    })
}

/// Returns `Adopt` commands for the volume copies in an agent's `Hello` message that are newer than the state's
/// records.
pub fn adoptions(host: InstanceId, copies: &[agent::PersistentVolume], view: &State) -> Vec<Command> {
    let adopt = |copy: &agent::PersistentVolume| {
        // Ignore copies of another cluster's volumes, and copies whose version is later than the current state
        // revision.
        let cluster = &view.instance(host).filter(|it| it.cluster.as_str() == copy.cluster)?.cluster;
        let is_newer = view.volume(cluster, &copy.name).is_none_or(|volume| volume.is_older_than(copy.epoch));
        let action = Action::Adopt { host, source: Source::from_message(copy)?, epoch: copy.epoch };
        let command = volume::Command { cluster: cluster.clone(), names: vec![copy.name.clone()], action };
        (is_newer && copy.epoch <= view.revision()).then(|| Command::Volume(Box::new(command)))
    };
    copies.iter().filter_map(adopt).collect()
}

/// Returns the host of a volume, or an error if the volume has no host or the host's agent is not connected.
pub fn connected_host(volume: &Volume, view: &State) -> Result<InstanceId, ApiError> {
    let name = &volume.name;
    let host = volume
        .host
        .ok_or_else(|| ApiError::client(format!("Volume {name} is released and has no instance.")))?;
    if view.instance(host).is_some_and(|instance| instance.has_agent()) {
        return Ok(host);
    }
    Err(ApiError::client(format!(
        "Volume {name} is on container instance {host}, which is not connected. Wait for it, or restore a backup to \
         another instance. If it has no backup, see docs/deploy/storage.md."
    )))
}

fn plan_move(
    volume: &Volume,
    wanted: Option<InstanceId>,
    targets: &mut Targets<'_>,
    view: &State,
    ids: &mut Ids,
) -> Result<volume::Command, ApiError> {
    connected_host(volume, view)?;
    let mut names = Vec::new();
    for other in moved_with(volume, view) {
        check_movable(other)?;
        check_no_other_users(other, view)?;
        names.push(other.name.clone());
    }
    let to = targets.choose(&volume.cluster, &names, wanted)?;
    Ok(volume::Command { names, ..begin(volume, Kind::Move, to, ids) })
}

/// Returns a volume and the other volumes on its host that have to move with it.
fn moved_with<'a>(volume: &'a Volume, view: &'a State) -> impl Iterator<Item = &'a Volume> {
    let names = view::colocated(view, &volume.cluster, BTreeSet::from([volume.name.clone()]));
    names
        .into_iter()
        .filter_map(|name| view.volume(&volume.cluster, &name))
        .filter(|other| other.host == volume.host)
}

pub(crate) fn check_movable(volume: &Volume) -> Result<(), ApiError> {
    if !matches!(volume.source, Source::Driver(_)) {
        return Ok(());
    }
    Err(ApiError::client(format!(
        "Volume {} has its own driver or driver options and cannot be moved. Copy the data yourself, then release the volume \
         to the new instance.",
        volume.name
    )))
}

/// Rejects a volume operation if a task mounts the same Docker volume or host path, but not as this persistent volume.
/// The operation would not stop that task, so the task would keep writing.
pub(crate) fn check_no_other_users(volume: &Volume, view: &State) -> Result<(), ApiError> {
    let own: BTreeSet<_> = view::users(view, volume).map(|(task, _)| task.id).collect();
    let tasks = volume.host.into_iter().flat_map(|host| view.tasks_on(host));
    let mut others = tasks.filter(|task| !task.is_stopped() && !own.contains(&task.id));
    let Some(task) = others.find(|task| view::mounts(view, task, &volume.source)) else { return Ok(()) };
    Err(ApiError::client(format!(
        "Task {} also mounts {}, but not as the persistent volume {}. Stop that task first.",
        task.id,
        volume.source.as_str(),
        volume.name
    )))
}

pub(crate) fn cluster_name<'a>(reference: &str, view: &'a State) -> Result<&'a ClusterName, ApiError> {
    Ok(&name::active_cluster(Some(reference).filter(|text| !text.is_empty()), view)?.name)
}

fn instance(reference: &str, volume: &Volume, view: &State) -> Result<Option<InstanceId>, ApiError> {
    if reference.is_empty() {
        return Ok(None);
    }
    let id = name::instance(reference, &volume.cluster, view)?;
    match view.instance(id).filter(|instance| instance.cluster == volume.cluster) {
        Some(_) => Ok(Some(id)),
        None => Err(ApiError::client(format!("Cluster {} has no container instance {id}.", volume.cluster))),
    }
}

fn begin(volume: &Volume, kind: Kind, to: InstanceId, ids: &mut Ids) -> volume::Command {
    command(
        volume,
        Action::Begin { id: ids.short(), kind, from: volume.host, to, method: volume::Method::Archive },
    )
}

fn command(volume: &Volume, action: Action) -> volume::Command {
    volume::Command { cluster: volume.cluster.clone(), names: vec![volume.name.clone()], action }
}

fn accept(command: volume::Command) -> Accepted<volume::Command> {
    Ok((command.clone(), Command::Volume(Box::new(command))))
}
