//! Finds the hosts whose loss would leave a service without room, for the condition `no-spare-room`.
//!
//! One check has a fixed budget, which covers a small fleet. In a large one, it covers the hosts that are already reported,
//! and a sample of the others that changes with time.

use std::collections::BTreeMap;

use berth_proto::scheduler::v1::ShortfallCause as Cause;
use berth_state::state::Installation;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_validation::condition::resilience::is_reported;

use super::{Forecast, Usage, consequence};
use crate::placement::pseudo_random;
use crate::room::Trial;

/// The work after which a check takes no further host. It is a few percent of the time between two checks.
const BUDGET: usize = 60_000;

/// The most hosts that are reported for one cluster. More would only repeat the warning.
const HOSTS_PER_CLUSTER: usize = 3;

/// Returns each such host with what its loss would do. Services with a negative priority are meant to give way.
pub fn indispensable_hosts(
    whole: &Installation,
    usage: &Usage,
    now: Timestamp,
) -> BTreeMap<InstanceId, String> {
    let mut hosts = Vec::new();
    for view in whole.every_region() {
        for cluster in view.clusters() {
            let usable: Vec<_> = view.instances_in(&cluster.name).filter(|host| host.takes_tasks()).collect();
            if usable.len() > 1 {
                let busy = usable.into_iter().filter(|host| host.running_count > 0);
                hosts.extend(busy.map(|host| (!is_reported(whole, view, host.id), view, host)));
            }
        }
    }

    let seed = now.unix_ms().unsigned_abs();
    hosts.sort_by_cached_key(|(is_new, _, host)| (*is_new, pseudo_random(seed, host.id.number(), 0)));

    let mut found = BTreeMap::new();
    let mut counts = BTreeMap::new();
    let mut work = 0;
    for (is_new, view, host) in hosts {
        let count = counts.entry((view.region(), &host.cluster)).or_insert(0);
        if *count == HOSTS_PER_CLUSTER || (work > BUDGET && (is_new || *count > 0)) {
            continue;
        }

        let mut trial = Trial::new(view, now, view.revision().into()).lose(&[host.id].into(), usize::MAX);
        // A service that waits for room even now has a condition of its own.
        trial.unmet.retain(|need| need.priority() >= 0 && need.service.refused.is_none());
        let forecast = Forecast { view, cluster: &host.cluster, trial: &trial, standstill: None };
        let mut shortfalls = forecast.shortfalls();
        shortfalls.retain(|shortfall| matches!(shortfall.cause(), Cause::Room | Cause::Priority));
        work += trial.work + trial.steps.len();
        if let Some(text) = consequence(&shortfalls, &forecast.overloads(usage), "stay down for lack of room")
        {
            found.insert(host.id, text);
            *count += 1;
        }
    }
    found
}
