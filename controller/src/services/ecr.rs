//! ECR: the API of the built-in image registry. The OCI API in `crate::registry` calls these operations too.

use berth_model::core::error::EcrError;
use berth_model::ecr::validate::{self, cache, image, lifecycle, repository};
use berth_proto::ecr::v1 as pb;
use berth_proto::ecr::v1::registries_server::Registries;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};
use crate::api::tagging::tag_handlers;

pub(crate) mod content;
pub(super) mod definition;
mod images;
mod jobs;
mod layers;
mod permissions;
pub(crate) mod token;
pub(crate) mod upstream;

pub(crate) use jobs::announce;
pub(crate) use layers::upload_id;

impl Registries for Handlers {
    async fn get_authorization_token(
        &self,
        request: Request<pb::GetAuthorizationTokenRequest>,
    ) -> RpcResult<pb::GetAuthorizationTokenResponse> {
        token::issue(self, request).await
    }

    async fn create_repository(
        &self,
        request: Request<pb::CreateRepositoryRequest>,
    ) -> RpcResult<pb::CreateRepositoryResponse> {
        let host = &self.shared().parts.registry_host;
        self.change(
            request,
            |request, view, admission| repository::create(request, host, view, admission),
            |response, _| Ok(response),
        )
        .await
    }

    async fn describe_repositories(
        &self,
        request: Request<pb::DescribeRepositoriesRequest>,
    ) -> RpcResult<pb::DescribeRepositoriesResponse> {
        let host = &self.shared().parts.registry_host;
        self.read(request, |request, view| repository::describe(request, host, view)).await
    }

    async fn delete_repository(
        &self,
        request: Request<pb::DeleteRepositoryRequest>,
    ) -> RpcResult<pb::DeleteRepositoryResponse> {
        let host = &self.shared().parts.registry_host;
        self.change(
            request,
            |request, view, _| repository::delete(request, host, view),
            |response, _| Ok(response),
        )
        .await
    }

    async fn put_image_tag_mutability(
        &self,
        request: Request<pb::PutImageTagMutabilityRequest>,
    ) -> RpcResult<pb::PutImageTagMutabilityResponse> {
        self.change(
            request,
            |request, view, _| repository::put_mutability(request, view),
            |response, _| Ok(response),
        )
        .await
    }

    async fn set_repository_policy(
        &self,
        request: Request<pb::SetRepositoryPolicyRequest>,
    ) -> RpcResult<pb::SetRepositoryPolicyResponse> {
        self.change(
            request,
            |request, view, _| repository::set_policy(request, view),
            |response, _| Ok(response),
        )
        .await
    }

    async fn get_repository_policy(
        &self,
        request: Request<pb::GetRepositoryPolicyRequest>,
    ) -> RpcResult<pb::GetRepositoryPolicyResponse> {
        self.read(request, |request, view| repository::get_policy(request, view)).await
    }

    async fn delete_repository_policy(
        &self,
        request: Request<pb::DeleteRepositoryPolicyRequest>,
    ) -> RpcResult<pb::DeleteRepositoryPolicyResponse> {
        self.change(
            request,
            |request, view, _| repository::delete_policy(request, view),
            |response, _| Ok(response),
        )
        .await
    }

    tag_handlers!(repository::change_tags, repository::tags_of);

    async fn describe_registry(
        &self,
        request: Request<pb::DescribeRegistryRequest>,
    ) -> RpcResult<pb::DescribeRegistryResponse> {
        self.read(request, |_, view| {
            Ok(pb::DescribeRegistryResponse { registry_id: validate::registry_id(view) })
        })
        .await
    }

    async fn batch_check_layer_availability(
        &self,
        request: Request<pb::BatchCheckLayerAvailabilityRequest>,
    ) -> RpcResult<pb::BatchCheckLayerAvailabilityResponse> {
        layers::check(self, request).await
    }

    async fn initiate_layer_upload(
        &self,
        request: Request<pb::InitiateLayerUploadRequest>,
    ) -> RpcResult<pb::InitiateLayerUploadResponse> {
        layers::initiate(self, request).await
    }

    async fn upload_layer_part(
        &self,
        request: Request<pb::UploadLayerPartRequest>,
    ) -> RpcResult<pb::UploadLayerPartResponse> {
        layers::upload(self, request).await
    }

    async fn complete_layer_upload(
        &self,
        request: Request<pb::CompleteLayerUploadRequest>,
    ) -> RpcResult<pb::CompleteLayerUploadResponse> {
        layers::complete(self, request).await
    }

    async fn get_download_url_for_layer(
        &self,
        request: Request<pb::GetDownloadUrlForLayerRequest>,
    ) -> RpcResult<pb::GetDownloadUrlForLayerResponse> {
        layers::download_url(self, request).await
    }

    async fn put_image(&self, request: Request<pb::PutImageRequest>) -> RpcResult<pb::PutImageResponse> {
        images::put(self, request).await
    }

    async fn batch_get_image(
        &self,
        request: Request<pb::BatchGetImageRequest>,
    ) -> RpcResult<pb::BatchGetImageResponse> {
        images::get(self, request).await
    }

    async fn list_images(
        &self,
        request: Request<pb::ListImagesRequest>,
    ) -> RpcResult<pb::ListImagesResponse> {
        self.read(request, |request, view| image::list(request, view)).await
    }

    async fn describe_images(
        &self,
        request: Request<pb::DescribeImagesRequest>,
    ) -> RpcResult<pb::DescribeImagesResponse> {
        self.read(request, |request, view| image::describe(request, view)).await
    }

    async fn list_image_referrers(
        &self,
        request: Request<pb::ListImageReferrersRequest>,
    ) -> RpcResult<pb::ListImageReferrersResponse> {
        self.read(request, |request, view| image::referrers(request, view)).await
    }

    async fn batch_delete_image(
        &self,
        request: Request<pb::BatchDeleteImageRequest>,
    ) -> RpcResult<pb::BatchDeleteImageResponse> {
        self.decide(
            request,
            |request, view, admission| image::delete(request, view, admission.installation.level()),
            |done| Ok(done.subject),
        )
        .await
    }

    async fn put_lifecycle_policy(
        &self,
        request: Request<pb::PutLifecyclePolicyRequest>,
    ) -> RpcResult<pb::PutLifecyclePolicyResponse> {
        self.change(request, |request, view, _| lifecycle::put(request, view), |response, _| Ok(response))
            .await
    }

    async fn get_lifecycle_policy(
        &self,
        request: Request<pb::GetLifecyclePolicyRequest>,
    ) -> RpcResult<pb::GetLifecyclePolicyResponse> {
        self.read(request, |request, view| lifecycle::get(request, view)).await
    }

    async fn delete_lifecycle_policy(
        &self,
        request: Request<pb::DeleteLifecyclePolicyRequest>,
    ) -> RpcResult<pb::DeleteLifecyclePolicyResponse> {
        self.change(request, |request, view, _| lifecycle::delete(request, view), |response, _| Ok(response))
            .await
    }

    async fn start_lifecycle_policy_preview(
        &self,
        request: Request<pb::StartLifecyclePolicyPreviewRequest>,
    ) -> RpcResult<pb::StartLifecyclePolicyPreviewResponse> {
        self.change(
            request,
            |request, view, _| lifecycle::start_preview(request, view),
            |response, _| Ok(response),
        )
        .await
    }

    async fn get_lifecycle_policy_preview(
        &self,
        request: Request<pb::GetLifecyclePolicyPreviewRequest>,
    ) -> RpcResult<pb::GetLifecyclePolicyPreviewResponse> {
        self.read(request, |request, view| lifecycle::preview(request, view, self.shared().now())).await
    }

    async fn create_pull_through_cache_rule(
        &self,
        request: Request<pb::CreatePullThroughCacheRuleRequest>,
    ) -> RpcResult<pb::CreatePullThroughCacheRuleResponse> {
        self.change(
            request,
            |request, view, admission| cache::create(request, view, admission.now),
            |response, _| Ok(response),
        )
        .await
    }

    async fn update_pull_through_cache_rule(
        &self,
        request: Request<pb::UpdatePullThroughCacheRuleRequest>,
    ) -> RpcResult<pb::UpdatePullThroughCacheRuleResponse> {
        self.change(
            request,
            |request, view, admission| cache::update(request, view, admission.now),
            |response, _| Ok(response),
        )
        .await
    }

    async fn describe_pull_through_cache_rules(
        &self,
        request: Request<pb::DescribePullThroughCacheRulesRequest>,
    ) -> RpcResult<pb::DescribePullThroughCacheRulesResponse> {
        self.read(request, |request, view| cache::describe(request, view)).await
    }

    async fn delete_pull_through_cache_rule(
        &self,
        request: Request<pb::DeletePullThroughCacheRuleRequest>,
    ) -> RpcResult<pb::DeletePullThroughCacheRuleResponse> {
        self.change(request, |request, view, _| cache::delete(request, view), |response, _| Ok(response))
            .await
    }

    async fn validate_pull_through_cache_rule(
        &self,
        request: Request<pb::ValidatePullThroughCacheRuleRequest>,
    ) -> RpcResult<pb::ValidatePullThroughCacheRuleResponse> {
        upstream::validate(self, request).await
    }

    async fn put_image_scanning_configuration(
        &self,
        request: Request<pb::PutImageScanningConfigurationRequest>,
    ) -> RpcResult<pb::PutImageScanningConfigurationResponse> {
        self.change(
            request,
            |request, view, _| repository::put_scanning(request, view),
            |response, _| Ok(response),
        )
        .await
    }

    async fn start_image_scan(
        &self,
        request: Request<pb::StartImageScanRequest>,
    ) -> RpcResult<pb::StartImageScanResponse> {
        self.read(request, |request, view| {
            let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
            Err(image::scan(request.image_id.as_ref(), repository, EcrError::UnsupportedImageType))
        })
        .await
    }

    async fn describe_image_scan_findings(
        &self,
        request: Request<pb::DescribeImageScanFindingsRequest>,
    ) -> RpcResult<pb::DescribeImageScanFindingsResponse> {
        self.read(request, |request, view| {
            let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
            Err(image::scan(request.image_id.as_ref(), repository, EcrError::ScanNotFound))
        })
        .await
    }
}
