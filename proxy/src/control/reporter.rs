//! Builds the target health and the request counters that the proxy reports to a controller, either in full or as
//! changes since the previous report.

use std::collections::BTreeMap;

use berth_proto::traffic::v1 as wire;

use crate::traffic::Traffic;

/// The state that was last reported to the controller, from which deltas are computed.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    /// The last reported targets, by group ARN and address.
    targets: BTreeMap<String, BTreeMap<String, wire::TargetReport>>,
    /// The last reported counters of the groups that have had requests.
    groups: BTreeMap<String, wire::TargetGroupReport>,
    balancers: BTreeMap<String, wire::LoadBalancerReport>,
}

// === impl Reporter ===

impl Reporter {
    pub(super) fn full(&mut self, traffic: &Traffic) -> wire::Report {
        traffic.changed_groups().take();
        let report = wire::Report {
            targets: traffic.report(),
            target_groups: traffic.report_groups(),
            load_balancers: traffic.report_balancers(),
            ..wire::Report::default()
        };

        *self = Self::default();
        for target in &report.targets {
            let group = self.targets.entry(target.target_group.clone()).or_default();
            group.entry(target.address.clone()).or_insert_with(|| target.clone());
        }
        let used = report.target_groups.iter().filter(|group| group.requests > 0);
        self.groups = used.map(|group| (group.arn.clone(), group.clone())).collect();
        self.balancers =
            report.load_balancers.iter().map(|balancer| (balancer.arn.clone(), balancer.clone())).collect();
        report
    }

    /// Builds a report of the targets that have changed since the previous report.
    pub(super) fn delta(&mut self, traffic: &Traffic) -> wire::Report {
        let mut targets = Vec::new();
        for arn in traffic.changed_groups().take() {
            let mut now = BTreeMap::new();
            for target in traffic.report_group(&arn) {
                now.entry(target.address.clone()).or_insert(target);
            }

            let mut before = self.targets.remove(&arn).unwrap_or_default();
            for (address, target) in &now {
                if before.remove(address).is_none_or(|before| before != *target) {
                    targets.push(target.clone());
                }
            }
            let gone = |target| wire::TargetReport { health: 0, detail: String::new(), ..target };
            targets.extend(before.into_values().map(gone));
            if !now.is_empty() {
                self.targets.insert(arn, now);
            }
        }
        wire::Report { targets, is_delta: true, ..wire::Report::default() }
    }

    /// Adds to a delta report how much each counter has increased since the previous report.
    pub(super) fn add_counters(&mut self, traffic: &Traffic, report: &mut wire::Report) {
        let routes = traffic.routes();
        self.groups.retain(|arn, _| routes.groups.contains_key(arn));
        for (arn, group) in routes.groups.iter().filter(|(_, group)| group.counters.requests() > 0) {
            let mut targets = Vec::new();
            if group.config().verifies_targets {
                targets
                    .extend(group.targets().iter().filter_map(|target| target.counters.take(target.address)));
            }
            let is_unchanged =
                self.groups.get(arn).is_some_and(|before| group.counters.is_unchanged_since(before));
            if is_unchanged && targets.is_empty() {
                continue;
            }

            let now = group.counters.report(arn);
            let before = self.groups.insert(arn.clone(), now.clone());
            // The counters of a group that was removed from the table and added again restart at zero.
            let before = before.filter(|before| before.requests <= now.requests).unwrap_or_default();
            report.target_groups.push(wire::TargetGroupReport {
                requests: now.requests - before.requests,
                answers: increases(&now.answers, &before.answers),
                unreachable: now.unreachable.saturating_sub(before.unreachable),
                latencies: increases(&now.latencies, &before.latencies),
                latency_us: now.latency_us.saturating_sub(before.latency_us),
                arn: now.arn,
                targets,
            });
        }

        self.balancers.retain(|arn, _| routes.error_counters.contains_key(arn));
        for mut now in traffic.report_balancers().into_iter().filter(|now| !now.faults.is_empty()) {
            let before = self.balancers.insert(now.arn.clone(), now.clone()).unwrap_or_default();
            now.faults.retain(|status, count| {
                *count = count.saturating_sub(before.faults.get(status).copied().unwrap_or_default());
                *count > 0
            });
            if !now.faults.is_empty() {
                report.load_balancers.push(now);
            }
        }
    }
}

fn increases(now: &[u64], before: &[u64]) -> Vec<u64> {
    let before = before.iter().chain(std::iter::repeat(&0));
    now.iter().zip(before).map(|(now, before)| now.saturating_sub(*before)).collect()
}
