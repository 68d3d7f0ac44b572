//! Background jobs: the leader's work that does I/O, and so cannot be a planner.
//!
//! A job implements [`Worker`] and is listed in its service's definition. The reconcile driver runs it, and handles
//! wake-ups, backoff, concurrency, timeouts, quarantine and status. A worker lives for one leader term, so its
//! in-memory state can be lost at any time.

use std::sync::Arc;
use std::time::Duration;

use berth_driver::Drivers;
use berth_process::reconcile::{self, Handle, Key, ReconcilerSpec, Status};
pub(crate) use berth_process::reconcile::{Outcome, progress, without_timeout};
use berth_process::shutdown::Shutdown;
use berth_raft::feed::Feed;
use berth_raft::proposer::Proposer;
use berth_state::state::{State, View};
use berth_types::core::time::Timestamp;
use futures::future::BoxFuture;
use instant_acme::ExternalAccountKey;

use crate::api::client::Client;
use crate::api::handlers::Handlers;
use crate::reconcile::Group;
pub(crate) use crate::reconcile::{RegionalKey, WholeRegion};
use crate::relay::samples::Samples;
use crate::store::metrics::MetricStore;
use crate::traffic::ProxyReports;
use crate::web;

/// The dependencies that are available to background jobs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) handlers: Handlers,
    pub(crate) client: Client,
    pub(crate) operations: &'static crate::api::authorization::Operations,
    pub(crate) feed: Feed,
    pub(crate) proposer: Proposer,
    pub(crate) web: web::Client,
    /// The reports received from proxies.
    pub(crate) proxy_reports: ProxyReports,
    /// The resource usage samples received from agents.
    pub(crate) samples: Samples,
    pub(crate) metrics: MetricStore,
    pub(crate) drivers: Drivers,
    /// The only folder from which the operator's ingress programs are run.
    pub(crate) ingress_dir: std::path::PathBuf,
    pub(crate) acme: Option<Acme>,
    /// The Prometheus remote write URL from `--remote-write`.
    pub(crate) remote_write: Option<String>,
    pub(crate) before_round: Option<BeforeRound>,
}

/// A hook that is called before each run of a job, with the job's name and the key of the resource. Simulations use it
/// to inject faults.
pub type BeforeRound = Arc<dyn Fn(&'static str, String) -> BoxFuture<'static, ()> + Send + Sync>;

/// The ACME server of the controller's flags.
#[derive(Clone)]
pub(crate) struct Acme {
    /// The URL of the ACME directory.
    pub(crate) directory: String,
    /// Credentials for external account binding, if the server requires it.
    pub(crate) binding: Option<Arc<ExternalAccountKey>>,
}

/// One background job.
pub(crate) trait Worker: Send + Sync + Sized + 'static {
    /// Identifies one unit of the job's work, such as a stack. A failure affects only that unit.
    type Key: Key;

    fn new(job: &Job) -> Self;

    fn settings(&self) -> Settings;

    /// Lists the keys of the resources (such as stacks) that need work. This function runs often, so it must be quick.
    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key>;

    /// Does the work for the resource `key`, which may need none by now. The future is dropped at any `await` when the
    /// leader's term ends.
    fn round(&self, key: Self::Key, now: Timestamp) -> impl Future<Output = Outcome> + Send;
}

/// The scheduling settings of a job. [`ReconcilerSpec`] documents the fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) name: &'static str,
    /// The interval at which the job lists the resources that need work.
    pub(crate) resync: Duration,
    /// If set, the job also lists the resources that need work after a state change. The value is the minimum interval
    /// between two such listings.
    pub(crate) on_change: Option<Duration>,
    pub(crate) concurrency: usize,
    pub(crate) timeout: Duration,
    /// The initial and the maximum retry delay after an error.
    pub(crate) backoff: (Duration, Duration),
}

/// A function that starts a job for one leader term.
pub(crate) type Start = fn(&Job, &Shutdown) -> Box<dyn Group>;

/// Starts the background worker `W` for one Raft leader term. This function has the signature [`Start`].
pub(crate) fn start<W: Worker>(job: &Job, epoch: &Shutdown) -> Box<dyn Group> {
    let worker = Arc::new(W::new(job));
    let Settings { name, resync, on_change, concurrency, timeout, backoff } = worker.settings();
    let keys = {
        let (worker, job) = (Arc::clone(&worker), job.clone());
        move || worker.keys(&job.feed.view(), job.now())
    };
    let job = job.clone();
    let round = move |key: W::Key| {
        let (worker, now) = (Arc::clone(&worker), job.now());
        let planted = job.before_round.as_ref().map(|before| before(name, key.to_string()));
        async move {
            if let Some(planted) = planted {
                planted.await;
            }
            Box::pin(worker.round(key, now)).await
        }
    };
    let row = ReconcilerSpec::new(name, resync, keys, round)
        .concurrency(concurrency)
        .timeout(timeout)
        .backoff(backoff.0, backoff.1)
        .listing_interval(on_change.unwrap_or_default());
    Box::new(RunningJob { handle: row.start(epoch), follows_state: on_change.is_some() })
}

/// Runs `list` on every region, and returns the listed resource keys, each with its region.
pub(crate) fn in_regions<K>(view: &View, list: impl Fn(&State) -> Vec<K>) -> Vec<RegionalKey<K>> {
    let mut keys = Vec::new();
    for state in view.every_region() {
        keys.extend(list(state).into_iter().map(|key| RegionalKey { region: state.region().cloned(), key }));
    }
    keys
}

// === impl Job ===

impl Job {
    /// Returns cluster time, which is the only clock that jobs may use.
    pub(crate) fn now(&self) -> Timestamp {
        self.proposer.now()
    }
}

// === impl Settings ===

impl Settings {
    pub(crate) fn new(name: &'static str, resync: Duration) -> Self {
        Self {
            name,
            resync,
            on_change: None,
            concurrency: reconcile::CONCURRENCY,
            timeout: reconcile::TIMEOUT,
            backoff: reconcile::BACKOFF,
        }
    }
}

struct RunningJob<K> {
    handle: Handle<K>,
    follows_state: bool,
}

impl<K> std::fmt::Debug for RunningJob<K> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.handle.fmt(formatter)
    }
}

impl<K: Key> Group for RunningJob<K> {
    fn statuses(&self) -> Vec<Status> {
        vec![self.handle.status()]
    }

    fn view_changed(&self) {
        if self.follows_state {
            self.handle.wake_all();
        }
    }
}
