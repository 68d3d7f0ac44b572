//! Ships the logs of containers that use the `awslogs` driver, and those that the controllers keep by default. Logs are read
//! from the runtime as they are written, and sent to a controller and, if one is configured, to an OpenTelemetry collector.
//!
//! ```text
//! container ► runtime's own files (bounded) ┬► reader ► buffer (bounded) ► sender ► a controller ► a majority's disks
//!                                           └► reader ► buffer (bounded) ► sender ► the collector
//! ```
//!
//! Each container has an independent reader and sender for each destination, so a slow or unavailable collector delays
//! nothing else. The ledger stores each sender's position. A restarted reader resumes slightly before that position. An
//! event that is sent twice has the same position both times, so the archive stores it once. A stopped container is not
//! removed until the controllers have received its whole log. A collector or a log that is kept by default delays the
//! removal only briefly.

use std::sync::Arc;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;

use crate::controllers::Controllers;
use crate::ledger::{Ledger, LogDestination, LogProgress};
use crate::limits;
use crate::metrics::Metrics;
use crate::runtime::{Runtime, Status};

mod archive;
mod backpressure;
mod buffer;
pub mod collector;
mod follower;
mod lines;
pub(crate) mod options;
mod pipeline;
mod progress;
mod timeformat;

pub(crate) use archive::open;
pub use options::Options;

use archive::Archive;
use collector::Collector;
use pipeline::Pipeline;

/// The ECS capabilities for `awslogs`, which every agent has. The agent sends `awslogs` output to its controllers
/// instead of AWS.
pub const CAPABILITIES: [&str; 1] = ["ecs.capability.execution-role-awslogs"];

/// The name of the log driver.
pub const DRIVER: &str = "awslogs";

/// The dependencies of [`Logs`].
pub struct Parts {
    /// The runtime that container logs are read from.
    pub runtime: Arc<dyn Runtime>,
    /// Stores how far each log has been sent.
    pub ledger: Arc<Ledger>,
    /// The log positions that were stored on disk when the agent started.
    pub stored_progress: Vec<LogProgress>,
    /// The controllers, which receive all logs.
    pub controllers: Arc<Controllers>,
    /// An optional OpenTelemetry collector that also receives the logs.
    pub collector: Option<collector::Target>,
    /// The host attributes that are sent to the collector with the logs.
    pub host: collector::Host,
    /// The clock that provides the observed timestamp of OpenTelemetry log records.
    pub clock: Clock,
    /// Jitter for the retry backoff.
    pub entropy: Entropy,
    pub metrics: Arc<Metrics>,
    /// Stops the background tasks that ship logs.
    pub shutdown: Shutdown,
}

/// Ships the container logs of one instance.
pub struct Logs {
    runtime: Arc<dyn Runtime>,
    archive: Arc<Pipeline>,
    collector: Option<Arc<Pipeline>>,
}

// === impl Logs ===

impl Logs {
    /// Creates a pipeline for each log destination.
    pub fn new(parts: Parts) -> Arc<Self> {
        let archive = Archive {
            controllers: parts.controllers.clone(),
            instance_id: parts.ledger.instance_id().to_owned(),
            metrics: parts.metrics.clone(),
        };
        let collector = parts.collector.as_ref().map(|target| {
            let sink = Collector::new(target, parts.host.clone(), parts.clock.clone(), parts.metrics.clone());
            let bytes = limits::COLLECTOR_BUFFERS_BYTES;
            Pipeline::new(&parts, LogDestination::Collector, bytes, Box::new(sink))
        });
        let bytes = limits::LOG_BUFFERS_BYTES;
        let archive = Pipeline::new(&parts, LogDestination::Archive, bytes, Box::new(archive));
        Arc::new(Self { runtime: parts.runtime, archive, collector })
    }

    /// Resumes shipping the logs that a previous run of the agent followed. If the runtime cannot list the containers,
    /// each log resumes only when its container or the agent next starts.
    pub async fn resume(&self) {
        let listed = match self.runtime.list().await {
            Ok(listed) => listed,
            Err(error) => {
                tracing::warn!(error = %error, "cannot list the containers whose logs need shipping");
                return;
            }
        };
        for pipeline in self.pipelines() {
            pipeline.progress.retain(|id| listed.iter().any(|listed| listed.runtime_id == id));
        }
        for listed in &listed {
            if let Some(options) = Options::from_labels(&listed.labels, &listed.runtime_id) {
                self.follow_where(|pipeline| !pipeline.progress.is_done(&listed.runtime_id), &options);
                if listed.status != Status::Running {
                    self.ended(&listed.runtime_id);
                }
            }
        }
    }

    /// Starts shipping the log of a container that was just started. If the container ran before, shipping resumes at
    /// the stored position.
    pub fn follow(&self, options: &Options) {
        self.follow_where(|_| true, options);
    }

    fn follow_where(&self, is_wanted: impl Fn(&Pipeline) -> bool, options: &Options) {
        if is_wanted(&self.archive) {
            self.archive.follow(options.clone());
        }
        if let Some(collector) = &self.collector
            && !options.is_kept_by_default
            && is_wanted(collector)
        {
            collector.follow(collector::adapt(options));
        }
    }

    /// Prepares a container to be stopped: unpauses it, and never pauses it for its log backlog again.
    pub async fn stopping(&self, runtime_id: &str) {
        // Only the log archive's pipeline needs to know: a backlog for the OpenTelemetry collector never pauses a
        // container.
        self.archive.stopping(runtime_id).await;
    }

    /// Records that a container has exited and will write no more log output.
    pub fn ended(&self, runtime_id: &str) {
        self.pipelines().for_each(|pipeline| pipeline.ended(runtime_id));
    }

    /// Returns whether the removal of a container must wait because its log is not fully sent. The wait for the
    /// controllers has no deadline with `awslogs`. Other waits end [`limits::COLLECTOR_GRACE`] after the first call for
    /// the container.
    #[must_use]
    pub fn blocks_removal(&self, runtime_id: &str) -> bool {
        if self.archive.is_kept_by_default(runtime_id) {
            self.archive.give_up_after(limits::COLLECTOR_GRACE, runtime_id);
        }
        if self.archive.is_followed(runtime_id) {
            return true;
        }
        self.collector.as_ref().is_some_and(|collector| {
            collector.give_up_after(limits::COLLECTOR_GRACE, runtime_id);
            collector.is_followed(runtime_id)
        })
    }

    fn pipelines(&self) -> impl Iterator<Item = &Arc<Pipeline>> {
        std::iter::once(&self.archive).chain(&self.collector)
    }
}
