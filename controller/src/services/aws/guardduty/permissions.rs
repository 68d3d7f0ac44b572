//! The IAM permissions that each GuardDuty operation requires. As on AWS, findings have no resource-level permissions.

use berth_proto::guardduty::v1 as pb;
use berth_state::state::State;
use berth_types::guardduty::detector_arn;
use berth_validation::guardduty::tags_of;

use crate::api::authorization::{Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("guardduty");
    operations.any_resource(&[
        "ListDetectors",
        "ListFilters",
        "ListFindings",
        "GetFindings",
        "GetFindingsStatistics",
        "ArchiveFindings",
        "UnarchiveFindings",
        "UpdateFindingsFeedback",
        "CreateSampleFindings",
    ]);
    declare!(operations, CreateDetectorRequest, |request, needs| {
        needs.request_tags(request.tags.iter());
        needs.on(Resource::any());
        if !request.tags.is_empty() {
            needs.also("guardduty:TagResource", detector("*", needs.view));
        }
    });
    declare!(
        operations,
        GetDetectorRequest
            | UpdateDetectorRequest
            | DeleteDetectorRequest
            | ListCoverageRequest
            | GetCoverageStatisticsRequest,
        |request, needs| needs.on(detector(request.detector_id(), needs.view))
    );
    declare!(operations, CreateFilterRequest, |request, needs| {
        needs.request_tags(request.tags.iter());
        needs.on(filter(request.detector_id(), request.name(), needs.view));
        if !request.tags.is_empty() {
            needs.also("guardduty:TagResource", filter(request.detector_id(), request.name(), needs.view));
        }
    });
    declare!(operations, GetFilterRequest | UpdateFilterRequest | DeleteFilterRequest, |request, needs| {
        needs.on(filter(request.detector_id(), request.filter_name(), needs.view));
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter());
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
}

fn detector(id: &str, view: &State) -> Resource {
    tagged(&detector_arn(view.scope(), id), view)
}

fn filter(detector: &str, name: &str, view: &State) -> Resource {
    tagged(&format!("{}/filter/{name}", detector_arn(view.scope(), detector)), view)
}

fn tagged(arn: &str, view: &State) -> Resource {
    Resource::new(arn).tags(tags_of(arn, view).unwrap_or_default())
}
