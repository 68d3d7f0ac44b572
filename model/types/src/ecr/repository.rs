//! An image repository. Its methods keep tags, images and the reference counts of layers consistent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::limits::{BYTES_PER_ENTRY, IMAGES_PER_REPOSITORY, ROLLBACK_DEPLOYMENTS, TAGS_PER_IMAGE};
use super::manifest::Manifest;
use super::{PutImage, RETENTION_LEVEL, ROLLBACK_TAG, Reference};
use crate::core::digest::Digest;
use crate::core::error::{ApiError, EcrError, Exception};
use crate::core::name_map::NameMap;
use crate::core::pattern::matches_wildcard;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

/// An ECR repository with its settings, images, tags and layers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Repository {
    /// The name, unique in the region.
    pub name: String,
    pub created_at: Timestamp,
    /// The setting that decides which image tags can be overwritten.
    pub mutability: Mutability,
    /// ECR's `scanOnPush`. It is stored and returned, but nothing is scanned: images report that no scanner is
    /// configured.
    pub scan_on_push: bool,
    /// The type and the key of the requested KMS encryption, which has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms: Option<(String, Option<String>)>,
    /// The repository policy.
    pub policy: Option<Document>,
    /// The text of the lifecycle policy, as given in the request.
    pub lifecycle: Option<String>,
    /// The lifecycle policy of the last preview.
    pub preview: Option<String>,
    /// The repository's AWS resource tags, as opposed to image tags.
    pub resource_tags: BTreeMap<String, String>,
    /// The images, by manifest digest.
    pub images: OrdMap<Digest, Arc<Image>>,
    /// The image tags, by name.
    pub tags: NameMap<TagTarget>,
    /// The layer and configuration blobs, by digest.
    pub layers: OrdMap<Digest, Layer>,
    /// The number of entries (manifests, layers, child images and annotations) of all images, which counts towards the
    /// region's limit. See [`Image::entries`].
    pub image_entries: usize,
}

/// A repository's tag mutability, which determines which image tags can be overwritten.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mutability {
    /// Whether tags are immutable, except for those that match `exclusions`.
    pub is_immutable: bool,
    /// Patterns of the tags that are exceptions: they are mutable if `is_immutable` is set, and immutable otherwise.
    pub exclusions: Vec<String>,
}

/// An image, an index or an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The parsed manifest.
    pub manifest: Manifest,
    /// The tags that point at this image, sorted.
    pub tags: Vec<String>,
    /// The time of the image's first push.
    pub pushed_at: Timestamp,
    /// Whether the image was deleted while it was still in use. Only hosts can still pull it, by digest.
    pub is_deleted: bool,
    /// Whether the image was deleted with force, so that rollbacks no longer retain it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gives_up_rollbacks: bool,
}

/// The target of an image tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagTarget {
    /// The digest of the image's manifest.
    pub digest: Digest,
    /// The time when the upstream registry last confirmed this cached tag. `None` for a pushed tag.
    pub checked_at: Option<Timestamp>,
}

/// A blob that belongs to a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// The size in bytes.
    pub size: u64,
    /// The number of images that refer to this layer.
    pub references: u32,
    /// The time of the layer's last use. A layer without references is removed one grace period after this time.
    pub used_at: Timestamp,
    /// Whether the layer's bytes are in the blob store. `false` for a layer of a cached image that has not been pulled
    /// yet.
    pub is_stored: bool,
    /// Whether the last image with this layer was removed, and no push has asked for the layer since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
}

// === impl Repository ===

impl Repository {
    /// Creates an empty repository with default settings.
    pub fn new(name: &str, now: Timestamp) -> Self {
        Self { name: name.to_owned(), created_at: now, ..Self::default() }
    }

    /// The images that are not deleted.
    pub fn visible(&self) -> impl Iterator<Item = (&Digest, &Image)> {
        self.images.iter().filter(|(_, image)| !image.is_deleted).map(|(digest, image)| (digest, &**image))
    }

    /// Looks up an image by tag or digest, including images that are marked as deleted.
    pub fn find(&self, reference: &Reference) -> Option<(&Digest, &Image)> {
        let digest = match reference {
            Reference::Tag(tag) => &self.tags.get(tag)?.digest,
            Reference::Digest(digest) => digest,
        };
        self.images.get_key_value(digest).map(|(digest, image)| (digest, &**image))
    }

    /// Looks up an image by tag or digest, ignoring images that are marked as deleted.
    pub fn image(&self, reference: &Reference) -> Option<(&Digest, &Image)> {
        self.find(reference).filter(|(_, image)| !image.is_deleted)
    }

    /// Returns the layer with this digest, if its bytes are in the blob store.
    pub fn layer(&self, digest: &Digest) -> Option<&Layer> {
        self.layers.get(digest).filter(|layer| layer.is_stored)
    }

    /// Returns the digests of the images listed in any index, ignoring deleted indexes.
    pub fn indexed(&self) -> BTreeSet<&Digest> {
        self.visible().flat_map(|(_, image)| image.manifest.children.keys()).collect()
    }

    /// Returns the digests and sizes of the repository's manifests and layers in the blob store.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64)> {
        let manifests = self.images.iter().map(|(digest, image)| (digest, image.manifest.size));
        let layers = self.layers.iter().filter(|(_, layer)| layer.is_stored);
        manifests.chain(layers.map(|(digest, layer)| (digest, layer.size)))
    }

    /// Returns an error if the image is incomplete, would overwrite an immutable tag, or would exceed a limit.
    pub fn check(&self, put: &PutImage) -> Result<(), ApiError> {
        if !put.is_cached {
            let size = |digest: &Digest| self.layer(digest).map(|layer| layer.size);
            self.check_references(&put.manifest.layers, size, EcrError::LayersNotFound, "layers")?;
            let size =
                |digest: &Digest| Some(self.images.get(digest).filter(|it| !it.is_deleted)?.manifest.size);
            self.check_references(
                &put.manifest.children,
                size,
                EcrError::ReferencedImagesNotFound,
                "images",
            )?;
        }
        let existing = self.images.get(&put.digest);
        if existing.is_none() && self.images.len() >= IMAGES_PER_REPOSITORY {
            return Err(exceeded(format!("A repository can have at most {IMAGES_PER_REPOSITORY} images.")));
        }
        let Some(tag) = &put.tag else { return Ok(()) };
        match self.tags.get(tag) {
            Some(tagged) if tagged.digest == put.digest => Ok(()),
            Some(_) if self.mutability.is_tag_immutable(tag) => Err(ApiError::new(
                EcrError::ImageTagAlreadyExists.into(),
                format!(
                    "The image tag '{tag}' already exists in the '{}' repository and cannot be overwritten because \
                     the tag is immutable.",
                    self.name
                ),
            )),
            _ if existing.is_some_and(|image| image.tags.len() >= TAGS_PER_IMAGE) => {
                Err(exceeded(format!("An image can have at most {TAGS_PER_IMAGE} tags.")))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the repository already has the image, with the requested tag if there is one.
    pub fn has(&self, put: &PutImage) -> bool {
        let image = self.images.get(&put.digest).filter(|image| !image.is_deleted);
        image.is_some_and(|image| put.tag.as_ref().is_none_or(|tag| image.tags.contains(tag)))
    }

    /// Returns how many earlier deployments of each service retain their images in this repository.
    pub fn rollback_deployments(&self) -> usize {
        self.resource_tags
            .get(ROLLBACK_TAG)
            .and_then(|count| count.parse().ok())
            .unwrap_or(ROLLBACK_DEPLOYMENTS)
    }

    pub fn entries(&self) -> usize {
        self.image_entries + self.tags.len() + self.layers.len()
    }

    /// Adds a layer whose bytes are in the blob store.
    pub fn add_layer(&mut self, digest: &Digest, size: u64, now: Timestamp) {
        let references = self.layers.get(digest).map_or(0, |layer| layer.references);
        self.layers.insert(
            digest.clone(),
            Layer { size, references, used_at: now, is_stored: true, is_released: false },
        );
    }

    /// Adds an image that passed [`Self::check`].
    pub fn put(&mut self, put: &PutImage, now: Timestamp) {
        if let Some(image) = self.images.get_mut(&put.digest) {
            if image.is_deleted {
                let image = Arc::make_mut(image);
                (image.is_deleted, image.gives_up_rollbacks, image.pushed_at) = (false, false, now);
            }
        } else {
            for (digest, size) in &put.manifest.layers {
                let missing =
                    Layer { size: *size, references: 0, used_at: now, is_stored: false, is_released: false };
                let layer = self.layers.entry(digest.clone()).or_insert(missing);
                (layer.references, layer.is_released) = (layer.references + 1, false);
            }
            let image = Image {
                manifest: put.manifest.clone(),
                tags: Vec::new(),
                pushed_at: now,
                is_deleted: false,
                gives_up_rollbacks: false,
            };
            self.image_entries += image.entries();
            self.images.insert(put.digest.clone(), Arc::new(image));
        }
        let Some(tag) = &put.tag else { return };
        self.untag(tag);
        let checked_at = put.is_cached.then_some(now);
        self.tags.insert(tag.clone(), TagTarget { digest: put.digest.clone(), checked_at });
        if let Some(image) = self.images.get_mut(&put.digest) {
            let tags = &mut Arc::make_mut(image).tags;
            tags.insert(tags.partition_point(|other| other < tag), tag.clone());
        }
    }

    pub fn untag(&mut self, tag: &str) {
        if let Some(image) = self.tags.remove(tag).and_then(|tagged| self.images.get_mut(&tagged.digest)) {
            Arc::make_mut(image).tags.retain(|other| other != tag);
        }
    }

    /// Removes the tags of an image and marks it as deleted.
    pub fn mark_deleted(&mut self, digest: &Digest) {
        let Some(image) = self.images.get_mut(digest).map(Arc::make_mut) else { return };
        image.is_deleted = true;
        for tag in std::mem::take(&mut image.tags) {
            self.tags.remove(&tag);
        }
    }

    /// Removes an image. Its layers stay for the grace period, because a push in progress may rely on them.
    pub fn remove(&mut self, digest: &Digest, now: Timestamp, level: u32) {
        self.mark_deleted(digest);
        let Some(image) = self.images.remove(digest) else { return };
        self.image_entries -= image.entries();
        for digest in image.manifest.layers.keys() {
            if let Some(layer) = self.layers.get_mut(digest) {
                (layer.references, layer.used_at) = (layer.references - 1, now);
                layer.is_released = layer.references == 0 && level >= RETENTION_LEVEL;
            }
        }
    }

    fn check_references(
        &self,
        references: &BTreeMap<Digest, u64>,
        size_of: impl Fn(&Digest) -> Option<u64>,
        error: EcrError,
        kind: &str,
    ) -> Result<(), ApiError> {
        let missing: Vec<&str> =
            references.keys().filter(|it| size_of(it).is_none()).map(Digest::as_str).take(10).collect();
        if !missing.is_empty() {
            let message = format!(
                "The manifest refers to {kind} that are not in the repository '{}': {}",
                self.name,
                missing.join(", ")
            );
            return Err(ApiError::new(error.into(), message));
        }
        match references.iter().find(|(digest, size)| size_of(digest) != Some(**size)) {
            Some((digest, size)) => {
                Err(ApiError::invalid(format!("Invalid image manifest: the size of {digest} is not {size}.")))
            }
            None => Ok(()),
        }
    }
}

// === impl Image ===

impl Image {
    fn entries(&self) -> usize {
        let manifest = &self.manifest;
        let annotations = manifest.annotations.len() + manifest.annotation_bytes() / BYTES_PER_ENTRY;
        1 + manifest.layers.len() + manifest.children.len() + annotations
    }
}

// === impl Mutability ===

impl Mutability {
    fn is_tag_immutable(&self, tag: &str) -> bool {
        self.is_immutable != self.exclusions.iter().any(|pattern| matches_wildcard(tag, pattern))
    }
}

pub fn exceeded(message: String) -> ApiError {
    ApiError::new(Exception::LimitExceeded, message)
}
