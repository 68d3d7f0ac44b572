//! DNS names for agents. They are computed once per controller, and each session sends its agent the parts that the
//! agent lacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_state::servicediscovery::view::table::{Table, Update};
use berth_state::servicediscovery::view::tracker::NameTracker;
use berth_state::state::{Installation, State};
use berth_types::core::id::Region;
use tokio::time::sleep;

use super::Sessions;
use crate::limits::NETWORK_DEBOUNCE;

/// The DNS names of each region, where `None` is the home region. A region is missing until its names are computed.
pub(super) type NamesByRegion = Arc<BTreeMap<Option<Region>, Table>>;

/// Which DNS names a session's agent already has.
#[derive(Default)]
pub(super) enum SentNames {
    /// The agent has no resolver, and needs no names.
    #[default]
    Uninterested,
    /// The agent already has the parts of the DNS name table with these digests, from earlier sessions.
    Resuming(BTreeMap<u32, u64>),
    /// The agent has this version of the DNS name table.
    Following(Table),
    /// The agent's version is too old to reuse the DNS names that it has from earlier sessions. Holds the names that
    /// were last sent to it, if any.
    Legacy(Option<Table>),
}

/// An update of DNS names to send to an agent.
pub(super) enum PendingUpdate {
    Chunks(Update),
    Legacy(Box<pb::Names>),
}

type Followers = BTreeMap<Option<Region>, NameTracker>;

// === impl SentNames ===

impl SentNames {
    /// Returns what the agent already knows of the DNS names, according to the capabilities and digests in its `Hello`
    /// message.
    pub(super) fn from_hello(hello: &pb::Hello) -> Self {
        match &hello.resume {
            _ if !hello.takes_names => Self::Uninterested,
            Some(resume) => Self::Resuming(resume.names.clone()),
            None => Self::Legacy(None),
        }
    }

    /// Returns the update that the agent needs, or `None` if there is nothing to send.
    pub(super) fn next_update(
        &mut self,
        names_by_region: &NamesByRegion,
        region: Option<&Region>,
    ) -> Option<PendingUpdate> {
        let now = names_by_region.get(&region.cloned())?;
        match self {
            Self::Uninterested => None,
            Self::Resuming(known) => {
                let update = now.resume(known);
                *self = Self::Following(now.clone());
                Some(PendingUpdate::Chunks(update))
            }
            Self::Following(sent) => {
                let update = now.update_since(sent);
                *sent = now.clone();
                update.map(PendingUpdate::Chunks)
            }
            Self::Legacy(sent) => {
                let names = now.expanded_update_since(sent.as_ref());
                *sent = Some(now.clone());
                names.map(|names| PendingUpdate::Legacy(Box::new(names)))
            }
        }
    }
}

// === impl Sessions ===

impl Sessions {
    /// Keeps the DNS names that sessions send up to date, until the feed ends. Load balancers get their names under
    /// `domain`.
    pub async fn follow_names(self, domain: String) {
        let mut views = self.consensus.feed().views();
        let mut followers = Followers::new();
        loop {
            let view = views.latest();
            let mut has_published = false;
            if !is_current(&followers, &view) {
                // Use a compute thread: the first iteration computes every DNS name, which would block Raft's threads
                // for too long.
                let domain = domain.clone();
                followers = berth_process::compute::run_now(move || follow(followers, &view, &domain)).await;
                has_published = self.publish_names(&followers);
            }

            sleep(if has_published { self.broadcast_interval() } else { NETWORK_DEBOUNCE }).await;
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes the computed DNS names to the agents' sessions, and returns whether any name has changed.
    fn publish_names(&self, followers: &Followers) -> bool {
        let all = followers.iter().map(|(region, follower)| (region.clone(), follower.table().clone()));
        let all: NamesByRegion = Arc::new(all.collect());
        self.names.send_if_modified(|known| {
            let is_same = all
                .iter()
                .all(|(region, now)| known.get(region).is_some_and(|table| table.is_identical(now)));
            *known = all;
            !is_same
        })
    }
}

fn is_current(followers: &Followers, view: &Installation) -> bool {
    let is_followed = |region: &State| {
        followers
            .get(&region.region().cloned())
            .is_some_and(|follower| follower.is_current(region, view.route53()))
    };
    view.every_region().count() == followers.len() && view.every_region().all(is_followed)
}

fn follow(mut followers: Followers, view: &Installation, domain: &str) -> Followers {
    let next = |region: &State| {
        let key = region.region().cloned();
        let mut follower = followers.remove(&key).unwrap_or_else(|| NameTracker::new(domain));
        follower.update(region, view.route53());
        (key, follower)
    };
    view.every_region().map(next).collect()
}
