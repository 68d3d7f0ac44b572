//! Wakes the sleeping services for which proxies hold requests.
//!
//! The controller that has the proxy's session proposes the wake at once, so no interval delays it and a new leader
//! needs to know nothing. There is no retry here: a proxy repeats its demand every second.

use std::collections::BTreeSet;

use berth_planners::application_autoscaling::sleep;
use berth_raft::proposer::ProposeError;
use berth_types::core::id::{Ids, Region, ServiceKey};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Proxies;

/// The services to wake. Each is listed once, however many proxies ask.
#[derive(Debug, Default)]
pub(super) struct Queue {
    services: Mutex<BTreeSet<(Option<Region>, ServiceKey)>>,
    added: Notify,
}

// === impl Proxies ===

impl Proxies {
    /// Queues the sleeping services behind some target groups of a proxy's region.
    pub(super) fn request_wake(&self, proxy: &str, groups: &[String]) {
        if groups.is_empty() {
            return;
        }
        let Some(region) = self.registry.lock().region(proxy) else { return };
        let view = self.consensus.view();
        let Some(here) = view.every_region().find(|state| state.scope().region == region) else { return };
        for key in sleep::asleep_behind(here, groups) {
            self.wakes.services.lock().insert((here.region().cloned(), key));
            self.wakes.added.notify_one();
        }
    }

    /// Wakes the queued services until the future is dropped.
    pub async fn wake_services(self) {
        loop {
            self.wakes.added.notified().await;
            let services = std::mem::take(&mut *self.wakes.services.lock());
            join_all(services.into_iter().map(|(region, key)| self.wake(region, key))).await;
        }
    }

    async fn wake(&self, region: Option<Region>, key: ServiceKey) {
        let here = self.consensus.view().in_region(region.as_ref());
        let now = self.consensus.now();
        let mut ids = Ids::from_seed(self.entropy.u128());
        let Some(command) = sleep::wake(&here, &key, "a request arrived", now, &mut ids) else { return };
        match self.consensus.proposer().propose(here.addressed(command)).await {
            // A rejection means that another controller or an operator was first.
            Ok(_) | Err(ProposeError::Rejected(_)) => {}
            Err(error) => tracing::info!(service = %key, %error, "cannot wake a service yet"),
        }
    }
}
