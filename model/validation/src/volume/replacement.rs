//! Rejects a deployment that would start a service on empty storage where it has data, unless the request asks for that.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_state::volume::view;
use berth_types::core::error::ApiError;
use berth_types::ecs::service::{Rollout, Service};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::Source;

/// The container label that stands in for `replaceVolumes`, which AWS clients cannot send. Commas separate the names.
pub(super) const LABEL: &str = "berth.replace-volumes";

/// A path in a container, and the storage behind it if that outlives the task.
type Mount<'a> = (&'a str, Option<Source>);

/// Checks that `service` may change to the task definition `new`. `allowed` names the volumes that it may replace.
pub fn check(
    service: &Service,
    new: &TaskDefinition,
    allowed: &[String],
    view: &State,
) -> Result<(), ApiError> {
    let Some(old) = view.task_definition(&service.task_definition).filter(|old| old.key != new.key) else {
        return Ok(());
    };
    let cluster = &service.key.cluster;
    let labels = new.definition.container_definitions.iter().filter_map(|it| it.docker_labels.get(LABEL));
    let allowed = labels.chain(allowed).flat_map(|names| names.split(',')).map(str::trim);
    let claims = view::claims_of(view, service);
    let at_stake = claims
        .iter()
        .filter(|claim| claim.is_writable && allowed.clone().all(|name| name != claim.name))
        .filter_map(|claim| view.volume(cluster, &claim.name).filter(|volume| volume.has_data));

    let (before, after) = (mounts(&old.definition), mounts(&new.definition));
    // The path of each new mount, whether it is persistent, and whether it is empty.
    let added: Vec<(&str, bool, bool)> = after
        .iter()
        .filter(|mount| !claims.is_empty() && !before.contains(mount))
        .map(|mount| {
            let is_persistent = new.facts.volumes.iter().any(|it| is_in(mount, &it.source));
            (mount.0, is_persistent, !is_existing_volume(mount, service, new, view))
        })
        .collect();
    for volume in at_stake {
        let is_dropped = !after.iter().any(|mount| is_in(mount, &volume.source));
        // Placement holds back a task that gives the volume another source, until the volume is released.
        if is_dropped && new.facts.volumes.iter().any(|claim| claim.name == volume.name) {
            continue;
        }
        let is_rolled_away = is_dropped && is_rollback_past(&volume.source, service, new, view);
        for (path, _) in before.iter().filter(|mount| is_in(mount, &volume.source)) {
            let successors =
                added.iter().filter(|(at, is_persistent, _)| at == path || (is_dropped && *is_persistent));
            if successors.map(|(.., is_empty)| *is_empty).max().unwrap_or(is_rolled_away) {
                let (service, name, key) = (&service.key.name, &volume.name, &new.key);
                return Err(ApiError::invalid(format!(
                    "Service {service} has its data at {path} in volume {name}, and task definition {key} would start it \
                     without that data. To leave the volume unused, run `berth service update {service} -t {key} \
                     --replace-volume {name}`, or give a container the label {LABEL}={name}."
                )));
            }
        }
    }
    Ok(())
}

fn mounts(definition: &pb::TaskDefinition) -> Vec<Mount<'_>> {
    let source = |name: &str| definition.volumes.iter().find(|it| it.name() == name).and_then(Source::of);
    let points = definition.container_definitions.iter().flat_map(|container| &container.mount_points);
    points.map(|point| (point.container_path(), source(point.source_volume()))).collect()
}

fn is_in((_, mounted): &Mount<'_>, source: &Source) -> bool {
    mounted.as_ref().is_some_and(|mounted| mounted == source || view::encloses(source, mounted))
}

/// Whether a mount of `new` leads to a volume that has data, or whose host an operator has chosen.
fn is_existing_volume(mount: &Mount<'_>, service: &Service, new: &TaskDefinition, view: &State) -> bool {
    view.volumes_in(&service.key.cluster).any(|volume| {
        is_in(mount, &volume.source)
            && (volume.has_data || volume.is_host_chosen)
            && (volume.services.contains(&service.key.name)
                || new.facts.volumes.iter().any(|claim| claim.name == volume.name))
    })
}

/// Whether `new` goes back behind a successful deployment that mounted `source`. Whoever removes a mount in a new revision
/// means it, but an old revision may lack the mount only because the volume came later. A failed deployment can be undone.
fn is_rollback_past(source: &Source, service: &Service, new: &TaskDefinition, view: &State) -> bool {
    let records = &service.records;
    let earlier = records.deployments.iter().filter_map(|it| records.revisions.get(&it.reached()?));
    let completed = service.deployments.iter().filter(|it| it.rollout == Rollout::Completed);
    let keys = earlier.map(|it| &it.task_definition).chain(completed.map(|it| &it.task_definition));
    keys.filter(|key| key.family == new.key.family && key.revision > new.key.revision)
        .filter_map(|key| view.task_definition(key))
        .any(|it| mounts(&it.definition).iter().any(|mount| is_in(mount, source)))
}
