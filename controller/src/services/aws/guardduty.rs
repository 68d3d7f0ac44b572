//! The GuardDuty handlers.

use berth_proto::guardduty::v1 as pb;
use berth_proto::guardduty::v1::guard_duty_server::GuardDuty;
use berth_validation::guardduty::{self as validate, coverage, detector, filter, finding};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};
use crate::api::tagging::tag_handlers;

pub(crate) mod definition;
mod permissions;
mod reconcile;

impl GuardDuty for Handlers {
    fn create_detector(
        &self,
        request: Request<pb::CreateDetectorRequest>,
    ) -> Reply<'_, pb::CreateDetectorResponse> {
        self.decide(request, detector::create, |done| {
            Ok(pb::CreateDetectorResponse { detector_id: Some(done.subject) })
        })
    }

    fn list_detectors(
        &self,
        request: Request<pb::ListDetectorsRequest>,
    ) -> Reply<'_, pb::ListDetectorsResponse> {
        self.read(request, |request, view| detector::list(request, view))
    }

    fn get_detector(&self, request: Request<pb::GetDetectorRequest>) -> Reply<'_, pb::GetDetectorResponse> {
        self.read(request, |request, view| detector::get(request, view))
    }

    fn update_detector(&self, request: Request<pb::UpdateDetectorRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, detector::update, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn delete_detector(&self, request: Request<pb::DeleteDetectorRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, detector::delete, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn list_findings(
        &self,
        request: Request<pb::ListFindingsRequest>,
    ) -> Reply<'_, pb::ListFindingsResponse> {
        self.read(request, |request, view| finding::list(request, view))
    }

    fn get_findings(&self, request: Request<pb::GetFindingsRequest>) -> Reply<'_, pb::GetFindingsResponse> {
        self.read(request, |request, view| finding::get(request, view))
    }

    fn archive_findings(&self, request: Request<pb::ArchiveFindingsRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, finding::archive, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn unarchive_findings(
        &self,
        request: Request<pb::UnarchiveFindingsRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, finding::unarchive, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn update_findings_feedback(
        &self,
        request: Request<pb::UpdateFindingsFeedbackRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, finding::feedback, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn get_findings_statistics(
        &self,
        request: Request<pb::GetFindingsStatisticsRequest>,
    ) -> Reply<'_, pb::GetFindingsStatisticsResponse> {
        self.read(request, |request, view| finding::statistics(request, view))
    }

    fn create_sample_findings(
        &self,
        request: Request<pb::CreateSampleFindingsRequest>,
    ) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, finding::create_samples, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn create_filter(&self, request: Request<pb::CreateFilterRequest>) -> Reply<'_, pb::FilterNameResponse> {
        self.decide(request, filter::create, |done| Ok(pb::FilterNameResponse { name: Some(done.subject) }))
    }

    fn list_filters(&self, request: Request<pb::ListFiltersRequest>) -> Reply<'_, pb::ListFiltersResponse> {
        self.read(request, |request, view| filter::list(request, view))
    }

    fn get_filter(&self, request: Request<pb::GetFilterRequest>) -> Reply<'_, pb::GetFilterResponse> {
        self.read(request, |request, view| filter::get(request, view))
    }

    fn update_filter(&self, request: Request<pb::UpdateFilterRequest>) -> Reply<'_, pb::FilterNameResponse> {
        self.change(request, filter::update, |name, _| Ok(pb::FilterNameResponse { name: Some(name) }))
    }

    fn delete_filter(&self, request: Request<pb::DeleteFilterRequest>) -> Reply<'_, pb::EmptyResponse> {
        self.change(request, filter::delete, |(), _| Ok(pb::EmptyResponse {}))
    }

    fn list_coverage(
        &self,
        request: Request<pb::ListCoverageRequest>,
    ) -> Reply<'_, pb::ListCoverageResponse> {
        self.read_as(request, |request, view, admission| coverage::list(request, view, admission.now))
    }

    fn get_coverage_statistics(
        &self,
        request: Request<pb::GetCoverageStatisticsRequest>,
    ) -> Reply<'_, pb::GetCoverageStatisticsResponse> {
        self.read_as(request, |request, view, admission| coverage::statistics(request, view, admission.now))
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}
