//! The operations of conditions and of disks.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::conditions_client::ConditionsClient;
use berth_proto::admin::v1::disks_client::DisksClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, safe};
use crate::json::HasDescriptor;

operations! { admin, ConditionsClient:
    ListConditionsRequest => ListConditionsResponse by list_conditions, safe;
    DescribeNotificationSettingsRequest => NotificationSettings by describe_notification_settings, safe;
    UpdateNotificationSettingsRequest => NotificationSettings by update_notification_settings, safe;
}

operations! { admin, DisksClient:
    DescribeDiskUsageRequest => DiskUsageResponse by describe_disk_usage, safe;
    PruneDisksRequest => DiskUsageResponse by prune_disks, safe;
}

described! { "berth.admin.v1", admin:
    ListConditionsRequest, ListConditionsResponse, DescribeNotificationSettingsRequest, UpdateNotificationSettingsRequest,
    Condition, NotificationSettings, DescribeDiskUsageRequest, PruneDisksRequest, DiskUsageResponse,
}
