//! The task network: the locations of tasks that have their own IP addresses, and the rules for traffic between them.
//! It is computed once per controller, and each session sends its agent the part that the agent needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::controller_message::Message;
use berth_raft::feed::{Changes, Event, Feed, FeedClosed, Subscription};
use berth_state::task_network::view::{Fleet, NetworkUpdate};
use berth_types::core::id::{InstanceId, Region};
use berth_types::ec2::network::AddressingFlags;
use tokio::time::Instant;

use super::Sessions;
use crate::limits::NETWORK_DEBOUNCE;

/// The task network state that a session has sent to its agent, and the agent's capabilities.
#[derive(Default)]
pub(super) struct SentNetwork {
    /// The last version of the network that was sent.
    last: Option<Arc<Fleet>>,
    /// Whether the agent understands deltas. Otherwise every update contains the whole network.
    supports_deltas: bool,
    /// True if the agent does not use the task network, and so is sent no network updates.
    is_ignored: bool,
    /// Whether the agent is sent digests of its network configuration, which let it reuse its copy after a reconnect.
    supports_digests: bool,
    /// The digests of the agent's copy of the network, from its `Hello` message. `None` once the parts that differ have
    /// been sent.
    resumed: Option<BTreeMap<String, u64>>,
}

// === impl SentNetwork ===

impl SentNetwork {
    /// Creates the record of what an agent knows about the task network, from the capabilities and digests in its hello
    /// message.
    pub(super) fn from_hello(hello: &pb::Hello) -> Self {
        Self {
            last: None,
            supports_deltas: hello.takes_network_deltas,
            is_ignored: hello.ignores_network,
            supports_digests: hello.resume.is_some(),
            resumed: hello.resume.as_ref().map(|resume| resume.network.clone()),
        }
    }

    /// Returns the message that brings the agent up to date with `fleet`, or `None` if there is nothing to send.
    pub(super) fn next_update(
        &mut self,
        fleet: Arc<Fleet>,
        region: Option<&Region>,
        instance: InstanceId,
    ) -> Option<Message> {
        if self.is_ignored {
            return None;
        }

        let news = if let Some(known) = &self.resumed {
            let news = fleet.resume(known, region, instance)?;
            self.resumed = None;
            Some(news)
        } else {
            self.since_last(&fleet, region, instance)
        };

        self.last = Some(fleet);
        news.map(|news| match news {
            NetworkUpdate::Full(whole) => Message::Network(whole),
            NetworkUpdate::Delta(delta) => Message::NetworkDelta(delta),
        })
    }

    fn since_last(
        &self,
        fleet: &Fleet,
        region: Option<&Region>,
        instance: InstanceId,
    ) -> Option<NetworkUpdate> {
        let mut news = match &self.last {
            Some(last) => {
                // Even an agent that gets the whole network gets nothing if nothing has changed.
                let update = fleet.update_since(last, region, instance)?;
                if self.supports_deltas {
                    update
                } else {
                    NetworkUpdate::Full(fleet.snapshot(region, instance)?)
                }
            }
            None => NetworkUpdate::Full(fleet.snapshot(region, instance)?),
        };
        if self.supports_digests {
            fleet.add_digests(&mut news, region, instance);
        }
        Some(news)
    }
}

// === impl Sessions ===

impl Sessions {
    /// Updates the task network configuration that is sent to agents whenever the replicated state changes. Runs until
    /// the change feed ends.
    pub async fn follow_network(self, feed: Feed) {
        let (view, mut changes) = feed.subscribe();
        let mut fleet = Fleet::of(&view, view.addressing(&self.addressing));
        self.fleet.send_replace(Arc::new(fleet.clone()));

        let mut not_before = Instant::now();
        while let Ok(event) = changes.next().await {
            if !follow(&mut fleet, &feed, &self.addressing, event) {
                continue;
            }
            // Changes come in bursts, so batch each burst into one update.
            let is_over = batch_changes(&mut fleet, &feed, &self.addressing, &mut changes, not_before).await;
            not_before = Instant::now() + self.broadcast_interval();
            self.fleet.send_replace(Arc::new(fleet.clone()));
            if is_over {
                return;
            }
        }
    }
}

/// Applies further changes to `fleet` until the batching pause is over. Returns `true` if the feed has ended.
async fn batch_changes(
    fleet: &mut Fleet,
    feed: &Feed,
    flags: &AddressingFlags,
    changes: &mut Subscription,
    not_before: Instant,
) -> bool {
    let pause = not_before.max(Instant::now() + NETWORK_DEBOUNCE);
    while Instant::now() < pause {
        // Cancel-safe: an event that was not returned stays in the subscription.
        match tokio::time::timeout_at(pause, changes.next()).await {
            Ok(Ok(event)) => {
                follow(fleet, feed, flags, event);
            }
            Ok(Err(FeedClosed)) => return true,
            Err(_pause_is_over) => break,
        }
    }
    false
}

/// Applies a feed event to `fleet`, and returns whether it affected the task network.
fn follow(fleet: &mut Fleet, feed: &Feed, flags: &AddressingFlags, event: Event) -> bool {
    // A controller starts before it has the state that records the installation's settings.
    let view = feed.view();
    let addressing = view.addressing(flags);
    if addressing != fleet.addressing() || view.grace() != fleet.grace() {
        *fleet = Fleet::of(&view, addressing);
        return true;
    }
    match event {
        Event::Changed(Changes { revision, region, changes }) => {
            fleet.apply_changes(&view.in_region(region.as_ref()), revision, &changes)
        }
        Event::Missed { .. } => fleet.rebuild(&view),
    }
}
