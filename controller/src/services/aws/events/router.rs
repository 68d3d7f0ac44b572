//! The leader's job that matches the events in the inbox against rules, and moves them to the outbox.
//!
//! Its only in-memory state is the rule indexes. Matching runs on a blocking thread, so it delays neither the Raft log
//! nor placement.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use berth_process::compute;
use berth_state::command::Command;
use berth_state::events::view::Indexes;
use berth_state::state::{State, View};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::events::inbox::{Entry, Position};
use berth_types::events::pattern::Fields;
use berth_types::events::{self, RoutedEvent};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits::{BATCH_DELAY, RESYNC, RETRY_DELAY, ROUTE_BYTES, ROUTE_EVENTS, ROUTE_MATCHES, ROUTE_TIME};
use super::render;
use crate::api::transport::Transport;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, WholeRegion, Worker};

/// The background job that matches events against rules and moves them to the outbox.
pub(super) struct Router {
    job: Job,
    indexes: Mutex<BTreeMap<Option<Region>, Indexes>>,
}

impl Worker for Router {
    type Key = RegionalKey<WholeRegion>;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), indexes: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        Settings {
            on_change: Some(BATCH_DELAY),
            backoff: (RETRY_DELAY, RETRY_DELAY),
            ..Settings::new("event-router", RESYNC)
        }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            if state.events().inbox.is_empty() { Vec::new() } else { vec![WholeRegion] }
        })
    }

    async fn round(&self, RegionalKey { region, .. }: Self::Key, _: Timestamp) -> Outcome {
        let (state, client) = (self.job.feed.view().in_region(region.as_ref()), self.job.client.clone());
        let mut indexes = self.indexes.lock().remove(&region).unwrap_or_default();
        let (command, indexes) =
            compute::run(move || (route(&state, &mut indexes, client.schema()), indexes)).await;
        self.indexes.lock().insert(region, indexes);
        let Some(command) = command else { return Outcome::quiescent("the inbox is empty") };
        match self.job.proposer.propose(command).await {
            Ok(_) => Outcome::done(1, "matched events").not_before(BATCH_DELAY),
            Err(error) => Outcome::failed(format!("cannot record matched events: {error}")),
        }
    }
}

/// Builds the `Route` command for the oldest events in a region's inbox. Returns `None` if the inbox is empty.
fn route(region: &State, indexes: &mut Indexes, schema: &dyn Transport) -> Option<Command> {
    let began = Instant::now();
    let (mut events, mut through, mut bytes, mut matches) = (Vec::new(), None, 0, 0);
    for (position, entry) in region.events().inbox.entries().iter().take(ROUTE_EVENTS) {
        through = Some(*position);
        // Drop an event whose matching panics. Otherwise it would block this job on every future leader too.
        match catch_unwind(AssertUnwindSafe(|| match_one(*position, entry, region, indexes, schema))) {
            Ok(None) => {}
            Ok(Some(routed)) => {
                let names = || routed.rules.iter().chain(&routed.undecided);
                bytes += routed.text.as_deref().map_or(0, str::len) + names().map(String::len).sum::<usize>();
                matches += names().count();
                events.push(routed);
            }
            Err(_panic) => tracing::error!(revision = position.0, "matching an event panicked; dropping it"),
        }
        if bytes >= ROUTE_BYTES || matches >= ROUTE_MATCHES || began.elapsed() >= ROUTE_TIME {
            break;
        }
    }
    Some(region.addressed(events::Command::Route { events, through: through? }.into()))
}

fn match_one(
    position: Position,
    entry: &Entry,
    region: &State,
    indexes: &mut Indexes,
    schema: &dyn Transport,
) -> Option<RoutedEvent> {
    let text = render::event(position, entry, region, schema);
    let event = serde_json::from_str(&text).ok()?;
    let found = indexes.of(entry.fact.bus(), region).find(&Fields::of(&event));
    if found.matched.is_empty() && found.undecided.is_empty() {
        return None;
    }
    let text = entry.fact.custom().is_none().then(|| Arc::from(text));
    Some(RoutedEvent { position, text, rules: found.matched, undecided: found.undecided })
}
