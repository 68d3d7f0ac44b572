//! The service definition of scheduled backups, with the permissions of its operations.

use berth_proto::backup::v1 as pb;

use super::{restore, witness, worker};
use crate::api::authorization::{Operations, declare};
use crate::api::scope::request_scope;
use crate::background;
use crate::limits::AUTHORIZATION_CHECKS;
use crate::services::berth::volume::permissions::{content, volume};
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.backup.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::backups_server::BackupsServer],
    permissions,
    reconcilers: &[],
    jobs: &[
        background::start::<worker::Backups>,
        background::start::<witness::Witness>,
        background::start::<restore::Recoveries>,
        background::start::<restore::Restores>,
    ],
};

request_scope! { global: EnableBackupsRequest, DisableBackupsRequest, SetBackupPassphraseRequest, DescribeBackupsRequest }
request_scope! { cluster(|request| Some(&request.cluster)): StartBackupJobsRequest, ListRecoveryPointsRequest, StartRestoreJobRequest }

fn permissions(operations: &mut Operations) {
    operations.any_resource(&["DescribeBackups"]);
    // Whoever chooses the store and the passphrase can read all keys and all data.
    operations.administrator(&["EnableBackups", "DisableBackups", "SetBackupPassphrase"]);
    declare!(operations, StartBackupJobsRequest, |request, needs| {
        if request.volumes.is_empty() || request.installation || request.repair {
            needs.administrator("back up or verify the whole installation, or repair backups");
        }
        for name in request.volumes.iter().take(AUTHORIZATION_CHECKS + 1) {
            volume(&request.cluster, name, needs);
        }
    });
    declare!(operations, ListRecoveryPointsRequest, |request, needs| {
        if request.volume.is_empty() {
            needs.administrator("list the backups of the installation");
        } else {
            volume(&request.cluster, &request.volume, needs);
        }
    });
    declare!(operations, StartRestoreJobRequest, |request, needs| {
        content(&request.cluster, &request.volume, needs);
        if !request.target_volume.is_empty() {
            content(&request.cluster, &request.target_volume, needs);
        }
    });
}
