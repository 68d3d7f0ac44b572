//! ECR: the API of the built-in image registry. The OCI API in `crate::registry` calls these operations too.

use berth_proto::ecr::v1 as pb;
use berth_proto::ecr::v1::registries_server::Registries;
use berth_types::core::error::EcrError;
use berth_validation::ecr::{self as validate, cache, image, lifecycle, repository};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::api::tagging::tag_handlers;

pub(crate) mod content;
pub(crate) mod definition;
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

    fn put_image_tag_mutability(
        &self,
        request: Request<pb::PutImageTagMutabilityRequest>,
    ) -> Reply<'_, pb::PutImageTagMutabilityResponse> {
        self.change(
            request,
            |request, view, _| repository::put_mutability(request, view),
            |response, _| Ok(response),
        )
    }

    fn set_repository_policy(
        &self,
        request: Request<pb::SetRepositoryPolicyRequest>,
    ) -> Reply<'_, pb::SetRepositoryPolicyResponse> {
        self.change(
            request,
            |request, view, _| repository::set_policy(request, view),
            |response, _| Ok(response),
        )
    }

    fn get_repository_policy(
        &self,
        request: Request<pb::GetRepositoryPolicyRequest>,
    ) -> Reply<'_, pb::GetRepositoryPolicyResponse> {
        self.read(request, |request, view| repository::get_policy(request, view))
    }

    fn delete_repository_policy(
        &self,
        request: Request<pb::DeleteRepositoryPolicyRequest>,
    ) -> Reply<'_, pb::DeleteRepositoryPolicyResponse> {
        self.change(
            request,
            |request, view, _| repository::delete_policy(request, view),
            |response, _| Ok(response),
        )
    }

    tag_handlers!(repository::change_tags, repository::tags_of);

    fn describe_registry(
        &self,
        request: Request<pb::DescribeRegistryRequest>,
    ) -> Reply<'_, pb::DescribeRegistryResponse> {
        self.read(request, |_, view| {
            Ok(pb::DescribeRegistryResponse { registry_id: validate::registry_id(view) })
        })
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

    fn get_download_url_for_layer(
        &self,
        request: Request<pb::GetDownloadUrlForLayerRequest>,
    ) -> Reply<'_, pb::GetDownloadUrlForLayerResponse> {
        layers::download_url(self, request)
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

    fn list_images(&self, request: Request<pb::ListImagesRequest>) -> Reply<'_, pb::ListImagesResponse> {
        self.read(request, |request, view| image::list(request, view))
    }

    fn describe_images(
        &self,
        request: Request<pb::DescribeImagesRequest>,
    ) -> Reply<'_, pb::DescribeImagesResponse> {
        self.read(request, |request, view| image::describe(request, view))
    }

    fn list_image_referrers(
        &self,
        request: Request<pb::ListImageReferrersRequest>,
    ) -> Reply<'_, pb::ListImageReferrersResponse> {
        self.read(request, |request, view| image::referrers(request, view))
    }

    fn batch_delete_image(
        &self,
        request: Request<pb::BatchDeleteImageRequest>,
    ) -> Reply<'_, pb::BatchDeleteImageResponse> {
        self.decide(
            request,
            |request, view, admission| image::delete(request, view, admission.installation.level()),
            |done| Ok(done.subject),
        )
    }

    fn put_lifecycle_policy(
        &self,
        request: Request<pb::PutLifecyclePolicyRequest>,
    ) -> Reply<'_, pb::PutLifecyclePolicyResponse> {
        self.change(request, |request, view, _| lifecycle::put(request, view), |response, _| Ok(response))
    }

    fn get_lifecycle_policy(
        &self,
        request: Request<pb::GetLifecyclePolicyRequest>,
    ) -> Reply<'_, pb::GetLifecyclePolicyResponse> {
        self.read(request, |request, view| lifecycle::get(request, view))
    }

    fn delete_lifecycle_policy(
        &self,
        request: Request<pb::DeleteLifecyclePolicyRequest>,
    ) -> Reply<'_, pb::DeleteLifecyclePolicyResponse> {
        self.change(request, |request, view, _| lifecycle::delete(request, view), |response, _| Ok(response))
    }

    fn start_lifecycle_policy_preview(
        &self,
        request: Request<pb::StartLifecyclePolicyPreviewRequest>,
    ) -> Reply<'_, pb::StartLifecyclePolicyPreviewResponse> {
        self.change(
            request,
            |request, view, _| lifecycle::start_preview(request, view),
            |response, _| Ok(response),
        )
    }

    fn get_lifecycle_policy_preview(
        &self,
        request: Request<pb::GetLifecyclePolicyPreviewRequest>,
    ) -> Reply<'_, pb::GetLifecyclePolicyPreviewResponse> {
        self.read(request, |request, view| lifecycle::preview(request, view, self.shared().now()))
    }

    fn create_pull_through_cache_rule(
        &self,
        request: Request<pb::CreatePullThroughCacheRuleRequest>,
    ) -> Reply<'_, pb::CreatePullThroughCacheRuleResponse> {
        self.change(
            request,
            |request, view, admission| cache::create(request, view, admission.now),
            |response, _| Ok(response),
        )
    }

    fn update_pull_through_cache_rule(
        &self,
        request: Request<pb::UpdatePullThroughCacheRuleRequest>,
    ) -> Reply<'_, pb::UpdatePullThroughCacheRuleResponse> {
        self.change(
            request,
            |request, view, admission| cache::update(request, view, admission.now),
            |response, _| Ok(response),
        )
    }

    fn describe_pull_through_cache_rules(
        &self,
        request: Request<pb::DescribePullThroughCacheRulesRequest>,
    ) -> Reply<'_, pb::DescribePullThroughCacheRulesResponse> {
        self.read(request, |request, view| cache::describe(request, view))
    }

    fn delete_pull_through_cache_rule(
        &self,
        request: Request<pb::DeletePullThroughCacheRuleRequest>,
    ) -> Reply<'_, pb::DeletePullThroughCacheRuleResponse> {
        self.change(request, |request, view, _| cache::delete(request, view), |response, _| Ok(response))
    }

    async fn validate_pull_through_cache_rule(
        &self,
        request: Request<pb::ValidatePullThroughCacheRuleRequest>,
    ) -> RpcResult<pb::ValidatePullThroughCacheRuleResponse> {
        upstream::validate(self, request).await
    }

    fn put_image_scanning_configuration(
        &self,
        request: Request<pb::PutImageScanningConfigurationRequest>,
    ) -> Reply<'_, pb::PutImageScanningConfigurationResponse> {
        self.change(
            request,
            |request, view, _| repository::put_scanning(request, view),
            |response, _| Ok(response),
        )
    }

    fn start_image_scan(
        &self,
        request: Request<pb::StartImageScanRequest>,
    ) -> Reply<'_, pb::StartImageScanResponse> {
        self.read(request, |request, view| {
            let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
            Err(image::scan(request.image_id.as_ref(), repository, EcrError::UnsupportedImageType))
        })
    }

    fn describe_image_scan_findings(
        &self,
        request: Request<pb::DescribeImageScanFindingsRequest>,
    ) -> Reply<'_, pb::DescribeImageScanFindingsResponse> {
        self.read(request, |request, view| {
            let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
            Err(image::scan(request.image_id.as_ref(), repository, EcrError::ScanNotFound))
        })
    }
}
