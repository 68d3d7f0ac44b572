//! Logs of containers with the driver `awslogs`: read from the runtime as they are written, sent to a controller, and to an
//! OpenTelemetry collector if there is one.
//!
//! ```text
//! container ► runtime's own files (bounded) ┬► reader ► buffer (bounded) ► sender ► a controller ► a majority's disks
//!                                           └► reader ► buffer (bounded) ► sender ► the collector
//! ```
//!
//! Each container has a reader and a sender for each destination, which know nothing of each other: a collector that is slow
//! or away holds up nothing but itself. How far a sender is stands in the ledger; a reader that begins
//! again begins a little before that, and an event that is sent twice has the same position both times, so the archive has it
//! once. A container that ended is followed until everything it wrote has arrived, and not removed before; for a collector it is
//! kept a little longer than it would be, and no more.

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
mod buffer;
pub mod collector;
mod follower;
mod lines;
pub(crate) mod options;
mod pipeline;
mod progress;
mod timeformat;
mod valve;

pub(crate) use archive::open;
pub use options::Options;

use archive::Archive;
use collector::Collector;
use pipeline::Pipeline;

/// What every agent can do: it sends to its controllers what others send to AWS.
pub const CAPABILITIES: [&str; 1] = ["ecs.capability.execution-role-awslogs"];

/// The driver's name.
pub const DRIVER: &str = "awslogs";

/// What logs are made of.
pub struct Parts {
    /// Whose containers they are of.
    pub runtime: Arc<dyn Runtime>,
    /// What is remembered of how far they were sent.
    pub ledger: Arc<Ledger>,
    /// The same, as it was when the agent started.
    pub remembered: Vec<LogProgress>,
    /// Where they go.
    pub controllers: Arc<Controllers>,
    /// Where they go as well.
    pub collector: Option<collector::Target>,
    /// What that is told of where they come from.
    pub host: collector::Host,
    /// Tells when they were seen.
    pub clock: Clock,
    /// Between attempts.
    pub entropy: Entropy,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// Ends them.
    pub shutdown: Shutdown,
}

/// The logs of one instance.
pub struct Logs {
    runtime: Arc<dyn Runtime>,
    archive: Arc<Pipeline>,
    collector: Option<Arc<Pipeline>>,
}

// === impl Logs ===

impl Logs {
    /// Logs of the containers that this instance will start.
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

    /// Goes on with the containers that an earlier run of the agent followed. What the runtime cannot tell now is told
    /// when a container is started or the agent is.
    pub async fn resume(&self) {
        let listed = match self.runtime.list().await {
            Ok(listed) => listed,
            Err(error) => {
                tracing::warn!(error = %error, "cannot list the containers whose logs need shipping");
                return;
            }
        };
        for pipeline in self.pipelines() {
            pipeline.progress.forget_all_but(|id| listed.iter().any(|listed| listed.runtime_id == id));
        }
        for listed in &listed {
            if let Some(options) = Options::of_labels(&listed.labels, &listed.runtime_id) {
                self.follow_where(|pipeline| !pipeline.progress.is_done(&listed.runtime_id), &options);
                if listed.status != Status::Running {
                    self.ended(&listed.runtime_id);
                }
            }
        }
    }

    /// Follows a container that was just started, from where it was left when it ran before.
    pub fn follow(&self, options: &Options) {
        self.follow_where(|_| true, options);
    }

    fn follow_where(&self, is_wanted: impl Fn(&Pipeline) -> bool, options: &Options) {
        if is_wanted(&self.archive) {
            self.archive.follow(options.clone());
        }
        if let Some(collector) = self.collector.as_ref().filter(|collector| is_wanted(collector)) {
            collector.follow(collector::adapt(options));
        }
    }

    /// A container is about to be stopped: from now on it does not wait for its log.
    pub async fn stopping(&self, runtime_id: &str) {
        // For a collector none ever does.
        self.archive.stopping(runtime_id).await;
    }

    /// A container writes no more.
    pub fn ended(&self, runtime_id: &str) {
        self.pipelines().for_each(|pipeline| pipeline.ended(runtime_id));
    }

    /// Whether a container that is due to be removed has to stay for its log. The controllers get all the time that they
    /// need; a collector gets [`limits::COLLECTOR_PATIENCE`] from the first time on that this is asked.
    #[must_use]
    pub fn holds(&self, runtime_id: &str) -> bool {
        if self.archive.is_followed(runtime_id) {
            return true;
        }
        self.collector.as_ref().is_some_and(|collector| {
            collector.give_up_after(limits::COLLECTOR_PATIENCE, runtime_id);
            collector.is_followed(runtime_id)
        })
    }

    fn pipelines(&self) -> impl Iterator<Item = &Arc<Pipeline>> {
        std::iter::once(&self.archive).chain(&self.collector)
    }
}
