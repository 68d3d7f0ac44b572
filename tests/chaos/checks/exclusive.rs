//! Watches for two simultaneous writers of the volume, and for an IP address that stays assigned to two hosts or tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{Cluster, Topology, VOLUME, host_name};
use crate::kernel::{self, Kernel};
use crate::violation::Check;

/// How long two hosts or tasks may have the same address. For a virtual IP, time counts only while both hosts receive
/// each other's frames.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

const INTERVAL: Duration = Duration::from_millis(200);
/// Duplicate IP addresses are checked only in every nth sample. Duplicate volume writers are checked in every sample.
const ADDRESSES_EVERY: usize = 5;

/// The background check for duplicate volume writers and addresses. It stops when it is dropped.
pub(crate) struct Watcher {
    pub(crate) samples: Arc<Samples>,
    _alive: Sender<()>,
}

/// How many samples found a volume writer, and how many found an IP address. Without these counts, the check for
/// duplicates would pass even if it never saw anything.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) writer: AtomicUsize,
    pub(crate) addresses: AtomicUsize,
}

/// An address, and two hosts or network namespaces that both have it.
type Overlap = (Ipv4Addr, String, String);

#[derive(Default)]
struct Overlaps(BTreeMap<Overlap, Instant>);

// === impl Watcher ===

impl Watcher {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let (kernel, alarm, virtual_ip) =
            (cluster.kernel.clone(), cluster.alarm.clone(), cluster.virtual_ip());
        let (topology, samples) = (Arc::clone(&cluster.topology), Arc::new(Samples::default()));
        let (alive, dropped) = channel();
        let seen = Arc::clone(&samples);
        std::thread::spawn(move || {
            let mut overlaps = Overlaps::default();
            for turn in (0..).take_while(|_| dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout))
            {
                match &writers(&kernel)[..] {
                    [] => {}
                    [_] => drop(seen.writer.fetch_add(1, Ordering::Relaxed)),
                    all => alarm.raise(Check::Volume.violated(format!("{VOLUME} has the writers {all:?}"))),
                }
                if turn % ADDRESSES_EVERY != 0 {
                    continue;
                }
                let topology = topology.lock().clone();
                let holds = |init| kernel::addresses(init).contains(&virtual_ip);
                let holders = topology.inits.map(|init| init.is_some_and(holds));
                let tasks = task_addresses(&kernel);
                seen.addresses
                    .fetch_add(usize::from(holders.contains(&true) && !tasks.is_empty()), Ordering::Relaxed);
                let current =
                    host_overlaps(virtual_ip, &holders, &topology).into_iter().chain(task_overlaps(&tasks));
                if let Some((address, one, other)) = overlaps.update(Instant::now(), current) {
                    let details = format!("{address} has been on {one} and {other} for {GRACE:?}");
                    alarm.raise(Check::Address.violated(details));
                }
            }
        });
        Self { samples, _alive: alive }
    }
}

// === impl Overlaps ===

impl Overlaps {
    /// Records which addresses are currently duplicated. Returns one that has been duplicated in every sample for the
    /// whole grace period, if any.
    fn update(&mut self, now: Instant, current: impl IntoIterator<Item = Overlap>) -> Option<Overlap> {
        let since = |overlap: Overlap| {
            let since = self.0.get(&overlap).copied().unwrap_or(now);
            (overlap, since)
        };
        self.0 = current.into_iter().map(since).collect();
        self.0.iter().find(|(_, since)| now - **since >= GRACE).map(|(overlap, _)| overlap.clone())
    }
}

fn writers(kernel: &Kernel) -> Vec<String> {
    let mut containers = kernel.containers();
    // The containers are inspected one after another, so check them twice. Only those that can write to the volume in
    // both passes had write access at the same time.
    containers.retain(|container| container.can_write(VOLUME));
    containers.retain(|container| container.can_write(VOLUME));
    // The volume tool runs beside the database for a backup, and fills a copy that is not in use yet for a move.
    containers.retain(|container| container.lacks_label("berth.toolbox"));
    containers
        .iter()
        .map(|container| format!("{:.12} on {}", container.id, host_name(container.host)))
        .collect()
}

fn host_overlaps(address: Ipv4Addr, holders: &[bool], topology: &Topology) -> Vec<Overlap> {
    let pairs = (0..holders.len()).flat_map(|one| (one + 1..holders.len()).map(move |other| (one, other)));
    let is_cut = |one, other| topology.cuts.contains(&(one, other)) || topology.cuts.contains(&(other, one));
    let pairs = pairs.filter(|&(one, other)| holders[one] && holders[other] && !is_cut(one, other));
    pairs.map(|(one, other)| (address, host_name(one), host_name(other))).collect()
}

/// Returns, for each task address, the network namespaces that have it.
fn task_addresses(kernel: &Kernel) -> BTreeMap<Ipv4Addr, BTreeSet<String>> {
    let mut places = BTreeMap::<_, BTreeSet<_>>::new();
    for container in kernel.containers() {
        let Some((namespace, addresses)) = container.network() else { continue };
        for address in addresses.into_iter().filter(|address| kernel::is_task_address(*address)) {
            let place = format!("the task in {} of {}", namespace.display(), host_name(container.host));
            places.entry(address).or_default().insert(place);
        }
    }
    places
}

fn task_overlaps(places: &BTreeMap<Ipv4Addr, BTreeSet<String>>) -> impl Iterator<Item = Overlap> {
    places.iter().filter_map(|(address, places)| {
        Some((*address, places.first()?.clone(), places.iter().nth(1)?.clone()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 200);

    #[test]
    fn an_overlap_is_a_violation_only_if_it_lasts_without_a_break() {
        let both = || host_overlaps(ADDRESS, &[true, false, true], &Topology::default());
        let (mut overlaps, start) = (Overlaps::default(), Instant::now());
        assert_eq!(overlaps.update(start, both()), None);
        assert_eq!(overlaps.update(start + GRACE / 2, []), None);
        assert_eq!(overlaps.update(start + GRACE, both()), None);
        assert_eq!(
            overlaps.update(start + 2 * GRACE, both()),
            Some((ADDRESS, "host-1".into(), "host-3".into()))
        );
    }

    #[test]
    fn a_partition_excuses_only_the_hosts_that_it_separates() {
        let topology = Topology { cuts: vec![(1, 0)], ..Topology::default() };
        assert!(host_overlaps(ADDRESS, &[true, true, false], &topology).is_empty());
        assert_eq!(host_overlaps(ADDRESS, &[true, false, true], &topology).len(), 1);
    }
}
