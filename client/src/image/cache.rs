//! Caches the digests of compressed layers, to avoid recompressing layers that are already in the registry.
//!
//! The cache only saves time: a missing or damaged file is an empty cache, and concurrent runs may lose entries.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::blob::Descriptor;
use super::limits::CACHED_LAYERS;

/// The layers of earlier pushes, oldest first.
pub(super) struct Cache {
    dir: PathBuf,
    entries: Vec<Entry>,
}

/// The cache entry of one pushed layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The digest of the layer in the local archive.
    pub(super) local_digest: String,
    pub(super) blob: Descriptor,
    /// The repository to which the layer was last pushed. A push to another repository can mount the layer from there
    /// instead of uploading it.
    pub repository: String,
}

const FILE: &str = "layers.json";

// === impl Cache ===

impl Cache {
    pub(super) fn load(home: &Path) -> Self {
        let dir = home.join("cache");
        let bytes = std::fs::read(dir.join(FILE)).unwrap_or_default();
        let mut entries: Vec<Entry> = serde_json::from_slice(&bytes).unwrap_or_default();
        entries.retain(|entry| super::archive::is_digest(&entry.blob.digest));
        Self { dir, entries }
    }

    pub(super) fn get(&self, local_digest: &str) -> Option<Entry> {
        self.entries.iter().find(|entry| entry.local_digest == local_digest).cloned()
    }

    pub(super) fn put(&mut self, entry: Entry) {
        self.entries.retain(|known| known.local_digest != entry.local_digest);
        self.entries.push(entry);
        self.entries.drain(..self.entries.len().saturating_sub(CACHED_LAYERS));
        // A read-only home directory must not fail a push.
        let _ = self.store();
    }

    fn store(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.dir)?;
        file.write_all(&serde_json::to_vec(&self.entries)?)?;
        file.persist(self.dir.join(FILE))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_persist_and_a_damaged_file_is_ignored() {
        let home = tempfile::tempdir().unwrap();
        let entry = |id: &str| Entry {
            local_digest: id.to_owned(),
            blob: Descriptor::of(b""),
            repository: "web".to_owned(),
        };
        let mut cache = Cache::load(home.path());
        cache.entries = (0..CACHED_LAYERS).map(|number| entry(&number.to_string())).collect();
        cache.put(entry("new"));
        let cache = Cache::load(home.path());
        assert_eq!(["0", "1", "new"].map(|id| cache.get(id)), [None, Some(entry("1")), Some(entry("new"))]);
        std::fs::write(cache.dir.join(FILE), "[[").unwrap();
        assert_eq!(Cache::load(home.path()).get("new"), None);
    }
}
