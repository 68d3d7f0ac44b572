//! The exceptions of ECR.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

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
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::RepositoryNotFound => ("RepositoryNotFoundException", Kind::NotFound),
            Self::ImageNotFound => ("ImageNotFoundException", Kind::NotFound),
            Self::UploadNotFound => ("UploadNotFoundException", Kind::NotFound),
            Self::LayersNotFound => ("LayersNotFoundException", Kind::NotFound),
            Self::ReferencedImagesNotFound => ("ReferencedImagesNotFoundException", Kind::NotFound),
            Self::RepositoryPolicyNotFound => ("RepositoryPolicyNotFoundException", Kind::NotFound),
            Self::LifecyclePolicyNotFound => ("LifecyclePolicyNotFoundException", Kind::NotFound),
            Self::LifecyclePolicyPreviewNotFound => {
                ("LifecyclePolicyPreviewNotFoundException", Kind::NotFound)
            }
            Self::PullThroughCacheRuleNotFound => ("PullThroughCacheRuleNotFoundException", Kind::NotFound),
            Self::SecretNotFound => ("SecretNotFoundException", Kind::NotFound),
            Self::ScanNotFound => ("ScanNotFoundException", Kind::NotFound),
            Self::RepositoryAlreadyExists => ("RepositoryAlreadyExistsException", Kind::AlreadyExists),
            Self::ImageAlreadyExists => ("ImageAlreadyExistsException", Kind::AlreadyExists),
            Self::ImageTagAlreadyExists => ("ImageTagAlreadyExistsException", Kind::AlreadyExists),
            Self::PullThroughCacheRuleAlreadyExists => {
                ("PullThroughCacheRuleAlreadyExistsException", Kind::AlreadyExists)
            }
            Self::RepositoryNotEmpty => ("RepositoryNotEmptyException", Kind::FailedPrecondition),
            Self::UnsupportedImageType => ("UnsupportedImageTypeException", Kind::FailedPrecondition),
            Self::UnableToGetUpstreamImage => ("UnableToGetUpstreamImageException", Kind::FailedPrecondition),
            Self::UnableToGetUpstreamLayer => ("UnableToGetUpstreamLayerException", Kind::FailedPrecondition),
            Self::InvalidLayer => ("InvalidLayerException", Kind::InvalidArgument),
            Self::InvalidLayerPart => ("InvalidLayerPartException", Kind::InvalidArgument),
            Self::ImageDigestDoesNotMatch => ("ImageDigestDoesNotMatchException", Kind::InvalidArgument),
            Self::InvalidTagParameter => ("InvalidTagParameterException", Kind::InvalidArgument),
            Self::TooManyTags => ("TooManyTagsException", Kind::ResourceExhausted),
        }
    }
}

impl From<EcrError> for Exception {
    fn from(error: EcrError) -> Self {
        Self::Ecr(error)
    }
}
