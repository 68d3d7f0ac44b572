//! The IAM permissions that each persistent volume operation requires.

use berth_model::ecs::view::name;
use berth_proto::volume::v1 as pb;

use crate::api::authorization::{Needs, Operations, declare, resources};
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
            | DeleteVolumeRequest
            | CancelVolumeOperationRequest
            | BackupVolumeRequest
            | RestoreVolumeRequest,
        |request, needs| volume(&request.cluster, &request.name, needs)
    );
}

fn volume(cluster: &str, volume: &str, needs: &mut Needs<'_>) {
    let Ok(cluster) = name::cluster(Some(cluster), needs.view) else { return };
    let arn = resources::arn("ecs", format_args!("volume/{cluster}/{volume}"), needs.view);
    needs.on(resources::in_cluster(arn, &cluster, needs.view));
}
