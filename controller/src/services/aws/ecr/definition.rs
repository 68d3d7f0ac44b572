//! The service definition of ECR.

use berth_proto::ecr::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.ecr.v1",
    aws: Some(AwsService {
        signing_name: "ecr",
        target_prefix: "AmazonEC2ContainerRegistry_V20150921",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::registries_server::RegistriesServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[background::start::<super::jobs::Collector>],
};

request_scope! {
    region:
    BatchCheckLayerAvailabilityRequest,
    BatchDeleteImageRequest,
    BatchGetImageRequest,
    CompleteLayerUploadRequest,
    CreatePullThroughCacheRuleRequest,
    CreateRepositoryRequest,
    DeleteLifecyclePolicyRequest,
    DeletePullThroughCacheRuleRequest,
    DeleteRepositoryRequest,
    DeleteRepositoryPolicyRequest,
    DescribeImageScanFindingsRequest,
    DescribeImagesRequest,
    DescribePullThroughCacheRulesRequest,
    DescribeRegistryRequest,
    DescribeRepositoriesRequest,
    GetAuthorizationTokenRequest,
    GetDownloadUrlForLayerRequest,
    GetLifecyclePolicyRequest,
    GetLifecyclePolicyPreviewRequest,
    GetRepositoryPolicyRequest,
    InitiateLayerUploadRequest,
    ListImageReferrersRequest,
    ListImagesRequest,
    ListTagsForResourceRequest,
    PutImageRequest,
    PutImageScanningConfigurationRequest,
    PutImageTagMutabilityRequest,
    PutLifecyclePolicyRequest,
    SetRepositoryPolicyRequest,
    StartImageScanRequest,
    StartLifecyclePolicyPreviewRequest,
    TagResourceRequest,
    UntagResourceRequest,
    UpdatePullThroughCacheRuleRequest,
    UploadLayerPartRequest,
    ValidatePullThroughCacheRuleRequest,
}
