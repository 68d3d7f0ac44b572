//! Tests of how proxy reports travel from a session to the leader.

use berth_proto::peer::v1::ProxyStatus;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use pb::TargetHealth::{self, Draining, Healthy, Unhealthy, Unspecified};
use prost::Message as _;
use tokio::time::advance;

use super::*;
use crate::limits::PROXY_REPORT_TIMEOUT;

/// A test fixture: a follower with one proxy, and the leader.
struct Fixture {
    registry: ProxyRegistry,
    session: Arc<Progress>,
    leader: ProxyReports,
}

fn target(number: usize, health: TargetHealth) -> pb::TargetReport {
    let address = format!("10.0.0.1:{number}");
    pb::TargetReport { target_group: "g".to_owned(), address, health: health.into(), detail: String::new() }
}

fn full_report(targets: usize, requests: u64) -> pb::Report {
    pb::Report {
        proxy_id: "p".to_owned(),
        region: State::default().scope().region.clone(),
        targets: (0..targets).map(|number| target(number, Healthy)).collect(),
        target_groups: vec![pb::TargetGroupReport { arn: "g".to_owned(), requests, ..Default::default() }],
        ..pb::Report::default()
    }
}

impl Fixture {
    fn new(targets: usize) -> Self {
        let mut pair = Self {
            registry: ProxyRegistry::default(),
            session: Arc::default(),
            leader: ProxyReports::default(),
        };
        pair.registry.open(full_report(targets, 100), Arc::clone(&pair.session), 7);
        pair.send();
        pair
    }

    fn record_report(&mut self, targets: Vec<pb::TargetReport>) {
        assert!(self.registry.record_report(
            "p",
            &self.session,
            pb::Report { targets, is_delta: true, ..Default::default() }
        ));
    }

    /// Sends the follower's pending statuses to the leader, and returns their size in bytes.
    fn send(&mut self) -> usize {
        let statuses = self.registry.take_statuses(true);
        let bytes = statuses.iter().map(ProxyStatus::encoded_len).sum();
        let unknown = self.leader.observe(statuses, &self.registry.take_counters());
        self.registry.resend(&unknown);
        bytes
    }

    fn leader_health(&self) -> Vec<TargetHealth> {
        self.leader
            .targets("g")
            .iter()
            .flat_map(|report| &report.targets)
            .map(pb::TargetReport::health)
            .collect()
    }

    fn requests(&self) -> u64 {
        self.leader.totals(false).iter().flat_map(|report| &report.target_groups).map(|it| it.requests).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_proxy_costs_the_same_with_any_number_of_targets() {
    let idle = |targets, is_old| {
        let mut pair = Fixture::new(targets);
        assert_eq!(pair.leader_health().len(), targets);
        let report = if is_old {
            full_report(targets, 100)
        } else {
            pb::Report { is_delta: true, ..Default::default() }
        };
        pair.registry.record_report("p", &pair.session, report);
        assert!(pair.registry.take_statuses(false).is_empty());
        pair.send()
    };
    assert_eq!([idle(1_000, false), idle(1_000, true)], [idle(0, false); 2]);
}

#[tokio::test(start_paused = true)]
async fn the_leader_catches_up_after_a_lost_call_and_after_an_election() {
    let mut pair = Fixture::new(3);
    pair.record_report(vec![target(0, Unhealthy), target(1, Unspecified)]);
    drop(pair.registry.take_statuses(false));
    pair.record_report(vec![target(2, Draining)]);
    pair.send();
    assert_eq!(pair.leader_health(), [Healthy; 3], "a delta does not apply without the one before");
    pair.send();
    assert_eq!(pair.leader_health(), [Unhealthy, Draining]);
    pair.leader.reset();
    pair.send();
    pair.send();
    assert_eq!(pair.leader_health(), [Unhealthy, Draining]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_proxy_is_forgotten_unless_the_liveness_call_lists_it() {
    let mut pair = Fixture::new(1);
    let plan = |pair: &Fixture| pair.leader.plan(&State::default(), 0, Timestamp::default());
    advance(PROXY_REPORT_TIMEOUT * 2).await;
    pair.record_report(Vec::new());
    pair.leader.record_live(pair.registry.live());
    plan(&pair);
    assert_eq!(pair.leader_health(), [Healthy]);
    advance(PROXY_REPORT_TIMEOUT * 2).await;
    pair.leader.record_live(pair.registry.live());
    plan(&pair);
    assert_eq!(pair.leader_health(), []);
}

#[tokio::test(start_paused = true)]
async fn requests_are_counted_once_from_full_and_delta_reports() {
    let mut pair = Fixture::new(0);
    pair.registry.record_report("p", &pair.session, full_report(0, 103));
    pair.registry.record_report("p", &pair.session, pb::Report { is_delta: true, ..full_report(0, 4) });
    pair.send();
    pair.send();
    assert_eq!(pair.requests(), 7, "what the first report has was counted elsewhere");
    for requests in [50, 60] {
        pair.leader
            .record_full_reports(vec![pb::Report { proxy_id: "old".to_owned(), ..full_report(0, requests) }]);
    }
    assert_eq!(pair.requests(), 17);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_replaced_session_does_not_end_its_successor() {
    let mut pair = Fixture::new(0);
    pair.registry.open(full_report(0, 0), Arc::default(), 9);
    assert!(!pair.registry.record_report("p", &pair.session, full_report(0, 0)));
    pair.registry.close("p", &pair.session);
    assert_eq!(pair.registry.live().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn silent_proxies_are_kept_only_while_a_fleet_reconnects() {
    // The silent proxies, the seconds during which others reconnect, and the second in which the silent ones are removed.
    for (silent, reconnects, expected) in [(20, 0, 6), (9, 60, 6), (20, 10, 13), (20, 60, 31)] {
        let (leader, view) = (ProxyReports::default(), State::default());
        let status = |number: usize| ProxyStatus {
            proxy_id: number.to_string(),
            host_name: number.to_string(),
            region: view.scope().region.clone(),
            version: 1,
            revision: 1,
            ..Default::default()
        };
        leader.observe((0..=silent).map(status).collect(), &[]);
        let mut seconds = 0;
        while leader.ready_hosts(&view).contains("0") {
            advance(Duration::from_secs(1)).await;
            seconds += 1;
            leader.observe(Vec::from_iter((seconds <= reconnects).then(|| status(silent))), &[]);
            leader.plan(&view, berth_state::level::SUPPORTED, Timestamp::default());
        }
        assert_eq!(seconds, expected, "{silent} are silent, with reconnects for {reconnects} s");
    }
}
