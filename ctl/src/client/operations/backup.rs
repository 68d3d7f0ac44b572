//! The operations of scheduled backups.

use berth_proto::backup::v1 as backup;
use berth_proto::backup::v1::backups_client::BackupsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { backup, BackupsClient:
    EnableBackupsRequest => BackupsResponse by enable_backups, safe;
    DisableBackupsRequest => BackupsResponse by disable_backups, safe;
    DescribeBackupsRequest => BackupsResponse by describe_backups, safe;
    StartBackupJobsRequest => BackupsResponse by start_backup_jobs, safe;
    ListRecoveryPointsRequest => ListRecoveryPointsResponse by list_recovery_points, safe;
    StartRestoreJobRequest => StartRestoreJobResponse by start_restore_job, never;
}
described! { "berth.backup.v1", backup:
    EnableBackupsRequest, DisableBackupsRequest, DescribeBackupsRequest, StartBackupJobsRequest, BackupsResponse,
    ListRecoveryPointsRequest, ListRecoveryPointsResponse, StartRestoreJobRequest, StartRestoreJobResponse,
}
