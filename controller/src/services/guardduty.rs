//! The GuardDuty handlers.

use berth_model::guardduty::validate::{self, coverage, detector, filter, finding};
use berth_proto::guardduty::v1 as pb;
use berth_proto::guardduty::v1::guard_duty_server::GuardDuty;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};
use crate::api::tagging::tag_handlers;

pub(super) mod definition;
mod permissions;
mod reconcile;

impl GuardDuty for Handlers {
    async fn create_detector(
        &self,
        request: Request<pb::CreateDetectorRequest>,
    ) -> RpcResult<pb::CreateDetectorResponse> {
        self.decide(request, detector::create, |done| {
            Ok(pb::CreateDetectorResponse { detector_id: Some(done.subject) })
        })
        .await
    }

    async fn list_detectors(
        &self,
        request: Request<pb::ListDetectorsRequest>,
    ) -> RpcResult<pb::ListDetectorsResponse> {
        self.read(request, |request, view| detector::list(request, view)).await
    }

    async fn get_detector(
        &self,
        request: Request<pb::GetDetectorRequest>,
    ) -> RpcResult<pb::GetDetectorResponse> {
        self.read(request, |request, view| detector::get(request, view)).await
    }

    async fn update_detector(
        &self,
        request: Request<pb::UpdateDetectorRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, detector::update, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn delete_detector(
        &self,
        request: Request<pb::DeleteDetectorRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, detector::delete, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn list_findings(
        &self,
        request: Request<pb::ListFindingsRequest>,
    ) -> RpcResult<pb::ListFindingsResponse> {
        self.read(request, |request, view| finding::list(request, view)).await
    }

    async fn get_findings(
        &self,
        request: Request<pb::GetFindingsRequest>,
    ) -> RpcResult<pb::GetFindingsResponse> {
        self.read(request, |request, view| finding::get(request, view)).await
    }

    async fn archive_findings(
        &self,
        request: Request<pb::ArchiveFindingsRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, finding::archive, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn unarchive_findings(
        &self,
        request: Request<pb::UnarchiveFindingsRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, finding::unarchive, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn update_findings_feedback(
        &self,
        request: Request<pb::UpdateFindingsFeedbackRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, finding::feedback, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn get_findings_statistics(
        &self,
        request: Request<pb::GetFindingsStatisticsRequest>,
    ) -> RpcResult<pb::GetFindingsStatisticsResponse> {
        self.read(request, |request, view| finding::statistics(request, view)).await
    }

    async fn create_sample_findings(
        &self,
        request: Request<pb::CreateSampleFindingsRequest>,
    ) -> RpcResult<pb::EmptyResponse> {
        self.change(request, finding::create_samples, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn create_filter(
        &self,
        request: Request<pb::CreateFilterRequest>,
    ) -> RpcResult<pb::FilterNameResponse> {
        self.decide(request, filter::create, |done| Ok(pb::FilterNameResponse { name: Some(done.subject) }))
            .await
    }

    async fn list_filters(
        &self,
        request: Request<pb::ListFiltersRequest>,
    ) -> RpcResult<pb::ListFiltersResponse> {
        self.read(request, |request, view| filter::list(request, view)).await
    }

    async fn get_filter(&self, request: Request<pb::GetFilterRequest>) -> RpcResult<pb::GetFilterResponse> {
        self.read(request, |request, view| filter::get(request, view)).await
    }

    async fn update_filter(
        &self,
        request: Request<pb::UpdateFilterRequest>,
    ) -> RpcResult<pb::FilterNameResponse> {
        self.change(request, filter::update, |name, _| Ok(pb::FilterNameResponse { name: Some(name) })).await
    }

    async fn delete_filter(&self, request: Request<pb::DeleteFilterRequest>) -> RpcResult<pb::EmptyResponse> {
        self.change(request, filter::delete, |(), _| Ok(pb::EmptyResponse {})).await
    }

    async fn list_coverage(
        &self,
        request: Request<pb::ListCoverageRequest>,
    ) -> RpcResult<pb::ListCoverageResponse> {
        self.read_as(request, |request, view, admission| coverage::list(request, view, admission.now)).await
    }

    async fn get_coverage_statistics(
        &self,
        request: Request<pb::GetCoverageStatisticsRequest>,
    ) -> RpcResult<pb::GetCoverageStatisticsResponse> {
        self.read_as(request, |request, view, admission| coverage::statistics(request, view, admission.now))
            .await
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}
