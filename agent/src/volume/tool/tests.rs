//! Tests of the volume tool, with real files and the real `tar`.

use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};

use super::*;

fn tool(action: &str, root: &Path, input: &[u8]) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    run_action(action, root, input, &mut output).map(|()| output)
}

fn dir_with(name: &str, text: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(name), text).unwrap();
    dir
}

#[test]
fn a_copy_keeps_modes_links_and_holes() {
    let (source, target) = (dir_with("rows", "1"), dir_with("old", "0"));
    let (from, to) = (source.path(), target.path());
    fs::hard_link(from.join("rows"), from.join("-odd\nname")).unwrap();
    symlink("/nowhere", from.join("link")).unwrap();
    File::create(from.join("sparse")).unwrap().write_all_at(b"end", 1 << 36).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();
    fs::set_permissions(from, fs::Permissions::from_mode(0o2750)).unwrap();

    let archive = tool("export", from, &[]).unwrap();
    assert!(archive.len() < 1 << 20);
    assert!(tool("import", to, &archive).unwrap_err().to_string().contains("other data"));
    tool("replace", to, &archive).unwrap();
    assert!(to.join("old").exists(), "nothing is replaced before the commit");
    tool("commit", to, &[]).unwrap();

    assert_eq!(
        tree::entries(to).unwrap(),
        ["-odd\nname", "link", "rows", "sparse"].map(|name| to.join(name))
    );
    assert_eq!(fs::metadata(to).unwrap().mode() & 0o7777, 0o2750);
    assert_eq!(fs::metadata(to.join("rows")).unwrap().nlink(), 2);
    assert!(fs::metadata(to.join("sparse")).unwrap().blocks() < 1_000);
    assert_eq!(tree::digest(to).unwrap(), tree::digest(from).unwrap());
}

#[test]
fn a_bad_archive_leaves_the_volume_as_it_was() {
    let (source, target) = (dir_with("rows", "new"), dir_with("rows", "old"));
    let archive = tool("export", source.path(), &[]).unwrap();
    let before = tree::digest(target.path()).unwrap();
    let mut of_other_files = Vec::new();
    export(source.path(), Some(before), &mut of_other_files).unwrap();
    for bad in [&archive[..archive.len() - 512], &of_other_files, &[]] {
        assert!(tool("replace", target.path(), bad).is_err());
        tool("discard", target.path(), &[]).unwrap();
        assert_eq!(tree::entries(target.path()).unwrap().len(), 1);
        assert_eq!(tree::digest(target.path()).unwrap(), before);
    }
}

#[test]
fn an_abandoned_import_removes_only_its_own_files() {
    let (source, target) = (dir_with("rows", "1"), tempfile::tempdir().unwrap());
    tool("import", target.path(), &tool("export", source.path(), &[]).unwrap()).unwrap();
    assert_eq!(tool("abandon", target.path(), &[]).unwrap(), EMPTY.as_bytes());
    assert!(tree::entries(target.path()).unwrap().is_empty());
    assert_ne!(tool("abandon", source.path(), &[]).unwrap(), EMPTY.as_bytes());
    assert!(source.path().join("rows").exists());
}

#[test]
fn files_and_directories_are_copied_to_paths_that_do_not_exist() {
    let (source, target) = (dir_with("nginx.conf", "events {}"), dir_with("existing.conf", ""));
    let file = source.path().join("nginx.conf");
    for (from, name) in [(&*file, "new.conf"), (&*file, "existing.conf"), (source.path(), "folder")] {
        let to = target.path().join(name);
        tool("replace", &to, &tool("export", from, &[]).unwrap()).unwrap();
        tool("commit", &to, &[]).unwrap();
        assert_eq!(tree::digest(&to).unwrap(), tree::digest(from).unwrap(), "{name}");
    }
    assert_eq!(tree::entries(target.path()).unwrap().len(), 3);
}

/// Reads the kernel's clock for files, which advances in ticks of up to 10 ms.
fn file_time_ms() -> i64 {
    let created = tempfile::tempfile().unwrap().metadata().unwrap();
    created.ctime() * 1_000 + created.ctime_nsec() / 1_000_000
}

#[test]
fn every_kind_of_change_is_found_and_reading_is_none() {
    type Change = fn(&Path);
    let changes: [(&str, Change); 5] = [
        (UNCHANGED, |file| drop(fs::read(file).unwrap())),
        ("changed", |file| fs::remove_file(file).unwrap()),
        ("changed", |file| fs::rename(file, file.with_extension("old")).unwrap()),
        ("changed", |file| fs::write(file.with_extension("new"), "").unwrap()),
        ("changed", |file| {
            let opened = File::options().write(true).open(file).unwrap();
            opened.write_all_at(b"2", 0).unwrap();
            opened.set_modified(std::time::UNIX_EPOCH).unwrap();
        }),
    ];
    for (expected, change) in changes {
        let volume = tempfile::tempdir().unwrap();
        let file = volume.path().join("nested/rows");
        fs::create_dir(volume.path().join("nested")).unwrap();
        fs::write(&file, "1").unwrap();
        let since_ms = file_time_ms() + 1;
        while file_time_ms() < since_ms {}
        change(&file);
        let printed = tool("changes", volume.path(), since_ms.to_string().as_bytes()).unwrap();
        assert_eq!(String::from_utf8(printed).unwrap(), expected);
    }
}
