//! The pull-through cache: fetches manifests and layers from an upstream registry when they are first pulled.
//!
//! A controller runs at most one fetch of each manifest or layer at a time. The download runs in a separate task, so it
//! continues if the client disconnects.

use std::time::Duration;

use berth_process::shutdown::OnError;
use berth_raft::unavailable::Unavailable;
use berth_state::state::{RegionView, State};
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::{ApiError, EcrError};
use berth_types::ecr::limits::CACHE_FRESHNESS;
use berth_types::ecr::manifest::Manifest;
use berth_types::ecr::{Command, PutImage, ROOT, Reference, name};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::oneshot;

use super::{Content, Error, blob_error, bytes_stream, digest_of, image_not_found};
use crate::services::aws::ecr::upstream::{Failure, Upstream};
use crate::store::blobs::BlobInfo;

mod complete;

/// How long a pull of a tag waits for the upstream registry before it falls back to the cached copy.
const REFRESH_WAIT: Duration = Duration::from_secs(3);

/// The status of a manifest in the pull-through cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CacheStatus {
    Fresh,
    Stale,
    Missing,
}

// === impl Content ===

impl Content {
    /// Caches a manifest if a cache rule covers the repository, and starts to fetch its layers. Returns the updated view.
    pub(in crate::services::aws::ecr) async fn cache_manifest(
        &self,
        view: RegionView,
        repository: &str,
        reference: &Reference,
    ) -> Result<RegionView, Error> {
        let view = self.fresh_manifest(view, repository, reference).await?;
        self.complete_in_background(&view, repository, reference);
        Ok(view)
    }

    /// Fetches a manifest from the upstream registry, unless there is a fresh cached copy.
    async fn fresh_manifest(
        &self,
        view: RegionView,
        repository: &str,
        reference: &Reference,
    ) -> Result<RegionView, Error> {
        if view.ecr().cache_rule(repository).is_none() {
            return Ok(view);
        }
        name::check_repository(repository)?;
        let cached = self.cached(&view, repository, reference).await;
        if cached == CacheStatus::Fresh {
            return Ok(view);
        }
        let key = format!("{}/{repository}/manifests/{reference}", view.scope().region);
        let fetch = self.clone().fetch_manifest(view.clone(), repository.to_owned(), reference.clone());
        let fetched = self.fetch_exclusively(key, fetch.boxed());
        if cached == CacheStatus::Missing {
            return fetched.await;
        }
        Ok(tokio::time::timeout(REFRESH_WAIT, fetched).await.ok().and_then(Result::ok).unwrap_or(view))
    }

    /// Fetches a missing layer from the upstream registry if a cached image refers to the layer. Returns the updated
    /// view.
    pub(super) async fn cache_layer(
        &self,
        view: RegionView,
        repository: &str,
        digest: &Digest,
    ) -> Result<RegionView, Error> {
        if self.missing_layer(&view, repository, digest).await.is_none() {
            return Ok(view);
        }
        let key = format!("{}/{repository}/blobs/{digest}", view.scope().region);
        self.fetch_exclusively(
            key,
            self.clone().fetch_layer(view, repository.to_owned(), digest.clone()).boxed(),
        )
        .await
    }

    async fn cached(&self, view: &State, repository: &str, reference: &Reference) -> CacheStatus {
        let Some(repository) = view.ecr().repositories.get(repository) else { return CacheStatus::Missing };
        let Some((digest, image)) = repository.image(reference) else {
            // A deleted image is retained while a task needs it. Treat it as stale rather than missing, so that it can
            // still be pulled if the upstream registry is unreachable.
            return if repository.find(reference).is_some() {
                CacheStatus::Stale
            } else {
                CacheStatus::Missing
            };
        };
        if !self
            .0
            .parts
            .blobs
            .is_available(&BlobInfo { digest: digest.clone(), size: image.manifest.size })
            .await
        {
            return CacheStatus::Missing;
        }
        let checked_at = match reference {
            Reference::Tag(tag) => repository.tags.get(tag).and_then(|tagged| tagged.checked_at),
            Reference::Digest(_) => None,
        };
        let is_stale = checked_at.is_some_and(|at| self.0.now().since(at) >= CACHE_FRESHNESS);
        if is_stale { CacheStatus::Stale } else { CacheStatus::Fresh }
    }

    /// Returns the size of a layer if it must be fetched from upstream, otherwise `None`.
    async fn missing_layer(&self, view: &State, repository: &str, digest: &Digest) -> Option<u64> {
        view.ecr().cache_rule(repository)?;
        let layer = view.ecr().repositories.get(repository)?.layers.get(digest)?;
        let blob = BlobInfo { digest: digest.clone(), size: layer.size };
        let is_here = layer.is_stored && self.0.parts.blobs.is_available(&blob).await;
        (!is_here).then_some(layer.size)
    }

    /// Waits for other fetches with this key, and then runs `fetch` to completion, even if the caller is cancelled.
    async fn fetch_exclusively(
        &self,
        key: String,
        fetch: BoxFuture<'static, Result<RegionView, Error>>,
    ) -> Result<RegionView, Error> {
        let turn = self.0.fetches.lock(key).await;
        let (sender, result) = oneshot::channel();
        let token = self.0.parts.shutdown.token().clone();
        self.0.parts.shutdown.spawn("pull-through cache", OnError::Log, async move {
            if let Some(fetched) = token.run_until_cancelled(fetch).await {
                if let Err(error) = &fetched {
                    tracing::debug!(%error, "cannot fill the pull-through cache");
                }
                drop(sender.send(fetched));
            }
            drop(turn);
            Ok::<(), std::convert::Infallible>(())
        });
        result.await.map_err(|_| Unavailable("the controller is shutting down".into()))?
    }

    async fn fetch_manifest(
        self,
        view: RegionView,
        repository: String,
        reference: Reference,
    ) -> Result<RegionView, Error> {
        let view = self.0.parts.consensus.view().in_region(view.region());
        let status = self.cached(&view, &repository, &reference).await;
        if status == CacheStatus::Fresh {
            return Ok(view);
        }
        let Some((rule, name)) = view.ecr().cache_rule(&repository) else { return Ok(view) };
        let failed = |failure| match failure {
            Failure::NotFound => image_not_found(&repository, &reference),
            other => upstream_error(EcrError::UnableToGetUpstreamImage, &rule.url, &other),
        };
        let upstream = Upstream::new(&self.0, rule, &view).map_err(failed)?;
        let Reference::Tag(tag) = &reference else {
            let (put, _) = self.store_manifest(&upstream, (&repository, &name), &reference, failed).await?;
            return self.propose(&view, Command::PutImage(Box::new(put))).await;
        };
        let cached = view.ecr().repositories.get(&repository).and_then(|it| it.image(&reference));
        let cached = cached.filter(|_| status == CacheStatus::Stale);
        let put = if let Some((digest, image)) = cached
            && upstream.digest(&name, tag).await.map_err(failed)?.as_ref() == Some(digest)
        {
            untagged(&repository, digest.clone(), image.manifest.clone())
        } else {
            let (put, bytes) =
                self.store_manifest(&upstream, (&repository, &name), &reference, failed).await?;
            // The tag stays on the image that works until its successor can be pulled without the upstream registry.
            if let Some(old) = cached.filter(|(digest, _)| **digest != put.digest) {
                let mut view = self.propose(&view, Command::PutImage(Box::new(put.clone()))).await?;
                for child in self.pulled_platforms(&view, &repository, old, &bytes).await? {
                    let reference = Reference::Digest(child.clone());
                    if self.cached(&view, &repository, &reference).await != CacheStatus::Fresh {
                        let (put, _) =
                            self.store_manifest(&upstream, (&repository, &name), &reference, failed).await?;
                        view = self.propose(&view, Command::PutImage(Box::new(put))).await?;
                    }
                    self.complete(&view, &repository, &child).await?;
                }
                self.complete(&view, &repository, &put.digest).await?;
            }
            put
        };
        self.propose(&view, Command::PutImage(Box::new(PutImage { tag: Some(tag.clone()), ..put }))).await
    }

    /// Downloads a manifest into the blob store. `name` is the repository's name in the upstream registry.
    async fn store_manifest(
        &self,
        upstream: &Upstream<'_>,
        (repository, name): (&str, &str),
        reference: &Reference,
        failed: impl Fn(Failure) -> Error,
    ) -> Result<(PutImage, Bytes), Error> {
        let (media_type, bytes) = upstream.manifest(name, reference).await.map_err(&failed)?;
        let manifest = Manifest::parse(&bytes, media_type.as_deref());
        let manifest = manifest.map_err(|error| failed(Failure::Invalid(error.message)))?;
        let digest = match reference {
            Reference::Tag(_) => digest_of(Algorithm::Sha256, &bytes),
            Reference::Digest(digest) => digest.clone(),
        };
        self.0.parts.blobs.put(bytes_stream(bytes.clone()), Some(&digest)).await.map_err(blob_error)?;
        Ok((untagged(repository, digest, manifest), bytes))
    }

    async fn fetch_layer(
        self,
        view: RegionView,
        repository: String,
        digest: Digest,
    ) -> Result<RegionView, Error> {
        let view = self.0.parts.consensus.view().in_region(view.region());
        let size = self.missing_layer(&view, &repository, &digest).await;
        let Some((size, (rule, name))) = size.zip(view.ecr().cache_rule(&repository)) else {
            return Ok(view);
        };
        // Share layers only among the mirrors of one registry. A manifest from elsewhere must not be able to name the
        // layer of a private image, and the rule `ROOT` also covers repositories that were pushed.
        let is_mirror =
            |name: &str| rule.prefix != ROOT && view.ecr().cache_rule(name).is_some_and(|(it, _)| it == rule);
        let holder =
            view.ecr().repositories.values().find(|it| it.layer(&digest).is_some() && is_mirror(&it.name));
        if let Some(from) = holder.map(|holder| holder.name.clone())
            && self.missing_layer(&view, &from, &digest).await.is_none()
        {
            return self.propose(&view, Command::MountLayer { repository, digest, from }).await;
        }
        let failed = |failure| upstream_error(EcrError::UnableToGetUpstreamLayer, &rule.url, &failure);
        let upstream = Upstream::new(&self.0, rule, &view).map_err(failed)?;
        let body = upstream.layer(&name, &digest, size).await.map_err(failed)?;
        let size = self.0.parts.blobs.put(body, Some(&digest)).await.map_err(blob_error)?.size;
        self.propose(&view, Command::AddLayer { repository, digest, size }).await
    }
}

fn untagged(repository: &str, digest: Digest, manifest: Manifest) -> PutImage {
    PutImage { repository: repository.to_owned(), digest, manifest, tag: None, is_cached: true }
}

fn upstream_error(exception: EcrError, url: &str, failure: &Failure) -> Error {
    ApiError::new(exception.into(), format!("Cannot pull from the upstream registry {url}: {failure}")).into()
}
