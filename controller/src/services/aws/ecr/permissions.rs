//! The IAM permissions that each ECR operation requires.

use berth_proto::ecr::v1 as pb;
use berth_state::state::State;
use berth_types::ecr::Reference;
use berth_validation::ecr::{image, repository};

use crate::api::authorization::{Needs, Operations, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("ecr");
    operations.any_resource(&[
        "GetAuthorizationToken",
        "DescribeRegistry",
        "DescribePullThroughCacheRules",
        "DeletePullThroughCacheRule",
        "ValidatePullThroughCacheRule",
    ]);
    declare!(
        operations,
        DeleteRepositoryRequest
            | PutImageTagMutabilityRequest
            | SetRepositoryPolicyRequest
            | GetRepositoryPolicyRequest
            | DeleteRepositoryPolicyRequest
            | BatchCheckLayerAvailabilityRequest
            | UploadLayerPartRequest
            | CompleteLayerUploadRequest
            | GetDownloadUrlForLayerRequest
            | ListImagesRequest
            | DescribeImagesRequest
            | BatchDeleteImageRequest
            | PutLifecyclePolicyRequest
            | GetLifecyclePolicyRequest
            | DeleteLifecyclePolicyRequest
            | StartLifecyclePolicyPreviewRequest
            | GetLifecyclePolicyPreviewRequest
            | PutImageScanningConfigurationRequest
            | StartImageScanRequest
            | DescribeImageScanFindingsRequest,
        |request, needs| on(request.repository_name(), needs)
    );
    declare!(operations, PutImageRequest, |request, needs| {
        needs.move_tag(request.repository_name(), request.image_tag());
        on(request.repository_name(), needs);
    });
    declare!(operations, CreateRepositoryRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        on(request.repository_name(), needs);
        if !request.tags.is_empty() {
            also("ecr:TagResource", request.repository_name(), needs);
        }
    });
    declare!(operations, DescribeRepositoriesRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.repository_names, |name| resources::repository(name, view));
        if request.repository_names.is_empty() {
            on("*", needs);
        }
    });
    declare!(operations, InitiateLayerUploadRequest, |request, needs| {
        on(request.repository_name(), needs);
        // A cross-repository mount reads the layer from the source repository and adds it to the target repository.
        if let Some(source) = &request.mount_repository_name {
            also("ecr:GetDownloadUrlForLayer", source, needs);
            also("ecr:CompleteLayerUpload", request.repository_name(), needs);
        }
    });
    declare!(operations, BatchGetImageRequest, |request, needs| {
        on(request.repository_name(), needs);
        if imports(request, needs.view) {
            also("ecr:BatchImportUpstreamImage", request.repository_name(), needs);
        }
    });
    declare!(operations, ListImageReferrersRequest, |request, needs| {
        needs.no_permission();
        also("ecr:BatchGetImage", request.repository_name(), needs);
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        on_arn(request.resource_arn(), needs);
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        on_arn(request.resource_arn(), needs);
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| on_arn(request.resource_arn(), needs));
    // The caller must be allowed to read the secret, because the controllers send it to a host that the caller chooses.
    declare!(
        operations,
        CreatePullThroughCacheRuleRequest | UpdatePullThroughCacheRuleRequest,
        |request, needs| {
            if !request.credential_arn().is_empty() {
                needs.also(
                    "secretsmanager:GetSecretValue",
                    resources::secret(request.credential_arn(), needs.view),
                );
            }
        }
    );
}

fn on(name: &str, needs: &mut Needs<'_>) {
    needs.on(resources::repository(name, needs.view));
}

fn also(action: &str, name: &str, needs: &mut Needs<'_>) {
    needs.also(action, resources::repository(name, needs.view));
}

fn on_arn(arn: &str, needs: &mut Needs<'_>) {
    if let Ok(name) = repository::name_from_arn(arn, needs.view) {
        on(name, needs);
    }
}

/// Returns whether the request would import a new image into the pull-through cache. An image that is listed in a
/// cached image index does not count as new.
fn imports(request: &pb::BatchGetImageRequest, view: &State) -> bool {
    if view.ecr().cache_rule(request.repository_name()).is_none() {
        return false;
    }
    let Some(repository) = view.ecr().repositories.get(request.repository_name()) else { return true };
    let references = request.image_ids.iter().filter_map(|id| image::reference(id).ok());
    let mut missing = references.filter(|reference| repository.image(reference).is_none()).peekable();
    let indexed = missing.peek().map(|_| repository.indexed()).unwrap_or_default();
    missing.any(|reference| !matches!(&reference, Reference::Digest(digest) if indexed.contains(digest)))
}
