//! Injects random faults while the mixed [`workload`](crate::workload) runs.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::agent::Agent;
use crate::isolation::{run_each, seeds};
use crate::workload::Workload;
use crate::world::{Setup, World, simulate};

const DEFAULT_SEEDS: u64 = 2;
const DAY_S: i64 = 24 * 3_600;

/// The clock jumps to inject, in seconds. The smallest is tolerated by authentication tokens, and the largest exceeds a
/// secret's recovery window.
const CLOCK_STEPS_S: [i64; 8] = [20, 300, 7_200, 30 * DAY_S, -20, -300, -7_200, -30 * DAY_S];

#[test]
fn the_cluster_recovers_from_random_faults() {
    run_each(seeds(DEFAULT_SEEDS), |seed| {
        simulate(seed, Setup::new(3), async |world| {
            let workload = run_with_faults(&world, Duration::from_secs(30)).await;
            workload.check_recovery().await;
        });
    });
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    let seed = seeds(1).start;
    let traces = run_each([seed, seed].into_iter(), |seed| {
        simulate(seed, Setup::new(3), async |world| {
            drop(run_with_faults(&world, Duration::from_secs(8)).await)
        });
    });
    assert!(traces[0].contains("FAULT") && traces[0].contains("leader epoch started"), "{}", traces[0]);
    for (first, second) in traces[0].lines().zip(traces[1].lines()) {
        assert_eq!(first, second);
    }
}

pub(crate) async fn run_with_faults(world: &World, time: Duration) -> Workload {
    let mut workload = Box::pin(Workload::create(world)).await;
    let (agents, began) = (workload.agents(), Instant::now());
    world.external().set_faulty(true);
    let faults = async {
        while began.elapsed() < time {
            inject(world, &agents);
            sleep(Duration::from_millis(world.entropy().below(3_000))).await;
        }
    };
    tokio::join!(workload.run(time), faults);
    workload
}

/// Injects one fault, or heals all. Without `agents`, only the controllers are affected.
pub(crate) fn inject(world: &World, agents: &[Agent]) {
    let one = world.choose(&[0, 1, 2]);
    let agent = agents.get(world.choose(&[0, 1, 2])).into_iter();
    match world.entropy().below(16) {
        0 => world.crash(one),
        1 => {
            world.crash(one);
            world.restart(one);
        }
        2 => {
            // Simulate a power cut: all controllers crash and restart together.
            (0..3).for_each(|controller| world.crash(controller));
            (0..3).for_each(|controller| world.restart(controller));
        }
        3 => world.partition(one, (one + 1) % 3),
        4 => world.others(one).for_each(|other| world.delay(one, other)),
        5 => world.delay_clients(one),
        6 => world.slow_disk(one, world.choose(&[100, 2_000])),
        7 => world.fill_disk(one),
        8..=9 => world.step_clock(one, world.choose(&CLOCK_STEPS_S)),
        10 => agent.for_each(|agent| agent.set_cut_off(true)),
        11 => agent.for_each(Agent::exit_all),
        _ => world.heal(),
    }
}
