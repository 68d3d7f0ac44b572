//! Finds the images in an archive of `docker save`: an OCI image layout, or Docker's older format with `manifest.json`.
//!
//! Nothing is unpacked: a layer is a byte range of the archive. This module must not import the rest of the crate,
//! because the fuzz target compiles it on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek, SeekFrom};

use serde_json::Value;
use tar::EntryType;

/// The maximum size of a manifest, index or image configuration. Source: the OCI distribution specification's limit for
/// manifests.
pub(super) const DOCUMENT_BYTES: u64 = 4 << 20;
/// The maximum number of entries in an archive. An image with Docker's maximum of 127 layers has about 500.
const MAX_ENTRIES: usize = 65_536;
/// The maximum number of manifests and indexes in one archive.
const MAX_MANIFESTS: usize = 256;
/// The maximum number of layers in one image.
const MAX_LAYERS: usize = 1_024;
/// The limit on the length of a chain of links in an archive. Docker stores a repeated layer as one link to the first
/// copy.
const MAX_LINK_DEPTH: usize = 8;

/// An image for one platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The image configuration, byte for byte as in the archive.
    pub config: Vec<u8>,
    pub platform: Platform,
    /// The TCP ports of `EXPOSE`, in ascending order.
    pub ports: Vec<u16>,
    pub layers: Vec<Layer>,
}

/// The platform that an image runs on, with OCI's names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    pub(crate) variant: Option<String>,
}

/// An image layer and its position in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The digest of the uncompressed layer, as listed in the image configuration.
    pub(crate) diff_id: String,
    pub(crate) extent: Extent,
    pub(crate) compression: Compression,
}

/// A byte range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub size: u64,
}

/// How a layer is stored in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

/// Returns the complete images of an archive, ordered by platform. The result has at least one image, and at most one
/// image per platform.
pub(crate) fn read(file: impl Read + Seek) -> io::Result<Vec<Image>> {
    let mut archive = Archive::open(file)?;
    let mut images = archive.oci_images()?;
    // Prefer `manifest.json`, which `docker load` has always read. That file lists only one platform of an image, so
    // use the OCI layout for an image with several platforms.
    if images.len() < 2 {
        let listed = archive.docker_images();
        if images.is_empty() || listed.as_ref().is_ok_and(|listed| !listed.is_empty()) {
            images = listed?;
        }
    }
    images.sort_by(|one, other| one.platform.cmp(&other.platform));
    images.dedup();
    if let Some(pair) = images.windows(2).find(|pair| pair[0].platform == pair[1].platform) {
        return Err(invalid(format!("it has several images for {}; save only one", pair[0].platform)));
    }
    if images.is_empty() {
        return Err(invalid("it has no complete image".to_owned()));
    }
    Ok(images)
}

// === impl Platform ===

impl Platform {
    pub(super) fn of_configuration(config: &Value) -> Self {
        Self {
            os: text(&config["os"]).to_owned(),
            architecture: text(&config["architecture"]).to_owned(),
            variant: config["variant"].as_str().filter(|variant| !variant.is_empty()).map(str::to_owned),
        }
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

// === impl Archive ===

struct Archive<F> {
    file: F,
    entries: BTreeMap<String, Entry>,
}

enum Entry {
    File(Extent),
    Link(String),
}

impl<F: Read + Seek> Archive<F> {
    fn open(mut file: F) -> io::Result<Self> {
        let length = file.seek(SeekFrom::End(0))?;
        if compression(&mut file, Extent { offset: 0, size: length })? != Compression::None {
            return Err(invalid("it is compressed; decompress it first".to_owned()));
        }
        file.rewind()?;
        let mut entries = BTreeMap::new();
        let mut tar = tar::Archive::new(&mut file);
        for (count, entry) in tar.entries_with_seek()?.enumerate() {
            let entry = entry.map_err(|_| invalid("it is damaged, or not a tar archive".to_owned()))?;
            if count == MAX_ENTRIES {
                return Err(invalid(format!("it has more than {MAX_ENTRIES} entries")));
            }
            let path = normalized(&String::from_utf8_lossy(&entry.path_bytes()));
            let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
            let extent = Extent { offset: entry.raw_file_position(), size: entry.size() };
            let found = match entry.header().entry_type() {
                EntryType::Regular if extent.offset.saturating_add(extent.size) > length => {
                    return Err(invalid(format!("it is truncated in {path:?}")));
                }
                EntryType::Regular => Entry::File(extent),
                EntryType::Symlink => Entry::Link(normalized(&format!("{path}/../{target}"))),
                EntryType::Link => Entry::Link(normalized(&target)),
                _ => continue,
            };
            entries.insert(path, found);
        }
        Ok(Self { file, entries })
    }

    fn find(&self, path: &str) -> Option<Extent> {
        let mut entry = self.entries.get(&normalized(path))?;
        for _ in 0..MAX_LINK_DEPTH {
            match entry {
                Entry::File(extent) => return Some(*extent),
                Entry::Link(target) => entry = self.entries.get(target)?,
            }
        }
        None
    }

    fn require(&self, path: &str) -> io::Result<Extent> {
        self.find(path).ok_or_else(|| invalid(format!("it has no file {path:?}")))
    }

    fn document(&mut self, path: &str) -> io::Result<(Vec<u8>, Value)> {
        let extent = self.require(path)?;
        if extent.size > DOCUMENT_BYTES {
            return Err(invalid(format!("{path:?} is larger than {} MiB", DOCUMENT_BYTES >> 20)));
        }
        let bytes = bytes(&mut self.file, extent)?;
        let value = serde_json::from_slice(&bytes).map_err(|error| invalid(format!("{path:?}: {error}")))?;
        Ok((bytes, value))
    }

    fn docker_images(&mut self) -> io::Result<Vec<Image>> {
        let (_, listed) = self.document("manifest.json")?;
        if items(&listed).len() > MAX_MANIFESTS {
            return Err(invalid(format!("it has more than {MAX_MANIFESTS} manifests")));
        }
        let mut images = Vec::new();
        for one in items(&listed) {
            let layers: Vec<String> =
                items(&one["Layers"]).iter().map(|path| text(path).to_owned()).collect();
            images.extend(self.image(text(&one["Config"]), &layers)?);
        }
        Ok(images)
    }

    /// Returns the images of the OCI layout. Its index also lists attestations and platforms that were never pulled;
    /// both are skipped.
    fn oci_images(&mut self) -> io::Result<Vec<Image>> {
        let (mut images, mut seen) = (Vec::new(), BTreeSet::new());
        let mut pending = vec!["index.json".to_owned()];
        while let Some(path) = pending.pop() {
            if self.find(&path).is_none() || !seen.insert(path.clone()) {
                continue;
            }
            if seen.len() > MAX_MANIFESTS {
                return Err(invalid(format!("it has more than {MAX_MANIFESTS} manifests")));
            }
            let (_, document) = self.document(&path)?;
            pending.extend(items(&document["manifests"]).iter().map(blob_path));
            let config = blob_path(&document["config"]);
            let layers: Vec<String> = items(&document["layers"]).iter().map(blob_path).collect();
            let is_image = matches!(
                text(&document["config"]["mediaType"]),
                "application/vnd.oci.image.config.v1+json" | "application/vnd.docker.container.image.v1+json"
            );
            if is_image && layers.iter().chain([&config]).all(|path| self.find(path).is_some()) {
                images.extend(self.image(&config, &layers)?);
            }
        }
        Ok(images)
    }

    /// Reads one image. Returns `None` for an attestation, which has the same structure as an image.
    fn image(&mut self, config_path: &str, layer_paths: &[String]) -> io::Result<Option<Image>> {
        let (config, value) = self.document(config_path)?;
        let platform = Platform::of_configuration(&value);
        if platform.os == "unknown" {
            return Ok(None);
        }
        let diff_ids = items(&value["rootfs"]["diff_ids"]);
        if platform.os.is_empty() || platform.architecture.is_empty() || diff_ids.len() != layer_paths.len() {
            return Err(invalid(format!("{config_path:?} is not the configuration of its image")));
        }
        if diff_ids.len() > MAX_LAYERS {
            return Err(invalid(format!("an image has more than {MAX_LAYERS} layers")));
        }
        let mut layers = Vec::new();
        for (diff_id, path) in diff_ids.iter().map(text).zip(layer_paths) {
            if !is_digest(diff_id) {
                return Err(invalid(format!("the layer {path:?} has no SHA-256 digest")));
            }
            let extent = self.require(path)?;
            let compression = compression(&mut self.file, extent)?;
            layers.push(Layer { diff_id: diff_id.to_owned(), extent, compression });
        }
        Ok(Some(Image { config, platform, ports: ports(&value["config"]["ExposedPorts"]), layers }))
    }
}

/// Whether the text is `sha256:` and 64 hexadecimal digits.
pub(crate) fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|hex| {
        hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    })
}

fn bytes(file: &mut (impl Read + Seek), extent: Extent) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(extent.offset))?;
    file.take(extent.size).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Detects a layer's compression by its magic number, because `manifest.json` has no media types.
pub(super) fn compression(file: &mut (impl Read + Seek), extent: Extent) -> io::Result<Compression> {
    Ok(match bytes(file, Extent { size: extent.size.min(4), ..extent })?.as_slice() {
        [0x1f, 0x8b, 0x08, ..] => Compression::Gzip,
        [0x28, 0xb5, 0x2f, 0xfd] => Compression::Zstd,
        _ => Compression::None,
    })
}

pub(super) fn ports(exposed: &Value) -> Vec<u16> {
    let names = exposed.as_object().into_iter().flat_map(|ports| ports.keys());
    let numbers = names.filter_map(|name| name.strip_suffix("/tcp").unwrap_or(name).parse().ok());
    numbers.filter(|port| *port != 0).collect::<BTreeSet<u16>>().into_iter().collect()
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", text(&descriptor["digest"]).replacen(':', "/", 1))
}

/// Normalises a path within the archive by resolving `.` and `..`.
fn normalized(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn invalid(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

#[cfg(test)]
mod tests;
