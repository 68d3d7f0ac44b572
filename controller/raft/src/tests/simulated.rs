//! Runs three controllers over a simulated network with seeded partitions, crashes and restarts, and checks invariants.
//!
//! The controllers are the real ones, with an in-memory log that loses its unsynced entries in a crash. Each controller
//! is also a client that writes and reads, and the [`history`] checks the results. After the faults stop, every
//! acknowledged write must exist and new writes must succeed.
//!
//! `BERTH_SEEDS=50` runs more seeds than the default, and `BERTH_SEEDS=17..18` runs one. A failing seed prints the
//! command that reproduces it.

mod controller;
mod history;
mod network;

use std::num::NonZero;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{self, AccessKey};
use parking_lot::Mutex;

use controller::Shared;
use history::History;

use super::MemoryDisk;

const CONTROLLERS: usize = 3;
const DEFAULT_SEEDS: u64 = 3;

/// The simulated time that passes in one step.
const TICK: Duration = Duration::from_millis(2);
/// The fault-free time at the start, in which all three controllers become voters.
const STARTUP: Duration = Duration::from_secs(10);
/// How long faults are injected.
const FAULT_PHASE: Duration = Duration::from_secs(30);
/// The time allowed for recovery after the faults. A proposal that waits for a leader times out after ten seconds.
const RECOVERY: Duration = Duration::from_secs(15);
/// The interval between two faults.
const FAULT_EVERY: Duration = Duration::from_millis(700);

/// A bug that is injected on purpose, to check that the simulation detects it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Clients read the local state, which may be stale.
    StaleReads,
    /// Clients validate a write against the local state, which may be stale. The write's only precondition is the Raft
    /// term.
    StaleWrites,
    /// A leader commits without waiting for its own disk.
    EarlyCommits,
}

/// A simulated Raft cluster and the state of its injected faults.
struct World {
    sim: turmoil::Sim<'static>,
    entropy: Entropy,
    ledger: History,
    disks: [MemoryDisk; CONTROLLERS],
    crashed: [bool; CONTROLLERS],
    now: berth_process::clock::ManualClock,
}

fn seeds() -> Range<u64> {
    let requested =
        std::env::var_os("BERTH_SEEDS").and_then(|text| text.into_string().ok()).unwrap_or_default();
    match requested.split_once("..") {
        Some((from, to)) => from.parse().unwrap()..to.parse().unwrap(),
        None if requested.is_empty() => 0..DEFAULT_SEEDS,
        None => 0..requested.parse().unwrap(),
    }
}

fn name(controller: usize) -> String {
    format!("controller-{controller}")
}

/// Returns a disk on which some syncs take longer than a round trip, so a follower may sync an entry before the leader
/// does.
fn disk(dice: Entropy, bug: Option<Bug>) -> MemoryDisk {
    let disk = MemoryDisk::slow(move || {
        let most_ms = if dice.below(8) == 0 { 80 } else { 4 };
        Duration::from_millis(dice.below(most_ms))
    });
    if bug == Some(Bug::EarlyCommits) { disk.lying() } else { disk }
}

// === impl World ===

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(TICK)
            .simulation_duration(STARTUP + FAULT_PHASE + RECOVERY * 2)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(20))
            .tcp_capacity(4_096)
            .build();
        let dice = Entropy::seeded(seed);
        let (clock, now) = Clock::manual(1_000_000);
        let key = AccessKey::generate(identity::Role::Peer, &dice);
        let ledger = History::default();
        let disks = std::array::from_fn(|_| disk(Entropy::seeded(dice.u64()), bug));
        for (number, disk) in disks.iter().enumerate() {
            let shared = Shared {
                number,
                disk: MemoryDisk::clone(disk),
                clock: clock.clone(),
                entropy: Entropy::seeded(dice.u64()),
                key: key.clone(),
                ledger: ledger.clone(),
                bug,
            };
            let shared = Arc::new(shared);
            sim.host(name(number), move || controller::run(Arc::clone(&shared)));
        }
        Self { sim, entropy: dice, ledger, disks, crashed: [false; CONTROLLERS], now }
    }

    /// Advances the simulation by `time`, and checks the invariants after every step.
    fn advance(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.sim.step().expect("no controller exits by itself");
            self.now.advance(TICK);
            self.ledger.check();
            self.check_durability();
        }
    }

    /// Asserts that no controller exposes a revision before a quorum has synced it. During startup, one disk counts as
    /// a quorum, because not all controllers are voters yet.
    fn check_durability(&self) {
        let shown = self.ledger.newest_shown();
        let copies = self.disks.iter().filter(|disk| disk.synced() >= shown).count();
        let quorum = if self.sim.elapsed() > STARTUP { CONTROLLERS / 2 + 1 } else { 1 };
        assert!(copies >= quorum, "revision {shown:?} is visible, and synced on {copies} disks");
    }

    fn inject_faults(&mut self) {
        let end = self.sim.elapsed() + FAULT_PHASE;
        while self.sim.elapsed() < end {
            self.inject_fault();
            self.advance(FAULT_EVERY);
        }
    }

    fn inject_fault(&mut self) {
        let one = self.random_controller();
        let other = (one + 1 + self.random_controller() % (CONTROLLERS - 1)) % CONTROLLERS;
        match self.entropy.below(12) {
            0 | 1 => self.sim.partition(name(one), name(other)),
            2 => {
                for other in (0..CONTROLLERS).filter(|other| *other != one) {
                    self.sim.partition(name(one), name(other));
                }
            }
            3 => self.sim.partition_oneway(name(one), name(other)),
            4 | 5 => self.repair(),
            6 | 7 => self.crash(one),
            8 | 9 => self.interrupt_sync(),
            _ => self.restart(one),
        }
    }

    fn crash(&mut self, controller: usize) {
        if !std::mem::replace(&mut self.crashed[controller], true) {
            self.sim.crash(name(controller));
            self.disks[controller].lose_power();
        }
    }

    /// Cuts the power of the leader while only a follower has synced an entry, and restarts it before an election.
    fn interrupt_sync(&mut self) {
        for _ in 0..FAULT_EVERY.as_millis() / TICK.as_millis() {
            let newest = self.disks.iter().map(MemoryDisk::synced).max().flatten();
            let is_behind = |one: &usize| self.disks[*one].is_syncing() && self.disks[*one].synced() < newest;
            if let Some(leader) = self.ledger.newest_leader().filter(is_behind) {
                self.crash(leader);
                return self.restart(leader);
            }
            self.advance(TICK);
        }
    }

    fn random_controller(&self) -> usize {
        usize::try_from(self.entropy.below(CONTROLLERS as u64)).unwrap()
    }

    fn repair(&mut self) {
        for one in 0..CONTROLLERS {
            for other in (0..CONTROLLERS).filter(|other| *other != one) {
                self.sim.repair(name(one), name(other));
            }
        }
    }

    fn restart(&mut self, controller: usize) {
        if std::mem::take(&mut self.crashed[controller]) {
            self.sim.bounce(name(controller));
        }
    }

    fn recover(&mut self) {
        self.repair();
        (0..CONTROLLERS).for_each(|controller| self.restart(controller));
        self.advance(RECOVERY);
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed, None);
    world.advance(STARTUP);
    let born = world.ledger.acknowledged();
    assert!(born > 100, "a cluster without faults hardly wrote: {born}");
    world.inject_faults();
    world.recover();
    let recovered = world.ledger.acknowledged();
    world.advance(RECOVERY);
    assert!(world.ledger.acknowledged() > recovered + 100, "writes go on once the faults are over");
    world.ledger.check_everything_arrived(CONTROLLERS);
}

/// Takes seeds from the shared range and runs them until it is empty.
fn run_seeds(left: &Mutex<Range<u64>>) {
    while let Some(seed) = { left.lock().next() } {
        let outcome = catch_unwind(AssertUnwindSafe(|| run(seed)));
        let next = seed + 1;
        assert!(
            outcome.is_ok(),
            "reproduce with: BERTH_SEEDS={seed}..{next} cargo test --workspace --lib tests::simulated"
        );
    }
}

#[test]
fn acknowledged_writes_survive_partitions_and_crashes() {
    let left = Mutex::new(seeds());
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(|| run_seeds(&left)))));
}

/// Heartbeats overlap on these links. A read that is quicker than a round trip was confirmed by the response to a message
/// from before the read, and may be stale. `network::heartbeats` relies on openraft to prevent that.
#[test]
fn a_read_on_slow_links_waits_for_its_own_round_trip() {
    let latency = Duration::from_millis(120);
    let mut world = World::new(1, None);
    world.advance(STARTUP);
    for one in 0..CONTROLLERS {
        world.sim.set_link_latency(name(one), name((one + 1) % CONTROLLERS), latency);
    }
    world.advance(latency * 20);
    world.ledger.take_read_durations();
    world.advance(RECOVERY);
    let durations = world.ledger.take_read_durations();
    assert!(
        durations.len() > 10 && durations.iter().all(|read| *read >= (latency - TICK) * 2),
        "{durations:?}"
    );
    world.inject_faults();
}

/// Runs the simulation with an injected bug, and returns the message of the resulting violation.
fn violation(bug: Bug) -> String {
    let found = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::new(1, Some(bug));
        world.advance(STARTUP);
        world.inject_faults();
    }));
    *found
        .expect_err("the simulation detects the bug")
        .downcast::<String>()
        .expect("the panic payload is a formatted message")
}

#[test]
fn a_stale_read_is_detected() {
    let text = violation(Bug::StaleReads);
    assert!(text.contains("read a state without"), "{text}");
}

#[test]
fn a_write_validated_on_a_stale_view_is_detected() {
    let text = violation(Bug::StaleWrites);
    assert!(text.contains("validated a write without"), "{text}");
}

#[test]
fn a_commit_before_the_leaders_sync_is_detected() {
    let text = violation(Bug::EarlyCommits);
    assert!(text.contains("is visible, and synced on"), "{text}");
}
