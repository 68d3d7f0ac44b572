//! Volumes as the API returns them.

use berth_proto::volume::v1 as pb;
use berth_state::backup::view::Entry;
use berth_state::state::{Installation, State};
use berth_state::volume::view;
use berth_state::volume::view::writers::undeclared;
use berth_types::core::time::Timestamp;
use berth_types::volume::{Operation, Volume};
use berth_validation::backup::describe;

pub(super) fn volumes<'a>(
    volumes: impl IntoIterator<Item = &'a Volume>,
    view: &State,
) -> pb::VolumesResponse {
    pb::VolumesResponse { volumes: volumes.into_iter().map(|one| volume(one, view)).collect() }
}

pub(super) fn with_backups(
    volumes: &[&Volume],
    view: &State,
    whole: &Installation,
    now: Timestamp,
) -> pb::VolumesResponse {
    let backup = |one| Some(describe::status(whole, &Entry::of_volume(whole, view, one), now));
    pb::VolumesResponse {
        volumes: volumes.iter().map(|one| pb::Volume { backup: backup(one), ..volume(one, view) }).collect(),
    }
}

fn volume(volume: &Volume, view: &State) -> pb::Volume {
    let cluster = &volume.cluster;
    let host = volume.host.and_then(|id| view.instance(id));
    let status = if volume.active_operation().is_some() {
        "BUSY"
    } else if volume.host.is_none() {
        "RELEASED"
    } else if !host.is_some_and(|host| host.has_agent()) {
        "UNREACHABLE"
    } else if view::users(view, volume).next().is_some() {
        "IN_USE"
    } else {
        "AVAILABLE"
    };
    let services = view::mounting_services(view, volume).map(|(service, _)| &service.key.name);
    let writers = view::users(view, volume).filter(|(_, claim)| claim.is_writable);
    let arn = |id| view.instance_arn(id, cluster);
    let operation = |operation: &Operation| pb::VolumeOperation {
        id: format!("{:016x}", operation.id),
        r#type: operation.kind.as_str().to_uppercase(),
        status: operation.phase.as_str().to_owned(),
        source_instance_arn: operation.from.map(arn).unwrap_or_default(),
        target_instance_arn: arn(operation.to),
        copied_bytes: operation.progress.copied_bytes,
        total_bytes: operation.progress.total_bytes,
        checksum: operation.checksum.clone(),
        message: operation.message.clone(),
        updated_at: Some(operation.updated_at.to_message()),
    };
    pb::Volume {
        name: volume.name.clone(),
        status: status.to_owned(),
        container_instance_arn: volume.host.map(arn).unwrap_or_default(),
        host_name: host.map(|host| host.spec.ec2_instance_id().to_owned()).unwrap_or_default(),
        source: volume.source.as_str().to_owned(),
        services: services.map(ToString::to_string).collect(),
        writers: writers.map(|(task, _)| view.scope().task(cluster, task.id)).collect(),
        created_at: Some(volume.created_at.to_message()),
        operation: volume.operation.as_ref().map(operation),
        unused: (!volume.has_data).then_some(true),
        undeclared_writers: undeclared(view, volume).into_iter().map(ToString::to_string).collect(),
        backup: None,
    }
}
