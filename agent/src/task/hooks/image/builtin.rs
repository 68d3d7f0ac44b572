//! Pulls images from the built-in registry. The usual pull behaviours apply, and a controller authorises every use.
//!
//! A denial also applies to a cached image. Any other failure falls back to the cached image, as for other registries.

use std::sync::Arc;

use berth_proto::agent::v1::ImageUse;
use berth_proto::ecs::v1::DockerPullPolicy;

use super::{Images, Origin, PullBehavior, never_pulls};
use crate::limits::{CACHED_IMAGE_TIMEOUT, IMAGE_RESOLVE_TIMEOUT};
use crate::pull::{Registry, ResolveError, Workload};
use crate::runtime::progress::PullProgress;
use crate::runtime::{Error, Image, image_name};

// === impl Images ===

impl Images {
    /// Sets the client for pulls from the built-in registry.
    pub fn set_registry(&self, registry: Registry) {
        // `set` fails only on a second call, and this is called once.
        let _ = self.registry.set(registry);
    }

    /// Like [`Self::ensure_with_policy`], for an image of the built-in registry. Afterwards the host has the image under
    /// [`image_name::local`].
    pub async fn ensure_builtin(
        self: &Arc<Self>,
        policy: DockerPullPolicy,
        reference: &str,
        workload: Workload,
    ) -> Result<Image, Error> {
        if image_name::is_reserved(reference) {
            return Err(Error::Rejected(format!("the tag of {reference} is reserved for the agent")));
        }

        let registry = self.registry()?;
        let local = image_name::local(reference);
        let mut cached = self.runtime.image(&local).await?;
        if self.behavior == PullBehavior::Always {
            cached = None;
        }
        if let Some(cached) = &mut cached
            && let Some(digest) = image_name::digest(reference)
        {
            digest.clone_into(&mut cached.digest);
        }

        let is_current = policy != DockerPullPolicy::Unspecified || self.may_use(reference);
        let reused = if is_current { cached.clone() } else { None };
        if reused.is_none() && policy == DockerPullPolicy::Never {
            return Err(never_pulls(reference));
        }

        let image_use = registry.image_use(reference, workload);
        let limit = if cached.is_some() { CACHED_IMAGE_TIMEOUT } else { IMAGE_RESOLVE_TIMEOUT };
        let result = match (registry.resolve(&image_use, reused.is_some(), limit).await, reused) {
            (Err(ResolveError::Denied(error)), _) => return Err(error),
            (Err(ResolveError::Failed(error)), _) => Err(error),
            (Ok(_), Some(reused)) => Ok(reused),
            (Ok(digest), None) => {
                let origin = Origin::Builtin(digest.clone());
                self.join_or_start_pull(reference, origin, |progress| {
                    self.clone().fetch(image_use, digest, progress)
                })
                .await
            }
        };

        let image = match (result, cached) {
            (Ok(image), _) => image,
            (Err(error @ Error::Unavailable(_)), _) | (Err(error), None) => return Err(error),
            (Err(error), Some(cached)) => {
                tracing::info!(image = reference, error = %error, "cannot pull the image; using the cached one");
                cached
            }
        };

        self.note_use(&local).await;
        self.note_use(&image_name::by_digest(reference, &image.digest)).await;
        Ok(image)
    }

    pub(crate) fn registry(&self) -> Result<&Registry, Error> {
        self.registry.get().ok_or_else(|| Error::Rejected("the built-in registry is unavailable".to_owned()))
    }

    /// Downloads the image with this digest unless the host has it, and points the reference's tag to it.
    async fn fetch(
        self: Arc<Self>,
        image_use: ImageUse,
        digest: String,
        progress: Arc<PullProgress>,
    ) -> Result<Image, Error> {
        let reference = image_use.image.as_str();
        let name = image_name::by_digest(reference, &digest);
        let image = match self.runtime.image(&name).await? {
            Some(image) => image,
            None => {
                let _permit = self.permits.acquire().await;
                self.registry()?.pull(&*self.runtime, &image_use, &digest, &progress).await?;
                let image = self.runtime.image(&name).await?;
                let image = image.ok_or_else(|| Error::NotFound(format!("No such image: {reference}")))?;
                self.note_pull(&name, None, &image).await;
                image
            }
        };

        if image_name::digest(reference).is_none() {
            let before = self.runtime.image(reference).await?;
            if before.as_ref().is_none_or(|before| before.id != image.id) {
                self.runtime.tag(&name, reference).await?;
            }
            self.note_pull(reference, before.as_ref(), &image).await;
        }
        Ok(Image { digest, ..image })
    }
}

#[cfg(test)]
mod tests {
    use berth_process::clock::Clock;
    use berth_process::entropy::Entropy;
    use berth_process::net::Connector;
    use berth_process::shutdown::Shutdown;
    use berth_process::token::Signer;

    use super::*;
    use crate::channels::Channels;
    use crate::ledger::{Ledger, memory};
    use crate::runtime::sim::{self, Sim};

    /// Requests an image of the built-in registry while no controller is reachable. The simulated runtime has every
    /// image cached.
    async fn ensure(behavior: PullBehavior, reference: &str) -> Result<String, String> {
        let clock = Clock::simulated(0);
        let entropy = Entropy::seeded(1);
        let runtime = Arc::new(Sim::new(sim::Options::default(), clock.clone(), entropy.clone()));
        let (ledger, _) =
            Ledger::open(Box::new(memory::MemoryStore::default()), Arc::default(), &entropy).await.unwrap();
        let images = Images::new(behavior, 1, runtime, Arc::new(ledger), clock.clone(), Vec::new());
        images.set_registry(Registry {
            instance_id: "i".to_owned(),
            controllers: Arc::default(),
            channels: Arc::new(Channels::new(Connector::tcp(None))),
            signer: Signer::new("BKA", "secret", clock),
            entropy,
            shutdown: Shutdown::new(),
        });
        let image =
            images.ensure_builtin(DockerPullPolicy::Unspecified, reference, Workload::TaskId("t".to_owned()));
        image.await.map(|image| image.digest).map_err(|error| error.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_controller_a_cached_image_is_used_unless_the_behaviour_is_always() {
        assert_eq!(ensure(PullBehavior::Default, "host/web@sha256:ab").await.as_deref(), Ok("sha256:ab"));
        assert!(ensure(PullBehavior::Default, "host/web:1").await.is_ok());
        let error = ensure(PullBehavior::Always, "host/web@sha256:ab").await.unwrap_err();
        assert!(error.ends_with("no controller responded in 120 seconds"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_tag_cannot_pose_as_a_digest() {
        let error = ensure(PullBehavior::Default, "host/web:berth-sha256-ab").await.unwrap_err();
        assert!(error.contains("is reserved"), "{error}");
    }
}
