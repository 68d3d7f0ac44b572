//! Background jobs: the leader's work that does I/O, and so cannot be a planner.
//!
//! A job implements [`Worker`] and is listed in its service's definition. The reconcile driver runs it, and owns waking, backoff,
//! concurrency, timeouts, quarantine and status. A worker lives for one term, so everything that it remembers may be lost.

use std::sync::Arc;
use std::time::Duration;

use berth_driver::Drivers;
use berth_model::core::time::Timestamp;
use berth_model::state::{State, View};
use berth_process::reconcile::{self, Handle, Key, Row, Status};
pub(crate) use berth_process::reconcile::{Outcome, progress, without_timeout};
use berth_process::shutdown::Shutdown;
use futures::future::BoxFuture;
use instant_acme::ExternalAccountKey;

use crate::api::handlers::Handlers;
use crate::client::Client;
use crate::feed::Feed;
use crate::proposer::Proposer;
use crate::reconcile::Group;
pub(crate) use crate::reconcile::{At, Everything};
use crate::samples::Samples;
use crate::store::metrics::MetricStore;
use crate::traffic::Heard;
use crate::web;

/// What a job has to work with. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) handlers: Handlers,
    pub(crate) client: Client,
    pub(crate) feed: Feed,
    pub(crate) proposer: Proposer,
    pub(crate) web: web::Client,
    /// What proxies have reported.
    pub(crate) heard: Heard,
    /// What agents have measured.
    pub(crate) samples: Samples,
    pub(crate) metrics: MetricStore,
    pub(crate) drivers: Drivers,
    pub(crate) acme: Option<Acme>,
    /// The URL of `--remote-write`.
    pub(crate) remote_write: Option<String>,
    pub(crate) before_round: Option<BeforeRound>,
}

/// Runs at the start of each round, with the name of the job and the key. A simulation plants faults with it.
pub type BeforeRound = Arc<dyn Fn(&'static str, String) -> BoxFuture<'static, ()> + Send + Sync>;

/// The ACME server that issues certificates.
#[derive(Clone, Default)]
pub(crate) struct Acme {
    /// The URL of its directory.
    pub(crate) directory: String,
    /// Credentials for external account binding, if the server requires it.
    pub(crate) binding: Option<Arc<ExternalAccountKey>>,
}

/// One background job.
pub(crate) trait Worker: Send + Sync + Sized + 'static {
    /// One unit of its work, such as a stack. A failure affects only its key.
    type Key: Key;

    fn new(job: &Job) -> Self;

    fn settings(&self) -> Settings;

    /// The keys that have work to do. This runs often, so it must be quick.
    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key>;

    /// Does the work of one key, which may have none any more. It is dropped at any `await` when the term ends.
    fn round(&self, key: Self::Key, now: Timestamp) -> impl Future<Output = Outcome> + Send;
}

/// How the driver runs a job. [`Row`] describes the settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) name: &'static str,
    /// How often the keys are listed.
    pub(crate) resync: Duration,
    /// If set, they are also listed after the state has changed, at most this often.
    pub(crate) on_change: Option<Duration>,
    pub(crate) concurrency: usize,
    pub(crate) timeout: Duration,
    /// The first and the longest delay after an error.
    pub(crate) backoff: (Duration, Duration),
}

/// Starts a job for one term.
pub(crate) type Start = fn(&Job, &Shutdown) -> Box<dyn Group>;

/// The [`Start`] of a worker.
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
    let row = Row::new(name, resync, keys, round)
        .concurrency(concurrency)
        .timeout(timeout)
        .backoff(backoff.0, backoff.1)
        .listing_pause(on_change.unwrap_or_default());
    Box::new(Running { handle: row.start(epoch), follows_state: on_change.is_some() })
}

/// The keys that `list` finds in each region.
pub(crate) fn in_regions<K>(view: &View, list: impl Fn(&State) -> Vec<K>) -> Vec<At<K>> {
    let mut keys = Vec::new();
    for state in view.every_region() {
        keys.extend(list(state).into_iter().map(|key| At { region: state.region().cloned(), key }));
    }
    keys
}

// === impl Job ===

impl Job {
    /// Cluster time. A job has no other clock.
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

struct Running<K> {
    handle: Handle<K>,
    follows_state: bool,
}

impl<K> std::fmt::Debug for Running<K> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.handle.fmt(formatter)
    }
}

impl<K: Key> Group for Running<K> {
    fn statuses(&self) -> Vec<Status> {
        vec![self.handle.status()]
    }

    fn view_changed(&self) {
        if self.follows_state {
            self.handle.poke_all();
        }
    }
}
