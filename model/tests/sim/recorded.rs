//! Replays Raft logs written by older builds: this build must read and replay every recording in `recorded/`.
//!
//! Fields of stored types may be added but never renamed or removed, which the compiler cannot check. So each recording
//! must decode without unknown fields, and its replay must end in the state whose digest is in `NAME.digest`. A
//! different digest means that `apply` treats old entries differently. Such a change needs a feature level instead.
//!
//! `BERTH_RECORD=19 cargo test --workspace --test sim recorded` writes `recorded/19.log` with the current types, and a
//! digest for every recording that lacks one. Run it when the stored types have grown, and keep the older recordings.
//! The controller's test of generated requests records the commands of the other services.

use std::path::{Path, PathBuf};

use berth_model::command::{Command, Envelope};
use berth_model::state::{Installation, invariant};

use crate::fixture::{START, cluster};
use crate::world::World;
use crate::{cloud_map, codedeploy_commands, load_balancers, scaling_commands};

/// A seed whose run produces nearly every kind of command within its first few hundred entries.
const SEED: u64 = 3;
const COMMANDS: usize = 400;

fn recordings_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/recorded")
}

fn record() -> Vec<u8> {
    let mut world = World::new(SEED);
    world.run_fault_phase();
    let first = std::iter::once(Command::CreateCluster(cluster()))
        .chain(load_balancers::commands())
        .chain(cloud_map::commands())
        .chain(scaling_commands::commands())
        .chain(codedeploy_commands::commands());
    let first = first.map(|command| Envelope { command, issued_at: START, traceparent: None });
    let entries = first.chain(world.log.into_iter().take(COMMANDS));
    entries.flat_map(|entry| entry.encode()).collect()
}

/// Decodes a recording. Returns its entries, and the paths of all fields that this build does not recognise.
fn read(bytes: &[u8]) -> (Vec<Envelope>, Vec<String>) {
    let (mut entries, mut unknown) = (Vec::new(), Vec::new());
    let mut reader = rmp_serde::Deserializer::new(bytes);
    while !reader.get_ref().is_empty() {
        let decoded = Envelope::decode(reader.get_ref());
        let entry: Result<Envelope, _> =
            serde_ignored::deserialize(&mut reader, |path| unknown.push(path.to_string()));
        entry.expect("the entry can be decoded again to collect its unknown fields");
        entries.push(decoded.expect("this build can decode the entries of older builds"));
    }
    (entries, unknown)
}

#[test]
fn recorded_logs_of_older_builds_are_replayed() {
    if let Some(name) = std::env::var_os("BERTH_RECORD") {
        let path = recordings_directory().join(name).with_extension("log");
        std::fs::create_dir_all(recordings_directory()).unwrap();
        std::fs::write(path, record()).unwrap();
    }
    let recordings = std::fs::read_dir(recordings_directory()).unwrap().map(|file| file.unwrap().path());
    let mut count = 0;
    for path in recordings.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        count += 1;
        let (entries, unknown) = read(&std::fs::read(&path).unwrap());
        assert!(unknown.is_empty(), "{}: nothing takes {unknown:?}", path.display());
        let mut state = Installation::default();
        for (revision, entry) in (1..).zip(&entries) {
            state.apply(revision, entry);
            let violations = invariant::check(&state);
            assert!(violations.is_empty(), "{} at {revision}: {violations:?}", path.display());
        }
        let (digest, file) = (
            format!(
                "{:032x}
",
                state.digest()
            ),
            path.with_extension("digest"),
        );
        if std::env::var_os("BERTH_RECORD").is_some() && !file.exists() {
            std::fs::write(&file, &digest).unwrap();
        }
        let recorded = std::fs::read_to_string(&file).expect("every recording has a digest");
        assert_eq!(digest, recorded, "{} is replayed to another state", path.display());
        assert!(state.tasks().count() > 0, "{}", path.display());
    }
    assert!(count > 0, "there are no recordings");
}

#[test]
fn unknown_field_in_a_recording_is_detected() {
    let entry = Envelope { command: Command::CreateCluster(cluster()), issued_at: START, traceparent: None };
    // The envelope is a MessagePack map of three entries. Add a fourth, which simulates a field that a later build
    // removed.
    let mut bytes = entry.encode();
    bytes[0] += 1;
    bytes.extend([rmp_serde::to_vec("removed").unwrap(), rmp_serde::to_vec(&1).unwrap()].concat());
    assert_eq!(read(&bytes), (vec![entry], vec!["removed".to_owned()]));
}
