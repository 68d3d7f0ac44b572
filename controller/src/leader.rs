//! What happens only on the leader, for as long as it leads.
//!
//! An epoch begins once this controller has applied everything that earlier leaders committed, so that no planner looks
//! at less than its predecessor did. It ends with the leadership; everything in it is dropped, because nothing in it
//! is worth keeping.

use std::sync::Arc;
use std::time::Duration;

use berth_process::net::Web;
use berth_process::shutdown::{OnError, Shutdown};
use tokio::sync::watch;

use crate::api::handlers::Handlers;
use crate::client::{Client, Job};
use crate::feed::{Ended, Event, Feed};
use crate::raft::Consensus;
use crate::reconcile::{Context, Reconcilers};
use crate::services;
use crate::services::acm::acme::Issuer;
use crate::services::cloudwatch::alarm_action;
use crate::services::ecs::webhook;
use crate::services::{autoscaling, ecr, host, volume};

/// How long an epoch's tasks may take to end. They hold nothing, so they only have to notice.
const END_OF_EPOCH: Duration = Duration::from_secs(5);

/// How soon to try again when the read round that begins an epoch fails.
const RETRY: Duration = Duration::from_millis(50);

/// The reconcilers that run here now, if this controller leads.
pub type Current = Arc<watch::Sender<Option<Reconcilers>>>;

/// The background jobs of services.
pub(crate) type Workers =
    (volume::Worker, host::Worker, ecr::Worker, autoscaling::Worker, (Handlers, Client));

/// Leads whenever it is this controller's turn, until the consensus ends.
pub(crate) async fn run(
    consensus: Consensus,
    context: Context,
    begin: impl Fn() + Send + Sync,
    (web, issuer, (volumes, keys, images, machines, (handlers, client))): (Web, Option<Issuer>, Workers),
    current: Current,
    shutdown: Shutdown,
) {
    let mut leadership = consensus.leadership();
    loop {
        let term = match leadership.wait_for(|now| now.is_leader).await {
            Ok(turn) => turn.term,
            Err(_ended) => return,
        };
        if consensus.linearize().await.is_err() {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        begin();
        tracing::info!(term, controller = %consensus.id(), "leader epoch started");
        let epoch = shutdown.child();
        let reconcilers = Reconcilers::start(services::reconcilers(), &context, &epoch);
        current.send_replace(Some(reconcilers.clone()));
        let feed = consensus.feed().clone();
        let webhooks = webhook::run(feed.clone(), context.proposer.clone(), web.clone(), epoch.clone());
        epoch.spawn("webhooks", OnError::Shutdown, webhooks);
        let (proposer, clock) = (context.proposer.clone(), consensus.clock().clone());
        let telling = alarm_action::run(feed.clone(), proposer, web.clone(), clock, epoch.clone());
        epoch.spawn("alarm actions", OnError::Shutdown, telling);
        if let Some(issuer) = issuer.clone() {
            let issuing = issuer.run(feed.clone(), context.proposer.clone(), epoch.clone());
            epoch.spawn("certificates", OnError::Shutdown, issuing);
        }
        epoch.spawn("volumes", OnError::Shutdown, volumes.clone().run(epoch.clone()));
        epoch.spawn("key rotation", OnError::Shutdown, keys.clone().run(epoch.clone()));
        epoch.spawn("image garbage collection", OnError::Shutdown, images.clone().collect(epoch.clone()));
        epoch.spawn("machine drivers", OnError::Shutdown, machines.clone().run(epoch.clone()));
        start_jobs(&Job {
            handlers: handlers.clone(),
            client: client.clone(),
            feed: feed.clone(),
            proposer: context.proposer.clone(),
            clock: consensus.clock().clone(),
            web: web.clone(),
            epoch: epoch.clone(),
        });
        epoch.spawn("wake-ups", OnError::Shutdown, wake(feed, reconcilers, epoch.clone()));
        let over = leadership.wait_for(|now| !now.is_leader || now.term != term).await.is_err();
        current.send_replace(None);
        tracing::info!(term, controller = %consensus.id(), "leader epoch ended");
        if let Err(error) = epoch.drain(END_OF_EPOCH).await {
            tracing::error!(%error, "reconcilers of an earlier term have not stopped");
        }
        if over {
            return;
        }
    }
}

fn start_jobs(job: &Job) {
    for (name, run) in services::JOBS {
        let (token, work) = (job.epoch.token().clone(), run(job.clone()));
        job.epoch.spawn(name, OnError::Shutdown, async move {
            token.run_until_cancelled(work).await;
            Ok::<_, std::convert::Infallible>(())
        });
    }
}

async fn wake(feed: Feed, reconcilers: Reconcilers, epoch: Shutdown) -> Result<(), std::convert::Infallible> {
    let (_view, mut changes) = feed.subscribe();
    // What happened between the start of the rows and this subscription.
    reconcilers.wake_all();
    loop {
        tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled.
            () = epoch.token().cancelled() => return Ok(()),
            // Cancel-safe: an event that was not returned stays in the ring.
            event = changes.next() => match event {
                Ok(Event::Changed(changes)) => reconcilers.wake(&feed.view(), &changes),
                Ok(Event::Missed { .. }) => reconcilers.wake_all(),
                Err(Ended) => return Ok(()),
            }
        }
    }
}
