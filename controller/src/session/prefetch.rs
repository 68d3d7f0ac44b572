//! Sends agents hints about the images that a deployment is about to need.
//!
//! Hints are delayed, because most tasks are placed within a moment, and their hosts pull the images anyway. Hints help
//! the remaining tasks, which wait for other tasks to become healthy, for a hook or for capacity. Every controller
//! notifies its own agents, once per deployment. Hints are only an optimisation: if one is lost, the image is pulled
//! when the task arrives.

use std::collections::{BTreeMap, VecDeque};

use berth_proto::agent::v1 as pb;
use berth_scheduler::prefetch::{prefetch, volume_move};
use berth_state::ecr::view::resolve;
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, Region, ServiceKey};
use berth_types::ecs::service::Rollout;
use tokio::time::Instant;

use super::registry::Registry;
use crate::limits::{PREFETCH_DELAY, TRACKED_PREFETCHES};

/// Identifies a service by its region and its key.
pub(super) type Key = (Option<Region>, ServiceKey);

/// The queue of deployments for which agents get prefetch hints.
#[derive(Debug, Default)]
pub(super) struct Hints {
    /// For each service, the newest deployment and volume move for which an image prefetch hint was scheduled.
    seen: BTreeMap<Key, (Option<DeploymentId>, Option<u64>)>,
    /// The services whose image prefetch hints are waiting to be sent, each with its due time, earliest first.
    due: VecDeque<(Instant, Key)>,
}

// === impl Hints ===

impl Hints {
    /// Schedules an image prefetch hint for agents if the changed service has started a deployment or a move.
    pub(super) fn schedule(&mut self, view: &State, service: &ServiceKey) {
        let Some(known) = view.service(service) else { return };
        let rolling_out = known.primary().filter(|deployment| deployment.rollout == Rollout::InProgress);
        let deployment = rolling_out.map(|deployment| deployment.id);
        let occasion = (deployment, volume_move(view, known).map(|operation| operation.id));
        let key = (view.region().cloned(), service.clone());
        if occasion == (None, None) || self.seen.get(&key) == Some(&occasion) {
            return;
        }

        if self.seen.len() >= TRACKED_PREFETCHES {
            self.seen.clear();
        }
        self.seen.insert(key.clone(), occasion);
        self.due.push_back((Instant::now() + PREFETCH_DELAY, key));
    }

    /// Waits until the next image prefetch hint is due, and returns the service that it is for. Cancel-safe: the hint
    /// stays queued until it is returned.
    pub(super) async fn next(&mut self) -> Key {
        if let Some((at, _)) = self.due.front() {
            tokio::time::sleep_until(*at).await;
        }
        match self.due.pop_front() {
            Some((_, key)) => key,
            None => std::future::pending().await,
        }
    }
}

/// Sends a prefetch hint to the connected agents that may get a task of the service but do not have one yet.
pub(super) fn send_hints(view: &State, service: &ServiceKey, registry: &Registry) {
    let Some(found) = view.service(service).and_then(|service| prefetch(view, service)) else { return };
    let (builtin_images, images) = found.images.into_iter().partition(|image| resolve(image, view).is_some());
    let wanted = pb::Prefetch {
        images,
        builtin_images,
        private_images: found.private_images,
        service: service.name.to_string(),
    };

    for id in found.instances {
        let Some(entry) = registry.get(id) else { continue };
        let mut wanted = wanted.clone();
        // A Fargate host in another cluster gets neither the images of the built-in registry nor a login until the task
        // is placed on it.
        if view.instance(id).is_none_or(|instance| instance.cluster != service.cluster) {
            wanted.builtin_images.clear();
            wanted.private_images.clear();
        }
        let message = pb::controller_message::Message::Prefetch(wanted);
        // Drop the hint if the queue is full: a slow agent has more urgent messages to read.
        let _ = entry.outbound.try_send(pb::ControllerMessage { message: Some(message) });
    }
}
