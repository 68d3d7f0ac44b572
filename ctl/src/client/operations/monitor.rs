//! The operations of Runtime Monitoring.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::quarantines_client::QuarantinesClient;
use berth_proto::guardduty::v1 as guardduty;
use berth_proto::guardduty::v1::guard_duty_client::GuardDutyClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { admin, QuarantinesClient:
    DescribeQuarantineRequest => Quarantine by describe_quarantine, safe;
    UpdateQuarantineRequest => Quarantine by update_quarantine, safe;
    ReleaseQuarantinedTaskRequest => QuarantinedTask by release_quarantined_task, never;
}

described! { "berth.admin.v1", admin:
    DescribeQuarantineRequest, UpdateQuarantineRequest, ReleaseQuarantinedTaskRequest, Quarantine, QuarantinedTask,
}

operations! { guardduty, GuardDutyClient:
    CreateDetectorRequest => CreateDetectorResponse by create_detector, never;
    ListDetectorsRequest => ListDetectorsResponse by list_detectors, safe;
    GetDetectorRequest => GetDetectorResponse by get_detector, safe;
    UpdateDetectorRequest => EmptyResponse by update_detector, safe;
    ListFindingsRequest => ListFindingsResponse by list_findings, safe;
    GetFindingsRequest => GetFindingsResponse by get_findings, safe;
    ArchiveFindingsRequest => EmptyResponse by archive_findings, safe;
    UnarchiveFindingsRequest => EmptyResponse by unarchive_findings, safe;
    CreateFilterRequest => FilterNameResponse by create_filter, never;
    DeleteFilterRequest => EmptyResponse by delete_filter, never;
    ListCoverageRequest => ListCoverageResponse by list_coverage, safe;
}

described! { "berth.guardduty.v1", guardduty:
    CreateDetectorRequest, CreateDetectorResponse, ListDetectorsRequest, ListDetectorsResponse, GetDetectorRequest,
    GetDetectorResponse, UpdateDetectorRequest, EmptyResponse, ListFindingsRequest, ListFindingsResponse,
    GetFindingsRequest, GetFindingsResponse, ArchiveFindingsRequest, UnarchiveFindingsRequest, ListCoverageRequest,
    ListCoverageResponse, CreateFilterRequest, FilterNameResponse, DeleteFilterRequest,
}
