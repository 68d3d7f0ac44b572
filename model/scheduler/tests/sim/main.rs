//! A deterministic simulation of the model: the state, all planners, fake agents and a virtual clock, in one thread and
//! from one seed.
//!
//! In the fault phase, hosts die, networks partition, deployments fail, and users scale and delete services. Then the
//! faults stop, and every service must converge within a bounded time. Throughout, no plan may violate its deployment
//! bounds.
//!
//! `BERTH_SEEDS=500` runs more seeds than the default, and `BERTH_SEEDS=17..18` runs one seed. A failure prints the
//! command that reproduces it.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

mod agent;
mod availability;
mod capacity_providers;
mod cloud_map;
mod codedeploy_commands;
mod faults;
mod fleet;
mod full_fleet;
mod load_balancers;
mod oracle;
mod queue;
mod recorded;
mod room;
mod scaling_commands;
mod what_if;
mod world;

use full_fleet::FullFleet;
use world::World;

const DEFAULT_SEEDS: u64 = 200;
const DEFAULT_FULL_FLEETS: u64 = 24;

fn seeds(default: u64) -> Range<u64> {
    let requested =
        std::env::var_os("BERTH_SEEDS").and_then(|text| text.into_string().ok()).unwrap_or_default();
    match requested.split_once("..") {
        Some((from, to)) => {
            from.parse().expect("BERTH_SEEDS is N or FROM..TO")
                ..to.parse().expect("BERTH_SEEDS is N or FROM..TO")
        }
        None if requested.is_empty() => 0..default,
        None => 0..requested.parse().expect("BERTH_SEEDS is N or FROM..TO"),
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    world.run_fault_phase();
    world.recover();
    oracle::check_recovered(&mut world);
}

#[test]
fn everything_converges_once_the_faults_stop() {
    for_each_seed(DEFAULT_SEEDS, run);
}

#[test]
fn services_stay_up_on_a_full_fleet() {
    for_each_seed(DEFAULT_FULL_FLEETS, |seed| {
        let violations = FullFleet::new(seed).run();
        assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
    });
}

/// These seeds once left room unused: for a daemon's deployment, a larger revision or a standby task. The others kept a
/// database on a missing image, and gave a standby task's room away.
#[test]
fn services_stay_up_in_rare_cases() {
    for seed in [1053, 1803, 2245, 2535, 3058] {
        assert_eq!(FullFleet::new(seed).run(), Default::default(), "seed {seed}");
    }
}

#[test]
fn the_oracles_detect_stops_without_preparation() {
    let is_found = |seed| {
        let mut fleet = FullFleet::new(seed);
        fleet.world.policy.level = 0;
        fleet.run().contains_key(&availability::Rule::Gap)
    };
    assert!((0..5).any(is_found));
}

fn for_each_seed(default: u64, run: fn(u64)) {
    // Each run is single-threaded and independent of the others, so seeds can run in parallel.
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let failed = AtomicU64::new(u64::MAX);
    std::thread::scope(|scope| {
        for first in 0..threads {
            let (mut seeds, failed) = (seeds(default).skip(first).step_by(threads), &failed);
            let fails = |seed: &u64| catch_unwind(AssertUnwindSafe(|| run(*seed))).is_err();
            scope.spawn(move || seeds.find(fails).map(|seed| failed.fetch_min(seed, Ordering::Relaxed)));
        }
    });
    let seed = failed.into_inner();
    let next = seed.saturating_add(1);
    assert!(seed == u64::MAX, "reproduce with: BERTH_SEEDS={seed}..{next} cargo test --workspace --test sim");
}

#[test]
fn simulation_detects_dropped_planner_wake_ups() {
    let is_found = |seed| {
        let run = || {
            let mut world = World::new(seed);
            world.drops_wakes = true;
            world.run_fault_phase();
            world.recover();
            oracle::check_recovered(&mut world);
        };
        catch_unwind(AssertUnwindSafe(run)).is_err()
    };
    assert!((0..20).any(is_found), "twenty runs without a single wake went unnoticed");
}

#[test]
fn a_seed_gives_the_same_run_every_time() {
    let bytes = |seed| {
        let mut world = World::new(seed);
        world.run_fault_phase();
        world.state.encode_snapshot()
    };
    assert!(bytes(7) == bytes(7));
}
