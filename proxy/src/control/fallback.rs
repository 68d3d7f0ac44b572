//! Fallback health checks while no controller is reachable.
//!
//! Without a controller, the health results of other proxies do not arrive. The proxy retains the last results. Until
//! it has a session again, it runs its own checks for the target groups that receive requests. Idle groups stay
//! unchecked, so that an outage does not make every proxy check every target.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use crate::traffic::Traffic;

/// The interval at which the proxy scans for groups that have received requests.
const PERIOD: Duration = Duration::from_secs(1);

/// The number of scan intervals without a controller session before fallback checks start. Switching to another
/// controller takes less time than this.
const GRACE: u32 = 5;

/// Starts fallback health checks whenever the proxy has no session. Runs until the future is dropped.
pub(crate) async fn watch(traffic: &Traffic) {
    let (mut requests, mut alone) = (BTreeMap::new(), 0_u32);
    loop {
        sleep(PERIOD).await;
        if traffic.has_session() {
            if std::mem::take(&mut alone) > GRACE {
                traffic.routes().groups.values().for_each(|group| traffic.check_unassigned(group, false));
            }
            requests.clear();
            continue;
        }
        alone = alone.saturating_add(1);
        for (arn, group) in &traffic.routes().groups {
            let now = group.counters.requests();
            if *requests.entry(arn.clone()).or_insert(now) != now && alone > GRACE {
                traffic.check_unassigned(group, true);
            }
        }
    }
}
