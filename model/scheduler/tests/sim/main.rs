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

mod agent;
mod availability;
mod capacity_providers;
mod cloud_map;
mod codedeploy_commands;
mod faults;
mod fleet;
mod full_fleet;
mod giving_way;
mod load_balancers;
mod operations;
mod oracle;
mod queue;
mod recorded;
mod rivals;
mod room;
mod scaling_commands;
mod stops;
mod what_if;
mod world;

use full_fleet::FullFleet;
use rivals::{Reached, Rivals};
use world::World;

const DEFAULT_SEEDS: u64 = 200;
const DEFAULT_FULL_FLEETS: u64 = 24;
const DEFAULT_RIVALRIES: u64 = 12;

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

#[test]
#[expect(clippy::print_stdout, reason = "the counts show what the seeds have reached")]
fn nothing_stops_in_vain() {
    let counts = for_each_seed(DEFAULT_RIVALRIES, |seed| {
        let (violations, reached) = Rivals::new(seed).run();
        assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
        reached
    });
    let mut reached = Reached::new();
    for (what, count) in counts.into_iter().flatten() {
        *reached.entry(what).or_default() += count;
    }
    println!("reached: {reached:#?}");
    // A few seeds that are run to reproduce a failure cannot reach everything.
    if seeds(DEFAULT_RIVALRIES).count() as u64 >= DEFAULT_RIVALRIES {
        let actions = rivals::ACTIONS.map(|action| format!("{action:?}"));
        let causes = stops::CAUSES.map(|cause| format!("stop: {cause:?}"));
        for required in actions.into_iter().chain(causes) {
            assert!(reached.contains_key(&required), "no seed has reached {required}");
        }
    }
}

/// These seeds once left room unused: for a daemon's deployment, a larger revision or a standby task. The others kept a
/// database on a missing image, gave a standby task's room away, forgot which revision a database had run, started and
/// stopped stand-ins in a loop, gave away the room that a database needed after its rollback, forgot why a database had
/// stopped, and waited for the stop of a task that the minimum kept running.
#[test]
fn services_stay_up_in_rare_cases() {
    for seed in [1053, 1803, 2245, 2535, 3058, 3775, 5140, 10149, 10968, 40076, 40364] {
        assert_eq!(FullFleet::new(seed).run(), Default::default(), "seed {seed}");
    }
}

#[test]
fn nothing_stops_in_vain_while_a_reboot_meets_the_loss_of_a_zone() {
    assert_eq!(Rivals::new(10990).run().0, Default::default());
}

#[test]
fn a_moved_task_does_not_wait_for_room_on_the_host_that_it_leaves() {
    assert_eq!(Rivals::new(40493).run().0, Default::default());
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

/// Runs every seed, also after a failure, and returns the results.
fn for_each_seed<T: Send>(default: u64, run: fn(u64) -> T) -> Vec<T> {
    // Each run is single-threaded and independent of the others, so seeds can run in parallel.
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let run_share = |first: usize| {
        let share = seeds(default).skip(first).step_by(threads);
        Vec::from_iter(share.map(|seed| catch_unwind(AssertUnwindSafe(|| run(seed))).map_err(|_| seed)))
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let shares = Vec::from_iter((0..threads).map(|first| scope.spawn(move || run_share(first))));
        shares.into_iter().flat_map(|share| share.join().expect("panics are caught")).collect()
    });
    let failed = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    if let Some(seed) = failed.iter().min() {
        let next = *seed + 1;
        panic!(
            "{failed:?} failed; reproduce with: BERTH_SEEDS={seed}..{next} cargo test --workspace --test sim"
        );
    }
    results.into_iter().flatten().collect()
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
