//! The job that runs a region's ingress program: when the chosen hosts or their addresses change, after an election,
//! and every few minutes.
//!
//! The repeated runs undo the late call of a deposed leader, and reveal an expired token before it is needed.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_driver::ingress::{self, Host, Request};
use berth_state::ingress::view;
use berth_state::state::{State, View};
use berth_types::core::id::{Generation, Region};
use berth_types::core::mask::Mask;
use berth_types::core::time::Timestamp;
use berth_types::ingress::limits::INGRESS_TEXT_BYTES;
use berth_types::ingress::{Action, SEAL_CONTEXT};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::background::{Job, Outcome, RegionalKey, Settings, Worker, in_regions};

const REPEAT_AFTER: Duration = Duration::from_secs(300);
/// With the longest delay, a failing program stays far below the providers' hourly limits.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

pub(crate) struct Publisher {
    job: Job,
    /// The last success of this leader in each region.
    succeeded: Mutex<BTreeMap<Option<Region>, Success>>,
}

struct Success {
    generation: Generation,
    /// The chosen hosts. They are compared too, because their addresses change without a new generation.
    hosts: Vec<Host>,
    at: Instant,
}

impl Worker for Publisher {
    /// With the generation as the key, a new choice does not wait for the backoff of an old one.
    type Key = RegionalKey<Generation>;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), succeeded: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        let settings = Settings::new("ingress-program", Duration::from_secs(10));
        Settings {
            on_change: Some(Duration::from_millis(100)),
            timeout: ingress::TIMEOUT * 2,
            backoff: BACKOFF,
            ..settings
        }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        in_regions(view, |region| Vec::from_iter(self.due(region).filter(|_| !view.is_drill())))
    }

    async fn round(&self, RegionalKey { region, key }: Self::Key, _: Timestamp) -> Outcome {
        let mut views = self.job.feed.views();
        let view = views.latest().in_region(region.as_ref());
        if self.due(&view) != Some(key) {
            return Outcome::quiescent("the program has nothing to do");
        }
        let result = tokio::select! {
            // Not cancel-safe, which is fine: the next run starts from whatever this one leaves.
            result = self.run(&view) => result,
            // Cancel-safe: it only watches.
            _ = views.wait_for(|now| now.in_region(region.as_ref()).ingress().generation != key) => {
                return Outcome::quiescent("the hosts changed while the program ran");
            }
        };
        let is_news = result.is_err() || view.ingress().attempted != key || view.ingress().failures > 0;
        let action = result.clone().map_or_else(Action::RecordFailure, |()| Action::RecordSuccess);
        if is_news
            && let Err(error) = self.job.proposer.propose(view.addressed(view::command(&view, action))).await
        {
            return Outcome::failed(error);
        }
        if let Err(error) = result {
            return Outcome::failed(error);
        }
        self.succeeded
            .lock()
            .insert(region, Success { generation: key, hosts: hosts(&view), at: Instant::now() });
        Outcome::done(is_news.into(), "the program has published the hosts")
    }
}

impl Publisher {
    fn due(&self, view: &State) -> Option<Generation> {
        let (generation, hosts) = (view.ingress().generation, hosts(view));
        let is_fresh = self.succeeded.lock().get(&view.region().cloned()).is_some_and(|last| {
            last.generation == generation && last.hosts == hosts && last.at.elapsed() < REPEAT_AFTER
        });
        (!is_fresh && !hosts.is_empty()).then_some(generation)
    }

    async fn run(&self, view: &State) -> Result<(), String> {
        let (settings, hosts) = (&view.ingress().settings, hosts(view));
        let (Some(program), Some(holder)) = (&settings.program, hosts.first().cloned()) else {
            return Ok(());
        };
        let key = self.job.handlers.shared().authenticator.sealing_key();
        let token = match settings.sealed_token.as_slice() {
            [] => String::new(),
            sealed => key
                .unseal_stored(SEAL_CONTEXT, sealed)
                .ok_or("the token cannot be decrypted; set it again")?,
        };
        let domains = view.gateways().domains().map(|domain| domain.name.clone()).collect();
        let request = Request { hosts, holder, domains, options: program.options.clone(), token };
        ingress::run(&self.job.ingress_dir, &program.name, &request).await.map_err(|error| {
            let masked = Mask::of([&request.token]).apply(&error).replace(char::is_control, " ");
            masked[..masked.floor_char_boundary(INGRESS_TEXT_BYTES)].to_owned()
        })
    }
}

fn hosts(view: &State) -> Vec<Host> {
    let chosen = view.ingress().chosen.iter().filter_map(|id| view.instance(*id));
    let hosts = chosen.filter(|host| view::is_candidate(view, host)).map(|host| Host {
        name: host.host_name().to_owned(),
        address: host.address.map(Into::into),
        public_addresses: view::public_addresses(view, host),
    });
    hosts.collect()
}
