//! The service definition of persistent volumes.

use berth_proto::volume::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.volume.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::volumes_server::VolumesServer],
    permissions: super::permissions::declare,
    reconcilers: &[super::reconcile::start_expiry],
    jobs: &[background::start::<super::worker::Transfers>, background::start::<super::worker::Abandoned>],
};

request_scope! {
    cluster(|request| Some(&request.cluster)):
    DescribeVolumesRequest,
    AdoptVolumeRequest,
    MoveVolumeRequest,
    ReleaseVolumeRequest,
    DeleteVolumeRequest,
    AcceptVolumeRequest,
    CancelVolumeOperationRequest,
    BackupVolumeRequest,
    RestoreVolumeRequest,
}

request_scope! { region: DescribeImageVolumesRequest, DescribeArchiveRequest, PutArchivePartRequest }
