//! Computes load balancer metrics by summing the proxies' counters. The lists in a proxy's report are sorted by ARN.
//!
//! Source of names and dimensions: ELB user guide, "CloudWatch metrics for your Application Load Balancer", and the
//! corresponding page for Network Load Balancers.

use std::collections::{BTreeMap, BTreeSet};

use berth_model::cloudwatch::histogram::Spread;
use berth_model::cloudwatch::metric::Stats;
use berth_model::elbv2::LoadBalancer;
use berth_model::state::State;
use berth_proto::traffic::v1 as traffic;
use traffic::TargetHealth;

use super::points::{Place, Points, metric};
use crate::store::metrics::key::bucket_unit;

const APPLICATION: &str = "AWS/ApplicationELB";
const NETWORK: &str = "AWS/NetworkELB";
const CLASSIC: &str = "AWS/ELB";

/// Each proxy's counters at the end of the previous minute, by proxy id and ARN.
#[derive(Default)]
pub(super) struct Counted {
    /// The proxies that have already reported. A counter that newly appears in the report of such a proxy is taken to
    /// have started at zero.
    proxies: BTreeSet<String>,
    groups: BTreeMap<(String, String), traffic::TargetGroupReport>,
    faults: BTreeMap<(String, String), BTreeMap<u32, u64>>,
}

/// The request counts, response statuses and latencies of one minute.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Answers {
    pub(super) requests: u64,
    /// The number of responses in each status class, from 1xx to 5xx.
    statuses: [u64; 5],
    unreachable: u64,
    latencies: Spread,
    latency_us: u64,
}

#[expect(clippy::cast_precision_loss, reason = "counts of a minute")]
pub(super) const fn number(count: u64) -> f64 {
    count as f64
}

// === impl Counted ===

impl Counted {
    /// Adds a region's load balancer and Service Connect metrics to `points`.
    pub(super) fn tell(&mut self, points: &mut Points, view: &State, reports: &[traffic::Report]) {
        let here: Vec<_> = reports.iter().filter(|report| report.region == view.scope().region).collect();
        let mut balancers: BTreeMap<String, (&LoadBalancer, Answers)> = BTreeMap::new();
        for balancer in view.elb().balancers() {
            if balancer.classic.is_some() {
                self.tell_classic(points, balancer, view, &here);
                continue;
            }
            balancers.insert(balancer.arn(view.scope()), (balancer, Answers::default()));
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
            let answers = self.all_since(&here, &arn);
            let (well, ill) = health(&arn, &here);
            let name = arn.split_once(":targetgroup/").map_or("", |(_, own)| own);
            let group = ("TargetGroup", format!("targetgroup/{name}"));
            let mut places = vec![(APPLICATION, vec![group.clone()])];
            for user in users.remove(arn.as_str()).unwrap_or_default() {
                let Some((balancer, all)) = balancers.get_mut(&user) else { continue };
                *all = std::mem::take(all).and(answers.clone());
                let namespace = if balancer.is_network() { NETWORK } else { APPLICATION };
                places.push((namespace, vec![group.clone(), named(&user)]));
            }
            for (namespace, dimensions) in places {
                let place = (namespace, dimensions.as_slice());
                points.count(place, "HealthyHostCount", well);
                points.count(place, "UnHealthyHostCount", ill);
                if namespace == APPLICATION {
                    points.count(place, "RequestCountPerTarget", number(answers.requests) / well.max(1.0));
                    points.answers(place, &answers);
                }
            }
        }
        for (arn, (balancer, answers)) in &balancers {
            let dimensions = [named(arn)];
            if balancer.is_network() {
                points.count((NETWORK, &dimensions), "NewFlowCount", number(answers.requests));
                continue;
            }
            let place = (APPLICATION, dimensions.as_slice());
            points.answers(place, answers);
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
        self.tell_connected(points, view, &here);
    }

    /// Adds the metrics of a Classic Load Balancer, which use different names and cover all its listeners.
    fn tell_classic(
        &mut self,
        points: &mut Points,
        balancer: &LoadBalancer,
        view: &State,
        reports: &[&traffic::Report],
    ) {
        let dimensions = [("LoadBalancerName", balancer.name.clone())];
        let place = (CLASSIC, dimensions.as_slice());
        let (mut answers, mut healthy, mut unhealthy) = (Answers::default(), 0.0, 0.0);
        for arn in balancer.groups() {
            answers = answers.and(self.all_since(reports, arn));
            let counts = health(arn, reports);
            (healthy, unhealthy) = (counts.0.max(healthy), counts.1.max(unhealthy));
        }
        points.count(place, "HealthyHostCount", healthy);
        points.count(place, "UnHealthyHostCount", unhealthy);
        points.count(place, "RequestCount", number(answers.requests));
        points.latencies(place, "Latency", &answers);
        let of_targets =
            (1..).zip(answers.statuses).map(|(digit, count)| (format!("HTTPCode_Backend_{digit}XX"), count));
        let mut counts: BTreeMap<String, u64> = of_targets.collect();
        counts.insert("BackendConnectionErrors".to_owned(), answers.unreachable);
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
    pub(super) fn meet(&mut self, reports: &[traffic::Report]) {
        for report in reports {
            if !self.proxies.insert(report.proxy_id.clone()) {
                continue;
            }
            for told in &report.target_groups {
                self.groups
                    .entry((report.proxy_id.clone(), told.arn.clone()))
                    .or_insert_with(|| told.clone());
            }
            for told in &report.load_balancers {
                let key = (report.proxy_id.clone(), told.arn.clone());
                self.faults.entry(key).or_insert_with(|| faults(told));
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
    pub(super) fn all_since(&mut self, reports: &[&traffic::Report], arn: &str) -> Answers {
        let answers = reports.iter().map(|report| self.since(report, arn));
        answers.reduce(Answers::and).unwrap_or_default()
    }

    /// Returns one proxy's request statistics for a target group since the previous call, and updates the baseline.
    fn since(&mut self, report: &traffic::Report, arn: &str) -> Answers {
        let Ok(at) = report.target_groups.binary_search_by(|told| told.arn.as_str().cmp(arn)) else {
            return Answers::default();
        };
        let now = &report.target_groups[at];
        let before = self.groups.insert((report.proxy_id.clone(), arn.to_owned()), now.clone());
        let before = before.or_else(|| self.proxies.contains(&report.proxy_id).then(Default::default));
        before.map(|before| Answers::between(&before, now)).unwrap_or_default()
    }

    fn faults_since(&mut self, report: &traffic::Report, arn: &str) -> BTreeMap<u32, u64> {
        let Some(now) = report.load_balancers.iter().find(|told| told.arn == arn) else {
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

fn faults(told: &traffic::LoadBalancerReport) -> BTreeMap<u32, u64> {
    told.faults.iter().map(|(status, count)| (*status, *count)).collect()
}

/// Returns the `LoadBalancer` metric dimension for a load balancer ARN.
fn named(arn: &str) -> (&'static str, String) {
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

// === impl Answers ===

impl Answers {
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
            latencies: Spread(latencies.collect()),
            latency_us: now.latency_us.saturating_sub(before.latency_us),
        }
    }

    pub(super) fn and(mut self, other: Self) -> Self {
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
    pub(super) fn times(&self) -> Stats {
        self.latencies.stats(number(self.latency_us) / 1e6)
    }
}

// === impl Points ===

impl Points {
    /// Adds request, status and latency metrics. As in ELB, metrics with a count of zero are omitted, except
    /// `RequestCount`.
    fn answers(&mut self, place: Place<'_>, answers: &Answers) {
        self.count(place, "RequestCount", number(answers.requests));
        self.statuses(place, answers);
        self.latencies(place, "TargetResponseTime", answers);
    }

    fn latencies(&mut self, place: Place<'_>, name: &str, answers: &Answers) {
        if answers.latencies != Spread::default() {
            let time = metric(place, name);
            self.add(time.clone(), "Seconds", answers.times());
            for (bucket, count) in &answers.latencies.0 {
                self.add(time.clone(), &bucket_unit(*bucket), Stats::of(*count, 1.0));
            }
        }
    }

    pub(super) fn statuses(&mut self, place: Place<'_>, answers: &Answers) {
        for (digit, count) in (1..).zip(answers.statuses).filter(|(_, count)| *count > 0) {
            self.count(place, &format!("HTTPCode_Target_{digit}XX_Count"), number(count));
        }
        if answers.unreachable > 0 {
            self.count(place, "TargetConnectionErrorCount", number(answers.unreachable));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_yield_deltas_and_a_proxy_restart_is_not_negative() {
        let told = |requests, answers: [u64; 5], latencies: &[u64]| traffic::TargetGroupReport {
            requests,
            answers: answers.to_vec(),
            latencies: latencies.to_vec(),
            latency_us: requests * 1_000,
            ..traffic::TargetGroupReport::default()
        };
        let (first, second) = (told(5, [0, 4, 0, 0, 1], &[0, 5]), told(9, [0, 6, 0, 0, 3], &[0, 5, 4]));
        let answers = Answers::between(&first, &second);
        assert_eq!((answers.requests, answers.statuses), (4, [0, 2, 0, 0, 2]));
        assert_eq!(answers.latencies, Spread(BTreeMap::from([(2, 4.0)])));
        assert_eq!(Answers::between(&second, &first).requests, 0);
        assert_eq!(answers.clone().and(answers).latency_us, 8_000);
    }
}
