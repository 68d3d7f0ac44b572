//! An image on its way from Docker to the registry, without the layers that the registry already has.

use std::fs::File;
use std::sync::Arc;

use serde_json::Value;

use super::archive::{self, Extent, Layer, Platform};
use super::cache::{ImageEntry, StoredLayer};
use super::source::Source;

/// An image for one platform.
#[derive(Clone)]
pub(super) struct Export {
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<Part>,
    /// Set for a built image, so that the cache can remember it.
    pub(super) fingerprint: Option<String>,
}

#[derive(Clone)]
pub(super) enum Part {
    Local(LocalLayer),
    /// The repository of the push has the layer, so Docker has not exported it.
    Stored(StoredLayer),
}

/// A layer whose bytes are in a file.
#[derive(Clone)]
pub(super) struct LocalLayer {
    pub(super) file: Arc<File>,
    pub(super) layer: Layer,
    /// The digest of these bytes, if Docker stores the layer uncompressed and has compressed it only for a push.
    pub(super) pushed_digest: Option<String>,
}

// === impl Export ===

impl Export {
    pub(super) fn platform(&self) -> Platform {
        Platform::of_configuration(&self.parsed_config())
    }

    /// Returns the TCP ports of `EXPOSE`, in ascending order.
    pub(super) fn ports(&self) -> Vec<u16> {
        archive::ports(&self.parsed_config()["config"]["ExposedPorts"])
    }

    fn parsed_config(&self) -> Value {
        serde_json::from_slice(&self.config).unwrap_or_default()
    }
}

impl From<&Source> for Export {
    fn from(source: &Source) -> Self {
        let part = |layer: &Layer| {
            let file = Arc::clone(&source.archive);
            Part::Local(LocalLayer { file, layer: layer.clone(), pushed_digest: None })
        };
        let layers = source.image.layers.iter().map(part).collect();
        Self { config: source.image.config.clone(), layers, fingerprint: None }
    }
}

impl From<ImageEntry> for Export {
    fn from(entry: ImageEntry) -> Self {
        let layers = entry.layers.into_iter().map(Part::Stored).collect();
        Self { config: entry.config.into_bytes(), layers, fingerprint: None }
    }
}

// === impl Part ===

impl Part {
    /// Returns a value that is equal for the repetitions of a layer within an image.
    pub(super) fn identity(&self) -> (&str, Option<Extent>) {
        match self {
            Self::Local(local) => (&local.layer.diff_id, Some(local.layer.extent)),
            Self::Stored(stored) => (&stored.diff_id, None),
        }
    }
}
