//! Tests of routing table updates, the resulting reports and the cache, on a proxy without sockets.

use std::time::Duration;

use berth_process::shutdown::Shutdown;
use tokio::time::sleep;
use wire::TargetHealth::{Draining, Healthy, Unspecified};

use super::*;
use crate::control::fallback;
use crate::control::reporter::Reporter;

/// Builds a target group entry whose targets have these ports. The entry lists the target on port 9 as not healthy.
fn group(key: u64, ports: &[u16], is_checked_elsewhere: bool) -> wire::Entry {
    let check = wire::HealthCheck { interval_ms: 5_000, timeout_ms: 1_000, ..wire::HealthCheck::default() };
    let group = wire::TargetGroup {
        arn: key.to_string(),
        targets: ports.iter().map(|port| format!("10.0.0.1:{port}")).collect(),
        health_check: Some(check),
        has_verdicts: true,
        not_healthy: vec!["10.0.0.1:9".to_owned()],
        is_checked_elsewhere,
        ..wire::TargetGroup::default()
    };
    let version = ports.iter().map(|port| u64::from(*port)).sum::<u64>() + 1;
    wire::Entry { key, version, kind: EntryKind::TargetGroup.into(), body: group.written(), handover: None }
}

/// Builds a listener entry that forwards to the group whose key is `port - 100`.
fn listener(port: u32) -> wire::Entry {
    let shares = vec![wire::Share { target_group: (port - 100).to_string(), weight: 1 }];
    let body = wire::Listener { port, shares, ..wire::Listener::default() }.written();
    wire::Entry { key: port.into(), version: 1, kind: EntryKind::Listener.into(), body, handover: None }
}

fn update(entries: Vec<wire::Entry>) -> wire::Table {
    wire::Table {
        update: Some(wire::Update { entries, ..wire::Update::default() }),
        ..wire::Table::default()
    }
}

fn proxy(entries: Vec<wire::Entry>) -> (Replica, Traffic) {
    let (mut replica, traffic) = (Replica::default(), Traffic::simulated(Shutdown::new()));
    replica.apply(update(entries), &traffic);
    (replica, traffic)
}

/// Returns the ports of the targets that receive requests.
fn used(traffic: &Traffic, arn: &str) -> Vec<u16> {
    let routes = traffic.routes();
    let next = |_| Some(routes.groups.get(arn)?.next(&[], traffic.entropy())?.address.port());
    (0..20).filter_map(next).collect::<BTreeSet<_>>().into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn an_update_rebuilds_only_the_changed_entries() {
    let (mut replica, traffic) =
        proxy(vec![group(1, &[1], true), group(2, &[2], true), listener(101), listener(102)]);
    let before = traffic.routes();
    replica.apply(update(vec![group(1, &[1, 3, 9], true)]), &traffic);
    assert!(Arc::ptr_eq(&before, &traffic.routes()));
    assert_eq!(used(&traffic, "1"), [1, 3]);
    let mut removal = update(vec![group(3, &[4], true)]);
    removal.update.as_mut().unwrap().replaced_buckets = vec![2];
    replica.apply(removal, &traffic);
    let (after, at) = (traffic.routes(), |port| std::net::SocketAddr::from(([0; 4], port)));
    assert_eq!(after.groups.keys().collect::<Vec<_>>(), ["1", "3"]);
    let is_same = |port| Arc::ptr_eq(before.find(at(port)).unwrap(), after.find(at(port)).unwrap());
    assert_eq!([101, 102].map(is_same), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_reports_changes_and_nothing_while_it_is_idle() {
    let (mut replica, traffic) = proxy(vec![group(1, &[1, 9], false), group(2, &[2, 3], true)]);
    let mut reporter = Reporter::default();
    assert_eq!(reporter.full(&traffic).targets.len(), 2, "only those that it checks");
    let mut delta = || {
        let mut report = reporter.delta(&traffic);
        reporter.add_counters(&traffic, &mut report);
        let targets: Vec<_> =
            report.targets.iter().map(|it| (it.address[9..].to_owned(), it.health())).collect();
        (targets, report.target_groups.iter().map(|it| it.requests).collect::<Vec<_>>())
    };
    sleep(Duration::from_secs(6)).await;
    assert_eq!(delta(), (vec![("1".to_owned(), Healthy), ("9".to_owned(), Healthy)], vec![]));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(delta(), (vec![], vec![]));
    for _ in 0..2 {
        used(&traffic, "2");
        assert_eq!(delta(), (vec![], vec![20]));
    }
    let busy = traffic.routes().groups["2"].targets()[0].begin_request();
    replica.apply(update(vec![group(2, &[], true)]), &traffic);
    assert_eq!(delta(), (vec![("2".to_owned(), Draining)], vec![]));
    drop(busy);
    assert_eq!(delta(), (vec![("2".to_owned(), Unspecified)], vec![]));
    replica.apply(update(vec![group(1, &[1, 9], true)]), &traffic);
    assert_eq!(delta().0, [("1".to_owned(), Unspecified), ("9".to_owned(), Unspecified)]);
    assert_eq!(used(&traffic, "1"), [1], "it follows the verdicts now");
}

#[tokio::test(start_paused = true)]
async fn a_target_checked_elsewhere_is_ejected_after_failed_connections() {
    let (_, traffic) = proxy(vec![group(1, &[1, 2], true)]);
    (0..5).for_each(|_| traffic.routes().groups["1"].targets()[0].record_connection(false));
    assert_eq!(used(&traffic, "1"), [2]);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(used(&traffic, "1"), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn without_a_controller_a_proxy_checks_the_groups_that_get_requests() {
    let (_, traffic) = proxy(vec![group(1, &[1, 9], true), group(2, &[2], true)]);
    let scenario = async {
        sleep(Duration::from_secs(2)).await;
        assert_eq!(used(&traffic, "1"), [1]);
        sleep(Duration::from_secs(10)).await;
        assert_eq!((used(&traffic, "1"), traffic.report().len()), (vec![1, 9], 2));
        traffic.set_has_session(true);
        sleep(Duration::from_secs(2)).await;
        assert_eq!((used(&traffic, "1"), traffic.report().len()), (vec![1], 0));
    };
    tokio::select! {
        () = scenario => {}
        () = fallback::watch(&traffic) => panic!("it never ends"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_entry_is_reported_and_keeps_its_old_value() {
    let (mut replica, traffic) = proxy(vec![group(1, &[1], true), group(2, &[2], true)]);
    let broken = wire::Entry { body: vec![0xff], ..group(1, &[1], true) };
    let digests = replica.digests();
    replica.apply(update(vec![broken, group(2, &[3], true)]), &traffic);
    assert!(replica.error().is_some_and(|error| error.contains("cannot decode")));
    assert_eq!((used(&traffic, "1"), used(&traffic, "2")), (vec![1], vec![3]));
    assert_ne!(replica.digests()[1], digests[1], "the next session sends it again");
    replica.apply(update(vec![group(1, &[4], true)]), &traffic);
    assert_eq!(replica.error(), None);
}

#[tokio::test(start_paused = true)]
async fn the_cache_grows_by_each_update_and_survives_damage_at_any_byte() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("routes");
    let open = || {
        let traffic = Traffic::simulated(Shutdown::new());
        (Replica::open(TableCache::new(dir.path()).unwrap(), &traffic).0, traffic)
    };
    let (mut replica, traffic) = open();
    let (mut states, mut bytes) = (vec![(replica.digests(), Vec::new())], Vec::new());
    for port in 1..=3 {
        replica.apply(update(vec![group(1, &[port], true)]), &traffic);
        states.push((replica.digests(), vec![port]));
        let grown = std::fs::read(&path).unwrap();
        assert!(grown.starts_with(&bytes) && grown.len() > bytes.len());
        bytes = grown;
    }
    let load = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let (replica, traffic) = open();
        (replica.digests(), used(&traffic, "1"))
    };
    assert_eq!(load(&bytes), states[3]);
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(
            states[..3].contains(&load(&bytes[..at])) && states[..3].contains(&load(&damaged)),
            "byte {at}"
        );
    }
    // A controller of an older Berth version sends full tables instead of updates.
    let target_groups = vec![wire::TargetGroup::read(&group(1, &[7], false).body).unwrap()];
    replica.apply(wire::Table { target_groups, ..wire::Table::default() }, &traffic);
    assert!(!path.exists() && replica.digests().is_empty());
    assert_eq!(used(&open().1, "1"), [7]);
}

#[tokio::test(start_paused = true)]
async fn a_handover_retains_targets_that_are_missing_from_the_backup() {
    let (mut replica, traffic) = proxy(vec![group(1, &[1, 2], true)]);
    let (restored, stopping) = (vec!["10.0.0.1:3".to_owned()], vec!["10.0.0.1:2".to_owned()]);
    let handover = Some(wire::Handover { restored, stopping });
    replica.apply(update(vec![wire::Entry { handover, ..group(1, &[3, 4], false) }]), &traffic);
    assert_eq!(used(&traffic, "1"), [1, 4]);
}
