//! Tests that any sequence of commands preserves the invariants, replays to the same state and survives a snapshot, and
//! that a rejected command changes nothing.

use std::time::Duration;

use berth_types::core::id::ClusterName;
use berth_types::ecs::cluster::Cluster;
use proptest::prelude::*;

use self::arbitrary::command;
use crate::command::Command;
use crate::fixture::{self, Machine, SeededRng};
use crate::state::Installation;
use crate::state::invariant::check;

mod arbitrary;
mod regions;
mod reports;
mod services;
mod traces;

#[test]
fn the_newest_time_does_not_go_back_with_the_clock() {
    let mut machine = Machine::new();
    let (start, later) = (machine.now, machine.now.plus(Duration::from_secs(3_600)));
    for (now, name) in [(later, "a"), (start, "b")] {
        machine.now = now;
        machine.must_apply(Command::CreateCluster(Cluster {
            name: ClusterName::new(name),
            ..fixture::cluster()
        }));
        assert_eq!(machine.state.last_command_at(), later);
    }
}

/// Returns the state advanced to `revision` without applying a command.
fn at_revision(mut state: Installation, revision: u64) -> Installation {
    state.skip(revision);
    state
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_command_sequence_preserves_the_invariants(seeds in proptest::collection::vec(any::<u64>(), 1..150)) {
        let mut machine = Machine::new();
        machine.log = Some(Vec::new());
        for seed in seeds {
            let mut dice = SeededRng::new(seed);
            machine.now = machine.now.plus(Duration::from_millis(dice.below(20_000)));
            let before = machine.state.clone();
            let command = command(&machine.state, machine.now, &mut dice);
            let text = format!("{command:?}");
            if machine.apply(command).is_err() {
                prop_assert!(at_revision(before, machine.revision) == machine.state, "refused, and yet: {text}");
            }
            let violations = check(&machine.state);
            prop_assert!(violations.is_empty(), "{violations:?} after {text}");
        }
        let bytes = machine.state.encode_snapshot();
        let restored = Installation::decode_snapshot(&bytes).expect("this build wrote the snapshot");
        prop_assert!(restored == machine.state, "a snapshot lost something");

        let mut replayed = Machine::new().state;
        for (revision, envelope) in machine.log.iter().flatten() {
            replayed.apply(*revision, envelope);
        }
        prop_assert!(replayed.encode_snapshot() == bytes, "the same log gave another state");
    }
}
