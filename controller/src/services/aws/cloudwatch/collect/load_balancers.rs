//! Computes load balancer metrics by summing the proxies' counters. The lists in a proxy's report are sorted by ARN.
//!
//! Source of names and dimensions: ELB user guide, "CloudWatch metrics for your Application Load Balancer", and the
//! corresponding page for Network Load Balancers.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::traffic::v1 as traffic;
use berth_state::state::State;
use berth_types::cloudwatch::histogram::Histogram;
use berth_types::cloudwatch::metric::Stats;
use berth_types::elbv2::LoadBalancer;
use traffic::TargetHealth;

use super::points::{MetricScope, Points, metric};
use crate::store::metrics::key::bucket_unit;

const APPLICATION: &str = "AWS/ApplicationELB";
const NETWORK: &str = "AWS/NetworkELB";
const CLASSIC: &str = "AWS/ELB";

/// Each proxy's counters at the end of the previous minute, by proxy id and ARN.
#[derive(Default)]
pub(super) struct ProxyCounters {
    /// The proxies that have already reported. A counter that newly appears in the report of such a proxy is taken to
    /// have started at zero.
    proxies: BTreeSet<String>,
    groups: BTreeMap<(String, String), traffic::TargetGroupReport>,
    faults: BTreeMap<(String, String), BTreeMap<u32, u64>>,
}

/// The request counts, response statuses and latencies of one minute.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RequestStats {
    pub(super) requests: u64,
    /// The number of responses in each status class, from 1xx to 5xx.
    statuses: [u64; 5],
    unreachable: u64,
    latencies: Histogram,
    latency_us: u64,
}

#[expect(clippy::cast_precision_loss, reason = "counts per minute are far below 2^53")]
pub(super) const fn number(count: u64) -> f64 {
    count as f64
}

// === impl ProxyCounters ===

impl ProxyCounters {
    /// Adds a region's load balancer and Service Connect metrics to `points`.
    pub(super) fn add_metrics(&mut self, points: &mut Points, view: &State, reports: &[traffic::Report]) {
        let here: Vec<_> = reports.iter().filter(|report| report.region == view.scope().region).collect();
        let mut balancers: BTreeMap<String, (&LoadBalancer, RequestStats)> = BTreeMap::new();
        for balancer in view.elb().balancers() {
            if balancer.classic.is_some() {
                self.add_classic_metrics(points, balancer, view, &here);
                continue;
            }
            balancers.insert(balancer.arn(view.scope()), (balancer, RequestStats::default()));
        }
        let mut users: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for balancer in view.elb().balancers() {
            let arn = balancer.arn(view.scope());
            for group in balancer.groups() {
                users.entry(group).or_default().insert(arn.clone());
            }
        }
        for group in view.elb().groups().filter(|group| !group.is_classic()) {
            let arn = group.arn(view.scope());
            let responses = self.all_since(&here, &arn);
            let (well, ill) = health(&arn, &here);
            let name = arn.split_once(":targetgroup/").map_or("", |(_, own)| own);
            let group = ("TargetGroup", format!("targetgroup/{name}"));
            let mut places = vec![(APPLICATION, vec![group.clone()])];
            for user in users.remove(arn.as_str()).unwrap_or_default() {
                let Some((balancer, all)) = balancers.get_mut(&user) else { continue };
                *all = std::mem::take(all).merge(responses.clone());
                let namespace = if balancer.is_network() { NETWORK } else { APPLICATION };
                places.push((namespace, vec![group.clone(), balancer_dimension(&user)]));
            }
            for (namespace, dimensions) in places {
                let place = (namespace, dimensions.as_slice());
                points.count(place, "HealthyHostCount", well);
                points.count(place, "UnHealthyHostCount", ill);
                if namespace == APPLICATION {
                    points.count(place, "RequestCountPerTarget", number(responses.requests) / well.max(1.0));
                    points.request_stats(place, &responses);
                }
            }
        }
        for (arn, (balancer, responses)) in &balancers {
            let dimensions = [balancer_dimension(arn)];
            if balancer.is_network() {
                points.count((NETWORK, &dimensions), "NewFlowCount", number(responses.requests));
                continue;
            }
            let place = (APPLICATION, dimensions.as_slice());
            points.request_stats(place, responses);
            let mut classes: BTreeMap<String, u64> = BTreeMap::new();
            for report in &here {
                for (status, count) in self.faults_since(report, arn) {
                    *classes.entry(format!("HTTPCode_ELB_{}XX_Count", status / 100)).or_default() += count;
                    if matches!(status, 500 | 502..=504) {
                        *classes.entry(format!("HTTPCode_ELB_{status}_Count")).or_default() += count;
                    }
                }
            }
            classes.retain(|_, count| *count > 0);
            classes.iter().for_each(|(name, count)| points.count(place, name, number(*count)));
        }
        self.add_service_connect_metrics(points, view, &here);
    }

    /// Adds the metrics of a Classic Load Balancer, which use different names and cover all its listeners.
    fn add_classic_metrics(
        &mut self,
        points: &mut Points,
        balancer: &LoadBalancer,
        view: &State,
        reports: &[&traffic::Report],
    ) {
        let dimensions = [("LoadBalancerName", balancer.name.clone())];
        let place = (CLASSIC, dimensions.as_slice());
        let (mut responses, mut healthy, mut unhealthy) = (RequestStats::default(), 0.0, 0.0);
        for arn in balancer.groups() {
            responses = responses.merge(self.all_since(reports, arn));
            let counts = health(arn, reports);
            (healthy, unhealthy) = (counts.0.max(healthy), counts.1.max(unhealthy));
        }
        points.count(place, "HealthyHostCount", healthy);
        points.count(place, "UnHealthyHostCount", unhealthy);
        points.count(place, "RequestCount", number(responses.requests));
        points.latencies(place, "Latency", &responses);
        let of_targets = (1..)
            .zip(responses.statuses)
            .map(|(digit, count)| (format!("HTTPCode_Backend_{digit}XX"), count));
        let mut counts: BTreeMap<String, u64> = of_targets.collect();
        counts.insert("BackendConnectionErrors".to_owned(), responses.unreachable);
        for report in reports {
            for (status, count) in self.faults_since(report, &balancer.arn(view.scope())) {
                *counts.entry(format!("HTTPCode_ELB_{}XX", status / 100)).or_default() += count;
            }
        }
        counts
            .iter()
            .filter(|(_, count)| **count > 0)
            .for_each(|(name, count)| points.count(place, name, number(*count)));
    }

    /// Records the counters of newly seen proxies as their baseline, because the time of the requests that they have
    /// already counted is unknown.
    pub(super) fn record_baseline(&mut self, reports: &[traffic::Report]) {
        for report in reports {
            if !self.proxies.insert(report.proxy_id.clone()) {
                continue;
            }
            for reported in &report.target_groups {
                self.groups
                    .entry((report.proxy_id.clone(), reported.arn.clone()))
                    .or_insert_with(|| reported.clone());
            }
            for reported in &report.load_balancers {
                let key = (report.proxy_id.clone(), reported.arn.clone());
                self.faults.entry(key).or_insert_with(|| faults(reported));
            }
        }
    }

    /// Drops the counters of proxies that are not in `reports`.
    pub(super) fn retain(&mut self, reports: &[traffic::Report]) {
        let is_there = |proxy: &str| reports.iter().any(|report| report.proxy_id == proxy);
        self.proxies.retain(|proxy| is_there(proxy));
        self.groups.retain(|(proxy, _), _| is_there(proxy));
        self.faults.retain(|(proxy, _), _| is_there(proxy));
    }

    /// Returns a target group's request statistics since the previous call, summed over all proxies.
    pub(super) fn all_since(&mut self, reports: &[&traffic::Report], arn: &str) -> RequestStats {
        let responses = reports.iter().map(|report| self.since(report, arn));
        responses.reduce(RequestStats::merge).unwrap_or_default()
    }

    /// Returns one proxy's request statistics for a target group since the previous call, and updates the baseline.
    fn since(&mut self, report: &traffic::Report, arn: &str) -> RequestStats {
        let Ok(at) = report.target_groups.binary_search_by(|reported| reported.arn.as_str().cmp(arn)) else {
            return RequestStats::default();
        };
        let now = &report.target_groups[at];
        let before = self.groups.insert((report.proxy_id.clone(), arn.to_owned()), now.clone());
        let before = before.or_else(|| self.proxies.contains(&report.proxy_id).then(Default::default));
        before.map(|before| RequestStats::between(&before, now)).unwrap_or_default()
    }

    fn faults_since(&mut self, report: &traffic::Report, arn: &str) -> BTreeMap<u32, u64> {
        let Some(now) = report.load_balancers.iter().find(|reported| reported.arn == arn) else {
            return BTreeMap::new();
        };
        let now = faults(now);
        let before = self.faults.insert((report.proxy_id.clone(), arn.to_owned()), now.clone());
        let before = before.or_else(|| self.proxies.contains(&report.proxy_id).then(BTreeMap::new));
        let Some(before) = before else { return BTreeMap::new() };
        let since = |(status, count): (u32, u64)| {
            (status, count.saturating_sub(before.get(&status).copied().unwrap_or_default()))
        };
        now.into_iter().map(since).collect()
    }
}

fn faults(reported: &traffic::LoadBalancerReport) -> BTreeMap<u32, u64> {
    reported.faults.iter().map(|(status, count)| (*status, *count)).collect()
}

/// Returns the `LoadBalancer` metric dimension for a load balancer ARN.
fn balancer_dimension(arn: &str) -> (&'static str, String) {
    ("LoadBalancer", arn.split_once("loadbalancer/").map_or("", |(_, own)| own).to_owned())
}

/// The numbers of healthy and of unhealthy targets in a group.
pub(super) fn health(arn: &str, reports: &[&traffic::Report]) -> (f64, f64) {
    let count = |wanted: TargetHealth| {
        let targets = reports.iter().flat_map(|report| {
            let first = report.targets.partition_point(|target| target.target_group.as_str() < arn);
            report.targets[first..].iter().take_while(|target| target.target_group == arn)
        });
        number(targets.filter(|target| target.health() == wanted).count() as u64)
    };
    (count(TargetHealth::Healthy), count(TargetHealth::Unhealthy))
}

// === impl RequestStats ===

impl RequestStats {
    fn between(before: &traffic::TargetGroupReport, now: &traffic::TargetGroupReport) -> Self {
        let since = |now: &[u64], before: &[u64], at: usize| {
            let count = |counts: &[u64]| counts.get(at).copied().unwrap_or_default();
            count(now).saturating_sub(count(before))
        };
        let latencies = (0..now.latencies.len())
            .map(|bucket| (bucket, number(since(&now.latencies, &before.latencies, bucket))))
            .filter(|(_, count)| *count > 0.0);
        Self {
            requests: now.requests.saturating_sub(before.requests),
            statuses: std::array::from_fn(|at| since(&now.answers, &before.answers, at)),
            unreachable: now.unreachable.saturating_sub(before.unreachable),
            latencies: Histogram(latencies.collect()),
            latency_us: now.latency_us.saturating_sub(before.latency_us),
        }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.latencies.add(&other.latencies);
        Self {
            requests: self.requests + other.requests,
            statuses: std::array::from_fn(|at| self.statuses[at] + other.statuses[at]),
            unreachable: self.unreachable + other.unreachable,
            latencies: self.latencies,
            latency_us: self.latency_us + other.latency_us,
        }
    }

    /// Returns the statistics of target response time: the seconds until a target began to respond.
    pub(super) fn response_times(&self) -> Stats {
        self.latencies.stats(number(self.latency_us) / 1e6)
    }
}

// === impl Points ===

impl Points {
    /// Adds request, status and latency metrics. As in ELB, metrics with a count of zero are omitted, except
    /// `RequestCount`.
    fn request_stats(&mut self, metric_scope: MetricScope<'_>, answers: &RequestStats) {
        self.count(metric_scope, "RequestCount", number(answers.requests));
        self.statuses(metric_scope, answers);
        self.latencies(metric_scope, "TargetResponseTime", answers);
    }

    fn latencies(&mut self, metric_scope: MetricScope<'_>, name: &str, responses: &RequestStats) {
        if responses.latencies != Histogram::default() {
            let time = metric(metric_scope, name);
            self.add(time.clone(), "Seconds", responses.response_times());
            for (bucket, count) in &responses.latencies.0 {
                self.add(time.clone(), &bucket_unit(*bucket), Stats::of(*count, 1.0));
            }
        }
    }

    pub(super) fn statuses(&mut self, metric_scope: MetricScope<'_>, responses: &RequestStats) {
        for (digit, count) in (1..).zip(responses.statuses).filter(|(_, count)| *count > 0) {
            self.count(metric_scope, &format!("HTTPCode_Target_{digit}XX_Count"), number(count));
        }
        if responses.unreachable > 0 {
            self.count(metric_scope, "TargetConnectionErrorCount", number(responses.unreachable));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_yield_deltas_and_a_proxy_restart_is_not_negative() {
        let reported = |requests, responses: [u64; 5], latencies: &[u64]| traffic::TargetGroupReport {
            requests,
            answers: responses.to_vec(),
            latencies: latencies.to_vec(),
            latency_us: requests * 1_000,
            ..traffic::TargetGroupReport::default()
        };
        let (first, second) =
            (reported(5, [0, 4, 0, 0, 1], &[0, 5]), reported(9, [0, 6, 0, 0, 3], &[0, 5, 4]));
        let responses = RequestStats::between(&first, &second);
        assert_eq!((responses.requests, responses.statuses), (4, [0, 2, 0, 0, 2]));
        assert_eq!(responses.latencies, Histogram(BTreeMap::from([(2, 4.0)])));
        assert_eq!(RequestStats::between(&second, &first).requests, 0);
        assert_eq!(responses.clone().merge(responses).latency_us, 8_000);
    }
}
