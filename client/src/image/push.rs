//! Pushes local images: first the blobs that the repository lacks, then the manifests.
//!
//! This module writes its own manifests, which list only the configuration and the layers. An unchanged image therefore
//! keeps its digest, even if its builder adds a new attestation to every build.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::{Value, json};

use super::archive::Compression;
use super::blob::{Blob, Descriptor};
use super::cache::{Cache, ImageEntry, LayerEntry, StoredLayer};
use super::export::{Export, LocalLayer, Part};
use super::limits::PARALLEL_LAYERS;
use super::repository::{Mode, Repository};
use super::source::Source;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::names::short_digest;
use crate::report::Activity;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// The result of a push.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PushedImage {
    pub repository_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    image_tag: Option<String>,
    image_digest: String,
    /// The image's URI with its digest, for use in a task definition.
    pub image_uri: String,
    /// Whether the image was missing from the repository before the push.
    pub is_new: bool,
    layers: Vec<PushedLayer>,
    /// What another repository needs to mount the image of each platform. Empty unless the image was built.
    #[serde(skip)]
    pub(super) entries: Vec<ImageEntry>,
}

#[derive(Clone, Debug, Serialize)]
struct PushedLayer {
    #[serde(flatten)]
    blob: Descriptor,
    uploaded: bool,
}

/// A layer that the repository has now, or would have without a dry run.
#[derive(Clone)]
struct SentLayer {
    stored: StoredLayer,
    was_uploaded: bool,
}

/// The state of one push, whose layers are uploaded concurrently on one thread.
struct Transfer<'a> {
    repository: &'a Repository,
    mode: Mode,
    cache: RefCell<Cache<LayerEntry>>,
    progress: Activity,
    /// The progress line of each active layer, by the layer's short ID. `None` if there is no terminal, in which case
    /// only results are reported.
    active: Option<RefCell<BTreeMap<String, String>>>,
}

/// Pushes one image, or an index of several platforms. The repository is created if it is missing.
pub async fn push(
    context: &Context,
    mut repository: Repository,
    sources: &[Source],
    tag: Option<&str>,
    mode: Mode,
) -> Result<PushedImage, Failure> {
    repository.create_if_missing(&context.reporter, mode).await?;
    let exports = Vec::from_iter(sources.iter().map(Export::from));
    push_exports(context, &repository, &exports, tag, mode).await
}

/// Like [`push`], to a repository that exists unless this is a dry run.
pub(super) async fn push_exports(
    context: &Context,
    repository: &Repository,
    exports: &[Export],
    tag: Option<&str>,
    mode: Mode,
) -> Result<PushedImage, Failure> {
    let verb = if mode == Mode::Push { "pushing to" } else { "comparing with" };
    let transfer = Transfer {
        repository,
        mode,
        cache: RefCell::new(Cache::load(&context.home)),
        progress: Activity::start(&context.reporter, &format!("{verb} {}", repository.name)),
        active: context.reporter.0.is_live().then(RefCell::default),
    };
    let (mut manifests, mut layers) = (Vec::new(), Vec::new());
    let mut entries = Vec::new();
    for export in exports {
        let sent = transfer.image(export).await?;
        manifests.push(manifest(export, &sent));
        if mode == Mode::Push
            && let Some(entry) = cache_entry(repository, export, &sent)
        {
            Cache::load(&context.home).put(entry.clone());
            entries.push(entry);
        }
        let pushed = |layer: SentLayer| PushedLayer { blob: layer.stored.blob, uploaded: layer.was_uploaded };
        layers.extend(sent.into_iter().map(pushed));
    }
    let (top, media_type, children) = match manifests.as_slice() {
        [only] => (only.clone(), MANIFEST, &[][..]),
        several => (index(exports, several), INDEX, several),
    };
    let digest = Descriptor::of(top.as_bytes()).digest;
    let is_new = !repository.has_image(&digest).await?;
    if mode == Mode::Push {
        for child in children {
            repository.put_manifest(child, MANIFEST, None).await?;
        }
        repository.put_manifest(&top, media_type, tag).await?;
        transfer.progress.done(&summary(&repository.name, tag, &layers));
    }
    Ok(PushedImage {
        repository_name: repository.name.clone(),
        image_tag: tag.map(str::to_owned),
        image_uri: format!("{}@{digest}", repository.uri()),
        image_digest: digest,
        is_new,
        layers,
        entries,
    })
}

// === impl Transfer ===

impl Transfer<'_> {
    /// Sends the blobs of an image, and returns its layers in order.
    async fn image(&self, export: &Export) -> Result<Vec<SentLayer>, Failure> {
        let mut distinct: Vec<&Part> = Vec::new();
        for part in &export.layers {
            if distinct.iter().all(|known| known.identity() != part.identity()) {
                distinct.push(part);
            }
        }
        let sending =
            distinct.into_iter().map(|part| async move { self.layer(part).await.map(|sent| (part, sent)) });
        let sent: Vec<(&Part, SentLayer)> =
            stream::iter(sending).buffer_unordered(PARALLEL_LAYERS).try_collect().await?;

        let config = Blob::of_bytes(&export.config).or_usage(|| "writing a temporary file".to_owned())?;
        if self.mode == Mode::Push && !self.repository.has_blob(&config.descriptor).await? {
            self.repository.upload(&config, &|_| {}).await?;
        }
        let result = |part: &Part| {
            let (_, layer) = sent.iter().find(|(known, _)| known.identity() == part.identity())?;
            Some(layer.clone())
        };
        Ok(export.layers.iter().filter_map(result).collect())
    }

    async fn layer(&self, part: &Part) -> Result<SentLayer, Failure> {
        let sent = match part {
            Part::Stored(stored) => SentLayer { stored: stored.clone(), was_uploaded: false },
            Part::Local(local) => self.send(local).await?,
        };
        if self.mode == Mode::Push {
            let StoredLayer { diff_id, local_digest, blob, .. } = &sent.stored;
            let outcome = if sent.was_uploaded { "uploaded" } else { "already exists" };
            self.progress.note(&format!(
                "  layer {}: {outcome} ({})",
                short_digest(diff_id),
                HumanBytes(blob.size)
            ));
            self.cache_layer(local_digest, blob);
            if sent.stored.is_compressed_for_push {
                self.cache_layer(diff_id, blob);
            }
        }
        Ok(sent)
    }

    async fn send(&self, local: &LocalLayer) -> Result<SentLayer, Failure> {
        let layer = &local.layer;
        let id = short_digest(&layer.diff_id);
        // The digest under which Docker exports a layer that gets our compression.
        let plain_digest = match layer.compression {
            Compression::None => Some(&layer.diff_id),
            Compression::Gzip | Compression::Zstd => local.pushed_digest.as_ref(),
        };
        let sent = |local_digest, blob, was_uploaded| SentLayer {
            stored: StoredLayer {
                diff_id: layer.diff_id.clone(),
                local_digest,
                blob,
                is_zstd: layer.compression == Compression::Zstd,
                is_compressed_for_push: local.pushed_digest.is_some(),
            },
            was_uploaded,
        };
        if let Some(local_digest) = plain_digest
            && let Some(blob) = self.find_cached(&layer.diff_id).await?
        {
            return Ok(sent(local_digest.clone(), blob, false));
        }

        self.show(id, Some(if plain_digest.is_some() { "compressing" } else { "hashing" }.to_owned()));
        let blob = read(local).await?;
        self.show(id, None);
        // A layer that Docker stores compressed is pushed unchanged. Its diff ID (the digest of the uncompressed layer)
        // is not verified, so that ID must not be used as the cache key.
        let local_digest = plain_digest.unwrap_or(&blob.descriptor.digest).clone();

        let last = self.cache.borrow().get(&local_digest).map(|entry| entry.repository);
        let is_missing = !self.repository.reuse(&blob.descriptor, last.as_deref(), self.mode).await?;
        if is_missing && self.mode == Mode::Push {
            let total = HumanBytes(blob.descriptor.size);
            let report = |sent| self.show(id, Some(format!("{} of {total}", HumanBytes(sent))));
            self.repository.upload(&blob, &report).await?;
            self.show(id, None);
        }
        Ok(sent(local_digest, blob.descriptor, is_missing))
    }

    /// Returns the blob that an earlier push made of a layer, if that needs no upload.
    async fn find_cached(&self, local_digest: &str) -> Result<Option<Descriptor>, Failure> {
        let Some(entry) = self.cache.borrow().get(local_digest) else { return Ok(None) };
        let is_there = self.repository.reuse(&entry.blob, Some(&entry.repository), self.mode).await?;
        Ok(is_there.then_some(entry.blob))
    }

    fn cache_layer(&self, local_digest: &str, blob: &Descriptor) {
        let repository = self.repository.name.clone();
        let entry = LayerEntry { local_digest: local_digest.to_owned(), blob: blob.clone(), repository };
        self.cache.borrow_mut().put(entry);
    }

    fn show(&self, id: &str, state: Option<String>) {
        let Some(mut active) = self.active.as_ref().map(RefCell::borrow_mut) else { return };
        match state {
            Some(state) => active.insert(id.to_owned(), format!("{id}: {state}")),
            None => active.remove(id),
        };
        self.progress.update_all(&active.values().cloned().collect::<Vec<_>>());
    }
}

/// Returns the cache entry of an image that was built.
fn cache_entry(repository: &Repository, export: &Export, sent: &[SentLayer]) -> Option<ImageEntry> {
    Some(ImageEntry {
        fingerprint: export.fingerprint.clone()?,
        config: String::from_utf8(export.config.clone()).ok()?,
        layers: sent.iter().map(|layer| layer.stored.clone()).collect(),
        repository: repository.name.clone(),
    })
}

async fn read(local: &LocalLayer) -> Result<Blob, Failure> {
    let LocalLayer { file, layer, pushed_digest } = local.clone();
    let prepare = move || match pushed_digest {
        Some(_) => Blob::of_pushed_layer(&file, &layer),
        None => Blob::of_layer(file, &layer),
    };
    let doing = || format!("preparing layer {} in {}", local.layer.diff_id, std::env::temp_dir().display());
    tokio::task::spawn_blocking(prepare).await.or_usage(doing)?.or_usage(doing)
}

fn descriptor(media_type: &str, blob: &Descriptor) -> Value {
    json!({"digest": blob.digest, "mediaType": media_type, "size": blob.size})
}

fn manifest(export: &Export, sent: &[SentLayer]) -> String {
    let layer = |layer: &SentLayer| {
        let compression = if layer.stored.is_zstd { "zstd" } else { "gzip" };
        descriptor(&format!("application/vnd.oci.image.layer.v1.tar+{compression}"), &layer.stored.blob)
    };
    let layers: Vec<Value> = sent.iter().map(layer).collect();
    let config = descriptor(CONFIG, &Descriptor::of(&export.config));
    json!({"config": config, "layers": layers, "mediaType": MANIFEST, "schemaVersion": 2}).to_string()
}

fn index(exports: &[Export], manifests: &[String]) -> String {
    let entry = |(export, manifest): (&Export, &String)| {
        let platform = export.platform();
        let mut entry = descriptor(MANIFEST, &Descriptor::of(manifest.as_bytes()));
        entry["platform"] = json!({"architecture": platform.architecture, "os": platform.os});
        if let Some(variant) = &platform.variant {
            entry["platform"]["variant"] = variant.as_str().into();
        }
        entry
    };
    let manifests: Vec<Value> = exports.iter().zip(manifests).map(entry).collect();
    json!({"manifests": manifests, "mediaType": INDEX, "schemaVersion": 2}).to_string()
}

fn summary(repository: &str, tag: Option<&str>, layers: &[PushedLayer]) -> String {
    let sizes = |only_uploaded: bool| -> BTreeMap<&str, u64> {
        let chosen = layers.iter().filter(|layer| layer.uploaded || !only_uploaded);
        chosen.map(|layer| (layer.blob.digest.as_str(), layer.blob.size)).collect()
    };
    let (uploaded, tag) = (sizes(true), tag.map(|tag| format!(":{tag}")).unwrap_or_default());
    let bytes = HumanBytes(uploaded.values().sum());
    format!("pushed {repository}{tag}: {} of {} layers uploaded, {bytes}", uploaded.len(), sizes(false).len())
}
