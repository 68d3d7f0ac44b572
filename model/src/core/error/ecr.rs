//! The exceptions of ECR.

use serde::{Deserialize, Serialize};

use super::Exception;

/// An ECR exception. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EcrError {
    RepositoryNotFound,
    ImageNotFound,
    UploadNotFound,
    LayersNotFound,
    ReferencedImagesNotFound,
    RepositoryPolicyNotFound,
    LifecyclePolicyNotFound,
    LifecyclePolicyPreviewNotFound,
    PullThroughCacheRuleNotFound,
    SecretNotFound,
    ScanNotFound,
    RepositoryAlreadyExists,
    ImageAlreadyExists,
    ImageTagAlreadyExists,
    PullThroughCacheRuleAlreadyExists,
    RepositoryNotEmpty,
    UnsupportedImageType,
    UnableToGetUpstreamImage,
    UnableToGetUpstreamLayer,
    InvalidLayer,
    InvalidLayerPart,
    ImageDigestDoesNotMatch,
    InvalidTagParameter,
    TooManyTags,
}

// === impl EcrError ===

impl EcrError {
    /// Returns the exception name that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::RepositoryNotFound => "RepositoryNotFoundException",
            Self::ImageNotFound => "ImageNotFoundException",
            Self::UploadNotFound => "UploadNotFoundException",
            Self::LayersNotFound => "LayersNotFoundException",
            Self::ReferencedImagesNotFound => "ReferencedImagesNotFoundException",
            Self::RepositoryPolicyNotFound => "RepositoryPolicyNotFoundException",
            Self::LifecyclePolicyNotFound => "LifecyclePolicyNotFoundException",
            Self::LifecyclePolicyPreviewNotFound => "LifecyclePolicyPreviewNotFoundException",
            Self::PullThroughCacheRuleNotFound => "PullThroughCacheRuleNotFoundException",
            Self::SecretNotFound => "SecretNotFoundException",
            Self::ScanNotFound => "ScanNotFoundException",
            Self::RepositoryAlreadyExists => "RepositoryAlreadyExistsException",
            Self::ImageAlreadyExists => "ImageAlreadyExistsException",
            Self::ImageTagAlreadyExists => "ImageTagAlreadyExistsException",
            Self::PullThroughCacheRuleAlreadyExists => "PullThroughCacheRuleAlreadyExistsException",
            Self::RepositoryNotEmpty => "RepositoryNotEmptyException",
            Self::UnsupportedImageType => "UnsupportedImageTypeException",
            Self::UnableToGetUpstreamImage => "UnableToGetUpstreamImageException",
            Self::UnableToGetUpstreamLayer => "UnableToGetUpstreamLayerException",
            Self::InvalidLayer => "InvalidLayerException",
            Self::InvalidLayerPart => "InvalidLayerPartException",
            Self::ImageDigestDoesNotMatch => "ImageDigestDoesNotMatchException",
            Self::InvalidTagParameter => "InvalidTagParameterException",
            Self::TooManyTags => "TooManyTagsException",
        }
    }
}

impl From<EcrError> for Exception {
    fn from(error: EcrError) -> Self {
        Self::Ecr(error)
    }
}
