//! Attaches persistent volumes to a service, and detaches them. Neither changes any data.
//!
//! A volume's name begins with its service's, so that a preview deployed with the same flags gets storage of its own.

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::DescribeVolumesRequest;
use tonic::Status;

use super::steps::{Steps, is, rejected};

const LABEL: &str = "berth.volume";

/// Returns whether a container can write to a Docker volume.
pub(super) fn is_written(definition: &ecs::RegisterTaskDefinitionRequest) -> bool {
    let volumes = || definition.volumes.iter().filter(|it| it.docker_volume_configuration.is_some());
    let mut mounts = definition.container_definitions.iter().flat_map(|it| &it.mount_points);
    mounts.any(|mount| !mount.read_only() && volumes().any(|it| it.name == mount.source_volume))
}

/// Returns the maximum task count for an Express service that gets its first volume, and tells the user. Replicas share
/// the volume, which few applications expect, so autoscaling must not add any unasked.
pub(super) fn max_tasks(steps: &Steps, minimum: Option<i32>) -> i32 {
    let (service, count) = (&steps.service, minimum.unwrap_or(1).max(1));
    steps.note(&format!(
        "Replicas would share the volume, so the maximum task count is now {count}. `berth up {service} --max` changes it."
    ));
    count
}

/// Applies [`max_tasks`] to a service if it is an Express service.
pub(super) async fn limit_scaling(steps: &Steps, service: &ecs::Service) -> Result<(), Status> {
    let service_arn = service.service_arn.clone();
    let request =
        ecs::DescribeExpressGatewayServiceRequest { service_arn: service_arn.clone(), ..Default::default() };
    let express = match steps.call(request).await {
        Err(failure)
            if is(&failure, "ResourceNotFoundException") || is(&failure, "AccessDeniedException") =>
        {
            return Ok(());
        }
        described => described?.service.unwrap_or_default(),
    };
    let Some(known) = express.active_configurations.first().and_then(|it| it.scaling_target.as_ref()) else {
        return Ok(());
    };
    let max_task_count = Some(max_tasks(steps, known.min_task_count));
    let scaling_target = Some(ecs::ExpressGatewayScalingTarget { max_task_count, ..Default::default() });
    let request =
        ecs::UpdateExpressGatewayServiceRequest { service_arn, scaling_target, ..Default::default() };
    steps.call(request).await.map(drop)
}

/// Says whether a volume that is being attached already exists.
pub(super) async fn origin(steps: &Steps, name: &str) -> String {
    let request = DescribeVolumesRequest {
        cluster: steps.cluster.clone(),
        related_to: vec![name.to_owned()],
        ..Default::default()
    };
    let state = match steps.call(request).await {
        Ok(all) if all.volumes.iter().any(|it| it.name == name) => "existing ",
        Ok(_) => "new ",
        Err(_) => "",
    };
    format!(
        "Attaching the {state}volume {name}. A service that writes to it stops briefly at each deployment."
    )
}

/// Removes the mounts with this volume name or path from the container at index `at`. Returns a note for the user.
pub(super) fn detach(
    definition: &mut ecs::RegisterTaskDefinitionRequest,
    at: usize,
    service: &str,
    name: &str,
) -> String {
    let full = format!("{service}_{name}");
    let is_named = |it: &mut ecs::MountPoint| {
        [name, full.as_str()].contains(&it.source_volume()) || is_same_path(it.container_path(), name)
    };
    let containers = &mut definition.container_definitions;
    let gone: Vec<_> = containers[at].mount_points.extract_if(.., is_named).collect();
    for source in gone.iter().map(ecs::MountPoint::source_volume) {
        if containers.iter().flat_map(|it| &it.mount_points).any(|it| it.source_volume() == source) {
            continue;
        }
        definition.volumes.retain(|it| it.name() != source);
        for labels in containers.iter_mut().map(|it| &mut it.docker_labels) {
            let persistent = labels.remove(&format!("{LABEL}.{source}"));
            labels.remove(&format!("berth.backup.every.{}", persistent.as_deref().unwrap_or(source)));
        }
    }
    match gone.first() {
        Some(mount) => format!("Detaching volume {}. Its data is kept.", mount.source_volume()),
        None => format!("No volume {name:?} is attached."),
    }
}

fn is_same_path(one: &str, other: &str) -> bool {
    std::path::Path::new(one) == std::path::Path::new(other)
}

/// Mounts the volume in the container at index `at`. Returns the volume's name if it is new to the task definition.
pub(super) fn attach(
    mount: &ecs::MountPoint,
    definition: &mut ecs::RegisterTaskDefinitionRequest,
    at: usize,
    service: &str,
) -> Result<Option<String>, Status> {
    let (short_name, path) = (mount.source_volume(), mount.container_path());
    if short_name.is_empty() || !path.starts_with('/') {
        return Err(rejected("a volume needs a name and an absolute path"));
    }
    let is_defined = |name: &str| definition.volumes.iter().any(|it| it.name() == name);
    // Accept the full name too, because that is what `berth volume list` shows.
    let is_full = is_defined(short_name) || short_name.starts_with(&format!("{service}_"));
    let name = if is_full { short_name.to_owned() } else { format!("{service}_{short_name}") };
    let is_new = !is_defined(&name);
    let mounts = &mut definition.container_definitions[at].mount_points;
    match mounts.iter_mut().find(|it| is_same_path(it.container_path(), path)) {
        Some(known) if known.source_volume() == name => known.read_only = Some(mount.read_only()),
        Some(known) => {
            let other = known.source_volume();
            return Err(rejected(format!(
                "{path} already has the volume {other}: to go on without its data, first run `berth config unset {service} --volume {other}`"
            )));
        }
        None => mounts.push(ecs::MountPoint {
            source_volume: Some(name.clone()),
            container_path: Some(path.to_owned()),
            read_only: Some(mount.read_only()),
        }),
    }
    if !is_new {
        return Ok(None);
    }
    let docker_volume_configuration = Some(ecs::DockerVolumeConfiguration {
        scope: Some(ecs::Scope::Shared.into()),
        autoprovision: Some(true),
        labels: [(LABEL.to_owned(), name.clone())].into(),
        ..Default::default()
    });
    definition.volumes.push(ecs::Volume {
        name: Some(name.clone()),
        docker_volume_configuration,
        ..Default::default()
    });
    Ok(Some(name))
}
