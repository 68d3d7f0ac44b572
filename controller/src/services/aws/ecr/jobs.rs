//! The background jobs of the registry. They store no progress between runs.

use std::time::Duration;

use berth_planners::ecr as plan;
use berth_process::compute;
use berth_raft::proposer::Proposer;
use berth_state::state::{State, View};
use berth_types::core::time::Timestamp;
use berth_types::ecr::Command;
use berth_types::retention::Reach;
use tokio::time::sleep;

use super::content::Content;
use crate::api::handlers::Handlers;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

/// The interval between garbage collections of the registry. The blob store's grace period is used instead if it is
/// shorter.
const COLLECT_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks for a region that lacks this controller's registry host name.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(20);

/// The job that applies the lifecycle policy of each repository, and removes unused builds and layers.
pub(super) struct Collector(Content, Proposer);

/// Records this controller's registry host name in every region with repositories, so that hosts recognise a
/// `repositoryUri` with that name. Runs on every controller.
pub(crate) async fn announce(handlers: Handlers) {
    let (content, parts) = (Content::of(&handlers), &handlers.shared().parts);
    let lacks_host =
        |region: &State| !region.ecr().is_empty() && !region.ecr().hosts.contains(&parts.registry_host);
    let mut views = parts.consensus.views().paced(ANNOUNCE_PAUSE);
    while let Ok(view) = views.wait_for(|view| view.every_region().any(lacks_host)).await {
        let Some(region) = view.every_region().find(|region| lacks_host(region)) else { continue };
        let command = Command::AddHost(parts.registry_host.clone());
        if let Err(error) = content.propose(&view.in_region(region.region()), command).await {
            tracing::debug!(%error, "cannot record the registry host");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

// === impl Collector ===

impl Worker for Collector {
    type Key = RegionalKey<String>;

    fn new(job: &Job) -> Self {
        Self(Content::of(&job.handlers), job.proposer.clone())
    }

    fn settings(&self) -> Settings {
        let interval = self.0.0.parts.blobs.grace().clamp(RETRY_INTERVAL, COLLECT_INTERVAL);
        // Limit concurrency: image expiry is never urgent, and must leave compute threads free for the planners.
        Settings { concurrency: 2, ..Settings::new("image-expiry", interval) }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| state.ecr().repositories.keys().cloned().collect())
    }

    async fn round(&self, RegionalKey { region, key: name }: Self::Key, _: Timestamp) -> Outcome {
        let (parts, now) = (&self.0.0.parts, self.1.expiry_time());
        let (state, grace) = (parts.consensus.view().in_region(region.as_ref()), parts.blobs.grace());
        let (mut commands, builds, early, state) = compute::run(move || {
            let Some(repository) = state.ecr().repositories.get(&name) else {
                return (Vec::new(), None, Vec::new(), state);
            };
            let builds = |reach| berth_planners::retention::builds(repository, &state, reach);
            let early = Vec::from_iter(builds(Reach::Pressure).into_iter().chain(plan::reclaim(repository)));
            (plan::collect(repository, &state, now, grace), builds(Reach::Routine), early, state)
        })
        .await;
        if !early.is_empty() && parts.blobs.is_full().await {
            commands.extend(early);
        } else {
            commands.extend(builds);
        }
        let count = commands.len();
        for command in commands {
            if let Command::ExpireImages { repository, images } = &command {
                tracing::info!(repository, count = images.len(), "expiring images");
            }
            if let Err(error) = self.0.propose(&state, command).await {
                return Outcome::failed(error);
            }
        }
        Outcome::done(count, "")
    }
}
