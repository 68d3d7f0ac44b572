//! The health check results that a region's proxies have reported, indexed by target, and the majority rule that turns
//! them into a verdict.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use berth_types::core::id::Revision;
use wire::TargetHealth;

/// The status that a proxy reports about itself, without its target health results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxy {
    /// The name of the proxy's host.
    pub host: String,
    /// The state revision up to which the proxy's routing table includes every change.
    pub revision: Revision,
    /// Whether this is an older proxy that receives whole routing tables. Such a proxy health-checks every target,
    /// ignores the target health that the controllers store, and acknowledges no revision.
    pub has_full_tables: bool,
    /// Whether the proxy failed to apply a routing update, and so may not know the targets that it should check.
    pub has_error: bool,
}

/// The health check results for one target, keyed by the id of the reporting proxy.
pub(super) type Ballot = BTreeMap<Arc<str>, (TargetHealth, String)>;

/// The live proxies of a region and the health check results that they have reported.
#[derive(Debug, Default)]
pub struct Votes {
    /// The live proxies, keyed by id. The value is `None` until the proxy has reported.
    pub(super) proxies: BTreeMap<Arc<str>, Option<Proxy>>,
    /// The health check results, keyed by target group ARN and then by target address.
    pub(super) groups: BTreeMap<String, BTreeMap<SocketAddr, Ballot>>,
    /// For each proxy, the target groups for which it may have reported health check results.
    reported: BTreeMap<Arc<str>, BTreeSet<String>>,
    /// The target groups whose results have changed since the last plan.
    pub(super) changed: BTreeSet<String>,
    /// Whether, since the last plan, a proxy has joined or left, or its `has_full_tables` or `has_error` flag has
    /// changed.
    pub(super) has_proxy_changes: bool,
}

/// Returns the majority result of the `count` proxies that check a target, some of which may not have reported: `Ok` if
/// the target is healthy, or else the failure reason. Returns `None` if there is no majority.
///
/// A tie counts as healthy. A passed check proves that the target works, while a failed check may be the fault of the
/// proxy.
pub fn majority<'a>(
    count: usize,
    results: impl Iterator<Item = &'a (TargetHealth, String)> + Clone,
) -> Option<Result<(), &'a str>> {
    let with = |wanted| results.clone().filter(move |(health, _)| *health == wanted);
    if count > 0 && with(TargetHealth::Healthy).count() * 2 >= count {
        return Some(Ok(()));
    }
    let failed = with(TargetHealth::Unhealthy);
    failed.clone().next().filter(|_| failed.count() * 2 > count).map(|(_, detail)| Err(detail.as_str()))
}

// === impl Votes ===

impl Votes {
    /// Names the hosts whose proxies have a complete routing table.
    pub fn ready_hosts(&self) -> BTreeSet<String> {
        let ready = self
            .proxies
            .values()
            .flatten()
            .filter(|it| !it.has_error && (it.revision > 0 || it.has_full_tables));
        ready.map(|proxy| proxy.host.clone()).collect()
    }

    /// Records that a proxy is live. No task finishes draining until that proxy has reported.
    pub fn add_live_proxy(&mut self, id: &str) {
        if !self.proxies.contains_key(id) {
            self.proxies.insert(id.into(), None);
            self.has_proxy_changes = true;
        }
    }

    /// Records a proxy's health report, which lists all of its targets if `is_whole`, and otherwise only those that
    /// changed.
    pub fn record_report(&mut self, id: &str, proxy: Proxy, targets: &[wire::TargetReport], is_whole: bool) {
        let id = self.proxies.get_key_value(id).map_or_else(|| id.into(), |(id, _)| Arc::clone(id));
        let kind = (proxy.has_full_tables, proxy.has_error);
        let before = self.proxies.insert(Arc::clone(&id), Some(proxy)).flatten();
        self.has_proxy_changes |=
            before.is_none_or(|before| (before.has_full_tables, before.has_error) != kind);
        if is_whole {
            // A proxy repeats all its results when it reconnects, which gives the planner nothing to do.
            if self.has_exactly(&id, targets) {
                return;
            }
            self.remove_votes(&id);
        }
        for target in targets {
            let Ok(address) = target.address.parse() else { continue };
            let arn = &target.target_group;
            let ballot = self.groups.entry(arn.clone()).or_default().entry(address).or_default();
            match target.health() {
                TargetHealth::Unspecified => drop(ballot.remove(&id)),
                // A full report can list an address twice: first the new target, then the replaced one that is still
                // draining. Keep the first.
                _ if is_whole && ballot.contains_key(&id) => {}
                health @ (TargetHealth::Initial
                | TargetHealth::Healthy
                | TargetHealth::Unhealthy
                | TargetHealth::Draining) => {
                    ballot.insert(Arc::clone(&id), (health, target.detail.clone()));
                }
            }
            self.changed.insert(arn.clone());
        }
        let groups: BTreeSet<&String> = targets.iter().map(|target| &target.target_group).collect();
        for arn in groups {
            self.prune(arn);
            let ballots = self.groups.get(arn).into_iter().flat_map(BTreeMap::values);
            let reported = self.reported.entry(Arc::clone(&id)).or_default();
            if ballots.into_iter().any(|ballot| ballot.contains_key(&id)) {
                reported.insert(arn.clone());
            } else {
                reported.remove(arn);
            }
        }
    }

    /// Removes a proxy that is no longer live, together with its health check results.
    pub fn remove_proxy(&mut self, id: &str) {
        self.has_proxy_changes |= self.proxies.remove(id).is_some();
        self.remove_votes(id);
    }

    /// Returns whether there are no live proxies.
    pub fn is_empty(&self) -> bool {
        self.proxies.is_empty()
    }

    pub(super) fn ballot(&self, arn: &str, address: SocketAddr) -> Option<&Ballot> {
        self.groups.get(arn)?.get(&address)
    }

    fn has_exactly(&self, id: &str, targets: &[wire::TargetReport]) -> bool {
        let groups =
            self.reported.get(id).into_iter().flatten().filter_map(|arn| self.groups.get_key_value(arn));
        let known = groups.flat_map(|(arn, ballots)| {
            ballots.iter().filter_map(move |(address, ballot)| {
                ballot.get(id).map(|(health, detail)| (arn, Some(*address), *health, detail))
            })
        });
        let listed = targets.iter().map(|target| {
            (&target.target_group, target.address.parse().ok(), target.health(), &target.detail)
        });
        BTreeSet::from_iter(known) == BTreeSet::from_iter(listed)
    }

    fn remove_votes(&mut self, id: &str) {
        for arn in self.reported.remove(id).unwrap_or_default() {
            for ballot in self.groups.get_mut(&arn).into_iter().flat_map(BTreeMap::values_mut) {
                ballot.remove(id);
            }
            self.prune(&arn);
            self.changed.insert(arn);
        }
    }

    fn prune(&mut self, arn: &str) {
        let Some(group) = self.groups.get_mut(arn) else { return };
        group.retain(|_, ballot| !ballot.is_empty());
        if group.is_empty() {
            self.groups.remove(arn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healthy_needs_half_of_the_checkers_and_unhealthy_more_than_half() {
        // Each character is one proxy's health check result: `h` healthy, `u` unhealthy, `i` initial, `-` no report.
        let rows = [
            ("", None),
            ("h", Some(true)),
            ("u", Some(false)),
            ("i", None),
            ("hu", Some(true)),
            ("h-", Some(true)),
            ("ui", None),
            ("uu", Some(false)),
            ("hhu", Some(true)),
            ("hui", None),
            ("h--", None),
            ("u--", None),
            ("huu", Some(false)),
        ];
        for (letters, expected) in rows {
            let health = |letter| match letter {
                'h' => Some(TargetHealth::Healthy),
                'u' => Some(TargetHealth::Unhealthy),
                'i' => Some(TargetHealth::Initial),
                _ => None,
            };
            let results: Vec<_> = letters.chars().filter_map(health).map(|it| (it, String::new())).collect();
            assert_eq!(majority(letters.len(), results.iter()).map(|it| it.is_ok()), expected, "{letters}");
        }
    }

    #[test]
    fn a_whole_report_marks_its_groups_only_if_it_differs() {
        use TargetHealth::{Healthy, Unhealthy};
        let mut votes = Votes::default();
        let reports: [&[TargetHealth]; 5] = [&[Healthy; 2], &[Healthy; 2], &[Healthy], &[Unhealthy], &[]];
        let marked = reports.map(|results| {
            let target = |(port, health): (usize, &TargetHealth)| wire::TargetReport {
                address: format!("10.0.0.1:{port}"),
                health: (*health).into(),
                ..Default::default()
            };
            votes.record_report(
                "p",
                Proxy::default(),
                &Vec::from_iter(results.iter().enumerate().map(target)),
                true,
            );
            std::mem::take(&mut votes.changed).len()
        });
        assert_eq!(marked, [1, 0, 1, 1, 1]);
    }
}
