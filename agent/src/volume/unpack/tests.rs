//! Tests that unpacking is atomic, and changes nothing but a vacant target.

use std::os::unix::fs::MetadataExt as _;

use tar::EntryType::{Char, Directory, Link, Regular, Symlink};

use super::*;

/// An entry's name, type, and content or link target.
type Entry<'a> = (&'a str, EntryType, &'a str);

const FOLDER: [Entry<'_>; 3] =
    [(ROOT, Directory, ""), ("content/a", Regular, "new"), ("content/b", Symlink, "a")];

fn pack(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, kind, text) in entries {
        let (mut header, data) = (Header::new_gnu(), if *kind == Regular { *text } else { "" });
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(data.len() as u64);
        header.set_mode(0o4750);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(77);
        header.set_cksum();
        builder.append(&header, data.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn unpack(archive: &[u8], target: &Path) -> io::Result<()> {
    if_vacant(archive, target)
}

#[test]
fn modes_times_and_links_arrive_and_existing_files_stay() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, file) = (dir.path().join("folder"), dir.path().join("folder/a"));
    fs::create_dir(&folder).unwrap();
    unpack(&pack(&FOLDER), &folder).unwrap();
    let about = fs::metadata(&file).unwrap();
    assert_eq!((about.mode() & 0o7777, about.mtime()), (0o750, 77));
    fs::write(&file, "data").unwrap();
    for archive in [pack(&FOLDER), pack(&FOLDER[..1]), pack(&[(ROOT, Regular, "new")])] {
        unpack(&archive, &folder).unwrap();
        unpack(&archive, &file).unwrap();
        assert_eq!(fs::read(folder.join("b")).unwrap(), b"data");
    }
}

#[test]
fn a_truncated_archive_leaves_nothing() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), pack(&FOLDER));
    for length in (0..archive.len()).step_by(256) {
        assert!(unpack(&archive[..length], &dir.path().join("target")).is_err(), "{length}");
        assert!(is_vacant(dir.path()).unwrap());
    }
}

#[test]
fn random_archives_change_nothing_beside_their_target() {
    let entropy = Entropy::seeded(1);
    let pick = |count: usize| usize::try_from(entropy.below(count as u64)).unwrap();
    for _ in 0..1_000 {
        let dir = tempfile::tempdir().unwrap();
        let (other, target) = (dir.path().join("other"), dir.path().join("target"));
        fs::write(&other, "kept").unwrap();
        let (absolute, before) = (other.to_str().unwrap(), fs::metadata(&other).unwrap().mode());
        let names = [
            ROOT,
            "content/a",
            "content/a/",
            "content/a/other",
            "content/a/new",
            "content/../../new",
            absolute,
        ];
        let (kinds, links) = ([Directory, Regular, Symlink, Symlink, Link, Char], ["../..", absolute]);
        let mut entries: Vec<Entry<'_>> = FOLDER[..pick(4).min(1)].to_vec();
        entries.extend((0..=pick(3)).map(|_| (names[pick(7)], kinds[pick(6)], links[pick(2)])));
        let is_unpacked = unpack(&pack(&entries), &target).is_ok();
        let after = fs::metadata(&other).unwrap();
        assert_eq!((after.mode(), after.nlink(), after.len()), (before, 1, 4), "{entries:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1 + usize::from(is_unpacked), "{entries:?}");
        assert!(!target.is_symlink());
    }
}
