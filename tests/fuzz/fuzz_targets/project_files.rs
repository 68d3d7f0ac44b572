//! Fuzzes the agent's unpacking of a project's files: no sequence of entries may write outside the target.
#![no_main]

use std::fs;

use libfuzzer_sys::fuzz_target;
use tar::{Builder, EntryType, Header};

#[path = "../../../agent/src/volume/unpack.rs"]
mod unpack;

/// Random bytes would fail a header's checksum, so they choose from these.
const NAMES: [&str; 8] =
    ["content", "content/a", "content/a/b", "content/./a/", "content/../../b", "../b", "../..", "a"];
const KINDS: [EntryType; 5] =
    [EntryType::Directory, EntryType::Regular, EntryType::Symlink, EntryType::Link, EntryType::Fifo];

fuzz_target!(|bytes: &[u8]| {
    let name = |byte: u8| NAMES[usize::from(byte) % NAMES.len()].as_bytes();
    let mut archive = Builder::new(Vec::new());
    for entry in bytes.chunks_exact(3).take(8) {
        let (mut header, path) = (Header::new_gnu(), name(entry[0]));
        header.as_old_mut().name[..path.len()].copy_from_slice(path);
        header.set_link_name_literal(name(entry[1])).unwrap();
        header.set_entry_type(KINDS[usize::from(entry[2]) % KINDS.len()]);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_cksum();
        archive.append(&header, &[][..]).unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("target");
    let result = unpack::if_vacant(&archive.into_inner().unwrap()[..], &target);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), usize::from(result.is_ok()));
    assert!(!target.is_symlink());
});
