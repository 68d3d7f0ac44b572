//! Tells agents which images a deployment is about to need.
//!
//! Not at once: most tasks are placed within a moment, and whoever has one pulls without being told. What remains are the
//! tasks that come as others are healthy, and wait for a hook or for room. Every controller tells the agents it has, once
//! for each deployment. Nothing depends on it: what is lost with a session is pulled when the task comes.

use std::collections::{BTreeMap, VecDeque};

use berth_model::core::id::{DeploymentId, Region, ServiceKey};
use berth_model::ecr::view::resolve;
use berth_model::ecs::plan::prefetch::prefetch;
use berth_model::ecs::service::Rollout;
use berth_model::state::State;
use berth_proto::agent::v1 as pb;
use tokio::time::Instant;

use super::registry::Registry;
use crate::limits::{PREFETCH_PAUSE, PREFETCHES_REMEMBERED};

/// A service, in its region.
pub(super) type Key = (Option<Region>, ServiceKey);

/// The deployments that agents are told of.
#[derive(Debug, Default)]
pub(super) struct Hints {
    /// The newest of each service.
    seen: BTreeMap<Key, DeploymentId>,
    /// Those to be told of, and when: the earliest first.
    due: VecDeque<(Instant, Key)>,
}

// === impl Hints ===

impl Hints {
    /// A service changed: if that began a deployment, its time comes.
    pub(super) fn notice(&mut self, view: &State, service: &ServiceKey) {
        let primary = view.service(service).and_then(|service| service.primary());
        let Some(primary) = primary.filter(|primary| primary.rollout == Rollout::InProgress) else { return };
        let key = (view.region().cloned(), service.clone());
        if self.seen.get(&key) == Some(&primary.id) {
            return;
        }
        if self.seen.len() >= PREFETCHES_REMEMBERED {
            self.seen.clear();
        }
        self.seen.insert(key.clone(), primary.id);
        self.due.push_back((Instant::now() + PREFETCH_PAUSE, key));
    }

    /// The next service whose time has come. Cancel-safe: until then it stays where it is.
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

/// Tells those agents of this controller that may get tasks of the service without having one.
pub(super) fn tell(view: &State, service: &ServiceKey, registry: &Registry) {
    let Some(found) = view.service(service).and_then(|service| prefetch(view, service)) else { return };
    let (builtin_images, images) = found.images.into_iter().partition(|image| resolve(image, view).is_some());
    let wanted = pb::Prefetch { images, builtin_images, service: service.name.to_string() };
    for id in found.instances {
        let Some(entry) = registry.get(id) else { continue };
        let mut wanted = wanted.clone();
        // A Fargate host of another cluster may read a repository only once it has the task.
        if view.instance(id).is_none_or(|instance| instance.cluster != service.cluster) {
            wanted.builtin_images.clear();
        }
        let message = pb::controller_message::Message::Prefetch(wanted);
        // An agent that does not read has more urgent things to hear.
        let _ = entry.outbound.try_send(pb::ControllerMessage { message: Some(message) });
    }
}
