//! Tests of which target each balancing algorithm chooses.

use std::collections::BTreeMap;

use berth_process::shutdown::Shutdown;
use tokio::time::advance;
use wire::TargetHealth;

use super::*;
use crate::tls::upstream::TargetTransport;

/// Builds a group whose targets have the ports 1 to `count`. The targets start in the healthy state if `interval_ms` is
/// 0, and otherwise in the `initial` state.
fn group(reported: &wire::TargetGroup, count: u16, interval_ms: u32) -> Group {
    let (shutdown, signal) = (Shutdown::new(), Arc::<Signal>::default());
    let target = |port: u16| {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let check =
            (wire::HealthCheck { interval_ms, ..wire::HealthCheck::default() }, TargetTransport::Plain);
        Arc::new(Target::new("g", address, check, port.to_string(), shutdown.child(), Arc::clone(&signal)))
    };
    let group = Group::new(reported, String::new(), Arc::clone(&signal), None);
    let targets: Vec<_> = (1..=count).map(target).collect();
    for target in &targets {
        target.is_verified.store(reported.verifies_targets, Ordering::Relaxed);
    }
    group.set_targets(targets, Arc::new(reported.clone()), "a");
    group
}

fn counts(group: &Group, requests: usize) -> BTreeMap<u16, usize> {
    let (entropy, mut counts) = (Entropy::seeded(7), BTreeMap::new());
    for _ in 0..requests {
        *counts
            .entry(group.next(&[], &entropy).expect("the group has a target").address.port())
            .or_default() += 1;
    }
    counts
}

/// Returns how many requests each of three targets receives. The first target has a request in flight.
fn request_counts(reported: &wire::TargetGroup, healthy: &[u16], requests: usize) -> BTreeMap<u16, usize> {
    let group = group(reported, 3, 1);
    for target in group.targets().iter() {
        let is_healthy = healthy.contains(&target.address.port());
        let health = if is_healthy { TargetHealth::Healthy } else { TargetHealth::Unhealthy };
        target.set_health(health, String::new());
    }
    let _busy = group.targets()[0].begin_request().expect("the target is still registered");
    counts(&group, requests)
}

fn config(algorithm: Algorithm) -> wire::TargetGroup {
    wire::TargetGroup { algorithm: algorithm.into(), ..wire::TargetGroup::default() }
}

#[test]
fn round_robin_uses_healthy_targets_or_fails_open() {
    let robin = config(Algorithm::RoundRobin);
    assert_eq!(request_counts(&robin, &[1, 3], 10), BTreeMap::from([(1, 5), (3, 5)]));
    assert_eq!(request_counts(&robin, &[], 9), BTreeMap::from([(1, 3), (2, 3), (3, 3)]));
    let two = wire::TargetGroup { least_healthy: 2, ..robin.clone() };
    assert_eq!(request_counts(&two, &[1], 9).len(), 3);
    let half = wire::TargetGroup { least_healthy_percent: 50, ..robin };
    assert_eq!((request_counts(&half, &[1], 9).len(), request_counts(&half, &[1, 2], 9).len()), (3, 2));
}

#[test]
fn only_a_verified_group_fails_open_to_the_targets_that_have_been_healthy() {
    for (verifies_targets, expected) in [(true, vec![1, 3]), (false, vec![1, 2, 3])] {
        let group = group(&wire::TargetGroup { verifies_targets, ..config(Algorithm::RoundRobin) }, 3, 1);
        assert_eq!(counts(&group, 6).len(), 3, "no target has been healthy yet");
        for index in [0, 2] {
            group.targets()[index].set_health(TargetHealth::Healthy, String::new());
            group.targets()[index].set_health(TargetHealth::Unhealthy, String::new());
        }
        assert_eq!(counts(&group, 6).into_keys().collect::<Vec<_>>(), expected);
        let tried = [0, 2].map(|index| group.targets()[index].address);
        let last_resort = group.next(&tried, &Entropy::seeded(7));
        assert_eq!(last_resort.map(|target| target.address.port()), Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn verifying_does_not_change_how_unchecked_targets_fail_open() {
    for verifies_targets in [false, true] {
        let reported = wire::TargetGroup {
            verifies_targets,
            least_healthy_percent: 50,
            ..config(Algorithm::RoundRobin)
        };
        let group = group(&reported, 3, 0);
        for target in &group.targets()[..2] {
            (0..5).for_each(|_| target.record_connection(false));
            assert!(!target.is_healthy());
        }
        assert_eq!(counts(&group, 6), BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    }
}

#[test]
fn least_outstanding_requests_avoids_the_busy_target() {
    let least = config(Algorithm::LeastOutstandingRequests);
    assert_eq!(request_counts(&least, &[1, 2, 3], 10), BTreeMap::from([(2, 5), (3, 5)]));
}

#[test]
fn two_choices_avoid_the_busy_target_of_a_large_group() {
    let group = group(&config(Algorithm::LeastOutstandingRequests), 100, 0);
    let _busy = group.targets()[0].begin_request();
    let counts = counts(&group, 2_000);
    assert!(counts.get(&1).is_none_or(|count| *count <= 2), "{counts:?}");
    assert!((2..=100).all(|port| (20..25).contains(&counts[&port])), "{counts:?}");
}

#[test]
fn same_zone_targets_are_preferred_until_overloaded() {
    let zones = [(1, "a"), (2, "b"), (3, "a")].map(|(port, zone)| (format!("127.0.0.1:{port}"), zone.into()));
    let group = group(
        &wire::TargetGroup { zones: zones.into(), ..config(Algorithm::LeastOutstandingRequests) },
        3,
        0,
    );
    let entropy = Entropy::seeded(7);
    let mut busy = Vec::new();
    let mut counts = BTreeMap::<u16, usize>::new();
    for _ in 0..60 {
        let next = group.next(&[], &entropy).expect("the group has a target");
        *counts.entry(next.address.port()).or_default() += 1;
        busy.push(next.begin_request());
    }
    assert!(counts[&1].abs_diff(counts[&3]) < 2 && counts[&1] > 2 * counts[&2], "{counts:?}");
    assert!(counts[&2] > 3, "they have too much at some point: {counts:?}");
    (0..5).for_each(|_| group.targets()[0].record_connection(false));
    busy.clear();
    assert_eq!(
        group.next(&[], &entropy).expect("the group has a target").address.port(),
        3,
        "the other one is left out"
    );
}

#[test]
fn random_spreads_requests_about_evenly() {
    let counts = request_counts(&config(Algorithm::Random), &[1, 2, 3], 3_000);
    assert!(counts.len() == 3 && counts.values().all(|count| (850..1_150).contains(count)), "{counts:?}");
}

#[test]
fn a_retry_gets_a_target_that_was_not_tried() {
    for algorithm in [Algorithm::RoundRobin, Algorithm::LeastOutstandingRequests, Algorithm::Random] {
        for size in [3, 12] {
            let (group, entropy) = (group(&config(algorithm), size, 0), Entropy::seeded(7));
            let mut tried = Vec::new();
            while let Some(target) = group.next(&tried, &entropy) {
                assert!(!tried.contains(&target.address), "{algorithm:?}");
                tried.push(target.address);
            }
            assert_eq!(tried.len(), usize::from(size), "{algorithm:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_ejected_target_returns_without_any_other_change() {
    let group = group(&config(Algorithm::RoundRobin), 2, 0);
    (0..5).for_each(|_| group.targets()[0].record_connection(false));
    assert_eq!(counts(&group, 4), BTreeMap::from([(2, 4)]));
    advance(Duration::from_secs(30)).await;
    assert_eq!(counts(&group, 4), BTreeMap::from([(1, 2), (2, 2)]));
}

#[tokio::test(start_paused = true)]
async fn slow_start_raises_the_share_of_a_new_target() {
    let group = group(&wire::TargetGroup { slow_start_s: 100, ..config(Algorithm::RoundRobin) }, 2, 1);
    group.targets()[0].set_health(TargetHealth::Healthy, String::new());
    assert_eq!(counts(&group, 2), BTreeMap::from([(1, 2)]));
    advance(Duration::from_secs(100)).await;
    group.targets()[1].set_health(TargetHealth::Healthy, String::new());
    for (seconds, expected) in [(20, 70..130), (80, 500..501)] {
        advance(Duration::from_secs(seconds)).await;
        let share = counts(&group, 1_000)[&2];
        assert!(expected.contains(&share), "{share}");
    }
}

#[test]
fn sticky_clients_move_only_when_their_target_fails() {
    let sticky =
        wire::TargetGroup { stickiness: Some(wire::Stickiness::default()), ..config(Algorithm::RoundRobin) };
    let group = group(&sticky, 10, 0);
    let ports = || -> Vec<u16> {
        let of =
            |client: u32| group.for_client(IpAddr::from(client.to_be_bytes()), &[]).unwrap().address.port();
        (0..1_000).map(of).collect()
    };
    let before = ports();
    assert_eq!(before, ports());
    assert!((1..=10).all(|port| (60..140).contains(&before.iter().filter(|it| **it == port).count())));
    assert_eq!(group.with_cookie(b"1").map(|target| target.address.port()), Some(1));
    (0..5).for_each(|_| group.targets()[0].record_connection(false));
    assert!(before.iter().zip(ports()).all(|(before, now)| (*before == now) == (*before != 1)));
    assert!(group.with_cookie(b"1").is_none() && group.with_cookie(b"11").is_none());
}

#[test]
fn reachable_targets_come_first_even_if_they_are_not_healthy() {
    let group = group(&wire::TargetGroup::default(), 3, 1_000);
    let targets = group.targets();
    let chosen = || {
        let ports = (0..6).filter_map(|_| group.next(&[], &Entropy::seeded(1))).map(|it| it.address.port());
        std::collections::BTreeSet::from_iter(ports)
    };
    for target in &targets[..2] {
        target.set_verdict(true, false);
        target.set_reachable(false);
    }
    assert_eq!(chosen(), [3].into());
    targets[2].set_reachable(false);
    assert_eq!(chosen(), [1, 2].into(), "with none left, the last verdicts count");
}

#[test]
fn a_withheld_target_gets_no_requests_although_it_passes_its_check() {
    let group = group(&wire::TargetGroup::default(), 2, 1_000);
    let targets = group.targets();
    targets[1].set_verdict(true, true);
    targets.iter().for_each(|target| target.set_health(TargetHealth::Healthy, String::new()));
    assert_eq!(counts(&group, 10), BTreeMap::from([(1, 10)]));

    targets[1].set_verdict(true, false);
    assert_eq!(counts(&group, 10), BTreeMap::from([(1, 5), (2, 5)]));
}
