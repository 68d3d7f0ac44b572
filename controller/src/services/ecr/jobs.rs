//! The background jobs of the registry. They keep no progress.

use std::convert::Infallible;
use std::time::Duration;

use berth_model::ecr::{Command, plan};
use berth_model::state::State;
use berth_process::shutdown::Shutdown;
use tokio::time::sleep;

use super::content::{Content, Error};
use crate::api::handlers::Handlers;

/// The time between two garbage collections, unless the grace period is shorter.
const COLLECT_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Clone)]
pub(crate) struct Worker(Content);

// === impl Worker ===

impl Worker {
    pub(crate) fn new(handlers: &Handlers) -> Self {
        Self(Content::of(handlers))
    }

    /// Collects garbage for one leader's term.
    pub(crate) async fn collect(self, epoch: Shutdown) -> Result<(), Infallible> {
        let grace = self.0.0.parts.blobs.grace();
        let repeat = async {
            loop {
                sleep(grace.clamp(RETRY_INTERVAL, COLLECT_INTERVAL)).await;
                if let Err(error) = self.collect_once(grace).await {
                    tracing::debug!(%error, "garbage collection of images was interrupted");
                }
            }
        };
        epoch.token().run_until_cancelled(repeat).await;
        Ok(())
    }

    /// Records this controller's registry host in every region with repositories, so that hosts recognise its
    /// `repositoryUri`. Runs on every controller.
    pub(crate) async fn announce(self) {
        let parts = &self.0.0.parts;
        let lacks_host =
            |region: &State| !region.ecr().is_empty() && !region.ecr().hosts.contains(&parts.registry_host);
        let mut views = parts.consensus.views();
        loop {
            let deployment = views.borrow_and_update().clone();
            let Some(region) = deployment.every_region().find(|region| lacks_host(region)) else {
                drop(deployment);
                if views.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let command = Command::AddHost(parts.registry_host.clone());
            if let Err(error) = self.0.propose(&deployment.in_region(region.region()), command).await {
                tracing::debug!(%error, "cannot record the registry host");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn collect_once(&self, grace: Duration) -> Result<(), Error> {
        let (deployment, now) = (self.0.0.parts.consensus.view(), self.0.0.now());
        if deployment.every_region().all(|region| region.ecr().is_empty()) {
            return Ok(());
        }
        // A large registry takes too long for the threads that run consensus.
        let planning = tokio::task::spawn_blocking(move || {
            let mut planned = Vec::new();
            for region in deployment.every_region() {
                for repository in region.ecr().repositories.values() {
                    let commands = plan::collect(repository, region, now, grace).into_iter();
                    planned.extend(commands.map(|command| (deployment.in_region(region.region()), command)));
                }
            }
            planned
        });
        for (view, command) in planning.await.unwrap_or_default() {
            if let Command::ExpireImages { repository, images } = &command {
                tracing::info!(repository, count = images.len(), "expiring images");
            }
            self.0.propose(&view, command).await?;
        }
        Ok(())
    }
}
