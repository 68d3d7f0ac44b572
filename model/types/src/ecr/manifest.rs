//! Parses the parts of an image manifest that the registry needs: its media type, and the layers and manifests that it
//! refers to.
//!
//! The bytes are stored and served unchanged, so fields that are not read here are preserved.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::limits::{ANNOTATION_BYTES, MANIFEST_BYTES, MEDIA_TYPE_LENGTH, REFERENCES_PER_IMAGE};
use super::platform;
use crate::core::digest::Digest;
use crate::core::error::ApiError;

/// The media type of an OCI image or artifact manifest.
pub const OCI_IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
/// The media type of an OCI image index.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// The media type of a Docker image manifest, schema 2.
pub const DOCKER_IMAGE: &str = "application/vnd.docker.distribution.manifest.v2+json";
/// The media type of a Docker manifest list.
pub const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const OCI_CONFIGURATION: &str = "application/vnd.oci.image.config.v1+json";
const DOCKER_CONFIGURATION: &str = "application/vnd.docker.container.image.v1+json";

/// A parsed manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// One of [`OCI_IMAGE`], [`OCI_INDEX`], [`DOCKER_IMAGE`] and [`DOCKER_INDEX`].
    pub media_type: String,
    /// The manifest's `artifactType`, or else the media type of its configuration.
    pub artifact_type: Option<String>,
    /// The size of the manifest's JSON, in bytes.
    pub size: u64,
    /// The sizes of the configuration blob and the layers, by digest. Foreign layers, which are hosted elsewhere, are
    /// left out.
    pub layers: BTreeMap<Digest, u64>,
    /// For an index, the sizes of the manifests that it lists, by digest.
    pub children: BTreeMap<Digest, u64>,
    /// For a signature or a similar artifact, the digest of the manifest that it describes.
    pub subject: Option<Digest>,
    /// The manifest's annotations. Empty unless the manifest has a `subject`.
    pub annotations: BTreeMap<String, String>,
    /// The CPU architectures of the hosts that can run the image. Empty if they are unknown. Parsing finds those of an
    /// index; that of a single image is in its [`Self::configuration`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub architectures: BTreeSet<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema_version: u32,
    media_type: Option<String>,
    artifact_type: Option<String>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
    subject: Option<Descriptor>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: Option<String>,
    digest: Digest,
    size: u64,
    urls: Option<Vec<String>>,
    platform: Option<serde_json::Value>,
}

// === impl Manifest ===

impl Manifest {
    /// Parses a manifest. `declared` is the media type from the request, which must agree with the manifest's
    /// `mediaType`.
    pub fn parse(bytes: &[u8], declared: Option<&str>) -> Result<Self, ApiError> {
        if bytes.len() > MANIFEST_BYTES {
            return Err(invalid(format!("it is larger than {MANIFEST_BYTES} bytes")));
        }
        let text = str::from_utf8(bytes).map_err(|_| invalid("it is not UTF-8"))?;
        let document: Document =
            serde_json::from_str(text).map_err(|error| invalid(format!("{error:.300}")))?;
        if document.schema_version != 2 {
            return Err(invalid("only schema version 2 is supported"));
        }
        let media_type = document.media_type(declared)?;
        let Document { artifact_type, config, layers, manifests, subject, annotations, .. } = document;
        // A document that is both an image and an index would mean different things to different clients
        // (CVE-2021-41190).
        match (matches!(media_type, OCI_INDEX | DOCKER_INDEX), &config, &layers, &manifests) {
            (true, None, None, _) | (false, Some(_), _, None) => {}
            (true, ..) => return Err(invalid("an index must not have a configuration or layers")),
            (false, ..) => {
                return Err(invalid("an image must have a configuration, and must not list manifests"));
            }
        }
        let artifact_type =
            artifact_type.filter(|text| !text.is_empty()).or_else(|| config.as_ref()?.media_type.clone());
        if artifact_type.as_ref().is_some_and(|text| text.len() > MEDIA_TYPE_LENGTH) {
            return Err(invalid(format!("its artifact type is longer than {MEDIA_TYPE_LENGTH} characters")));
        }
        let annotations = annotations.filter(|_| subject.is_some()).unwrap_or_default();
        let hosted = layers.into_iter().flatten().filter(|layer| !layer.is_foreign());
        let architectures = platform::of_index(manifests.iter().flatten().map(|it| it.platform.as_ref()));
        let manifest = Self {
            media_type: media_type.to_owned(),
            artifact_type,
            size: bytes.len() as u64,
            layers: sizes(config.into_iter().chain(hosted))?,
            children: sizes(manifests.into_iter().flatten())?,
            subject: subject.map(|subject| subject.digest),
            annotations,
            architectures,
        };
        if manifest.annotation_bytes() > ANNOTATION_BYTES {
            return Err(invalid(format!("its annotations are larger than {ANNOTATION_BYTES} bytes")));
        }
        Ok(manifest)
    }

    /// Returns the digest and size of the configuration blob of the container image that these bytes describe. `None`
    /// for an index or an artifact, and for a blob that is larger than a manifest may be.
    pub fn configuration(bytes: &[u8]) -> Option<(Digest, u64)> {
        let config = serde_json::from_slice::<Document>(bytes).ok()?.config?;
        let is_image = matches!(config.media_type.as_deref(), Some(OCI_CONFIGURATION | DOCKER_CONFIGURATION));
        (is_image && config.size <= MANIFEST_BYTES as u64).then_some((config.digest, config.size))
    }

    /// Returns the total size of the annotations' keys and values, in bytes.
    pub(super) fn annotation_bytes(&self) -> usize {
        self.annotations.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}

// === impl Document ===

impl Document {
    fn media_type(&self, declared: Option<&str>) -> Result<&'static str, ApiError> {
        let known = |name: &str| {
            [OCI_IMAGE, OCI_INDEX, DOCKER_IMAGE, DOCKER_INDEX].into_iter().find(|it| *it == name)
        };
        // Some clients send a generic type, such as application/json.
        let declared = declared.and_then(|text| known(text.split(';').next()?.trim()));
        let Some(own) = self.media_type.as_deref().filter(|own| !own.is_empty()) else {
            let inferred = if self.manifests.is_some() { OCI_INDEX } else { OCI_IMAGE };
            return Ok(declared.unwrap_or(inferred));
        };
        let own =
            known(own).ok_or_else(|| invalid(format!("the media type '{own:.100}' is not supported")))?;
        match declared {
            Some(declared) if declared != own => {
                Err(invalid(format!("it is {own}, but was sent as {declared}")))
            }
            _ => Ok(own),
        }
    }
}

// === impl Descriptor ===

impl Descriptor {
    /// Whether clients download the layer from elsewhere and do not push it, as for Windows base images.
    fn is_foreign(&self) -> bool {
        let media_type = self.media_type.as_deref().unwrap_or_default();
        let is_restricted = media_type.contains(".foreign.") || media_type.contains(".nondistributable.");
        is_restricted && self.urls.as_ref().is_some_and(|urls| !urls.is_empty())
    }
}

fn sizes(descriptors: impl Iterator<Item = Descriptor>) -> Result<BTreeMap<Digest, u64>, ApiError> {
    let mut sizes = BTreeMap::new();
    for Descriptor { digest, size, .. } in descriptors {
        if sizes.insert(digest.clone(), size).is_some_and(|other| other != size) {
            return Err(invalid(format!("it gives two sizes for {digest}")));
        }
        if sizes.len() > REFERENCES_PER_IMAGE {
            return Err(invalid(format!(
                "it refers to more than {REFERENCES_PER_IMAGE} layers or manifests"
            )));
        }
    }
    Ok(sizes)
}

fn invalid(reason: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(format!("Invalid image manifest: {reason}."))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn descriptor(number: u8) -> Value {
        json!({"mediaType": "application/x", "digest": format!("sha256:{number:064x}"), "size": number})
    }

    fn parse(document: &Value, declared: Option<&str>) -> Result<Manifest, ApiError> {
        Manifest::parse(document.to_string().as_bytes(), declared)
    }

    #[test]
    fn the_media_type_comes_from_the_document_the_request_or_the_shape() {
        let image = json!({"schemaVersion": 2, "config": descriptor(1), "layers": null});
        assert_eq!(parse(&image, Some("application/json")).unwrap().media_type, OCI_IMAGE);
        assert_eq!(
            parse(&image, Some(&format!("{DOCKER_IMAGE}; charset=utf-8"))).unwrap().media_type,
            DOCKER_IMAGE
        );
        assert_eq!(parse(&json!({"schemaVersion": 2, "manifests": []}), None).unwrap().media_type, OCI_INDEX);
    }

    #[test]
    fn invalid_manifests_are_rejected_with_the_reason() {
        let config = descriptor(1);
        let resized = json!({"digest": config["digest"], "size": 2});
        for (document, declared, reason) in [
            (json!({"schemaVersion": 1}), None, "schema version 2"),
            (json!({"schemaVersion": 2}), None, "must have a configuration"),
            (json!({"schemaVersion": 2, "config": config, "manifests": []}), None, "must not have"),
            (json!({"schemaVersion": 2, "mediaType": "text/html", "config": config}), None, "not supported"),
            (
                json!({"schemaVersion": 2, "mediaType": OCI_IMAGE, "config": config}),
                Some(OCI_INDEX),
                "was sent as",
            ),
            (json!({"schemaVersion": 2, "config": {"digest": "sha256:0", "size": 1}}), None, "a digest is"),
            (json!({"schemaVersion": 2, "config": config, "layers": [resized]}), None, "two sizes"),
        ] {
            let message = parse(&document, declared).unwrap_err().message;
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn a_foreign_layer_need_not_be_pushed() {
        let mut layer = descriptor(2);
        layer["urls"] = json!(["https://example.com/layer"]);
        let count = |layer: &Value| {
            parse(&json!({"schemaVersion": 2, "config": descriptor(1), "layers": [layer]}), None)
                .unwrap()
                .layers
                .len()
        };
        assert_eq!(count(&layer), 2);
        layer["mediaType"] = json!("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip");
        assert_eq!(count(&layer), 1);
    }

    proptest! {
        #[test]
        fn every_layer_is_found_and_a_truncated_manifest_is_rejected(layers: Vec<u8>, cut: prop::sample::Index) {
            let listed: Vec<Value> = layers.iter().copied().map(descriptor).collect();
            let text = json!({"schemaVersion": 2, "config": descriptor(0), "layers": listed}).to_string();
            let found = Manifest::parse(text.as_bytes(), None).unwrap().layers;
            let expected: std::collections::BTreeSet<u64> = layers.into_iter().chain([0]).map(u64::from).collect();
            prop_assert!(found.into_values().eq(expected));
            prop_assert!(Manifest::parse(&text.as_bytes()[..cut.index(text.len())], None).is_err());
        }
    }
}
