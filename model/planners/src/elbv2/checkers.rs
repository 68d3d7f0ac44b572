//! Chooses the proxies that run a target group's health checks, by consistent hashing with one ring for each zone.
//!
//! A proxy that joins or leaves affects only the groups that it gains or loses, unless it is the first or last proxy of
//! its zone.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// The number of proxies that check each target group. With three, the majority tolerates one wrong result.
pub const CHECKERS: usize = 3;

/// The consistent hash rings of a region's proxies, one for each zone.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rings {
    /// The ring position and id of each proxy, sorted and grouped by zone.
    zones: BTreeMap<String, Vec<(u64, String)>>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

// === impl Rings ===

impl Rings {
    /// Builds one hash ring per zone from each proxy's id, host name and zone. A proxy's position depends on its host
    /// name, so after a restart it health-checks the same target groups again.
    pub fn new<'a>(proxies: impl Iterator<Item = (&'a str, &'a str, &'a str)>) -> Self {
        let mut zones: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (id, host, zone) in proxies {
            zones.entry(zone.to_owned()).or_default().push((hash(host), id.to_owned()));
        }
        zones.values_mut().for_each(|ring| ring.sort_unstable());
        Self { zones }
    }

    /// Returns the sorted ids of the proxies that check a target group. They are spread over as many zones as possible.
    pub fn checkers(&self, group: &str) -> Vec<String> {
        let position = hash(group);
        let mut zones: Vec<_> = self.zones.iter().collect();
        zones.sort_by_cached_key(|(zone, _)| hash((group, zone)));
        let nth = |round: usize| {
            zones.iter().filter(move |(_, ring)| round < ring.len()).map(move |(_, ring)| {
                let first = ring.partition_point(|(at, _)| *at < position);
                ring[(first + round) % ring.len()].1.clone()
            })
        };
        let mut chosen: Vec<String> = (0..CHECKERS).flat_map(nth).take(CHECKERS).collect();
        chosen.sort_unstable();
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Builds the consistent hash rings for a test, with proxy `n` in zone `n % zones`.
    fn rings(proxies: usize, zones: usize) -> Rings {
        let names: Vec<_> = (0..proxies).map(|n| (n.to_string(), (n % zones).to_string())).collect();
        Rings::new(names.iter().map(|(id, zone)| (id.as_str(), id.as_str(), zone.as_str())))
    }

    #[test]
    fn a_group_has_three_checkers_in_as_many_zones_as_there_are() {
        for (proxies, zones) in [(0, 1), (1, 1), (2, 1), (2, 2), (3, 1), (3, 2), (9, 2), (9, 3), (50, 5)] {
            let rings = rings(proxies, zones);
            for group in 0..50 {
                let ids: BTreeSet<usize> =
                    rings.checkers(&group.to_string()).iter().map(|id| id.parse().unwrap()).collect();
                let used: BTreeSet<usize> = ids.iter().map(|id| id % zones).collect();
                assert_eq!((ids.len(), used.len()), (proxies.min(3), zones.min(proxies).min(3)));
            }
        }
    }

    #[test]
    fn a_proxy_that_joins_changes_only_the_groups_that_it_gets() {
        for zones in [1, 2, 3, 5] {
            let (before, after) = (rings(300, zones), rings(301, zones));
            let (mut moved, mut load) = (0, BTreeMap::<String, usize>::new());
            for group in (0..3_000).map(|group| group.to_string()) {
                let (old, new) = (before.checkers(&group), after.checkers(&group));
                let added: Vec<_> = new.iter().filter(|id| !old.contains(id)).collect();
                assert!(added.is_empty() || added == ["300"], "{old:?} became {new:?}");
                moved += added.len();
                new.into_iter().for_each(|id| *load.entry(id).or_default() += 1);
            }
            // A proxy health-checks 30 target groups on average, so 300 is a generous bound.
            assert!(moved < 300 && load.values().all(|groups| *groups < 300), "{moved} {load:?}");
        }
    }
}
