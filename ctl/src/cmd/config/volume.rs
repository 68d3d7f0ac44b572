//! Attaches persistent volumes to a service, and detaches them. Neither changes any data.
//!
//! A volume's name begins with its service's, so that a preview deployed with the same flags gets storage of its own.

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::DescribeVolumesRequest;

use crate::context::{Context, Session};
use crate::failure::Failure;

const LABEL: &str = "berth.volume";

/// A parsed `--volume`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mount {
    name: String,
    path: String,
    is_read_only: bool,
}

/// Returns whether a container can write to a Docker volume.
pub(crate) fn is_written(definition: &ecs::RegisterTaskDefinitionRequest) -> bool {
    let volumes = || definition.volumes.iter().filter(|it| it.docker_volume_configuration.is_some());
    let mut mounts = definition.container_definitions.iter().flat_map(|it| &it.mount_points);
    mounts.any(|mount| !mount.read_only() && volumes().any(|it| it.name == mount.source_volume))
}

/// Returns the maximum task count for an Express service that gets its first volume, and tells the user. Replicas share
/// the volume, which few applications expect, so autoscaling must not add any unasked.
pub(crate) fn max_tasks(context: &Context, service: &str, minimum: Option<i32>) -> i32 {
    let count = minimum.unwrap_or(1).max(1);
    context.output.note(&format!(
        "Replicas would share the volume, so the maximum task count is now {count}. `berth up {service} --max` changes it."
    ));
    count
}

/// Applies [`max_tasks`] to a service if it is an Express service.
pub(super) async fn limit_scaling(
    context: &Context,
    session: &Session,
    service: &ecs::Service,
) -> Result<(), Failure> {
    let service_arn = service.service_arn.clone();
    let request =
        ecs::DescribeExpressGatewayServiceRequest { service_arn: service_arn.clone(), ..Default::default() };
    let express = match session.client.call(request).await {
        Err(failure) if failure.is("ResourceNotFoundException") || failure.is("AccessDeniedException") => {
            return Ok(());
        }
        described => described?.service.unwrap_or_default(),
    };
    let Some(known) = express.active_configurations.first().and_then(|it| it.scaling_target.as_ref()) else {
        return Ok(());
    };
    let max_task_count = Some(max_tasks(context, service.service_name(), known.min_task_count));
    let scaling_target = Some(ecs::ExpressGatewayScalingTarget { max_task_count, ..Default::default() });
    let request =
        ecs::UpdateExpressGatewayServiceRequest { service_arn, scaling_target, ..Default::default() };
    session.client.call(request).await.map(drop)
}

/// Says whether a volume that is being attached already exists.
pub(super) async fn origin(session: &Session, name: &str) -> String {
    let request = DescribeVolumesRequest { cluster: session.cluster.clone(), ..Default::default() };
    let state = match session.client.call(request).await {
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

// === impl Mount ===

impl Mount {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, path, is_read_only) = crate::syntax::volume(text)?;
        Ok(Self { name: name.to_owned(), path: path.to_owned(), is_read_only })
    }

    /// Mounts the volume in the container at index `at`. Returns the volume's name if it is new to the task definition.
    pub(super) fn attach(
        &self,
        definition: &mut ecs::RegisterTaskDefinitionRequest,
        at: usize,
        service: &str,
    ) -> Result<Option<String>, Failure> {
        let is_defined = |name: &str| definition.volumes.iter().any(|it| it.name() == name);
        // Accept the full name too, because that is what `berth volume list` shows.
        let is_full = is_defined(&self.name) || self.name.starts_with(&format!("{service}_"));
        let name = if is_full { self.name.clone() } else { format!("{service}_{}", self.name) };
        let is_new = !is_defined(&name);
        let mounts = &mut definition.container_definitions[at].mount_points;
        match mounts.iter_mut().find(|it| is_same_path(it.container_path(), &self.path)) {
            Some(known) if known.source_volume() == name => known.read_only = Some(self.is_read_only),
            Some(known) => {
                let other = known.source_volume();
                return Err(Failure::rejected(format!("{} already has the volume {other}", self.path)).hint(
                    format!(
                        "to go on without its data, first run `berth config unset {service} --volume {other}`"
                    ),
                ));
            }
            None => mounts.push(ecs::MountPoint {
                source_volume: Some(name.clone()),
                container_path: Some(self.path.clone()),
                read_only: Some(self.is_read_only),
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
}
