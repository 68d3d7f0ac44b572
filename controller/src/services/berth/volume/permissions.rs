//! The IAM permissions that each persistent volume operation requires.

use berth_proto::volume::v1 as pb;
use berth_state::ecs::view::name;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};
use crate::limits::AUTHORIZATION_CHECKS;

pub(super) fn declare(operations: &mut Operations) {
    declare!(operations, DescribeVolumesRequest, |request, needs| {
        if request.names.is_empty() {
            volume(&request.cluster, "*", needs);
        }
        for name in request.names.iter().take(AUTHORIZATION_CHECKS + 1) {
            volume(&request.cluster, name, needs);
        }
    });
    declare!(
        operations,
        MoveVolumeRequest
            | ReleaseVolumeRequest
            | AcceptVolumeRequest
            | DeleteVolumeRequest
            | CancelVolumeOperationRequest
            | BackupVolumeRequest
            | RestoreVolumeRequest,
        |request, needs| content(&request.cluster, &request.name, needs)
    );
    // An archive is part of its secret.
    declare!(operations, DescribeArchiveRequest, |request, needs| {
        needs.no_permission();
        needs.also("secretsmanager:DescribeSecret", resources::secret(&request.secret_id, needs.view));
    });
    declare!(operations, PutArchivePartRequest, |request, needs| {
        needs.no_permission();
        // A secret with an archive is deleted when nothing uses the archive.
        for action in ["secretsmanager:PutSecretValue", "secretsmanager:DeleteSecret"] {
            needs.also(action, resources::secret(&request.secret_id, needs.view));
        }
    });
    // These two are steps of a deployment. They have no actions of their own, so that existing policies allow them.
    declare!(operations, AdoptVolumeRequest, |request, needs| {
        let Ok(cluster) = name::cluster(Some(&request.cluster), needs.view) else { return };
        let Ok(Some(found)) = name::task_definition(&request.task_definition, needs.view) else { return };
        let arn = resources::arn("ecs", format_args!("volume/{cluster}/*"), needs.view);
        needs.no_permission();
        needs.also("berth:DescribeVolumes", resources::in_cluster(arn, &cluster, needs.view));
        needs.also(
            "ecs:RegisterTaskDefinition",
            resources::any_revision(found.key.family.as_str(), needs.view),
        );
        needs.run_definition(&request.task_definition, None);
    });
    declare!(operations, DescribeImageVolumesRequest, |request, needs| {
        needs.no_permission();
        let Some(image) = berth_state::ecr::view::resolve(&request.image, needs.view) else {
            return needs.also("ecr:DescribeRegistry", Resource::any());
        };
        needs.also("ecr:BatchGetImage", resources::repository(&image.repository, needs.view));
        if needs.view.ecr().cache_rule(&image.repository).is_some() {
            needs.also("ecr:BatchImportUpstreamImage", resources::repository(&image.repository, needs.view));
        }
    });
}

/// Like [`volume`], for an operation that reads, replaces or moves the volume's content.
pub(crate) fn content(cluster: &str, name: &str, needs: &mut Needs<'_>) {
    if let Ok(cluster) = name::cluster(Some(cluster), needs.view) {
        needs.enter_volume(&cluster, name);
    }
    volume(cluster, name, needs);
}

pub(crate) fn volume(cluster: &str, volume: &str, needs: &mut Needs<'_>) {
    let Ok(cluster) = name::cluster(Some(cluster), needs.view) else { return };
    let arn = resources::arn("ecs", format_args!("volume/{cluster}/{volume}"), needs.view);
    needs.on(resources::in_cluster(arn, &cluster, needs.view));
}
