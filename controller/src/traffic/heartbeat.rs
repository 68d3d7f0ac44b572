//! Sends proxy heartbeats to the leader several times a second, so that a load balancer's virtual IP moves soon after
//! its host is lost.

use std::time::Duration;

use berth_proto::peer::v1::ReportBeatsRequest;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Proxies, ProxyReports};

/// The interval of proxy heartbeats, both from proxies to this controller and from this controller to the leader.
pub(super) const INTERVAL_MS: u32 = 250;
const INTERVAL: Duration = Duration::from_millis(250);

/// Reports proxy heartbeats to the leader until the future is dropped. Sends nothing while no load balancer has a
/// virtual IP.
pub async fn report(proxies: Proxies, proxy_reports: ProxyReports) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let is_needed = |view: &berth_state::state::State| view.elb().addresses().next().is_some();
        if !proxies.consensus.view().every_region().any(is_needed) {
            continue;
        }

        let leader = proxies.consensus.leadership().borrow().leader.clone();
        let Some(leader) = leader else { continue };
        let beats = proxies.registry.lock().heartbeats();
        let controller_id = proxies.consensus.id();
        if leader.id == controller_id {
            proxy_reports.record_heartbeats(beats);
            continue;
        }

        let request = ReportBeatsRequest { controller_id: controller_id.get(), beats };
        let mut client = proxies.consensus.peer_at(&leader.address);
        if let Ok(Err(error)) = timeout(INTERVAL, client.report_beats(request)).await {
            tracing::debug!(%error, "cannot report proxy heartbeats to the leader");
        }
    }
}
