//! Tests of when an instance's silence counts towards declaring it lost.

use super::*;
use crate::session::tests::{fleet_state, join};

const WINDOW: Duration = Duration::from_secs(3);
const SECOND: Duration = Duration::from_secs(1);

fn fleet(count: u8) -> (Installation, Vec<InstanceId>) {
    let mut state = fleet_state();
    let ids = (1..=count).map(|number| join(&mut state, number)).collect();
    (state, ids)
}

/// Simulates one second on the leader, in which the `live` instances are reported as alive. Returns the longest time
/// that any instance has been silent, in seconds.
async fn second(leases: &Leases, state: &Installation, live: &[InstanceId]) -> u64 {
    tokio::time::advance(SECOND).await;
    leases.renew(live.iter().copied());
    leases.silent(state, WINDOW).into_values().max().unwrap_or_default().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_gives_every_lease_its_full_time() {
    let (leases, (state, ids)) = (Leases::default(), fleet(2));
    for _ in 0..9 {
        second(&leases, &state, &ids[..1]).await;
    }
    assert_eq!(second(&leases, &state, &ids[..1]).await, 10);
    leases.reset();
    assert_eq!(second(&leases, &state, &[]).await, 0);
    leases.renew([InstanceId::new(1)]);
    assert!(leases.reconnected(&state, WINDOW).is_empty(), "an instance nobody registered is no news");
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_is_not_silent_for_the_time_before_it_registered() {
    let (leases, (mut state, ids)) = (Leases::default(), fleet(1));
    for _ in 0..30 {
        second(&leases, &state, &ids).await;
    }
    join(&mut state, 2);
    for expected in [0, 0, 0, 4] {
        assert_eq!(second(&leases, &state, &ids).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_stall_does_not_count_as_instance_silence() {
    let (leases, (state, ids)) = (Leases::default(), fleet(3));
    second(&leases, &state, &ids).await;
    tokio::time::advance(30 * SECOND).await;
    // The leader hears from its own agents before the other controllers report on theirs. No instance may be declared
    // lost in between.
    assert_eq!(second(&leases, &state, &ids[..1]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_mass_reconnect_loses_only_the_instance_that_stays_away() {
    let (leases, (state, ids)) = (Leases::default(), fleet(61));
    for seconds in 1..=30 {
        let longest = second(&leases, &state, &ids[..2 * seconds]).await;
        assert!(longest < 10, "{longest} s after {seconds} s");
    }
    for _ in 0..6 {
        second(&leases, &state, &ids[..60]).await;
    }
    assert_eq!(second(&leases, &state, &ids[..60]).await, 10);
}

#[tokio::test(start_paused = true)]
async fn flapping_instances_delay_a_loss_only_for_a_limited_time() {
    let (leases, (state, ids)) = (Leases::default(), fleet(11));
    for seconds in 1..=60 {
        let live = if seconds % 5 == 0 { &ids[..10] } else { &[] };
        assert_eq!(second(&leases, &state, live).await >= 10, seconds == 60, "after {seconds} s");
    }
}
