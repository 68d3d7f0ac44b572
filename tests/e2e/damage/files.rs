//! Finds the files of a data directory in the manual's table, and damages them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const TABLE: &str = include_str!("../../../docs/reference/files.md");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Derived,
    Copy,
    Original,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    Missing,
    Empty,
    Truncated,
    Flipped,
}

/// One damage to one file.
#[derive(Clone, Debug)]
pub(super) struct Case {
    /// The file's path without the numbers and digests in it, because those change while a server runs.
    shape: String,
    pub(super) kind: Kind,
    damage: Damage,
}

/// Returns every case for the files that `server` has in `dir`.
///
/// # Panics
/// If the manual's table lacks one of them.
pub(super) fn cases(server: &str, dir: &Path) -> Vec<Case> {
    let mut shapes = BTreeMap::new();
    let mut unlisted = Vec::new();
    for name in files(dir) {
        match kind(server, &name) {
            Some(kind) => drop(shapes.insert(shape(&name), kind)),
            None => unlisted.push(name),
        }
    }
    assert!(unlisted.is_empty(), "docs/reference/files.md lacks these files of the {server}: {unlisted:?}");
    assert!(!shapes.is_empty(), "{} has no files", dir.display());
    let only = std::env::var("BERTH_DAMAGE").unwrap_or_default();
    let damages = [Damage::Missing, Damage::Empty, Damage::Truncated, Damage::Flipped];
    let chosen = shapes.into_iter().filter(|(shape, _)| shape.starts_with(&only));
    chosen
        .flat_map(|(shape, kind)| damages.map(|damage| Case { shape: shape.clone(), kind, damage }))
        .collect()
}

impl Case {
    /// Damages the largest file of this shape in `dir`, if there still is one.
    pub(super) fn apply(&self, dir: &Path) {
        let paths =
            files(dir).into_iter().filter(|name| shape(name) == self.shape).map(|name| dir.join(name));
        let Some(path) = paths.max_by_key(|path| (path.metadata().unwrap().len(), path.clone())) else {
            return;
        };
        let bytes = fs::read(&path).unwrap();
        let middle = used_bytes(&bytes) / 2;
        let file = File::options().write(true).open(&path).unwrap();
        match self.damage {
            Damage::Missing => fs::remove_file(&path).unwrap(),
            Damage::Empty => file.set_len(0).unwrap(),
            Damage::Truncated => file.set_len(middle as u64).unwrap(),
            Damage::Flipped => {
                let byte = bytes.get(middle).map_or(1, |byte| byte ^ 1);
                file.write_all_at(&[byte], middle as u64).unwrap();
            }
        }
    }
}

/// Returns the length without the zeros with which journals are allocated in advance.
fn used_bytes(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 64] = [0; 64];
    let unused = bytes.rchunks_exact(ZEROS.len()).take_while(|chunk| *chunk == ZEROS).count();
    bytes.len() - unused * ZEROS.len()
}

/// Lists the regular files below `dir`, except those that a server has set aside.
fn files(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(dir.join(&folder)).unwrap().map(Result::unwrap) {
            let path = folder.join(entry.file_name());
            let name = path.display().to_string();
            if matches("set-aside*", &name) || matches("*.damaged*", &name) || name == "blobs/damaged" {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                folders.push(path);
            } else if entry.file_type().unwrap().is_file() {
                found.push(name);
            }
        }
    }
    found
}

/// Replaces each run of hexadecimal digits that has a decimal one, or that names a folder of blobs.
fn shape(name: &str) -> String {
    let word = |word: &str| {
        let text = word.trim_end_matches(['/', '.', '-']);
        let digits = text.strip_prefix('v').unwrap_or(text);
        let is_hex = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_number =
            is_hex && (digits.bytes().any(|byte| byte.is_ascii_digit()) || name.starts_with("blobs/"));
        if is_number { word.replace(digits, "N") } else { word.to_owned() }
    };
    name.split_inclusive(['/', '.', '-']).map(word).collect()
}

/// Returns the kind in the first row of the table that has the file.
fn kind(server: &str, name: &str) -> Option<Kind> {
    TABLE.lines().find_map(|line| {
        let ["", servers, patterns, kind, ..] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
            return None;
        };
        let is_listed = servers.split(", ").any(|listed| listed == server)
            && patterns.split('`').skip(1).step_by(2).any(|pattern| matches(pattern, name));
        is_listed.then(|| match kind {
            "Derived" => Kind::Derived,
            "Copy" => Kind::Copy,
            "Original" => Kind::Original,
            other => panic!("{other} is no kind of file"),
        })
    })
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start).is_some_and(|rest| (0..=rest.len()).any(|at| matches(pattern, &rest[at..])))
}
