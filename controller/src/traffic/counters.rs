//! Totals of the proxies' request counters. Controllers sum the increases, so they need not store a counter for each
//! pair of proxy and target group.

use std::collections::BTreeMap;

use berth_proto::latency::BUCKETS;
use berth_proto::traffic::v1 as pb;

/// The most counts of single targets that wait for the leader, for each group. Further ones are dropped, which leaves a sample.
const RELAYED_TARGETS: usize = 200;

/// The request counters of one region's target groups and load balancers, keyed by ARN.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) groups: BTreeMap<String, pb::TargetGroupReport>,
    pub(super) balancers: BTreeMap<String, pb::LoadBalancerReport>,
}

// === impl Counters ===

impl Counters {
    /// Adds the counter increases that a proxy's report contains.
    pub(super) fn add(&mut self, report: &pb::Report) {
        self.add_since(report, &pb::Report::default());
    }

    /// Like [`Self::add`], and keeps the responses of each target for the leader, which judges versions by them.
    pub(super) fn add_with_targets(&mut self, report: &pb::Report) {
        self.add(report);
        for group in report.target_groups.iter().filter(|group| !group.targets.is_empty()) {
            let sum = self.groups.entry(group.arn.clone()).or_default();
            sum.arn.clone_from(&group.arn);
            let room = RELAYED_TARGETS.saturating_sub(sum.targets.len());
            sum.targets.extend(group.targets.iter().take(room).cloned());
        }
    }

    /// Adds the counter increases between two full reports of a proxy.
    pub(super) fn add_since(&mut self, now: &pb::Report, before: &pb::Report) {
        let old: BTreeMap<&str, _> =
            before.target_groups.iter().map(|group| (group.arn.as_str(), group)).collect();
        let zero = pb::TargetGroupReport::default();
        for group in &now.target_groups {
            let old = old.get(group.arn.as_str()).copied().unwrap_or(&zero);
            let is_unchanged = group.requests == old.requests
                && group.unreachable == old.unreachable
                && group.answers == old.answers;
            if is_unchanged {
                continue;
            }
            let sum = self.groups.entry(group.arn.clone()).or_default();
            sum.arn.clone_from(&group.arn);
            increase(&mut sum.requests, group.requests, Some(&old.requests));
            increase(&mut sum.unreachable, group.unreachable, Some(&old.unreachable));
            increase(&mut sum.latency_us, group.latency_us, Some(&old.latency_us));
            increase_each(&mut sum.answers, &group.answers, &old.answers);
            increase_each(&mut sum.latencies, &group.latencies, &old.latencies);
        }

        let old: BTreeMap<&str, _> =
            before.load_balancers.iter().map(|balancer| (balancer.arn.as_str(), balancer)).collect();
        for balancer in now.load_balancers.iter().filter(|balancer| !balancer.faults.is_empty()) {
            let sum = self.balancers.entry(balancer.arn.clone()).or_default();
            sum.arn.clone_from(&balancer.arn);
            for (status, count) in &balancer.faults {
                let old = old.get(balancer.arn.as_str()).and_then(|old| old.faults.get(status));
                increase(sum.faults.entry(*status).or_default(), *count, old);
            }
        }
    }

    /// Returns the totals in the form of a single proxy report, with the region's name as its proxy id. Target groups
    /// and load balancers are sorted by ARN.
    pub(super) fn report(&self, region: &str) -> pb::Report {
        pb::Report {
            proxy_id: region.to_owned(),
            region: region.to_owned(),
            target_groups: self.groups.values().cloned().collect(),
            load_balancers: self.balancers.values().cloned().collect(),
            ..pb::Report::default()
        }
    }
}

fn increase(sum: &mut u64, now: u64, before: Option<&u64>) {
    *sum = sum.saturating_add(now.saturating_sub(before.copied().unwrap_or_default()));
}

fn increase_each(sums: &mut Vec<u64>, now: &[u64], before: &[u64]) {
    sums.resize(sums.len().max(now.len().min(BUCKETS)), 0);
    for (at, (sum, now)) in sums.iter_mut().zip(now).enumerate() {
        increase(sum, *now, before.get(at));
    }
}
