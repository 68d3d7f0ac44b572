//! What the proxies of all controllers said last. Every controller holds it, and the leader's planners believe it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_model::elbv2::plan::address::Live;
use berth_model::elbv2::plan::target_health::Seen;
use berth_model::state::State;
use berth_proto::traffic::v1 as pb;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::ProxySource;

/// What was said by a proxy that has been silent for longer does not count. Three reports fit into it.
const WINDOW: Duration = Duration::from_secs(4);

/// A proxy that was silent for longer has no address any more. Four beats fit into it.
const LOST: Duration = Duration::from_secs(1);

/// See the module. Cheap to clone; clones are the same.
#[derive(Clone, Debug)]
pub struct Heard(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    since: Instant,
    reports: BTreeMap<String, (Instant, pb::Report)>,
    /// By proxy: when it was there, and who it is.
    beats: BTreeMap<String, (Instant, pb::Beat)>,
}

// === impl Heard ===

impl Default for Heard {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Inner::new())))
    }
}

impl Heard {
    /// Forgets everything: a new leader has heard of nobody yet.
    pub fn reset(&self) {
        *self.0.lock() = Inner::new();
    }

    /// What proxies say at this moment.
    pub fn hear(&self, reports: Vec<pb::Report>) {
        let now = Instant::now();
        let mut heard = self.0.lock();
        heard.reports.retain(|_, (at, _)| now - *at <= WINDOW);
        heard.reports.extend(reports.into_iter().map(|report| (report.proxy_id.clone(), (now, report))));
    }

    /// That proxies are there, as the controllers say that have their sessions. Who has just moved on is still told of by the one before.
    pub fn beat(&self, beats: Vec<pb::Beat>) {
        let now = Instant::now();
        let mut heard = self.0.lock();
        heard.beats.retain(|_, (at, _)| now - *at <= WINDOW);
        for beat in beats {
            let at = now.checked_sub(Duration::from_millis(beat.silent_ms.into())).unwrap_or(now);
            let known = heard.beats.entry(beat.proxy_id.clone()).or_insert_with(|| (at, beat.clone()));
            if known.0 <= at {
                *known = (at, beat);
            }
        }
    }

    /// What proxies said lately.
    pub fn reports(&self) -> Vec<pb::Report> {
        let heard = self.0.lock();
        let fresh = heard.reports.values().filter(|(at, _)| at.elapsed() <= WINDOW);
        fresh.map(|(_, report)| report.clone()).collect()
    }

    /// What the proxies of a region say; nothing as long as some may not have been heard yet.
    pub fn seen(&self, view: &State) -> Option<Vec<Seen>> {
        let heard = self.0.lock();
        if heard.since.elapsed() <= WINDOW {
            return None;
        }
        let of_region = |report: &&pb::Report| report.region == view.scope().region;
        let fresh = heard.reports.values().filter(|(at, _)| at.elapsed() <= WINDOW).map(|(_, report)| report);
        Some(fresh.filter(of_region).map(Seen::from).collect())
    }

    /// The proxies of a region that can have addresses now; nothing as long as some may not have been heard yet.
    pub fn live(&self, view: &State) -> Option<Vec<Live>> {
        let heard = self.0.lock();
        if heard.since.elapsed() <= LOST {
            return None;
        }
        let fresh = heard.beats.values().filter(|(at, _)| at.elapsed() <= LOST).map(|(_, beat)| beat);
        let here = fresh.filter(|beat| beat.region == view.scope().region);
        let live = |beat: &pb::Beat| Live {
            proxy: beat.proxy_id.clone(),
            host: beat.host_name.clone(),
            predecessor: beat.predecessor.clone(),
            can_hold: beat.can_hold,
        };
        Some(here.map(live).collect())
    }
}

impl ProxySource for Heard {
    fn reports(&self) -> Vec<pb::Report> {
        Self::reports(self)
    }
}

// === impl Inner ===

impl Inner {
    fn new() -> Self {
        Self { since: Instant::now(), reports: BTreeMap::new(), beats: BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn beat(id: &str, silent_ms: u32) -> pb::Beat {
        let region = State::default().scope().region.clone();
        pb::Beat { proxy_id: id.to_owned(), silent_ms, region, ..pb::Beat::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_is_lost_once_nobody_has_heard_it_for_a_second() {
        let (heard, view) = (Heard::default(), State::default());
        heard.beat(vec![beat("a", 0), beat("b", 900)]);
        assert!(heard.live(&view).is_none(), "others may not have been heard yet");
        advance(Duration::from_millis(1_100)).await;
        heard.beat(vec![beat("a", 100), beat("b", 2_000)]);
        // It has come to another controller, and the one before has not noticed yet.
        heard.beat(vec![beat("a", 1_200)]);
        let live = heard.live(&view).expect("time enough");
        assert_eq!(live.iter().map(|live| live.proxy.as_str()).collect::<Vec<_>>(), ["a"]);
    }
}
