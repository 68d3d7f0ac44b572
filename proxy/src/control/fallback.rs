//! Fallback health checks while no controller is reachable.
//!
//! Without a controller, the health results of other proxies do not arrive, and the tasks of a lost host stay in the
//! routes. The proxy retains the last results. Until it has a session again, it runs its own checks for the target groups
//! that receive requests, and prefers the targets that it can reach. Idle groups stay unchecked, so that an outage
//! does not make every proxy check every target.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::{sleep, timeout};

use crate::balancing::target::Target;
use crate::limits::QUICK_CONNECT_TIMEOUT;
use crate::traffic::Traffic;
use crate::transport::target::connect_tcp;

/// The interval at which the proxy scans for groups that have received requests.
const PERIOD: Duration = Duration::from_secs(1);

/// The number of scan intervals without a controller session before fallback checks start. Switching to another
/// controller takes less time than this.
const GRACE: u32 = 5;

const CONCURRENT_CONNECTIONS: usize = 256;

/// Starts fallback health checks whenever the proxy has no session. Runs until the future is dropped.
pub(crate) async fn watch(traffic: &Traffic) {
    let mut requests = BTreeMap::new();
    let mut scans_alone = 0_u32;
    loop {
        sleep(PERIOD).await;
        if traffic.has_session() {
            if std::mem::take(&mut scans_alone) > GRACE {
                for group in traffic.routes().groups.values() {
                    traffic.check_unassigned(group, false);
                    for target in group.targets().iter() {
                        target.set_reachable(true);
                    }
                }
            }
            requests.clear();
            continue;
        }

        scans_alone = scans_alone.saturating_add(1);
        let mut targets = Vec::new();
        for (arn, group) in &traffic.routes().groups {
            let now = group.counters.requests();
            // The count at the first scan without a session.
            let before = *requests.entry(arn.clone()).or_insert(now);
            if before != now && scans_alone > GRACE {
                traffic.check_unassigned(group, true);
                // A simulated proxy opens no connection.
                if !traffic.is_simulated() {
                    targets.extend(group.targets().iter().cloned());
                }
            }
        }
        futures::stream::iter(targets).for_each_concurrent(CONCURRENT_CONNECTIONS, try_to_connect).await;
    }
}

/// A group's own checks can take minutes to fail a target. A connection shows within a second that its host is gone.
async fn try_to_connect(target: Arc<Target>) {
    let connected = timeout(QUICK_CONNECT_TIMEOUT, connect_tcp(target.address)).await;
    target.set_reachable(match connected {
        Ok(Ok(_)) => true,
        // The task is there, and may be starting or serve only UDP.
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    });
}
