//! The schedule of a chaos run: its rounds of faults and operator changes, as a pure function of the seed.
//!
//! Faults and changes are drawn from shuffled decks, so every kind occurs once before any occurs again.

use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_tests::harness::chance::{draw, index, pick};

pub(crate) const HOSTS: usize = 3;

/// The sizes of clock jumps, in seconds. Authentication tokens allow a minute of clock skew, so the larger jumps also
/// make the host's authentication fail.
const CLOCK_STEPS: [i64; 4] = [20, 50, 600, 3_600];

/// How long faults stay active, in seconds. The shortest value is below every timeout, and the longest exceeds the
/// timeouts for lost hosts and health checks.
const HOLDS: [u64; 6] = [2, 6, 14, 18, 25, 40];

const CHANGES: [Change; 14] = [
    Change::Reboot,
    Change::Reboot,
    Change::Deploy("shop-web"),
    Change::Deploy("shop-worker"),
    Change::Deploy("shop-db"),
    Change::Deploy("shop-queue"),
    Change::ScaleWeb(2),
    Change::ScaleWeb(3),
    Change::MoveVolume,
    Change::MoveVolume,
    Change::RunJobs,
    Change::BackUp,
    Change::BackUp,
    Change::BackUp,
];

const KINDS: [Kind; 28] = [
    Kind::ClockForward,
    Kind::ClockBack,
    Kind::Partition(Cut::Isolated),
    Kind::Partition(Cut::FromHosts),
    Kind::Partition(Cut::FromOneHost),
    Kind::Partition(Cut::Outbound),
    Kind::Partition(Cut::Inbound),
    Kind::Partition(Cut::OutboundRpc),
    Kind::Partition(Cut::InboundRpc),
    Kind::FullDisk(Program::Controller),
    Kind::FullDisk(Program::Agent),
    Kind::FullDisk(Program::Proxy),
    Kind::FullDisk(Program::Engine),
    Kind::FullDisks,
    Kind::Kill(Program::Controller),
    Kind::Kill(Program::Agent),
    Kind::Kill(Program::Proxy),
    Kind::Kill(Program::Engine),
    Kind::Freeze(Program::Controller),
    Kind::Freeze(Program::Agent),
    Kind::Freeze(Program::Proxy),
    Kind::Freeze(Program::Engine),
    Kind::KillContainer,
    Kind::FreezeContainer,
    Kind::KillAllControllers,
    Kind::RebootWithoutQuorum,
    Kind::PowerCut,
    Kind::PowerCutOfOthers,
];

/// Every third round has one of these faults, alone and for long enough that Berth must have named it.
const PARTS: [Part; 9] = [
    Part::Path,
    Part::TaskNetwork,
    Part::LargePackets,
    Part::PublicPort,
    Part::HungDisk,
    Part::ReadOnlyDisk,
    Part::NewAddress,
    Part::Copy,
    Part::Rollback,
];
pub(crate) const LONG_HOLD: Duration = Duration::from_secs(60);

/// One round of a chaos run: a change is requested, one or two faults are injected, and after `hold` they are healed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Round {
    pub(crate) number: u64,
    pub(crate) change: Option<Change>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) hold: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Deploy(&'static str),
    ScaleWeb(i32),
    MoveVolume,
    RunJobs,
    BackUp,
    Reboot,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) target: Target,
    /// The delay between the previous fault and this one. For a round's first fault, it is counted from the operator's
    /// change.
    pub(crate) delay: Duration,
    /// A number that selects the container that the fault affects, or the size of a clock jump.
    pub(crate) choice: usize,
}

/// The kind of a fault. Faults that overlap are injected in the order of these variants, so that an earlier fault never
/// prevents verifying the effect of a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    ClockForward,
    ClockBack,
    Partition(Cut),
    FullDisk(Program),
    /// All disks of a host are full, as on a machine that has only one.
    FullDisks,
    KillContainer,
    FreezeContainer,
    Kill(Program),
    Freeze(Program),
    KillAllControllers,
    /// The controllers of the other hosts are killed, and then this host loses its power and boots.
    RebootWithoutQuorum,
    PowerCut,
    /// Only this host keeps its power.
    PowerCutOfOthers,
    HalfAlive(Part),
}

/// What fails on a host whose processes run, and reach the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// The task network to one other host.
    Path,
    TaskNetwork,
    LargePackets,
    PublicPort,
    HungDisk,
    ReadOnlyDisk,
    NewAddress,
    /// Another machine starts Berth from a copy of the host's data directories.
    Copy,
    /// Those directories are rolled back. The volumes are not, because no acknowledged order may be lost.
    Rollback,
}

/// The traffic that a network partition drops. Clients still reach the host, unless it is isolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cut {
    Isolated,
    FromHosts,
    FromOneHost,
    /// Drops the frames that this host sends to the other hosts.
    Outbound,
    Inbound,
    /// Blocks this host's connections to the other controllers. Connections in the other direction work.
    OutboundRpc,
    InboundRpc,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Program {
    Controller,
    Agent,
    Proxy,
    Engine,
}

/// The host that a fault targets, by index or by its role at the start of the round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    VirtualIp,
    Database,
    Host(usize),
}

/// Returns an endless sequence of rounds of faults and operator changes, determined by `seed`.
pub(crate) fn rounds(seed: u64) -> impl Iterator<Item = Round> {
    let random = Entropy::seeded(seed);
    let (mut kinds, mut changes, mut parts) = (Vec::new(), Vec::new(), Vec::new());
    (1..).map(move |number| {
        if number % 3 == 0 {
            let part = draw(&random, &mut parts, &PARTS);
            // A closed port ends for clients when the virtual IP has moved, so a change would fail orders without a condition.
            // A rollback pauses backups.
            let change = (![Part::PublicPort, Part::Rollback].contains(&part))
                .then(|| draw(&random, &mut changes, &CHANGES));
            return Round {
                number,
                change,
                faults: vec![fault(&random, Kind::HalfAlive(part))],
                hold: LONG_HOLD,
            };
        }
        let count = pick(&random, &[1, 2, 2, 2]);
        let mut faults: Vec<Fault> =
            (0..count).map(|_| fault(&random, draw(&random, &mut kinds, &KINDS))).collect();
        faults.sort_by_key(|fault| fault.kind);
        let change = Some(draw(&random, &mut changes, &CHANGES));
        Round { number, change, faults, hold: Duration::from_secs(pick(&random, &HOLDS)) }
    })
}

// === impl Program ===

impl Program {
    pub(crate) const ALL: [Self; 4] = [Self::Engine, Self::Controller, Self::Agent, Self::Proxy];
}

// === impl Fault ===

impl Fault {
    pub(crate) fn clock_step_s(self) -> i64 {
        let size = CLOCK_STEPS[self.choice % CLOCK_STEPS.len()];
        if self.kind == Kind::ClockBack { -size } else { size }
    }
}

// === impl Kind ===

impl Kind {
    /// Whether the two faults would act on the same component if they were on one host.
    pub(crate) fn collides_with(self, other: Self) -> bool {
        let subject = |kind| match kind {
            Self::Freeze(program) => Self::Kill(program),
            Self::ClockBack => Self::ClockForward,
            Self::FullDisk(_) => Self::FullDisks,
            other => other,
        };
        subject(self) == subject(other)
    }
}

fn fault(random: &Entropy, kind: Kind) -> Fault {
    let any = Target::Host(index(random, HOSTS));
    let likely = match kind {
        Kind::Kill(Program::Proxy) | Kind::Freeze(Program::Proxy) | Kind::FullDisk(Program::Proxy) => {
            Target::VirtualIp
        }
        Kind::Kill(Program::Agent | Program::Engine)
        | Kind::Freeze(Program::Agent | Program::Engine)
        | Kind::FullDisk(Program::Agent | Program::Engine)
        | Kind::RebootWithoutQuorum
        | Kind::PowerCutOfOthers
        | Kind::KillContainer
        | Kind::FreezeContainer => Target::Database,
        Kind::HalfAlive(_) => Target::Database,
        _ => Target::Leader,
    };
    let target = pick(random, &[likely, likely, Target::Leader, Target::VirtualIp, Target::Database, any]);
    let target = if kind == Kind::HalfAlive(Part::PublicPort) { Target::VirtualIp } else { target };
    Fault { kind, target, delay: Duration::from_millis(random.below(5_000)), choice: index(random, 1_000) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_seed_determines_the_schedule() {
        let schedule = |seed| rounds(seed).take(50).collect::<Vec<_>>();
        assert_eq!(schedule(7), schedule(7));
        assert_ne!(schedule(7), schedule(8));
    }

    #[test]
    fn every_fault_and_change_occurs_early_and_faults_overlap_in_order() {
        for seed in 0..50 {
            let early: Vec<Round> = rounds(seed).take(KINDS.len() * 3 / 2).collect();
            let kinds = early.iter().flat_map(|round| &round.faults).map(|fault| fault.kind);
            assert_eq!(kinds.collect::<BTreeSet<_>>().len(), KINDS.len() + PARTS.len(), "seed {seed}");
            assert!(CHANGES.iter().all(|change| early.iter().any(|round| round.change == Some(*change))));
            assert!(early.iter().any(|round| round.faults.len() == 2));
            assert!(early.iter().all(|round| round.faults.is_sorted_by_key(|fault| fault.kind)));
        }
    }

    #[test]
    fn faults_collide_only_on_one_subject() {
        assert!(Kind::Kill(Program::Agent).collides_with(Kind::Freeze(Program::Agent)));
        assert!(Kind::ClockForward.collides_with(Kind::ClockBack));
        assert!(!Kind::Kill(Program::Agent).collides_with(Kind::Freeze(Program::Proxy)));
    }
}
