//! Telling the leader which proxies are there, several times a second: so an address of a load balancer is elsewhere soon after its host is lost.

use std::time::Duration;

use berth_proto::peer::v1::ReportBeatsRequest;
use berth_proto::traffic::v1 as pb;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::{Heard, Proxies};

/// How often, and how often proxies say it here.
pub(super) const INTERVAL_MS: u32 = 250;
const INTERVAL: Duration = Duration::from_millis(250);

/// Reports for ever. Where no load balancer has an address to itself there is nothing to tell.
pub async fn report(proxies: Proxies, heard: Heard) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let is_needed = |view: &berth_model::state::State| view.elb().addresses().next().is_some();
        if !proxies.consensus.view().every_region().any(is_needed) {
            continue;
        }
        let leader = proxies.consensus.leadership().borrow().leader.clone();
        let Some(leader) = leader else { continue };
        let (beats, controller_id) = (proxies.beats(), proxies.consensus.id());
        if leader.id == controller_id {
            heard.beat(beats);
            continue;
        }
        let request = ReportBeatsRequest { controller_id: controller_id.get(), beats };
        let mut client = proxies.consensus.peer_at(&leader.address);
        if let Ok(Err(error)) = timeout(INTERVAL, client.report_beats(request)).await {
            tracing::debug!(%error, "cannot report proxy heartbeats to the leader");
        }
    }
}

// === impl Proxies ===

impl Proxies {
    /// Who is here, and since when nothing was heard. One that is being restarted counts as here until it should be back.
    fn beats(&self) -> Vec<pb::Beat> {
        let now = Instant::now();
        let live = self.live.lock();
        let present = live.values().filter(|known| known.is_open || known.back_by.is_some_and(|by| by > now));
        let beat = |known: &super::Known| {
            let is_back = known.back_by.is_some_and(|by| by > now);
            let silent = if is_back { Duration::ZERO } else { now - known.heard };
            let report = &known.report;
            pb::Beat {
                proxy_id: report.proxy_id.clone(),
                host_name: report.host_name.clone(),
                predecessor: report.predecessor.clone(),
                can_hold: report.can_hold,
                region: report.region.clone(),
                silent_ms: u32::try_from(silent.as_millis()).unwrap_or(u32::MAX),
            }
        };
        present.map(beat).collect()
    }
}
