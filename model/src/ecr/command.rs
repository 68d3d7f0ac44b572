//! The commands of the registry. Each names only what it changes, so concurrent pushes do not conflict.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use super::{CacheRule, Mutability, Repository};
use crate::core::digest::Digest;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

/// A change of the registry.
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
    /// Restarts the grace period of layers that a push relies on.
    TouchLayers { repository: String, digests: Vec<Digest> },
    /// Removes layers, unless an image refers to them or they were used after `unused_since`.
    RemoveLayers { repository: String, digests: Vec<Digest>, unused_since: Option<Timestamp> },
    /// Adds an image or a tag.
    PutImage(Box<PutImage>),
    /// Removes tags and images at a user's request.
    DeleteImages { repository: String, deletions: Vec<Deletion> },
    /// Removes images that nothing needs. One that no longer has exactly the listed tags is left alone.
    ExpireImages { repository: String, images: Vec<(Digest, Vec<String>)> },
    /// Adds a pull-through cache rule.
    CreateCacheRule(CacheRule),
    /// Replaces the secret of a rule.
    UpdateCacheRule { prefix: String, credential_arn: Option<String> },
    /// Deletes the rule with this prefix.
    DeleteCacheRule(String),
    /// Records the host that a controller puts into `repositoryUri`.
    AddHost(String),
}

/// A setting of a repository.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    /// Which tags may move.
    Mutability(Mutability),
    /// `scanOnPush`.
    ScanOnPush(bool),
    /// The repository policy.
    Policy(Option<Document>),
    /// The text of the lifecycle policy.
    Lifecycle(Option<String>),
    /// The text of the lifecycle policy to preview.
    Preview(String),
    /// Resource tags.
    Tags {
        /// Those to set.
        put: BTreeMap<String, String>,
        /// The keys of those to remove.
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
    /// What the manifest says.
    pub manifest: Manifest,
    /// The tag to point at it.
    pub tag: Option<String>,
    /// Whether it comes from an upstream registry. Its repository is then created, and its layers are fetched on demand.
    pub is_cached: bool,
}

/// One tag or image to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The image.
    pub digest: Digest,
    /// Only this tag is removed, if it still points at the image. Without one, the image is deleted.
    pub tag: Option<String>,
    /// Whether the image stays when its last tag is removed.
    pub keeps_image: bool,
}
