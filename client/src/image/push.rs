//! Pushes local images: first the blobs that the repository lacks, then the manifests.
//!
//! This module writes its own manifests, which list only the configuration and the layers. An unchanged image therefore
//! keeps its digest, even if its builder adds a new attestation to every build.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::{Value, json};

use super::archive::{Compression, Image, Layer};
use super::blob::{Blob, Descriptor};
use super::cache::{Cache, Entry};
use super::limits::PARALLEL_LAYERS;
use super::repository::Repository;
use super::source::Source;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::names::short_digest;
use crate::report::Activity;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// Whether a push writes to the registry or is a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Push,
    /// Only computes the image's digest.
    DryRun,
}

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
}

#[derive(Clone, Debug, Serialize)]
struct PushedLayer {
    #[serde(flatten)]
    blob: Descriptor,
    uploaded: bool,
}

/// The state of one push, whose layers are uploaded concurrently on one thread.
struct Transfer<'a> {
    repository: &'a Repository,
    mode: Mode,
    cache: RefCell<Cache>,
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
    if mode == Mode::Push && !repository.exists() {
        repository.create().await?;
        context.reporter.note(&format!("Created repository {}.", repository.name));
    }
    let verb = if mode == Mode::Push { "pushing to" } else { "comparing with" };
    let transfer = Transfer {
        repository: &repository,
        mode,
        cache: RefCell::new(Cache::load(&context.home)),
        progress: Activity::start(&context.reporter, &format!("{verb} {}", repository.name)),
        active: context.reporter.0.is_live().then(RefCell::default),
    };
    let (mut manifests, mut layers) = (Vec::new(), Vec::new());
    for source in sources {
        let sent = transfer.image(source).await?;
        manifests.push(manifest(&source.image, &sent));
        layers.extend(sent);
    }
    let (top, media_type, children) = match manifests.as_slice() {
        [only] => (only.clone(), MANIFEST, &[][..]),
        several => (index(sources, several), INDEX, several),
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
    })
}

// === impl Transfer ===

impl Transfer<'_> {
    /// Sends the blobs of an image, and returns its layers in order.
    async fn image(&self, source: &Source) -> Result<Vec<PushedLayer>, Failure> {
        let layers = &source.image.layers;
        let mut distinct: Vec<&Layer> = Vec::new();
        for layer in layers {
            if !distinct.contains(&layer) {
                distinct.push(layer);
            }
        }
        let sending = distinct
            .into_iter()
            .map(|layer| async move { self.layer(source, layer).await.map(|sent| (layer, sent)) });
        let sent: Vec<(&Layer, PushedLayer)> =
            stream::iter(sending).buffer_unordered(PARALLEL_LAYERS).try_collect().await?;
        let config =
            Blob::of_bytes(&source.image.config).or_usage(|| "writing a temporary file".to_owned())?;
        if self.mode == Mode::Push && !self.repository.has_blob(&config.descriptor).await? {
            self.repository.upload(&config, &|_| {}).await?;
        }
        let result = |layer| sent.iter().find(|(known, _)| *known == layer).map(|(_, result)| result.clone());
        Ok(layers.iter().filter_map(result).collect())
    }

    async fn layer(&self, source: &Source, layer: &Layer) -> Result<PushedLayer, Failure> {
        let id = short_digest(&layer.diff_id);
        // A layer that is already compressed is pushed unchanged. Its diff ID (the digest of the uncompressed layer) is
        // not verified, so that ID must not be used as the cache key.
        let is_plain = layer.compression == Compression::None;
        let key = |blob: &Descriptor| if is_plain { layer.diff_id.clone() } else { blob.digest.clone() };
        let cached = self.cache.borrow().get(&layer.diff_id);
        let (blob, uploaded) = match cached.filter(|_| is_plain) {
            Some(entry) if self.reuse(&entry.blob, Some(&entry)).await? => (entry.blob, false),
            _ => {
                self.show(id, Some(if is_plain { "compressing" } else { "hashing" }.to_owned()));
                let blob = read(source, layer).await?;
                let last = self.cache.borrow().get(&key(&blob.descriptor));
                let is_missing = !self.reuse(&blob.descriptor, last.as_ref()).await?;
                let total = HumanBytes(blob.descriptor.size);
                if is_missing && self.mode == Mode::Push {
                    let report = |sent| self.show(id, Some(format!("{} of {total}", HumanBytes(sent))));
                    self.repository.upload(&blob, &report).await?;
                }
                (blob.descriptor, is_missing)
            }
        };
        self.show(id, None);
        if self.mode == Mode::Push {
            let outcome = if uploaded { "uploaded" } else { "already exists" };
            self.progress.note(&format!("  layer {id}: {outcome} ({})", HumanBytes(blob.size)));
            let repository = self.repository.name.clone();
            self.cache.borrow_mut().put(Entry { local_digest: key(&blob), blob: blob.clone(), repository });
        }
        Ok(PushedLayer { blob, uploaded })
    }

    /// Returns true if the blob needs no upload: either the repository already has it, or it can be mounted from the
    /// repository of its last push.
    async fn reuse(&self, blob: &Descriptor, last: Option<&Entry>) -> Result<bool, Failure> {
        if self.repository.has_blob(blob).await? {
            return Ok(true);
        }
        Ok(match last.filter(|last| self.mode == Mode::Push && last.repository != self.repository.name) {
            Some(last) => self.repository.mount(blob, &last.repository).await,
            None => false,
        })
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

async fn read(source: &Source, layer: &Layer) -> Result<Blob, Failure> {
    let (archive, own) = (Arc::clone(&source.archive), layer.clone());
    let doing = || format!("preparing layer {} in {}", layer.diff_id, std::env::temp_dir().display());
    tokio::task::spawn_blocking(move || Blob::of_layer(archive, &own)).await.or_usage(doing)?.or_usage(doing)
}

fn descriptor(media_type: &str, blob: &Descriptor) -> Value {
    json!({"digest": blob.digest, "mediaType": media_type, "size": blob.size})
}

fn manifest(image: &Image, sent: &[PushedLayer]) -> String {
    let layer = |(layer, sent): (&Layer, &PushedLayer)| match layer.compression {
        Compression::None | Compression::Gzip => {
            descriptor("application/vnd.oci.image.layer.v1.tar+gzip", &sent.blob)
        }
        Compression::Zstd => descriptor("application/vnd.oci.image.layer.v1.tar+zstd", &sent.blob),
    };
    let layers: Vec<Value> = image.layers.iter().zip(sent).map(layer).collect();
    let config = descriptor(CONFIG, &Descriptor::of(&image.config));
    json!({"config": config, "layers": layers, "mediaType": MANIFEST, "schemaVersion": 2}).to_string()
}

fn index(sources: &[Source], manifests: &[String]) -> String {
    let entry = |(source, manifest): (&Source, &String)| {
        let platform = &source.image.platform;
        let mut entry = descriptor(MANIFEST, &Descriptor::of(manifest.as_bytes()));
        entry["platform"] = json!({"architecture": platform.architecture, "os": platform.os});
        if let Some(variant) = &platform.variant {
            entry["platform"]["variant"] = variant.as_str().into();
        }
        entry
    };
    let manifests: Vec<Value> = sources.iter().zip(manifests).map(entry).collect();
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
