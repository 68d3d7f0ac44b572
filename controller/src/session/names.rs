//! What tasks ask for by name: made once for all sessions of this controller, each of which tells its agent what is new.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_model::core::id::Region;
use berth_model::route53;
use berth_model::servicediscovery::view::dns::Names;
use berth_proto::agent::v1 as pb;
use tokio::time::sleep;

use super::Sessions;

/// Changes within this time are told together.
const PACE: Duration = Duration::from_millis(50);

/// What all sessions share.
pub(super) type All = Arc<Directory>;

/// The names of the deployment.
#[derive(Default)]
pub(super) struct Directory {
    /// Those of each region that has any; `None` is the deployment's own.
    regions: BTreeMap<Option<Region>, Arc<Names>>,
    /// The name of the deployment's own region.
    home: String,
    hosted: route53::Tables,
}

/// What one session said of names.
#[derive(Default)]
pub(super) struct Told {
    /// The last of it.
    last: Option<Arc<Names>>,
    hosted: route53::Tables,
    /// The agent answers for names.
    is_interested: bool,
}

// === impl Told ===

impl Told {
    /// Nothing yet, to an agent that says this of itself.
    pub(super) fn greeted(hello: &pb::Hello) -> Self {
        Self { is_interested: hello.takes_names, ..Self::default() }
    }

    /// What the session says now, if anything.
    pub(super) fn news(&mut self, all: &All, region: Option<&Region>) -> Option<pb::Names> {
        if !self.is_interested {
            return None;
        }
        let now = all.regions.get(&region.cloned()).cloned().unwrap_or_default();
        let mut news = match &self.last {
            Some(last) if Arc::ptr_eq(last, &now) => None,
            Some(last) => now.news(last),
            None => Some(now.whole()),
        };
        if !all.hosted.is_identical(&self.hosted) {
            let message = news.get_or_insert_with(|| now.unchanged());
            all.hosted.add_news(&self.hosted, region.map_or(all.home.as_str(), Region::as_str), message);
            self.hosted.clone_from(&all.hosted);
        }
        self.last = Some(now);
        news
    }
}

// === impl Sessions ===

impl Sessions {
    /// Keeps the names that sessions tell up to date until the feed ends. Load balancers have theirs in `domain`.
    pub async fn follow_names(self, domain: String) {
        let mut views = self.consensus.feed().views();
        loop {
            let view = views.borrow_and_update().clone();
            let named = view.every_region().filter(|state| {
                state.discovery().names().next().is_some() || state.elb().balancers().next().is_some()
            });
            let before = Arc::clone(&self.names.borrow());
            let all = named.map(|state| {
                let (region, now) =
                    (state.region().cloned(), Names::of(state).guarded(state).with_balancers(state, &domain));
                let same = before.regions.get(&region).filter(|before| ***before == now).cloned();
                (region, same.unwrap_or_else(|| Arc::new(now)))
            });
            let (home, hosted) = (view.scope().region.clone(), view.route53().clone());
            let all = Directory { regions: all.collect(), home, hosted };
            self.names.send_if_modified(|known| {
                let is_same = known.regions == all.regions && known.hosted.is_identical(&all.hosted);
                *known = Arc::new(all);
                !is_same
            });
            sleep(PACE).await;
            if views.changed().await.is_err() {
                return;
            }
        }
    }
}
