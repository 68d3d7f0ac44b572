//! Target groups: who of their targets gets a request.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::traffic::v1 as wire;
use wire::Algorithm;

use crate::balancing::counters::Tally;
use crate::balancing::target::Target;

/// The targets between which requests are divided.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) targets: Vec<Arc<Target>>,
    /// What brings a client back to this group.
    pub(crate) cookie: String,
    pub(crate) stickiness: Option<wire::Stickiness>,
    pub(crate) protocol: wire::Protocol,
    /// Whether connections begin with the address of their client.
    pub(crate) tells_client: bool,
    algorithm: Algorithm,
    slow_start: Duration,
    /// With fewer healthy targets than this, and than so many of a hundred, all get requests.
    least: (usize, usize),
    turn: AtomicUsize,
    /// What became of its requests.
    pub(crate) tally: Arc<Tally>,
    /// Targets that are near, where it is known.
    near: BTreeSet<SocketAddr>,
}

/// A near target has so many more requests under way than others before those are asked.
const FULL: usize = 16;

// === impl Group ===

impl Group {
    /// The group as it is told; whose turn it is, is as `before`.
    pub(crate) fn new(
        (told, zone): (&wire::TargetGroup, &str),
        targets: Vec<Arc<Target>>,
        cookie: String,
        before: Option<&Self>,
    ) -> Self {
        let count = |given: u32| usize::try_from(given).unwrap_or(usize::MAX);
        let near = told.zones.iter().filter(|(_, of)| !zone.is_empty() && *of == zone);
        Self {
            targets,
            cookie,
            stickiness: told.stickiness.clone(),
            protocol: told.protocol(),
            tells_client: told.tells_client,
            algorithm: told.algorithm(),
            slow_start: Duration::from_secs(told.slow_start_s.into()),
            least: (count(told.least_healthy).max(1), count(told.least_healthy_percent)),
            turn: AtomicUsize::new(before.map_or(0, |before| before.turn.load(Ordering::Relaxed))),
            tally: before.map(|before| Arc::clone(&before.tally)).unwrap_or_default(),
            near: near.filter_map(|(address, _)| address.parse().ok()).collect(),
        }
    }

    /// Who gets the next request, but for those that were tried. Where too few are healthy, all are asked: one that only seems to be ill still
    /// answers some requests.
    pub(crate) fn next(&self, but: &[SocketAddr], entropy: &Entropy) -> Option<&Arc<Target>> {
        // One that is tried elsewhere is the same.
        if but.is_empty() {
            self.tally.asked();
        }
        let is_well = |target: &&Arc<Target>| target.is_well();
        let well = self.targets.iter().filter(is_well).count();
        let (least, percent) = self.least;
        let is_enough = well >= least && well * 100 >= percent * self.targets.len();
        let is_left = |target: &&Arc<Target>| !but.contains(&target.address);
        if let Some(near) = self.nearest(but).filter(|_| is_enough) {
            return Some(near);
        }
        let chosen = is_enough
            .then(|| self.choose(|| self.targets.iter().filter(is_well).filter(is_left), entropy))
            .flatten();
        chosen.or_else(|| self.choose(|| self.targets.iter().filter(is_left), entropy))
    }

    /// One that is near and well, with the fewest requests of those; nobody where all have too many.
    fn nearest(&self, but: &[SocketAddr]) -> Option<&Arc<Target>> {
        if self.near.is_empty() {
            return None;
        }
        let well = || self.targets.iter().filter(|target| target.is_well() && !but.contains(&target.address));
        let least = well().map(|target| target.requests()).min()?;
        let near = || well().filter(|target| self.near.contains(&target.address));
        let fewest = near().map(|target| target.requests()).min().filter(|fewest| *fewest <= least + FULL)?;
        let alike = || near().filter(|target| target.requests() <= fewest);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        alike().nth(turn % alike().count().max(1))
    }

    fn choose<'a, I: Iterator<Item = &'a Arc<Target>>>(
        &self,
        fitting: impl Fn() -> I,
        entropy: &Entropy,
    ) -> Option<&'a Arc<Target>> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let count = fitting().count().max(1);
        let in_turn = |step: usize| fitting().nth((turn + step) % count);
        match self.algorithm {
            Algorithm::LeastOutstandingRequests => {
                // Of those that have as few, each in turn.
                let fewest = fitting().map(|target| target.requests()).min()?;
                let alike = || fitting().filter(|target| target.requests() <= fewest);
                alike().nth(turn % alike().count().max(1)).or_else(|| in_turn(0))
            }
            Algorithm::Random => {
                let drawn = entropy.below(u64::try_from(count).unwrap_or(1));
                fitting().nth(usize::try_from(drawn).unwrap_or(0))
            }
            Algorithm::RoundRobin | Algorithm::Unspecified if self.slow_start.is_zero() => in_turn(0),
            Algorithm::RoundRobin | Algorithm::Unspecified => {
                let takes = |target: &&Arc<Target>| self.takes(target, entropy);
                (0..count).filter_map(in_turn).find(takes).or_else(|| in_turn(0))
            }
        }
    }

    /// Whether a target takes its turn: a new one does so the more often the longer it has been healthy.
    fn takes(&self, target: &Target, entropy: &Entropy) -> bool {
        let share = target.well_for().as_millis() * 1_000 / self.slow_start.as_millis().max(1);
        share >= 1_000 || u128::from(entropy.below(1_000)) < share
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use berth_process::shutdown::Shutdown;
    use wire::TargetHealth;

    use super::*;
    use crate::balancing::target::Way;

    /// Who of three gets how many of so many requests; each port stands for one. The first has a request that goes on.
    fn drawn(told: &wire::TargetGroup, well: &[u16], requests: usize) -> BTreeMap<u16, usize> {
        let shutdown = Shutdown::new();
        let target = |port: u16| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let check = wire::HealthCheck { interval_ms: 1, ..wire::HealthCheck::default() };
            let target = Arc::new(Target::new(
                "g",
                address,
                (check, Way::Plain),
                String::new(),
                shutdown.child(),
                Arc::default(),
            ));
            let is_well = well.contains(&port);
            let health = if is_well { TargetHealth::Healthy } else { TargetHealth::Unhealthy };
            target.set_health(health, String::new());
            target
        };
        let group = Group::new((told, ""), vec![target(1), target(2), target(3)], String::new(), None);
        let _busy = group.targets[0].begin().expect("it is there");
        let entropy = Entropy::seeded(7);
        let mut counts = BTreeMap::new();
        for _ in 0..requests {
            let port = group.next(&[], &entropy).expect("somebody").address.port();
            *counts.entry(port).or_default() += 1;
        }
        counts
    }

    fn told(algorithm: Algorithm) -> wire::TargetGroup {
        wire::TargetGroup { algorithm: algorithm.into(), ..wire::TargetGroup::default() }
    }

    #[test]
    fn the_healthy_ones_take_turns_and_where_too_few_are_all_do() {
        let robin = told(Algorithm::RoundRobin);
        assert_eq!(drawn(&robin, &[1, 3], 10), BTreeMap::from([(1, 5), (3, 5)]));
        assert_eq!(drawn(&robin, &[], 9), BTreeMap::from([(1, 3), (2, 3), (3, 3)]));
        let two = wire::TargetGroup { least_healthy: 2, ..robin.clone() };
        assert_eq!(drawn(&two, &[1], 9).len(), 3);
        let half = wire::TargetGroup { least_healthy_percent: 50, ..robin };
        assert_eq!((drawn(&half, &[1], 9).len(), drawn(&half, &[1, 2], 9).len()), (3, 2));
    }

    #[test]
    fn who_has_the_fewest_requests_gets_the_next() {
        let least = told(Algorithm::LeastOutstandingRequests);
        assert_eq!(drawn(&least, &[1, 2, 3], 10), BTreeMap::from([(2, 5), (3, 5)]));
    }

    #[test]
    fn who_is_near_comes_first_until_it_has_too_much() {
        let shutdown = Shutdown::new();
        let target = |port: u16| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let check = (wire::HealthCheck::default(), Way::Plain);
            Arc::new(Target::new("g", address, check, String::new(), shutdown.child(), Arc::default()))
        };
        let zones =
            [(1, "a"), (2, "b"), (3, "a")].map(|(port, zone)| (format!("127.0.0.1:{port}"), zone.into()));
        let told = wire::TargetGroup { zones: zones.into(), ..told(Algorithm::LeastOutstandingRequests) };
        let group = Group::new((&told, "a"), vec![target(1), target(2), target(3)], String::new(), None);
        let entropy = Entropy::seeded(7);
        let mut busy = Vec::new();
        let mut counts = BTreeMap::<u16, usize>::new();
        for _ in 0..60 {
            let next = group.next(&[], &entropy).expect("somebody");
            *counts.entry(next.address.port()).or_default() += 1;
            busy.push(next.begin());
        }
        assert!(counts[&1].abs_diff(counts[&3]) < 2 && counts[&1] > 2 * counts[&2], "{counts:?}");
        assert!(counts[&2] > 3, "they have too much at some point: {counts:?}");
        (0..5).for_each(|_| group.targets[0].judge.as_ref().expect("judged").note(false));
        busy.clear();
        assert_eq!(
            group.next(&[], &entropy).expect("somebody").address.port(),
            3,
            "the other one is left out"
        );
    }

    #[test]
    fn by_chance_everybody_gets_about_as_much() {
        let counts = drawn(&told(Algorithm::Random), &[1, 2, 3], 3_000);
        assert!(counts.len() == 3 && counts.values().all(|count| (850..1_150).contains(count)), "{counts:?}");
    }
}
