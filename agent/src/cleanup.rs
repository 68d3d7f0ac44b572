//! Removes stopped containers and unused images from the host once they are old enough, or earlier under disk pressure.
//!
//! A container is removed only if it has this instance's label and its task has ended and is not quarantined. An image is
//! removed only if this agent pulled it. Other containers and images are never touched, however full the disk is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use tokio_util::sync::CancellationToken;

use crate::engine::{ActiveTasks, Handle};
use crate::logs::Logs;
use crate::metrics::Metrics;
use crate::runtime::{Error, ListedContainer, Runtime, Status, label};
use crate::task::hooks::image::Images;
use crate::task_files::TaskFiles;

pub(crate) mod limits;
pub mod report;

/// How long a stopped container is retained even under disk pressure, so that its exit status and last log lines can be
/// read.
const MIN_CONTAINER_AGE: Duration = Duration::from_secs(60);
/// How long an image is retained even under disk pressure, so that the task that needs it can create its container.
const MIN_IMAGE_AGE: Duration = Duration::from_secs(60);
/// With less than this left, cleanup starts this many percent early. A controller on the same disk would otherwise reject
/// pushes first.
const SMALL_DISK: (u64, u64) = (8 << 30, 15);

/// The longest interval between checks of disk usage.
const DISK_PERIOD: Duration = Duration::from_secs(60);

/// The settings for removing stopped containers and unused images. The defaults are the ECS agent's.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long a stopped container is retained.
    pub container_wait: Duration,
    /// The interval between cleanups of unused images.
    pub image_interval: Duration,
    /// How long an unused image is retained.
    pub image_minimum_age: Duration,
    /// The maximum number of images that one cleanup removes.
    pub images_per_cycle: usize,
    /// The disk usage, in percent, that triggers an early cleanup.
    pub disk_pressure_percent: u64,
}

/// The dependencies of [`Cleanup`].
#[derive(Clone)]
pub struct Parts {
    /// The container runtime from which containers, volumes and images are removed.
    pub runtime: Arc<dyn Runtime>,
    /// Tracks the images that this agent pulled.
    pub images: Arc<Images>,
    /// Reports which tasks are still active.
    pub engine: Handle,
    /// The log shipper. A container is not removed while it has unsent logs.
    pub logs: Option<Arc<Logs>>,
    /// The files that the agent created for containers to mount.
    pub files: Option<Arc<TaskFiles>>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
}

/// The loop that removes stopped containers, their volumes and files, and unused images.
pub struct Cleanup {
    options: Options,
    parts: Parts,
    /// When each stopped container exited, or was first seen if it never ran, in Unix milliseconds by runtime id.
    exited_at_ms: BTreeMap<String, i64>,
    /// When images were last cleaned up.
    images_at_ms: i64,
}

// === impl Options ===

impl Default for Options {
    fn default() -> Self {
        Self {
            container_wait: Duration::from_secs(3 * 60 * 60),
            image_interval: Duration::from_secs(30 * 60),
            image_minimum_age: Duration::from_secs(60 * 60),
            images_per_cycle: 5,
            disk_pressure_percent: 85,
        }
    }
}

// === impl Cleanup ===

impl Cleanup {
    #[must_use]
    pub fn new(options: Options, parts: Parts) -> Self {
        let images_at_ms = parts.clock.unix_ms();
        Self { options, parts, exited_at_ms: BTreeMap::new(), images_at_ms }
    }

    /// Runs cleanup passes periodically until shutdown.
    pub async fn run(mut self, token: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut ticks = tokio::time::interval(self.period());
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                biased;
                () = token.cancelled() => return Ok(()),
                _ = ticks.tick() => {}
            }
            if let Err(error) = self.run_once().await {
                tracing::debug!(error = %error, "cleanup failed");
            }
        }
    }

    /// Runs one cleanup pass.
    pub async fn run_once(&mut self) -> Result<(), Error> {
        let is_under_pressure = self.is_under_pressure().await;
        // List volumes and files before querying the active tasks. If a task starts in between, its volumes and files
        // are not in the lists, and so are not removed.
        let volumes = self.parts.runtime.task_volumes().await?;
        let with_files = self.tasks_with_files();
        // If the task engine has stopped, the active tasks are unknown, so nothing is safe to remove.
        let Some(ActiveTasks { tasks: mut active, quarantined, .. }) = self.parts.engine.active().await
        else {
            return Ok(());
        };
        if let Some(files) = self.parts.files.clone() {
            let ended: Vec<_> = with_files.into_iter().filter(|task| !active.contains(task)).collect();
            // What is not removed now is listed again in the next pass.
            let _ =
                tokio::task::spawn_blocking(move || ended.iter().for_each(|task| files.remove(task))).await;
        }
        let wait = if is_under_pressure {
            self.options.container_wait.min(MIN_CONTAINER_AGE)
        } else {
            self.options.container_wait
        };
        active.extend(quarantined);
        let kept = self.remove_containers(&active, wait).await?;
        for (volume, _) in volumes.iter().filter(|(_, task)| !kept.contains(*task)) {
            tolerate_failure(self.parts.runtime.remove_volume(volume).await)?;
        }
        let now = self.parts.clock.unix_ms();
        self.images_at_ms = self.images_at_ms.min(now);
        if is_under_pressure || now - self.images_at_ms >= millis(self.options.image_interval) {
            self.images_at_ms = now;
            self.remove_images(is_under_pressure).await?;
        }
        Ok(())
    }

    /// Returns the interval between cleanup passes. It is short enough to honour the cleanup settings for containers
    /// and images, and to notice a filling disk.
    fn period(&self) -> Duration {
        let shortest = self.options.container_wait.min(self.options.image_interval) / 10;
        shortest.clamp(Duration::from_secs(1), DISK_PERIOD)
    }

    async fn is_under_pressure(&self) -> bool {
        let disk = self.parts.runtime.disk_usage().await;
        let percent = disk.map_or(0, |disk| disk.percent());
        let is_under_pressure = percent >= self.options.disk_pressure_percent;
        if is_under_pressure {
            tracing::warn!(percent, "the disk is filling up; cleaning up early");
        }
        let is_near = percent + SMALL_DISK.1 >= self.options.disk_pressure_percent;
        is_under_pressure || (is_near && disk.is_some_and(|disk| disk.available_bytes < SMALL_DISK.0))
    }

    fn tasks_with_files(&self) -> Vec<String> {
        let Some(files) = &self.parts.files else { return Vec::new() };
        files.tasks().unwrap_or_else(|error| {
            tracing::warn!(error = %error, "cannot list task files");
            Vec::new()
        })
    }

    /// Removes the containers that stopped at least `wait` ago. Returns the ids of the tasks that are active or still
    /// have a container.
    async fn remove_containers(
        &mut self,
        active: &BTreeSet<String>,
        wait: Duration,
    ) -> Result<BTreeSet<String>, Error> {
        let listed = self.parts.runtime.list().await?;
        let task_of = |listed: &ListedContainer| listed.labels.get(label::TASK).cloned().unwrap_or_default();
        self.exited_at_ms.retain(|id, _| listed.iter().any(|listed| listed.runtime_id == *id));
        let mut kept = active.clone();
        let mut removed = 0;
        for container in &listed {
            let is_dead = !active.contains(&task_of(container)) && !self.is_running(container).await?;
            let id = &container.runtime_id;
            // Call `has_unsent_logs` last, because its first call for a container starts the timeout for sending that
            // container's logs to the OpenTelemetry collector.
            if !is_dead || !self.is_due(id, wait).await? || self.has_unsent_logs(id) {
                kept.insert(task_of(container));
                continue;
            }
            if tolerate_failure(self.parts.runtime.remove(&container.runtime_id).await)? {
                self.exited_at_ms.remove(&container.runtime_id);
                removed += 1;
            } else {
                kept.insert(task_of(container));
            }
        }
        if removed > 0 {
            tracing::info!(containers = removed, "removed dead containers");
            self.parts.metrics.containers_removed(removed);
        }
        Ok(kept)
    }

    /// Returns whether the container is really running. Docker keeps listing a container as running if it exited while
    /// the disk was full, so the container is inspected too.
    async fn is_running(&self, container: &ListedContainer) -> Result<bool, Error> {
        if container.status != Status::Running {
            return Ok(false);
        }
        let current = self.parts.runtime.inspect(&container.runtime_id).await?;
        Ok(current.is_some_and(|current| current.status == Status::Running))
    }

    /// Returns whether the container has logs that have not been sent yet.
    fn has_unsent_logs(&self, runtime_id: &str) -> bool {
        self.parts.logs.as_ref().is_some_and(|logs| logs.blocks_removal(runtime_id))
    }

    async fn is_due(&mut self, runtime_id: &str, wait: Duration) -> Result<bool, Error> {
        let now = self.parts.clock.unix_ms();
        let ended = match self.exited_at_ms.get(runtime_id) {
            Some(ended) => *ended,
            None => {
                let found = self.parts.runtime.inspect(runtime_id).await?;
                found.and_then(|found| found.finished_at_ms).unwrap_or(now)
            }
        };
        // A timestamp can be in the future if it was recorded while the clock was ahead. Clamp it, so that the removal
        // is not delayed.
        let ended = ended.min(now);
        self.exited_at_ms.insert(runtime_id.to_owned(), ended);
        Ok(now - ended >= millis(wait))
    }

    async fn remove_images(&self, is_under_pressure: bool) -> Result<(), Error> {
        let least_age = if is_under_pressure {
            self.options.image_minimum_age.min(MIN_IMAGE_AGE)
        } else {
            self.options.image_minimum_age
        };
        let now = self.parts.clock.unix_ms();
        let Some(ActiveTasks { images: wanted, .. }) = self.parts.engine.active().await else {
            return Ok(());
        };
        let mut removed = 0;
        for image in self.parts.images.pulled().into_iter().filter(|image| !wanted.contains(&image.reference))
        {
            let age_ms = now - image.pulled_at_ms.max(image.used_at_ms);
            if (removed >= self.options.images_per_cycle && !is_under_pressure) || age_ms < millis(least_age)
            {
                break;
            }
            // The runtime does not remove an image that a container uses.
            if self.parts.runtime.remove_image(&image.reference).await? {
                removed += 1;
                tracing::info!(image = image.reference, "removed an unused image");
                if let Err(error) = self.parts.images.forget(&image.reference).await {
                    tracing::warn!(
                        error = %berth_process::telemetry::chain(&error),
                        "cannot remove an image from the ledger"
                    );
                }
            }
        }
        self.parts.metrics.images_removed(removed);
        Ok(())
    }
}

/// Returns whether a removal succeeded. A failure is logged and retried in the next pass, so that it does not block
/// other removals. Returns an error only if the container runtime is unavailable.
fn tolerate_failure(removed: Result<(), Error>) -> Result<bool, Error> {
    match removed {
        Err(error @ Error::Unavailable(_)) => Err(error),
        Err(error) => {
            tracing::info!(error = %error, "cannot remove a container or image");
            Ok(false)
        }
        Ok(()) => Ok(true),
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
