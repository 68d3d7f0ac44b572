//! The agent's Prometheus metrics. Simulated agents that run in one process share them.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

/// The metrics of an agent process.
#[derive(Debug)]
pub struct Metrics {
    launches: Histogram,
    launch_failures: Counter,
    pulls: Histogram,
    sessions: Gauge,
    session_attempts: Counter,
    session_failures: Counter,
    reports: Counter,
    manifests_rejected: Counter,
    manifest_generation: Gauge,
    containers_removed: Counter,
    images_removed: Counter,
    log_events: Counter,
    log_events_dropped: Counter,
    collector_log_events: Counter,
    collector_log_events_rejected: Counter,
    collector_log_events_lost: Counter,
    log_pauses: Counter,
    containers_paused: Gauge,
    containers_unmeasured: Gauge,
}

// === impl Metrics ===

impl Metrics {
    /// Creates the metrics and adds them to the registry.
    pub fn register(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix("berth_agent");
        // Buckets from 5 ms to 80 s.
        let seconds = || Histogram::new(exponential_buckets(0.005, 2.0, 15));
        let metrics = Self {
            launches: seconds(),
            launch_failures: Counter::default(),
            pulls: seconds(),
            sessions: Gauge::default(),
            session_attempts: Counter::default(),
            session_failures: Counter::default(),
            reports: Counter::default(),
            manifests_rejected: Counter::default(),
            manifest_generation: Gauge::default(),
            containers_removed: Counter::default(),
            images_removed: Counter::default(),
            log_events: Counter::default(),
            log_events_dropped: Counter::default(),
            collector_log_events: Counter::default(),
            collector_log_events_rejected: Counter::default(),
            collector_log_events_lost: Counter::default(),
            log_pauses: Counter::default(),
            containers_paused: Gauge::default(),
            containers_unmeasured: Gauge::default(),
        };
        let launches = metrics.launches.clone();
        registry.register_with_unit(
            "container_start",
            "Time to start a created container",
            Unit::Seconds,
            launches,
        );
        registry.register_with_unit(
            "image_pull",
            "Time to pull an image",
            Unit::Seconds,
            metrics.pulls.clone(),
        );
        let counters = [
            ("launch_failures", "Containers that could not be launched", &metrics.launch_failures),
            ("session_attempts", "Attempts to open a session with a controller", &metrics.session_attempts),
            (
                "session_failures",
                "Sessions that failed to open or ended with an error",
                &metrics.session_failures,
            ),
            ("reports", "Task reports that controllers acknowledged", &metrics.reports),
            ("manifests_refused", "Manifests that were rejected", &metrics.manifests_rejected),
            ("containers_removed", "Dead containers that were removed", &metrics.containers_removed),
            ("images_removed", "Unused images that were removed", &metrics.images_removed),
            ("log_events", "Log events that were sent", &metrics.log_events),
            (
                "log_events_dropped",
                "Log events dropped because the buffer was full",
                &metrics.log_events_dropped,
            ),
            (
                "collector_log_events",
                "Log events accepted by the log collector",
                &metrics.collector_log_events,
            ),
            (
                "collector_log_events_refused",
                "Log events permanently rejected by the log collector",
                &metrics.collector_log_events_rejected,
            ),
            (
                "collector_log_events_lost",
                "Log events dropped before the log collector accepted them",
                &metrics.collector_log_events_lost,
            ),
            ("log_pauses", "Times a container was paused until its logs were delivered", &metrics.log_pauses),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register("sessions", "Open sessions with controllers", metrics.sessions.clone());
        let paused = metrics.containers_paused.clone();
        registry.register("containers_paused", "Containers paused until their logs are delivered", paused);
        let unmeasured = metrics.containers_unmeasured.clone();
        registry.register("containers_unmeasured", "Running containers whose usage is unknown", unmeasured);
        let generation = metrics.manifest_generation.clone();
        registry.register("manifest_generation", "Generation of the current manifest", generation);
        metrics
    }

    /// Sets the number of running containers whose resource usage cannot be read.
    pub fn containers_unmeasured(&self, count: usize) {
        self.containers_unmeasured.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Counts log events that are sent to the controllers.
    pub fn log_events(&self, sent: usize) {
        self.log_events.inc_by(u64::try_from(sent).unwrap_or(u64::MAX));
    }

    /// Counts log events that were dropped because the buffer was full.
    pub fn log_events_dropped(&self, dropped: u64) {
        self.log_events_dropped.inc_by(dropped);
    }

    /// Counts the log events that the collector accepted and those that it permanently rejected.
    pub fn collector_responded(&self, taken: u64, refused: u64) {
        self.collector_log_events.inc_by(taken);
        self.collector_log_events_rejected.inc_by(refused);
    }

    /// Counts log events that were dropped before the collector accepted them.
    pub fn collector_missed(&self, events: u64) {
        self.collector_log_events_lost.inc_by(events);
    }

    /// Records that a container was paused or resumed because of its log backlog. The arguments are its previous and
    /// current paused state.
    pub fn log_pause_changed(&self, before: bool, now: bool) {
        match (before, now) {
            (false, true) => {
                self.log_pauses.inc();
                self.containers_paused.inc();
            }
            (true, false) => drop(self.containers_paused.dec()),
            _ => {}
        }
    }

    /// Records how long a container took to start.
    pub fn launched(&self, took: Duration) {
        self.launches.observe(took.as_secs_f64());
    }

    /// Counts a container that failed to launch.
    pub fn launch_failed(&self) {
        self.launch_failures.inc();
    }

    /// Records the duration of an image pull, whether it succeeded or failed.
    pub fn pulled(&self, took: Duration) {
        self.pulls.observe(took.as_secs_f64());
    }

    /// Counts an attempt to open a session with a controller.
    pub fn session_attempted(&self) {
        self.session_attempts.inc();
    }

    /// Records that a controller accepted a session.
    pub fn session_opened(&self) {
        self.sessions.inc();
    }

    /// Records that an open session ended.
    pub fn session_closed(&self) {
        self.sessions.dec();
    }

    /// Counts a session that failed to open or ended with an error.
    pub fn session_failed(&self) {
        self.session_failures.inc();
    }

    /// Counts task reports that a controller acknowledged.
    pub fn acknowledged(&self, reports: usize) {
        self.reports.inc_by(u64::try_from(reports).unwrap_or(u64::MAX));
    }

    /// Counts a rejected manifest.
    pub fn manifest_rejected(&self) {
        self.manifests_rejected.inc();
    }

    /// Records the generation of the current manifest.
    pub fn manifest_generation(&self, generation: u64) {
        self.manifest_generation.set(i64::try_from(generation).unwrap_or(i64::MAX));
    }

    /// Counts dead containers that were removed.
    pub fn containers_removed(&self, count: usize) {
        self.containers_removed.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Counts unused images that were removed.
    pub fn images_removed(&self, count: usize) {
        self.images_removed.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::register(&mut Registry::default())
    }
}
