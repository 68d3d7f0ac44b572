//! What the proxies of a region have reported, indexed by target, and the rule by which their checks decide.

use core::net::SocketAddrV4;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use wire::TargetHealth;

use crate::core::id::Revision;

/// A proxy, apart from its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxy {
    /// The name of its host.
    pub host: String,
    /// Its table has every change up to this revision.
    pub revision: Revision,
    /// It checks every target, follows no verdicts and acknowledges no revision.
    pub has_whole_tables: bool,
    /// It cannot apply an update, so it may not know the targets that it should check.
    pub has_error: bool,
}

/// The result of each proxy that reports a target, by the proxy's id.
pub(super) type Ballot = BTreeMap<Arc<str>, (TargetHealth, String)>;

/// See the module.
#[derive(Debug, Default)]
pub struct Votes {
    /// The live proxies. One that has not reported yet is `None`.
    pub(super) proxies: BTreeMap<Arc<str>, Option<Proxy>>,
    /// By the ARN of the group.
    pub(super) groups: BTreeMap<String, BTreeMap<SocketAddrV4, Ballot>>,
    /// The groups in which each proxy may have a result.
    reported: BTreeMap<Arc<str>, BTreeSet<String>>,
    /// Groups whose results have changed since the last plan.
    pub(super) changed: BTreeSet<String>,
    /// Whether a proxy has joined, left or changed its kind since then.
    pub(super) has_new_roster: bool,
}

/// The decision of `count` checkers, of which some have not reported: `Ok` if healthy, or a reason. `None` without a majority.
///
/// A tie counts as healthy. A passed check proves that the target works, while a failed one may be the fault of the proxy.
pub(super) fn majority<'a>(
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
    /// Records that a proxy is live. Until it reports, no task finishes draining.
    pub fn expect(&mut self, id: &str) {
        if !self.proxies.contains_key(id) {
            self.proxies.insert(id.into(), None);
            self.has_new_roster = true;
        }
    }

    /// Records a proxy's report: all of its targets if `is_whole`, otherwise those that changed.
    pub fn hear(&mut self, id: &str, proxy: Proxy, targets: &[wire::TargetReport], is_whole: bool) {
        let id = self.proxies.get_key_value(id).map_or_else(|| id.into(), |(id, _)| Arc::clone(id));
        let kind = (proxy.has_whole_tables, proxy.has_error);
        let before = self.proxies.insert(Arc::clone(&id), Some(proxy)).flatten();
        self.has_new_roster |=
            before.is_none_or(|before| (before.has_whole_tables, before.has_error) != kind);
        if is_whole {
            self.withdraw(&id);
        }
        for target in targets {
            let Ok(address) = target.address.parse() else { continue };
            let arn = &target.target_group;
            let ballot = self.groups.entry(arn.clone()).or_default().entry(address).or_default();
            match target.health() {
                TargetHealth::Unspecified => drop(ballot.remove(&id)),
                // A whole report lists a replaced target that is still draining after its successor.
                _ if is_whole && ballot.contains_key(&id) => {}
                health => drop(ballot.insert(Arc::clone(&id), (health, target.detail.clone()))),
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

    /// Forgets a proxy that is no longer live.
    pub fn forget(&mut self, id: &str) {
        self.has_new_roster |= self.proxies.remove(id).is_some();
        self.withdraw(id);
    }

    /// Whether no proxy is live.
    pub fn is_empty(&self) -> bool {
        self.proxies.is_empty()
    }

    pub(super) fn ballot(&self, arn: &str, address: SocketAddrV4) -> Option<&Ballot> {
        self.groups.get(arn)?.get(&address)
    }

    fn withdraw(&mut self, id: &str) {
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
    fn half_of_the_checkers_prove_health_and_more_than_half_disprove_it() {
        // One letter for each checker: healthy, unhealthy, initial, or no report.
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
}
