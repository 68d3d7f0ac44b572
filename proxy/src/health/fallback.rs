//! Health checks while no controller is reachable.
//!
//! Verdicts stop arriving then. The proxy keeps the last ones, and itself checks the groups that get requests, until it has a session again.
//! Idle groups stay unchecked, so that an outage does not make every proxy check every target.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use crate::traffic::Traffic;

/// How often the proxy looks for groups with requests.
const PERIOD: Duration = Duration::from_secs(1);

/// Periods without a session before it starts. A change of controller takes fewer.
const GRACE: u32 = 5;

/// Runs until it is dropped.
pub(crate) async fn watch(traffic: &Traffic) {
    let (mut requests, mut alone) = (BTreeMap::new(), 0_u32);
    loop {
        sleep(PERIOD).await;
        if traffic.is_told() {
            if std::mem::take(&mut alone) > GRACE {
                traffic.routes().groups.values().for_each(|group| traffic.check_unassigned(group, false));
            }
            requests.clear();
            continue;
        }
        alone = alone.saturating_add(1);
        for (arn, group) in &traffic.routes().groups {
            let now = group.tally.requests();
            if *requests.entry(arn.clone()).or_insert(now) != now && alone > GRACE {
                traffic.check_unassigned(group, true);
            }
        }
    }
}
