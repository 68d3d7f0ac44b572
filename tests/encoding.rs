//! Holds the model's MessagePack against `rmp-serde`, which wrote all data up to format 4, on every recorded log entry
//! and snapshot: both must read the same values, and write the same bytes.
//!
//! It also checks that no recorded field is unknown. Fields of stored types may be added but never renamed or removed,
//! which the compiler cannot check.
#![cfg(test)]

use std::path::{Path, PathBuf};

use berth_state::command::{Command, Envelope};
use berth_state::state::{Installation, State};
use berth_tests::harness::fleet::unpack;
use berth_types::core::messagepack;
use berth_types::core::time::Timestamp;
use prost::bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

const FIXTURES: [&str; 7] =
    ["format-1", "format-2", "format-3", "level-21", "format-4", "format-5", "format-6"];

/// The part of a stored Raft log entry that holds commands.
#[derive(Deserialize)]
struct Entry {
    payload: Payload,
}

#[derive(Deserialize)]
enum Payload {
    Blank,
    Normal { envelopes: Vec<Bytes> },
    Membership(IgnoredAny),
}

#[test]
fn recorded_logs_are_read_and_written_alike() {
    let mut count = 0;
    for path in files(&root().join("../model/tests/recorded"), "log") {
        let bytes = std::fs::read(&path).unwrap();
        let mut splitter = rmp_serde::Deserializer::new(&bytes[..]);
        let mut state = Installation::default();
        let mut revisions = 1..;
        while !splitter.get_ref().is_empty() {
            state.apply(revisions.next().unwrap(), &compare_entry(splitter.get_ref(), &path));
            IgnoredAny::deserialize(&mut splitter).unwrap();
            count += 1;
        }
        compare_snapshot(&state.encode_snapshot(), &path);
    }
    assert!(count >= 8_668, "only {count} entries were found");
}

#[test]
fn data_directories_of_all_formats_are_read_and_written_alike() {
    let mut snapshots = 0;
    for name in FIXTURES {
        let archive = root().join("fixtures").join(name).join("stored.tar.gz");
        let folder = tempfile::tempdir().unwrap();
        unpack(&archive, "controller", folder.path()).unwrap();
        let envelopes = stored_envelopes(&folder.path().join("raft"));
        assert!(!envelopes.is_empty(), "{name} has no commands");
        for bytes in envelopes {
            let envelope = compare_entry(&bytes, &archive);
            let is_recent = matches!(name, "format-4" | "format-5" | "format-6");
            assert!(!is_recent || envelope.encode() == bytes, "{envelope:?} is written differently");
        }
        for path in files(&folder.path().join("snapshots"), "snapshot") {
            compare_snapshot(snapshot_state(&std::fs::read(path).unwrap()), &archive);
            snapshots += 1;
        }
    }
    assert!(snapshots >= 6, "only {snapshots} snapshots were found");
}

#[test]
fn an_unknown_field_is_detected() {
    let issued_at = Timestamp::from_unix_ms(0);
    let entry = Envelope { command: Command::Together(Vec::new()), issued_at, traceparent: None };
    // The envelope is a map of three entries. The fourth stands for a field that a later build removed.
    let mut bytes = entry.encode();
    bytes[0] += 1;
    messagepack::append(&mut bytes, &"removed");
    messagepack::append(&mut bytes, &1);
    assert_eq!(messagepack::unknown_field::<Envelope>(&bytes).unwrap(), Some("removed"));
}

/// Reads a value with both libraries, writes it with both, and returns it.
fn compare<T: DeserializeOwned + Serialize + PartialEq>(bytes: &[u8], source: &Path) -> T {
    let value: T = messagepack::from_slice(bytes).unwrap_or_else(|error| panic!("{source:?}: {error}"));
    assert!(value == rmp_serde::from_slice(bytes).unwrap(), "{source:?} is read differently");
    let is_written_alike = messagepack::to_vec(&value) == rmp_serde::to_vec_named(&value).unwrap();
    assert!(is_written_alike, "{source:?} is written differently");
    value
}

fn compare_entry(bytes: &[u8], source: &Path) -> Envelope {
    assert_eq!(messagepack::unknown_field::<Envelope>(bytes).unwrap(), None, "in {source:?}");
    compare(bytes, source)
}

/// After its version byte, a snapshot is one map with the fields of both the installation and its home region.
fn compare_snapshot(bytes: &[u8], source: &Path) {
    compare::<Installation>(&bytes[1..], source);
    compare::<State>(&bytes[1..], source);
}

/// Returns the state in a snapshot file, which follows 44 bytes of header and the length-prefixed metadata.
fn snapshot_state(file: &[u8]) -> &[u8] {
    let (length, rest) = file[44..].split_first_chunk().unwrap();
    &rest[usize::try_from(u32::from_be_bytes(*length)).unwrap()..]
}

/// Returns the commands in a controller's Raft log. A key is an entry's index and the number of a part, and the first part
/// starts with three bytes of header.
fn stored_envelopes(folder: &Path) -> Vec<Bytes> {
    let mut entries: Vec<Vec<u8>> = Vec::new();
    for pair in &sled::open(folder).unwrap().open_tree("log").unwrap() {
        let (key, part) = pair.unwrap();
        match entries.last_mut() {
            Some(entry) if !key.ends_with(&[0, 0]) => entry.extend_from_slice(&part),
            _ => entries.push(part[3..].to_vec()),
        }
    }
    let envelopes = |entry: Vec<u8>| match messagepack::from_slice::<Entry>(&entry).unwrap().payload {
        Payload::Normal { envelopes } => envelopes,
        Payload::Blank | Payload::Membership(IgnoredAny) => Vec::new(),
    };
    entries.into_iter().flat_map(envelopes).collect()
}

fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().map(|file| file.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
