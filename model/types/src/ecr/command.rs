//! The commands of the image registry. Each command contains only its own change, so concurrent pushes do not conflict.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use super::{CacheRule, Mutability, Repository};
use crate::core::digest::Digest;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

/// A change to the image registry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Adds an empty repository.
    CreateRepository(Box<Repository>),
    /// Deletes a repository, with its images only if `force` is set.
    DeleteRepository { repository: String, force: bool },
    /// Changes one setting of a repository.
    Configure { repository: String, setting: Setting },
    /// Adds a layer that was just written to the blob store.
    AddLayer { repository: String, digest: Digest, size: u64 },
    /// Adds a layer that another repository has.
    MountLayer { repository: String, digest: Digest, from: String },
    /// Restarts the grace period of the layers that a push relies on, so that garbage collection keeps them.
    TouchLayers { repository: String, digests: Vec<Digest> },
    /// Removes layers. A layer is kept if an image refers to it, or if it was used after `unused_since`.
    RemoveLayers { repository: String, digests: Vec<Digest>, unused_since: Option<Timestamp> },
    /// Adds an image or a tag.
    PutImage(Box<PutImage>),
    /// Removes tags and images at a user's request.
    DeleteImages { repository: String, deletions: Vec<Deletion> },
    /// Removes unused images. An image is skipped if its current tags differ from the tags listed in the command.
    ExpireImages { repository: String, images: Vec<(Digest, Vec<String>)> },
    /// Adds a pull-through cache rule.
    CreateCacheRule(CacheRule),
    /// Replaces the credentials secret of a pull-through cache rule.
    UpdateCacheRule { prefix: String, credential_arn: Option<String> },
    /// Deletes the pull-through cache rule with this prefix.
    DeleteCacheRule(String),
    /// Records the registry host name that a controller puts into `repositoryUri`.
    AddHost(String),
}

/// A setting of a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    /// The tag mutability, which determines which image tags can be overwritten.
    Mutability(Mutability),
    /// ECR's `scanOnPush` setting.
    ScanOnPush(bool),
    /// The repository policy. `None` deletes it.
    Policy(Option<Document>),
    /// The text of the lifecycle policy. `None` deletes it.
    Lifecycle(Option<String>),
    /// The text of the lifecycle policy to preview.
    Preview(String),
    /// A change to the repository's resource tags.
    Tags {
        /// The tags to add or overwrite.
        put: BTreeMap<String, String>,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
}

/// An image whose manifest was just written to the blob store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PutImage {
    /// The name of the repository.
    pub repository: String,
    /// The digest of the manifest.
    pub digest: Digest,
    /// The parsed manifest.
    pub manifest: Manifest,
    /// The tag to point at the image, if any.
    pub tag: Option<String>,
    /// Whether the image comes from an upstream registry through a cache rule. If so, its repository is created if
    /// necessary, and its layers are fetched on demand.
    pub is_cached: bool,
}

/// One tag or image to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The digest of the image's manifest.
    pub digest: Digest,
    /// If set, only this tag is removed, provided that it still points at the image. `None` deletes the image.
    pub tag: Option<String>,
    /// Whether the image stays when its last tag is removed.
    pub keeps_image: bool,
    /// Whether the image is removed even if a rollback needs it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gives_up_rollbacks: bool,
}

// === impl Command ===

impl Command {
    /// Returns whether the command deletes an image with force, which an older controller would only hide.
    pub fn gives_up_rollbacks(&self) -> bool {
        matches!(self, Self::DeleteImages { deletions, .. } if deletions.iter().any(|it| it.gives_up_rollbacks))
    }

    /// Returns whether the command records an image's architectures, which an older controller would drop.
    pub fn has_architectures(&self) -> bool {
        matches!(self, Self::PutImage(put) if !put.manifest.architectures.is_empty())
    }
}
