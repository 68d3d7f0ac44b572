//! Remembers what earlier pushes have sent, so that it is neither exported nor compressed again.
//!
//! The caches only save time: a missing or damaged file is an empty cache, and concurrent runs may lose entries. They
//! serve all installations, so an entry counts only once the registry has confirmed its blobs.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::archive::is_digest;
use super::blob::Descriptor;
use super::limits::{CACHED_IMAGES, CACHED_LAYERS};

/// The entries of one file, oldest first.
pub(super) struct Cache<E> {
    dir: PathBuf,
    entries: Vec<E>,
}

pub(super) trait Entry: Clone + Serialize + DeserializeOwned {
    const FILE: &str;
    const LIMIT: usize;

    fn key(&self) -> &str;
    fn is_valid(&self) -> bool;
}

/// The cache entry of one pushed layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LayerEntry {
    /// The digest of the layer as Docker exports it.
    pub(super) local_digest: String,
    pub(super) blob: Descriptor,
    /// The repository to which the layer was last pushed. A push to another repository can mount the layer from there
    /// instead of uploading it.
    pub repository: String,
}

/// The cache entry of one built image.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ImageEntry {
    /// See [`super::docker::LocalImage::fingerprint`].
    pub(super) fingerprint: String,
    pub(super) config: String,
    pub(super) layers: Vec<StoredLayer>,
    /// The repository to which the image was last pushed.
    pub(super) repository: String,
}

/// A layer that the registry has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredLayer {
    /// The digest of the uncompressed layer.
    pub(super) diff_id: String,
    /// The digest of the layer as Docker exports it.
    pub(super) local_digest: String,
    pub(super) blob: Descriptor,
    /// Whether the blob is compressed with zstd, and not with gzip.
    pub(super) is_zstd: bool,
    /// Whether Docker stores the layer uncompressed, and compresses it for a push. `docker save` then exports it under
    /// its diff ID.
    pub(super) is_compressed_for_push: bool,
}

impl Entry for LayerEntry {
    const FILE: &str = "layers.json";
    const LIMIT: usize = CACHED_LAYERS;

    fn key(&self) -> &str {
        &self.local_digest
    }

    fn is_valid(&self) -> bool {
        is_digest(&self.blob.digest)
    }
}

impl Entry for ImageEntry {
    const FILE: &str = "images.json";
    const LIMIT: usize = CACHED_IMAGES;

    fn key(&self) -> &str {
        &self.fingerprint
    }

    fn is_valid(&self) -> bool {
        self.layers.iter().all(|layer| is_digest(&layer.diff_id) && is_digest(&layer.blob.digest))
    }
}

/// Returns the folder of the caches.
pub(super) fn folder(home: &Path) -> PathBuf {
    home.join("cache")
}

// === impl Cache ===

impl<E: Entry> Cache<E> {
    pub(super) fn load(home: &Path) -> Self {
        let dir = folder(home);
        let bytes = std::fs::read(dir.join(E::FILE)).unwrap_or_default();
        let mut entries: Vec<E> = serde_json::from_slice(&bytes).unwrap_or_default();
        entries.retain(E::is_valid);
        Self { dir, entries }
    }

    pub(super) fn get(&self, key: &str) -> Option<E> {
        self.entries.iter().find(|entry| entry.key() == key).cloned()
    }

    pub(super) fn put(&mut self, entry: E) {
        self.entries.retain(|known| known.key() != entry.key());
        self.entries.push(entry);
        self.entries.drain(..self.entries.len().saturating_sub(E::LIMIT));
        // A read-only home directory must not fail a push.
        let _ = self.store();
    }

    /// Only its owner can read the file, which matters because an image's configuration has its variables.
    fn store(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.dir)?;
        file.write_all(&serde_json::to_vec(&self.entries)?)?;
        file.persist(self.dir.join(E::FILE))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_persist_and_a_damaged_file_is_ignored() {
        let home = tempfile::tempdir().unwrap();
        let entry = |id: &str| LayerEntry {
            local_digest: id.to_owned(),
            blob: Descriptor::of(b""),
            repository: "web".to_owned(),
        };
        let mut cache = Cache::<LayerEntry>::load(home.path());
        cache.entries = (0..CACHED_LAYERS).map(|number| entry(&number.to_string())).collect();
        cache.put(entry("new"));
        let cache = Cache::<LayerEntry>::load(home.path());
        assert_eq!(["0", "1", "new"].map(|id| cache.get(id)), [None, Some(entry("1")), Some(entry("new"))]);
        std::fs::write(cache.dir.join(LayerEntry::FILE), "[[").unwrap();
        assert_eq!(Cache::<LayerEntry>::load(home.path()).get("new"), None);
    }
}
