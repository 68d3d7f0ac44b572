//! Where tasks with addresses of their own are, and who may talk to whom: followed once for all sessions of this
//! controller, each of which tells its agent what that needs of it.

use std::sync::Arc;

use berth_model::core::id::{InstanceId, Region};
use berth_model::task_network::view::{Fleet, News};
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::controller_message::Message;
use tokio::time::Instant;

use super::Sessions;
use crate::feed::{Changes, Ended, Event, Feed, Subscription};
use crate::limits::NETWORK_PAUSE;

/// What one session said of the network.
#[derive(Default)]
pub(super) struct Told {
    /// The last of it.
    last: Option<Arc<Fleet>>,
    /// The agent understands what changed since; every other hears everything again.
    takes_deltas: bool,
    /// The agent has no use for it.
    is_ignored: bool,
}

// === impl Told ===

impl Told {
    /// Nothing yet, to an agent that says this of itself.
    pub(super) fn greeted(hello: &pb::Hello) -> Self {
        Self { last: None, takes_deltas: hello.takes_network_deltas, is_ignored: hello.ignores_network }
    }

    /// What the session says now that the network is so, if anything.
    pub(super) fn news(
        &mut self,
        fleet: Arc<Fleet>,
        region: Option<&Region>,
        instance: InstanceId,
    ) -> Option<Message> {
        if self.is_ignored {
            return None;
        }
        let whole = || fleet.whole(region, instance).map(Message::Network);
        let message = match &self.last {
            None => whole(),
            Some(last) => match fleet.news(last, region, instance) {
                Some(News::Delta(delta)) if self.takes_deltas => Some(Message::NetworkDelta(delta)),
                Some(News::Delta(_) | News::Whole(_)) => whole(),
                None => None,
            },
        };
        self.last = Some(fleet);
        message
    }
}

// === impl Sessions ===

impl Sessions {
    /// Keeps what sessions send of the network up to date until the feed ends.
    pub async fn follow_network(self, feed: Feed) {
        let (view, mut changes) = feed.subscribe();
        let mut fleet = Fleet::of(&view, self.addressing);
        self.fleet.send_replace(Arc::new(fleet.clone()));
        while let Ok(event) = changes.next().await {
            if !follow(&mut fleet, &feed, event) {
                continue;
            }
            // Changes come in bursts: agents hear of each burst once.
            let is_over = gather(&mut fleet, &feed, &mut changes).await;
            self.fleet.send_replace(Arc::new(fleet.clone()));
            if is_over {
                return;
            }
        }
    }
}

/// Follows what else comes until a pause is over, or the feed: then it is true.
async fn gather(fleet: &mut Fleet, feed: &Feed, changes: &mut Subscription) -> bool {
    let pause = Instant::now() + NETWORK_PAUSE;
    while Instant::now() < pause {
        // Cancel-safe: what was not returned stays in the subscription.
        match tokio::time::timeout_at(pause, changes.next()).await {
            Ok(Ok(event)) => {
                follow(fleet, feed, event);
            }
            Ok(Err(Ended)) => return true,
            Err(_pause_is_over) => break,
        }
    }
    false
}

/// Whether it matters.
fn follow(fleet: &mut Fleet, feed: &Feed, event: Event) -> bool {
    match event {
        Event::Changed(Changes { revision, region, changes }) => {
            fleet.follow(&feed.view().in_region(region.as_ref()), revision, &changes)
        }
        Event::Missed { .. } => fleet.renew(&feed.view()),
    }
}
