//! Assembles images from what Docker has pushed to the loopback registry.
//!
//! Any user of this machine can write to that registry. So everything is stored under the digest of its content, and only
//! what can be reached from the digest that `docker push` has printed is used.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use serde_json::Value;

use crate::image::archive::{self, Compression, DOCUMENT_BYTES, Extent, Layer, is_digest, items, text};
use crate::image::blob::{self, Descriptor};
use crate::image::cache::StoredLayer;
use crate::image::export::{Export, LocalLayer, Part};

/// All maps are keyed by the digest that Docker uses.
#[derive(Default)]
pub(super) struct Received {
    pub(super) manifests: BTreeMap<String, Value>,
    /// The file and the size of each uploaded blob.
    pub(super) blobs: BTreeMap<String, (Arc<File>, u64)>,
    /// The registry's blob for each layer that Docker was told not to send.
    pub(super) skipped: BTreeMap<String, Descriptor>,
}

impl Received {
    /// Returns the complete images of the push whose output is `printed`, or `None` if there are none. `image_id` is
    /// Docker's ID of what it has pushed.
    pub(super) fn images(&self, printed: &str, image_id: &str) -> Option<Vec<Export>> {
        let top = printed.split_whitespace().rev().find_map(|word| self.manifests.get(word))?;
        let children =
            items(&top["manifests"]).iter().filter_map(|child| self.manifests.get(text(&child["digest"])));
        let images =
            Vec::from_iter(children.chain([top]).filter_map(|manifest| self.image(manifest, image_id)));
        (!images.is_empty()).then_some(images)
    }

    fn image(&self, manifest: &Value, image_id: &str) -> Option<Export> {
        let config_digest = text(&manifest["config"]["digest"]);
        let (file, size) = self.blobs.get(config_digest).filter(|(_, size)| *size <= DOCUMENT_BYTES)?;
        let config = blob::read(file, 0, *size).ok()?;
        let parsed: Value = serde_json::from_slice(&config).ok()?;

        let diff_ids = items(&parsed["rootfs"]["diff_ids"]);
        let descriptors = items(&manifest["layers"]);
        if parsed["os"] == "unknown" || diff_ids.len() != descriptors.len() {
            return None;
        }
        // The containerd image store names an image after its manifest or index.
        let is_classic_store = config_digest == image_id;
        let part = |(diff_id, descriptor)| self.part(text(diff_id), descriptor, is_classic_store);
        let layers = diff_ids.iter().zip(descriptors).map(part).collect::<Option<_>>()?;
        Some(Export { config, layers, fingerprint: None })
    }

    fn part(&self, diff_id: &str, descriptor: &Value, is_classic_store: bool) -> Option<Part> {
        if !is_digest(diff_id) {
            return None;
        }
        let digest = text(&descriptor["digest"]);
        if let Some(blob) = self.skipped.get(digest) {
            return Some(Part::Stored(StoredLayer {
                diff_id: diff_id.to_owned(),
                local_digest: digest.to_owned(),
                blob: blob.clone(),
                is_zstd: text(&descriptor["mediaType"]).ends_with("zstd"),
                is_compressed_for_push: is_classic_store,
            }));
        }

        let (file, size) = self.blobs.get(digest)?;
        let extent = Extent { offset: 0, size: *size };
        let compression = archive::compression(&mut file.as_ref(), extent).ok()?;
        let layer = Layer { diff_id: diff_id.to_owned(), extent, compression };
        Some(Part::Local(LocalLayer {
            file: Arc::clone(file),
            layer,
            pushed_digest: (is_classic_store && compression == Compression::Gzip).then(|| digest.to_owned()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::json;

    use super::*;

    fn add_blob(received: &mut Received, bytes: &[u8]) -> String {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        let blob = Descriptor::of(bytes);
        received.blobs.insert(blob.digest.clone(), (Arc::new(file), blob.size));
        blob.digest
    }

    fn add_manifest(received: &mut Received, manifest: Value) -> String {
        let digest = Descriptor::of(manifest.to_string().as_bytes()).digest;
        received.manifests.insert(digest.clone(), manifest);
        digest
    }

    /// Adds an image with a skipped base and an uploaded layer. Returns the digests of its manifest and its configuration.
    fn add_image(received: &mut Received, os: &str) -> (String, String) {
        let base = Descriptor::of(b"base");
        received.skipped.insert(base.digest.clone(), Descriptor::of(b"base in the registry"));
        let top = add_blob(received, b"\x1f\x8b\x08top");
        let config = json!({"os": os, "architecture": "amd64", "rootfs": {"diff_ids": [base.digest, top]}});
        let config = add_blob(received, config.to_string().as_bytes());
        let manifest =
            json!({"config": {"digest": config}, "layers": [{"digest": base.digest}, {"digest": top}]});
        (add_manifest(received, manifest), config)
    }

    fn printed(digest: &str) -> String {
        format!("3f4ca61aafcd: Pushed\ntag: digest: {digest} size: 739")
    }

    #[test]
    fn an_index_gives_its_images_without_attestations_and_skipped_layers() {
        let mut received = Received::default();
        let children = ["linux", "unknown"].map(|os| json!({"digest": add_image(&mut received, os).0}));
        let index = add_manifest(&mut received, json!({"manifests": children}));

        let images = received.images(&printed(&index), &index).unwrap();
        let [image] = images.as_slice() else { panic!("{} images", images.len()) };
        let [Part::Stored(base), Part::Local(top)] = image.layers.as_slice() else { panic!("other layers") };
        assert_eq!(base.blob, Descriptor::of(b"base in the registry"));
        assert_eq!((top.layer.compression, &top.pushed_digest), (Compression::Gzip, &None));
    }

    #[test]
    fn only_the_manifest_that_docker_names_is_used_and_only_if_it_is_complete() {
        let mut received = Received::default();
        let (manifest, config) = add_image(&mut received, "linux");
        add_image(&mut received, "forged");

        let images = received.images(&printed(&manifest), &config).unwrap();
        assert_eq!(Vec::from_iter(images.iter().map(|image| image.platform().os)), ["linux"]);
        assert!(matches!(&images[0].layers[1], Part::Local(top) if top.pushed_digest.is_some()));
        assert!(received.images(&printed(&config), &config).is_none());
        received.skipped.clear();
        assert!(received.images(&printed(&manifest), &config).is_none());
    }
}
