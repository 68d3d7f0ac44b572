//! Sets up a container's volumes: host directories, task-scoped volumes, shared volumes and network file systems.

use berth_proto::agent::v1::PersistentVolume;
use berth_proto::ecs::v1 as ecs;
use berth_types::volume::{Source, task_volume_name};

use super::{Context, Task};
use crate::file_system::{self, FileSystems};
use crate::runtime::{ContainerSpec, Mount, Volume, label};

/// Returns the volumes that must exist before the task's containers are created, or an error if one cannot be
/// configured.
pub fn of_task(task: &Task, instance_id: &str, known: &FileSystems) -> Result<Vec<Volume>, String> {
    let volumes = &task.desired().definition.message.volumes;
    let has_archive = |volume: &ecs::Volume| {
        berth_types::archive::named_by(&task.desired().definition.message)
            .any(|archive| archive.volume == volume.name)
    };
    let made = volumes.iter().filter(|volume| host_path(volume).is_none() && !has_archive(volume));
    made.map(|volume| of_definition(task, volume, instance_id, known)).collect()
}

fn of_definition(
    task: &Task,
    volume: &ecs::Volume,
    instance_id: &str,
    known: &FileSystems,
) -> Result<Volume, String> {
    let of_the_task = [
        (label::CONTAINER_INSTANCE.to_owned(), instance_id.to_owned()),
        (label::TASK.to_owned(), task.desired().id.clone()),
    ];

    let mut made = Volume { name: source(task, volume), ..Volume::default() };
    if let Some(docker) = &volume.docker_volume_configuration {
        made.labels = docker.labels.clone();
        made.driver = docker.driver().to_owned();
        made.options = docker.driver_opts.clone();
        made.must_exist = is_shared(volume) && !docker.autoprovision();
    }
    if let Some(efs) = &volume.efs_volume_configuration {
        let reason = |reason| format!("ResourceInitializationError: volume {}: {reason}", volume.name());
        made.options = file_system::driver_options(efs, known).map_err(reason)?;
    }
    if !is_shared(volume) && persistent(task, &made.name).is_none() {
        made.labels.extend(of_the_task);
    }
    Ok(made)
}

pub(super) fn add(context: &Context<'_>, container_spec: &mut ContainerSpec) {
    let volumes = &context.task.desired().definition.message.volumes;
    for point in &context.container.mount_points {
        let Some(volume) = volumes.iter().find(|volume| volume.name() == point.source_volume()) else {
            continue;
        };
        let source = source(context.task, volume);

        // If a source path is missing, Docker creates it for an entry of `mounts`, but fails for an entry of `files`.
        // So a path that must already exist goes into `files`.
        let must_exist = host_path(volume).is_some()
            && persistent(context.task, &source).is_some_and(|volume| volume.must_exist);
        let mounts = if must_exist { &mut container_spec.files } else { &mut container_spec.mounts };
        mounts.push(Mount {
            source,
            container_path: point.container_path().to_owned(),
            read_only: point.read_only(),
        });
    }

    let from = context.container.volumes_from.iter().map(|from| {
        let mode = if from.read_only() { ":ro" } else { "" };
        format!("{}{mode}", context.unique_name(from.source_container()))
    });
    container_spec.volumes_from = from.collect();

    let names: Vec<&str> = context.task.desired().volumes.iter().map(|volume| volume.name.as_str()).collect();
    if !names.is_empty() {
        container_spec.labels.insert(label::VOLUMES.to_owned(), names.join(","));
    }
}

/// Returns the task's persistent volume with this mount source.
fn persistent<'a>(task: &'a Task, source: &str) -> Option<&'a PersistentVolume> {
    task.desired()
        .volumes
        .iter()
        .find(|volume| Source::from_message(volume).is_some_and(|own| own.as_str() == source))
}

pub(crate) fn host_path(volume: &ecs::Volume) -> Option<&str> {
    volume.host.as_ref()?.source_path.as_deref().filter(|path| !path.is_empty())
}

/// Returns whether a volume has the `shared` scope, which means that it outlives its task.
fn is_shared(volume: &ecs::Volume) -> bool {
    volume.docker_volume_configuration.as_ref().is_some_and(|docker| docker.scope() == ecs::Scope::Shared)
}

/// Returns a volume's mount source: a host path, or the name of its Docker volume.
fn source(task: &Task, volume: &ecs::Volume) -> String {
    match host_path(volume) {
        Some(path) => path.to_owned(),
        None if is_shared(volume) => volume.name().to_owned(),
        None => task_volume_name(&task.desired().id, volume.name()),
    }
}
