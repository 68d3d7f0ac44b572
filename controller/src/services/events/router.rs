//! The leader's job that matches the events of the inbox against rules, and moves them to the outbox.
//!
//! It remembers only its indexes. Matching runs on a blocking thread, so it delays neither the log nor placement.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use berth_model::command::Command;
use berth_model::core::id::Region;
use berth_model::events::inbox::{Entry, Position};
use berth_model::events::pattern::Fields;
use berth_model::events::view::Indexes;
use berth_model::events::{self, Routed};
use berth_model::state::State;
use tokio::time::{Instant, sleep};

use super::limits::{GATHER, PAUSE, ROUTE_BYTES, ROUTE_EVENTS, ROUTE_MATCHES, ROUTE_TIME};
use super::render;
use crate::api::transport::Transport;
use crate::client::Job;

/// Routes events until the term ends.
pub(crate) async fn run(job: Job) {
    let mut views = job.feed.views();
    let mut indexes: BTreeMap<Option<Region>, Indexes> = BTreeMap::new();
    loop {
        if views.wait_for(|view| view.every_region().any(|it| !it.events().inbox.is_empty())).await.is_err() {
            return;
        }
        sleep(GATHER).await;
        let (view, client) = (job.feed.view(), job.client.clone());
        let work = tokio::task::spawn_blocking(move || {
            let mut kept = BTreeMap::new();
            let mut commands = Vec::new();
            for region in view.every_region() {
                let name = region.region().cloned();
                let mut index = indexes.remove(&name).unwrap_or_default();
                commands.extend(route(region, &mut index, client.schema()));
                kept.insert(name, index);
            }
            (kept, commands)
        });
        // It fails only while the runtime shuts down.
        let Ok((kept, commands)) = work.await else { return };
        indexes = kept;
        for command in commands {
            if let Err(error) = job.proposer.propose(command).await {
                tracing::info!(%error, "cannot record matched events; retrying");
                sleep(PAUSE).await;
            }
        }
    }
}

/// The command for the oldest events of a region, if it has any.
fn route(region: &State, indexes: &mut Indexes, schema: &dyn Transport) -> Option<Command> {
    let began = Instant::now();
    let (mut events, mut through, mut bytes, mut matches) = (Vec::new(), None, 0, 0);
    for (position, entry) in region.events().inbox.entries().iter().take(ROUTE_EVENTS) {
        through = Some(*position);
        // Every future leader would meet the same event, so a panic must not stop the job.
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
) -> Option<Routed> {
    let text = render::event(position, entry, region, schema);
    let event = serde_json::from_str(&text).ok()?;
    let found = indexes.of(entry.fact.bus(), region).find(&Fields::of(&event));
    if found.matched.is_empty() && found.undecided.is_empty() {
        return None;
    }
    let text = entry.fact.custom().is_none().then(|| Arc::from(text));
    Some(Routed { position, text, rules: found.matched, undecided: found.undecided })
}
