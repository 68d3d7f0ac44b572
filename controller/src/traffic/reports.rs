//! The leader's record of the reports and liveness of all proxies. A new leader starts empty, and the other controllers
//! resend everything.
//!
//! Liveness has a separate lock, so the liveness call never waits for a planner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::Plan;
use berth_planners::application_autoscaling::sleep;
use berth_planners::elbv2::address::LiveProxy;
use berth_planners::elbv2::target_health::Planner;
use berth_planners::elbv2::votes::Proxy;
use berth_proto::peer::v1::ProxyStatus;
use berth_proto::traffic::v1 as pb;
use berth_state::state::State;
use berth_types::core::id::{Ids, ServiceKey};
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::activity::Activity;
use super::counters::Counters;
use crate::limits::PROXY_REPORT_TIMEOUT;

/// How long a new leader waits for the reports of all controllers. Long enough for three reports.
const WINDOW: Duration = Duration::from_secs(4);

/// If this many proxies are silent while others reconnect, the silent ones are probably waiting for a busy controller.
/// Replacing them as health checkers would change the routing tables, and so make every proxy wait longer.
const MASS_RECONNECT: usize = 10;

/// A mass reconnect is over when no proxy has returned for this long.
const RECONNECT_GAP: Duration = Duration::from_secs(2);

/// How long a proxy may be silent during a mass reconnect.
const MASS_RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which the counters of deleted target groups and load balancers are dropped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// A proxy loses its virtual IPs after this long without a heartbeat, which is four heartbeat intervals.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// The proxy reports and heartbeats that the leader has received. Cheap to clone; clones share the data.
#[derive(Clone, Debug)]
pub struct ProxyReports {
    liveness: Arc<Mutex<Liveness>>,
    reports: Arc<Mutex<Reports>>,
}

#[derive(Debug)]
struct Liveness {
    since: Instant,
    /// When each proxy was last heard from, and its region, keyed by proxy id.
    proxies: BTreeMap<String, (Instant, String)>,
    /// The latest heartbeat of each proxy and its time, keyed by proxy id. Heartbeats are sent only while virtual IPs
    /// exist.
    heartbeats: BTreeMap<String, (Instant, pb::Beat)>,
}

#[derive(Debug, Default)]
struct Reports {
    sources: BTreeMap<String, ProxyRecord>,
    regions: BTreeMap<String, Region>,
    /// When a known proxy last reported from a new session.
    reconnected_at: Option<Instant>,
    /// The proxy reports in the leader's last response, and when that response arrived. Used only on a follower below
    /// feature level 17.
    relayed: Option<(Instant, Vec<pb::Report>)>,
}

/// The leader's record of one live proxy.
#[derive(Debug)]
struct ProxyRecord {
    region: String,
    host: String,
    last_seen: Instant,
    /// The version of the proxy's last status, or 0 if it has none.
    version: u64,
    acme_tokens: Vec<String>,
    /// The proxy's last full report, for computing counter increases. Used only below feature level 17.
    full_report: Option<pb::Report>,
}

#[derive(Debug, Default)]
struct Region {
    planner: Planner,
    /// The request totals since this controller became the leader.
    counters: Counters,
    activity: Activity,
    swept: Option<Instant>,
}

// === impl ProxyReports ===

impl Default for ProxyReports {
    fn default() -> Self {
        Self { liveness: Arc::new(Mutex::new(Liveness::new())), reports: Arc::default() }
    }
}

impl ProxyReports {
    /// Runs `call` on a blocking thread. The planner can hold the lock on the reports for longer than an election
    /// timeout. If callers waited for that lock on Raft's threads, a new leader would lose its leadership.
    pub async fn on_blocking_thread<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let reports = self.clone();
        berth_process::compute::run_now(move || call(&reports)).await
    }

    /// Clears all reports and heartbeats, so that a new leader starts empty.
    pub fn reset(&self) {
        *self.liveness.lock() = Liveness::new();
        *self.reports.lock() = Reports::default();
    }

    /// Records that these proxies have a session on some controller.
    pub fn record_live(&self, proxies: Vec<pb::Beat>) {
        let mut liveness = self.liveness.lock();
        liveness.proxies.retain(|_, (at, _)| at.elapsed() <= PROXY_REPORT_TIMEOUT);
        for proxy in proxies {
            let at = ago(proxy.silent_ms);
            let (heard_at, _) = liveness.proxies.entry(proxy.proxy_id).or_insert((at, proxy.region));
            *heard_at = at.max(*heard_at);
        }
    }

    /// Records proxy statuses and counter increases. Returns the ids of the proxies whose next status must be a full
    /// one.
    pub fn observe(&self, statuses: Vec<ProxyStatus>, counters: &[pb::Report]) -> Vec<String> {
        let mut reports = self.reports.lock();
        for report in counters {
            let region = reports.regions.entry(report.region.clone()).or_default();
            region.counters.add(report);
            for group in &report.target_groups {
                region.planner.count_responses(group);
            }
        }
        statuses.into_iter().filter_map(|status| reports.apply_status(status).err()).collect()
    }

    /// Records full proxy reports, which followers send below feature level 17.
    pub fn record_full_reports(&self, all: Vec<pb::Report>) {
        let mut reports = self.reports.lock();
        for mut report in all {
            let status = ProxyStatus {
                proxy_id: report.proxy_id.clone(),
                targets: std::mem::take(&mut report.targets),
                proofs: std::mem::take(&mut report.proofs),
                has_whole_tables: true,
                region: report.region.clone(),
                host_name: report.host_name.clone(),
                ..ProxyStatus::default()
            };

            let before =
                reports.sources.get_mut(&report.proxy_id).and_then(|source| source.full_report.take());
            if let Some(before) = before {
                let region = reports.regions.entry(report.region.clone()).or_default();
                region.counters.add_since(&report, &before);
            }

            if reports.apply_status(status).is_ok()
                && let Some(source) = reports.sources.get_mut(&report.proxy_id)
            {
                source.full_report = Some(report);
            }
        }
    }

    /// Stores the proxy reports that the leader returned to this follower. Used only while the cluster's feature level
    /// is below 17.
    pub(super) fn relay(&self, reports: Vec<pb::Report>) {
        self.reports.lock().relayed = Some((Instant::now(), reports));
    }

    /// Returns the proxy reports from the leader's last response, or an empty list if that response is stale.
    pub(super) fn relayed(&self) -> Vec<pb::Report> {
        match &self.reports.lock().relayed {
            Some((at, reports)) if at.elapsed() <= WINDOW => reports.clone(),
            _ => Vec::new(),
        }
    }

    /// Records proxy heartbeats from the controllers that hold their sessions. The newest heartbeat wins, because a
    /// proxy that has just reconnected is still reported by its previous controller.
    pub fn record_heartbeats(&self, beats: Vec<pb::Beat>) {
        let now = Instant::now();
        let mut liveness = self.liveness.lock();
        liveness.heartbeats.retain(|_, (at, _)| now - *at <= WINDOW);
        for beat in beats {
            let at = ago(beat.silent_ms);
            let is_outdated =
                liveness.heartbeats.get(&beat.proxy_id).is_some_and(|(known_at, _)| *known_at > at);
            if !is_outdated {
                liveness.heartbeats.insert(beat.proxy_id.clone(), (at, beat));
            }
        }
    }

    /// Returns one report per region, with the target health of the target group `arn`. An empty ARN selects all target
    /// groups.
    pub fn targets(&self, arn: &str) -> Vec<pb::Report> {
        let report = |(name, region): (&String, &Region)| pb::Report {
            targets: region.planner.summary(arn),
            ..Counters::default().report(name)
        };
        self.reports.lock().regions.iter().map(report).collect()
    }

    /// Returns one report per region, with the totals of all counters and optionally the health of all targets. Each
    /// report's lists are sorted by ARN.
    pub fn totals(&self, with_targets: bool) -> Vec<pb::Report> {
        let report = |(name, region): (&String, &Region)| pb::Report {
            targets: if with_targets { region.planner.summary("") } else { Vec::new() },
            ..region.counters.report(name)
        };
        self.reports.lock().regions.iter().map(report).collect()
    }

    /// Returns one report with the request count of each target group of a service, or no report if the region has no
    /// proxy.
    pub fn requests(&self, view: &State, key: &ServiceKey) -> Vec<pb::Report> {
        let reports = self.reports.lock();
        let name = &view.scope().region;
        let region = reports.regions.get(name).filter(|region| !region.planner.votes.is_empty());
        let Some((region, service)) = region.zip(view.service(key)) else { return Vec::new() };
        let group = |arn: &str| pb::TargetGroupReport {
            arn: arn.to_owned(),
            requests: region.counters.groups.get(arn).map_or(0, |group| group.requests),
            ..pb::TargetGroupReport::default()
        };
        let arns = service.spec.load_balancers.iter().map(|balancer| balancer.target_group_arn());
        let target_groups = arns.filter(|arn| region.planner.is_served(arn)).map(group).collect();
        vec![pb::Report { target_groups, ..Counters::default().report(name) }]
    }

    /// Names the hosts of a region whose proxies have a session and a complete routing table.
    pub fn ready_hosts(&self, view: &State) -> BTreeSet<String> {
        let reports = self.reports.lock();
        reports
            .regions
            .get(&view.scope().region)
            .map(|region| region.planner.votes.ready_hosts())
            .unwrap_or_default()
    }

    /// Returns whether a region has proxies, and all of them serve the ACME challenge `token`.
    pub fn serves_acme_token(&self, region: &str, token: &str) -> bool {
        let reports = self.reports.lock();
        let mut here = reports.sources.values().filter(|source| source.region == region).peekable();
        here.peek().is_some() && here.all(|source| source.acme_tokens.iter().any(|known| known == token))
    }

    /// Returns the commands that update a region's target health from the proxies' reports. A new leader returns an
    /// empty plan until all proxies have had time to report.
    pub fn plan(&self, view: &State, level: u32, now: Timestamp) -> Plan {
        let mut reports = self.reports.lock();
        let liveness = self.liveness.lock();
        if liveness.since.elapsed() <= WINDOW {
            return Plan::default();
        }
        reports.sync_sessions(&liveness);
        drop(liveness);

        let region = reports.regions.entry(view.scope().region.clone()).or_default();
        let plan = region.planner.plan(view, level, now);

        if region.swept.get_or_insert_with(Instant::now).elapsed() > SWEEP_INTERVAL {
            region.planner.sweep();
            region.counters.groups.retain(|arn, _| region.planner.is_served(arn));
            region.counters.balancers.retain(|arn, _| view.elb().balancer(arn, view.scope()).is_some());
            region.activity.retain_groups(|arn| region.planner.is_served(arn));
            region.swept = None;
        }
        plan
    }

    /// Returns the commands that put a region's idle services to sleep.
    pub fn plan_sleep(&self, view: &State, now: Timestamp, ids: &mut Ids) -> Plan {
        let mut reports = self.reports.lock();
        let region = reports.regions.entry(view.scope().region.clone()).or_default();
        let unused_for = region.activity.unused_for();
        sleep::plan(view, &unused_for, now, ids)
    }

    /// Returns the proxies of a region that have a recent heartbeat, as candidates for virtual IPs. A new leader
    /// returns `None` until all proxies have had time to report.
    pub fn live(&self, view: &State) -> Option<Vec<LiveProxy>> {
        let liveness = self.liveness.lock();
        if liveness.since.elapsed() <= HEARTBEAT_TIMEOUT {
            return None;
        }
        let fresh = liveness
            .heartbeats
            .values()
            .filter(|(at, _)| at.elapsed() <= HEARTBEAT_TIMEOUT)
            .map(|(_, beat)| beat);
        let here = fresh.filter(|beat| beat.region == view.scope().region);
        let live = |beat: &pb::Beat| LiveProxy {
            proxy: beat.proxy_id.clone(),
            host: beat.host_name.clone(),
            predecessor: beat.predecessor.clone(),
            can_hold: beat.can_hold,
        };
        Some(here.map(live).collect())
    }
}

fn ago(ms: u32) -> Instant {
    let now = Instant::now();
    now.checked_sub(Duration::from_millis(ms.into())).unwrap_or(now)
}

// === impl Liveness ===

impl Liveness {
    fn new() -> Self {
        Self { since: Instant::now(), proxies: BTreeMap::new(), heartbeats: BTreeMap::new() }
    }
}

// === impl Reports ===

impl Reports {
    /// Applies a proxy's status. Fails with the proxy's id if the status is stale, or if it is a delta against a
    /// version that the leader does not have.
    fn apply_status(&mut self, status: ProxyStatus) -> Result<(), String> {
        let id = status.proxy_id;
        let heard = ago(status.silent_ms);
        let is_whole = status.base == 0;
        if is_whole {
            // Ignore a stale status: the proxy has reconnected elsewhere, and its previous controller has not noticed
            // yet.
            if self.sources.get(&id).is_some_and(|known| known.version != 0 && known.last_seen > heard) {
                return Err(id);
            }
            let before =
                self.sources.insert(id.clone(), ProxyRecord::new(status.region, status.host_name, heard));
            // Below feature level 17, every status is whole and has no version.
            if before.is_some() && status.version != 0 {
                self.reconnected_at = Some(Instant::now());
            }
        }

        let source = self.sources.get_mut(&id).filter(|source| is_whole || source.version == status.base);
        let Some(source) = source else { return Err(id) };
        source.last_seen = heard;
        source.version = status.version;
        source.acme_tokens = status.proofs;

        let proxy = Proxy {
            host: source.host.clone(),
            revision: status.revision,
            has_full_tables: status.has_whole_tables,
            has_error: status.has_error,
        };

        let region = self.regions.entry(source.region.clone()).or_default();
        // A proxy with an incomplete routing table may not see every request.
        let activity = if status.has_error { None } else { status.activity };
        region.activity.record(&id, &source.host, heard, activity);
        region.planner.votes.record_report(&id, proxy, &status.targets, is_whole);
        Ok(())
    }

    /// Adds the proxies that have a session but have not sent a status, and removes those that have not been heard from
    /// recently.
    fn sync_sessions(&mut self, liveness: &Liveness) {
        let now = Instant::now();
        for (id, (at, region)) in &liveness.proxies {
            if now - *at <= PROXY_REPORT_TIMEOUT && !self.sources.contains_key(id) {
                self.sources.insert(id.clone(), ProxyRecord::new(region.clone(), String::new(), *at));
                let region = self.regions.entry(region.clone()).or_default();
                region.planner.votes.add_live_proxy(id);
                region.activity.record(id, "", *at, None);
            }
        }

        let silence = |id: &String, source: &ProxyRecord| {
            now - liveness.proxies.get(id).map_or(source.last_seen, |(at, _)| source.last_seen.max(*at))
        };

        let absent =
            self.sources.iter().filter(|(id, source)| silence(id, source) > PROXY_REPORT_TIMEOUT / 2);
        let is_mass_reconnect = self.reconnected_at.is_some_and(|at| now - at <= RECONNECT_GAP)
            && absent.count() >= MASS_RECONNECT;
        let timeout = if is_mass_reconnect { MASS_RECONNECT_TIMEOUT } else { PROXY_REPORT_TIMEOUT };

        for (id, source) in self.sources.extract_if(.., |id, source| silence(id, source) > timeout) {
            self.regions.entry(source.region).or_default().planner.votes.remove_proxy(&id);
        }
    }
}

// === impl ProxyRecord ===

impl ProxyRecord {
    const fn new(region: String, host: String, last_seen: Instant) -> Self {
        Self { region, host, last_seen, version: 0, acme_tokens: Vec::new(), full_report: None }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn beat(id: &str, silent_ms: u32) -> pb::Beat {
        let region = State::default().scope().region.clone();
        pb::Beat { proxy_id: id.to_owned(), silent_ms, region, ..pb::Beat::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_is_lost_after_a_second_without_a_heartbeat() {
        let heard = ProxyReports::default();
        let view = State::default();
        heard.record_heartbeats(vec![beat("a", 0), beat("b", 900)]);
        assert!(heard.live(&view).is_none(), "others may not have been heard yet");
        advance(Duration::from_millis(1_100)).await;
        heard.record_heartbeats(vec![beat("a", 100), beat("b", 2_000)]);
        // A stale heartbeat: proxy `a` has reconnected elsewhere, and its previous controller has not noticed yet.
        heard.record_heartbeats(vec![beat("a", 1_200)]);
        let live = heard.live(&view).expect("the new leader's waiting period has passed");
        assert_eq!(live.iter().map(|live| live.proxy.as_str()).collect::<Vec<_>>(), ["a"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_runtime_keeps_running_while_a_call_waits_for_the_planner() {
        let heard = ProxyReports::default();
        let (locked, is_locked) = std::sync::mpsc::channel();
        let (finish, planning) = std::sync::mpsc::channel();
        let reports = Arc::clone(&heard.reports);
        let planner = std::thread::spawn(move || {
            let _reports = reports.lock();
            locked.send(()).unwrap();
            planning.recv_timeout(Duration::from_secs(30))
        });
        is_locked.recv().unwrap();
        let heartbeat = async { finish.send(()) };
        let (targets, _) =
            tokio::join!(biased; heard.on_blocking_thread(|heard| heard.targets("")), heartbeat);
        assert_eq!((targets, planner.join().unwrap()), (Vec::new(), Ok(())));
    }
}
