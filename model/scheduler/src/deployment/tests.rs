//! Tests of the rolling deployment arithmetic: a table of cases, and a property test of its bounds.

use proptest::prelude::*;

use super::{Counts, Starts, Stops};

/// Returns the counts of a service that has no tasks yet, with this desired count, minimum (floor) and maximum
/// (ceiling).
fn counts(desired: u32, min_healthy: u32, max_running: u32) -> Counts {
    Counts { desired, min_healthy, max_running, ..Counts::default() }
}

/// Returns `counts` with `count` tasks of the primary deployment, all healthy.
fn current(count: u32, counts: Counts) -> Counts {
    Counts { current: count, current_settled: count, current_healthy: count, ..counts }
}

#[test]
fn rolling_deployments_start_and_stop_tasks_as_ecs_documents() {
    // Columns: the service's task counts, tasks started now, starts blocked by `maximumPercent`, healthy old tasks
    // stopped.
    let rows = [
        // Minimum 100%, maximum 200%: all new tasks start at once, and the old tasks stay until the new ones are
        // healthy.
        (Counts { occupied: 4, old_healthy: 4, ..counts(4, 4, 8) }, 4, 0, 0),
        (current(4, Counts { occupied: 8, old_healthy: 4, ..counts(4, 4, 8) }), 0, 0, 4),
        // One new task is healthy, so one old task may stop.
        (
            Counts {
                occupied: 8,
                current: 4,
                current_settled: 4,
                current_healthy: 1,
                old_healthy: 4,
                ..counts(4, 4, 8)
            },
            0,
            0,
            1,
        ),
        // Minimum 50%, maximum 100%: the old tasks stay until their replacements are prepared.
        (Counts { occupied: 4, old_healthy: 4, ..counts(4, 2, 4) }, 0, 4, 0),
        // Two old tasks are already stopping and will free room, so no further task has to stop.
        (Counts { occupied: 4, leaving: 2, old_healthy: 2, ..counts(4, 2, 4) }, 0, 2, 0),
        (Counts { occupied: 2, old_healthy: 2, ..counts(4, 2, 4) }, 2, 2, 0),
        // Minimum 100%, maximum 150%: two tasks are replaced at a time.
        (Counts { occupied: 4, old_healthy: 4, ..counts(4, 4, 6) }, 2, 2, 0),
        (current(2, Counts { occupied: 6, old_healthy: 4, ..counts(4, 4, 6) }), 0, 2, 2),
        // Minimum 100%, maximum 100%: no task can start or stop, so the deployment is stuck.
        (Counts { occupied: 4, old_healthy: 4, ..counts(4, 4, 4) }, 0, 4, 0),
        // Scaling to zero stops every task, whatever the percentages.
        (Counts { occupied: 4, old_healthy: 4, ..counts(0, 0, 0) }, 0, 0, 4),
    ];
    for (row, now, blocked, old_healthy) in rows {
        let starts = row.starts();
        assert_eq!(starts, Starts { now, blocked }, "{row:?}");
        let expected = Stops { old_healthy, ..Stops::default() };
        assert_eq!(row.stops(starts.blocked), expected, "{row:?}");
    }
}

#[test]
fn replacements_start_first_if_the_ceiling_allows() {
    let unhealthy = Counts { occupied: 4, unhealthy: 1, ..current(3, counts(4, 4, 8)) };
    assert_eq!(unhealthy.starts(), Starts { now: 1, blocked: 0 });
    assert_eq!(unhealthy.stops(unhealthy.starts().blocked), Stops::default());
    let replaced = Counts { occupied: 5, unhealthy: 1, ..current(4, counts(4, 4, 8)) };
    assert_eq!(replaced.stops(replaced.starts().blocked).unhealthy, 1);

    let draining = Counts { occupied: 4, draining_healthy: 2, ..current(2, counts(4, 2, 8)) };
    assert_eq!(draining.starts(), Starts { now: 2, blocked: 0 });
    assert_eq!(draining.stops(draining.starts().blocked), Stops::default());
    let replaced = Counts { occupied: 6, draining_healthy: 2, ..current(4, counts(4, 2, 8)) };
    assert_eq!(replaced.stops(replaced.starts().blocked).draining_healthy, 2);
}

#[test]
fn only_unhealthy_tasks_stop_unprepared_if_the_ceiling_leaves_no_room() {
    let unhealthy = Counts { occupied: 4, unhealthy: 1, ..current(3, counts(4, 4, 4)) };
    assert_eq!(unhealthy.stops(unhealthy.starts().blocked).unhealthy, 1);
    let draining = Counts { occupied: 4, draining_healthy: 2, ..current(2, counts(4, 3, 4)) };
    assert_eq!(draining.stops(draining.starts().blocked).draining_healthy, 0);
    let held = Counts { occupied: 4, draining_healthy: 2, ..current(2, counts(4, 4, 4)) };
    assert_eq!(held.stops(held.starts().blocked), Stops::default());
}

#[test]
fn an_unhealthy_task_stops_for_a_replacement_that_cannot_be_placed() {
    let row = Counts { occupied: 4, unhealthy: 2, ..current(2, counts(4, 2, 8)) };
    assert_eq!(row.stops(row.starts().blocked).unhealthy, 0);
    assert_eq!(row.stops(1).unhealthy, 1);
}

#[test]
fn unconfirmed_tasks_do_not_count_as_surplus() {
    // There are six tasks and four are desired, but two are unconfirmed because their instance has only just
    // reconnected.
    let row = Counts { current: 6, current_settled: 4, current_healthy: 4, occupied: 6, ..counts(4, 4, 8) };
    assert_eq!(row.stops(row.starts().blocked), Stops::default());
    let settled = Counts { current_settled: 6, current_healthy: 6, ..row };
    assert_eq!(settled.stops(settled.starts().blocked).current_healthy, 2);
}

fn any_counts() -> impl proptest::strategy::Strategy<Value = Counts> {
    let size = || 0..12_u32;
    let shape = (0..12_u32, 0..=100_u32, 100..=200_u32);
    let tasks = (size(), size(), size(), size(), size(), size(), size(), size(), size());
    (shape, tasks).prop_map(|((desired, minimum, maximum), tasks)| {
        let (
            pending,
            settling,
            healthy,
            shaky,
            old_not_healthy,
            old_healthy,
            unhealthy,
            draining_not_healthy,
            draining_healthy,
        ) = tasks;
        let current = pending + settling + healthy + shaky;
        let running = old_not_healthy + old_healthy + unhealthy + draining_not_healthy + draining_healthy;
        let leaving = pending % 3;
        Counts {
            desired,
            min_healthy: (desired * minimum).div_ceil(100),
            max_running: desired * maximum / 100,
            occupied: current + running + leaving,
            leaving,
            current,
            current_settled: pending + healthy + shaky,
            current_healthy: healthy,
            old_not_healthy,
            old_healthy,
            unhealthy,
            draining_not_healthy,
            draining_healthy,
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn starts_and_stops_stay_within_the_floor_and_ceiling(counts in any_counts(), unplaced in 0..4_u32) {
        let starts = counts.starts();
        if starts.now > 0 {
            prop_assert!(counts.occupied + starts.now <= counts.max_running);
            prop_assert!(counts.current + starts.now <= counts.desired);
        }
        let stops = counts.stops(starts.blocked + unplaced);
        prop_assert!(stops.old_not_healthy <= counts.old_not_healthy && stops.old_healthy <= counts.old_healthy);
        prop_assert!(stops.unhealthy <= counts.unhealthy);
        prop_assert!(stops.draining_not_healthy <= counts.draining_not_healthy);
        prop_assert!(stops.draining_healthy <= counts.draining_healthy);
        let healthy = counts.current_healthy + counts.old_healthy + counts.draining_healthy;
        let stopped = stops.old_healthy + stops.draining_healthy + stops.current_healthy;
        prop_assert!(healthy - stopped >= counts.min_healthy.min(healthy));
        let spared = stops.current_not_healthy + stops.current_healthy;
        prop_assert!(counts.current_settled - spared >= counts.desired.min(counts.current_settled));
    }
}
