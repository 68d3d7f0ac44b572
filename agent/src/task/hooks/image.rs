//! Pulls container images according to the agent's pull behaviour.
//!
//! Concurrent requests for an image share one pull, and the total number of pulls is limited. With the default
//! behaviour, the host's copy is used if the pull fails, so locally built images need no registry.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::agent::v1::{Prefetch, RegistryCredentials};
use berth_proto::ecs::v1::DockerPullPolicy;
use futures::FutureExt as _;
use futures::future::{BoxFuture, WeakShared};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::ledger::{Ledger, PulledImage};
use crate::limits;
use crate::manifest::DesiredTask;
use crate::pull::{Registry, Workload};
use crate::runtime::progress::{Progress, PullProgress};
use crate::runtime::{Error, Image, Runtime, image_name};

mod builtin;

/// After a failed pull, the host's copy of the image is used for this long without another pull attempt. This keeps
/// tasks that start together from each waiting for a failing registry.
const FAILURE_TTL: Duration = Duration::from_secs(60);
/// How stale an image's recorded last-use time may be. This is far below the minimum age at which images are removed.
const USE_RESOLUTION_MS: i64 = 60 * 1_000;

/// The policy for when to pull an image, like the ECS agent's `ECS_IMAGE_PULL_BEHAVIOR`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum PullBehavior {
    /// Pull the image, and use the cached one if the pull fails.
    #[default]
    Default,
    /// Pull the image, and fail the task if the pull fails.
    Always,
    /// Pull the image only if this agent has not pulled it before.
    Once,
    /// Pull the image only if it is not cached on the host.
    PreferCached,
}

/// A shared pull. The reference is weak, so that the pull is cancelled and frees its permit when no caller waits for
/// it.
type Pull = WeakShared<BoxFuture<'static, Result<Image, Error>>>;

/// Pulls images to the host, and tracks which images this agent pulled.
pub struct Images {
    behavior: PullBehavior,
    runtime: Arc<dyn Runtime>,
    ledger: Arc<Ledger>,
    clock: Clock,
    permits: Arc<Semaphore>,
    registry: OnceLock<Registry>,
    state: Mutex<State>,
}

/// The registry and credentials that a pull uses. Concurrent pulls of one image reference are merged only if they use
/// the same registry and credentials.
#[derive(PartialEq)]
enum Origin {
    /// An external registry, with these credentials.
    External(Option<RegistryCredentials>),
    /// The built-in registry, which resolved the reference to this digest.
    Builtin(String),
}

struct ActivePull {
    reference: String,
    origin: Origin,
    since_ms: i64,
    progress: Arc<PullProgress>,
    pull: Pull,
}

#[derive(Default)]
struct State {
    active_pulls: Vec<ActivePull>,
    failures: HashMap<String, Instant>,
    pulled: BTreeMap<String, PulledImage>,
}

// === impl Images ===

impl Images {
    /// Creates the image puller. `pulled` lists the images that earlier runs of the agent pulled and recorded on disk.
    #[must_use]
    pub fn new(
        behavior: PullBehavior,
        concurrency: usize,
        runtime: Arc<dyn Runtime>,
        ledger: Arc<Ledger>,
        clock: Clock,
        pulled: Vec<PulledImage>,
    ) -> Arc<Self> {
        let pulled = pulled.into_iter().map(|image| (image.reference.clone(), image)).collect();
        let state = State { pulled, ..State::default() };
        let permits = Arc::new(Semaphore::new(concurrency));
        Arc::new(Self {
            behavior,
            runtime,
            ledger,
            clock,
            permits,
            registry: OnceLock::new(),
            state: Mutex::new(state),
        })
    }

    /// Returns the image, pulling it with these credentials if necessary. Callers with different credentials do not
    /// share a pull.
    pub async fn ensure(
        self: &Arc<Self>,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Image, Error> {
        let get = |progress| self.clone().get(reference.to_owned(), credentials.cloned(), progress);
        self.join_or_start_pull(reference, Origin::External(credentials.cloned()), get).await
    }

    /// Waits for an in-progress pull with the same reference and origin. If there is none, calls `begin` and waits for
    /// that pull.
    async fn join_or_start_pull<F>(
        &self,
        reference: &str,
        origin: Origin,
        begin: impl FnOnce(Arc<PullProgress>) -> F,
    ) -> Result<Image, Error>
    where
        F: Future<Output = Result<Image, Error>> + Send + 'static,
    {
        let (pull, progress) = {
            let mut state = self.state.lock();
            state.active_pulls.retain(|under_way| under_way.pull.upgrade().is_some());
            let is_same =
                |under_way: &&ActivePull| under_way.reference == reference && under_way.origin == origin;
            if let Some(same) = state.active_pulls.iter().find(is_same)
                && let Some(pull) = same.pull.upgrade()
            {
                (pull, same.progress.clone())
            } else {
                let progress = Arc::<PullProgress>::default();
                let pull = begin(progress.clone()).boxed().shared();
                if let Some(weak) = pull.downgrade() {
                    state.active_pulls.push(ActivePull {
                        reference: reference.to_owned(),
                        origin,
                        since_ms: self.clock.unix_ms(),
                        progress: progress.clone(),
                        pull: weak,
                    });
                }
                (pull, progress)
            }
        };

        let result = pull.await;
        self.state.lock().active_pulls.retain(|under_way| !Arc::ptr_eq(&under_way.progress, &progress));
        result
    }

    /// Like [`Self::ensure`], for a container that may have its own pull policy.
    pub async fn ensure_with_policy(
        self: &Arc<Self>,
        policy: DockerPullPolicy,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Image, Error> {
        // Never reuse a cached image if the pull behaviour is `always`: operators choose it so that the registry checks
        // the credentials of every task.
        let may_reuse = policy != DockerPullPolicy::Unspecified && self.behavior != PullBehavior::Always;
        if may_reuse && let Some(image) = self.cached(reference).await? {
            self.note_use(reference).await;
            return Ok(self.with_registry_digest(reference, image));
        }
        if policy == DockerPullPolicy::Never {
            return Err(never_pulls(reference));
        }
        self.ensure(reference, credentials).await
    }

    /// Returns the start time in Unix milliseconds and the progress of an image's current pull, if any.
    #[must_use]
    pub fn progress(&self, reference: &str) -> Option<(i64, Progress)> {
        let state = self.state.lock();
        let mut live = state.active_pulls.iter().filter(|under_way| under_way.pull.upgrade().is_some());
        let under_way = live.find(|under_way| under_way.reference == reference)?;
        Some((under_way.since_ms, under_way.progress.snapshot()))
    }

    /// Prefetches the images that the host lacks, one at a time. A failed pull is retried when a task needs the image.
    pub async fn prefetch(self: &Arc<Self>, wanted: &Prefetch) {
        let references = wanted.builtin_images.iter().chain(&wanted.images).chain(&wanted.private_images);
        for reference in references.take(limits::PREFETCHED_IMAGES) {
            let is_builtin = wanted.builtin_images.contains(reference);
            let name = if is_builtin { image_name::local(reference) } else { reference.clone() };
            let is_here = !matches!(self.runtime.image(&name).await, Ok(None));
            if is_here {
                continue;
            }

            let service = Workload::Service(wanted.service.clone());
            let fetched = if is_builtin {
                self.ensure_builtin(DockerPullPolicy::Unspecified, reference, service).await
            } else if wanted.private_images.contains(reference) {
                self.prefetch_private(reference, service).await
            } else {
                self.ensure(reference, None).await
            };
            match fetched {
                Ok(_) => tracing::info!(image = reference, "prefetched an image"),
                Err(error) => {
                    tracing::info!(image = reference, error = %error, "cannot prefetch an image")
                }
            }
        }
    }

    async fn prefetch_private(self: &Arc<Self>, reference: &str, service: Workload) -> Result<Image, Error> {
        let login = self.registry()?.login(reference, service).await?;
        self.ensure(reference, Some(&login)).await
    }

    /// Returns the images that this agent pulled, least recently used first.
    #[must_use]
    pub fn pulled(&self) -> Vec<PulledImage> {
        let mut pulled: Vec<_> = self.state.lock().pulled.values().cloned().collect();
        pulled.sort_by_key(|image| image.used_at_ms);
        pulled
    }

    /// Forgets an image that was removed.
    pub async fn forget(&self, reference: &str) -> Result<(), crate::ledger::Error> {
        self.state.lock().pulled.remove(reference);
        self.ledger.forget_image(reference).await
    }

    /// Records an image as if this agent had pulled it at `at_ms`.
    #[cfg(test)]
    pub(crate) fn adopt_for_test(&self, reference: &str, at_ms: i64) {
        let image = PulledImage { reference: reference.to_owned(), pulled_at_ms: at_ms, used_at_ms: at_ms };
        self.state.lock().pulled.insert(reference.to_owned(), image);
    }

    async fn get(
        self: Arc<Self>,
        reference: String,
        credentials: Option<RegistryCredentials>,
        progress: Arc<PullProgress>,
    ) -> Result<Image, Error> {
        let cached = self.cached(&reference).await?;
        let image = match cached {
            Some(cached) if self.may_use(&reference) => self.with_registry_digest(&reference, cached),
            cached => self.pull(&reference, credentials.as_ref(), cached, &progress).await?,
        };

        self.note_use(&reference).await;
        // The image may be tracked by its id instead of its name: see `track_for_cleanup`.
        self.note_use(&image.id).await;
        Ok(image)
    }

    /// Returns the host's copy of an image. An image of the built-in registry cannot be looked up by its ID, because
    /// that would bypass its authorisation.
    async fn cached(&self, reference: &str) -> Result<Option<Image>, Error> {
        let image = self.runtime.image(reference).await?;
        Ok(image.filter(|image| !(image.is_builtin && image_name::matches_id(reference, &image.id))))
    }

    /// Gives a cached image the digest that a registry is known to have, or none, because services pin reported digests.
    /// Docker's containerd image store gives every image its id as a digest, also one that was built on the host.
    fn with_registry_digest(&self, reference: &str, mut image: Image) -> Image {
        let was_pulled = self.ledger.pulled_id(reference).as_ref() == Some(&image.id);
        if was_pulled && let Some(digest) = self.ledger.pulled_digest(reference) {
            image.digest = digest;
        } else if image.digest == image.id && !was_pulled && image_name::digest(reference).is_none() {
            image.digest.clear();
        }
        image
    }

    /// Returns whether the host's copy of an image may be used without contacting the registry.
    fn may_use(&self, reference: &str) -> bool {
        // A digest identifies the content, so the host's copy cannot be stale.
        if reference.contains("@sha256:") && self.behavior != PullBehavior::Always {
            return true;
        }
        let state = self.state.lock();
        match self.behavior {
            PullBehavior::PreferCached => true,
            PullBehavior::Once => {
                state.pulled.contains_key(reference) || self.ledger.pulled_id(reference).is_some()
            }
            PullBehavior::Default => {
                state.failures.get(reference).is_some_and(|at| at.elapsed() < FAILURE_TTL)
            }
            PullBehavior::Always => false,
        }
    }

    async fn pull(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        cached: Option<Image>,
        progress: &PullProgress,
    ) -> Result<Image, Error> {
        let _permit = self.permits.acquire().await;
        let pull = self.runtime.pull(reference, credentials, progress);
        let pulled = tokio::time::timeout(limits::PULL_TIMEOUT, pull).await;
        let failure = match pulled {
            Ok(Ok(())) => {
                let image = self.runtime.image(reference).await?;
                let mut image =
                    image.ok_or_else(|| Error::NotFound(format!("No such image: {reference}")))?;
                // Docker also lists the digests of earlier indexes around the same image, which the registry may drop.
                image.digest = progress.digest().unwrap_or(image.digest);
                self.note_pull(reference, cached.as_ref(), &image).await;
                return Ok(image);
            }
            Ok(Err(error @ Error::Unavailable(_))) => return Err(error),
            Ok(Err(error)) => error,
            Err(_) => {
                Error::Rejected(format!("timed out after {} minutes", limits::PULL_TIMEOUT.as_secs() / 60))
            }
        };

        let cached = match cached {
            Some(cached) if self.behavior != PullBehavior::Always => cached,
            _ => return Err(failure),
        };
        tracing::info!(image = reference, error = %failure, "cannot pull the image; using the cached one");
        let cached = self.with_registry_digest(reference, cached);

        let mut state = self.state.lock();
        state.failures.retain(|_, at| at.elapsed() < FAILURE_TTL);
        if state.failures.len() < limits::CACHED_PULL_RESULTS {
            state.failures.insert(reference.to_owned(), Instant::now());
        }
        Ok(cached)
    }

    async fn note_pull(&self, reference: &str, before: Option<&Image>, after: &Image) {
        self.state.lock().failures.remove(reference);
        self.track_for_cleanup(reference, before, after).await;
        // A reference with a digest already says which image the registry has.
        if image_name::digest(reference).is_none() && !image_name::is_reserved(reference) {
            let digest = Some(after.digest.as_str()).filter(|digest| !digest.is_empty());
            log_failure(reference, self.ledger.record_pulled_id(reference, &after.id, digest).await);
        }
    }

    /// Records a pull for later image cleanup. An image that was already on the host is not the agent's, and is never
    /// cleaned up. If the pull moved a tag that this agent had pulled before, the previous image is tracked by its id.
    /// Otherwise that image would never be removed.
    async fn track_for_cleanup(&self, reference: &str, before: Option<&Image>, after: &Image) {
        let now = self.clock.unix_ms();
        let image = {
            let mut state = self.state.lock();
            let name = match before {
                None => reference,
                Some(before) if before.id != after.id && state.pulled.contains_key(reference) => &before.id,
                Some(_) => return,
            };
            if state.pulled.contains_key(name) {
                return;
            }
            let image = PulledImage { reference: name.to_owned(), pulled_at_ms: now, used_at_ms: now };
            state.pulled.insert(name.to_owned(), image.clone());
            image
        };
        self.record(image).await;
    }

    async fn note_use(&self, reference: &str) {
        let now = self.clock.unix_ms();
        let image = {
            let mut state = self.state.lock();
            let Some(image) = state.pulled.get_mut(reference) else { return };
            if now - image.used_at_ms < USE_RESOLUTION_MS {
                return;
            }
            image.used_at_ms = now;
            image.clone()
        };
        self.record(image).await;
    }

    async fn record(&self, image: PulledImage) {
        let reference = image.reference.clone();
        log_failure(&reference, self.ledger.record_image(image).await);
    }
}

/// Logs a failure to record an image, which does not fail the pull. The image is still usable, but after a restart the
/// agent will not know that it pulled it.
fn log_failure(reference: &str, recorded: Result<(), crate::ledger::Error>) {
    if let Err(error) = recorded {
        tracing::warn!(image = reference, error = %berth_process::telemetry::chain(&error), "cannot record an image");
    }
}

/// Adds to the reason of a failed pull what the engine cannot know: a missing built-in repository, or how to log in.
pub fn explain(reason: &mut String, is_denied: bool, image: &str, task: &DesiredTask) {
    let registry = berth_proto::convention::registry_of(image);
    if let Some(name) = image_name::own_repository(image, &task.arn) {
        let cause = format!(": the repository {name} does not exist in the built-in registry: ");
        *reason = reason.replacen(": ", &cause, 1);
    } else if is_denied && registry.contains(".dkr.ecr.") {
        // A stored token of ECR would expire within 12 hours.
        reason.push_str(
            ". Amazon ECR needs a credential helper on each host; see docs/deploy/images.md#amazon-ecr",
        );
    } else if is_denied {
        let cluster = &task.cluster;
        reason.push_str(&format!(
            ". If the image is private, run `berth image login {registry} --cluster {cluster}`"
        ));
    }
}

fn never_pulls(reference: &str) -> Error {
    Error::Rejected(format!("this host must pull {reference}, but the pull policy is never"))
}
