//! The service definition of GuardDuty.

use berth_proto::guardduty::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.guardduty.v1",
    aws: Some(AwsService {
        signing_name: "guardduty",
        target_prefix: "",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::guard_duty_server::GuardDutyServer],
    permissions: super::permissions::declare,
    reconcilers: &[super::reconcile::start],
    jobs: &[],
};

request_scope! {
    region:
    CreateDetectorRequest,
    ListDetectorsRequest,
    GetDetectorRequest,
    UpdateDetectorRequest,
    DeleteDetectorRequest,
    ListFindingsRequest,
    GetFindingsRequest,
    ArchiveFindingsRequest,
    UnarchiveFindingsRequest,
    UpdateFindingsFeedbackRequest,
    GetFindingsStatisticsRequest,
    CreateSampleFindingsRequest,
    CreateFilterRequest,
    ListFiltersRequest,
    GetFilterRequest,
    UpdateFilterRequest,
    DeleteFilterRequest,
    ListCoverageRequest,
    GetCoverageStatisticsRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
}
