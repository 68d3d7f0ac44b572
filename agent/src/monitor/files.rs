//! Hashes a container's files, and compares them with its image. Everything here blocks.
//!
//! The container controls these files. No path may lead out of its root, and only regular files are opened for reading.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{Context, SHA256};
use rustix::fs::{CWD, Mode, OFlags, openat, readlinkat};
use tokio::time::Instant;

use super::event::Version;
use crate::limits;
use crate::runtime::observer::Profile;

/// The most names that are followed in one path, which ends loops of links.
const STEPS: usize = 128;

/// Reads the files of one container.
pub(super) struct Files {
    profile: Arc<Profile>,
    started_at_ns: u64,
    layers: Vec<PathBuf>,
    known: BTreeMap<Version, Content>,
    /// The start of the current minute, and the bytes that were hashed in it.
    spent: (Instant, u64),
}

/// What is known about a file. The default is that of one which cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) sha256: String,
    pub(super) is_in_image: bool,
}

/// A regular file, not yet opened for reading.
struct Found {
    handle: File,
    /// Its path below the root, without links.
    path: PathBuf,
    version: Version,
}

// === impl Files ===

impl Files {
    pub(super) fn new(profile: Arc<Profile>, started_at_ns: u64) -> Self {
        Self {
            layers: profile.layers.clone(),
            profile,
            started_at_ns,
            known: BTreeMap::new(),
            spent: (Instant::now(), 0),
        }
    }

    /// Examines the file that the sensor saw at `path`, unless it has been rewritten since.
    pub(super) fn examine(&mut self, main_pid: Option<u32>, path: &Path, seen: Version) -> Content {
        if let Some(content) = self.known.get(&seen) {
            return content.clone();
        }
        let is_same = |found: &Found| {
            (found.version.size, found.version.modified_at_ns) == (seen.size, seen.modified_at_ns)
        };
        let Some(found) = self.locate(main_pid, path).filter(is_same) else { return Content::default() };
        let Some(sha256) = self.hash(&found) else { return Content::default() };
        let original = self.layers.iter().skip(1).find_map(|layer| find(layer, &found.path));
        let original = original.filter(|original| original.version.size == seen.size);
        let is_in_image =
            original.and_then(|original| self.hash(&original)).is_some_and(|hash| hash == sha256);
        if self.known.len() >= limits::HASHED_FILES {
            self.known.pop_first();
        }
        self.known.entry(seen).or_insert(Content { sha256, is_in_image }).clone()
    }

    /// Returns the version of a script, if it has changed since the container started and is not the image's.
    pub(super) fn new_script(&mut self, main_pid: Option<u32>, path: &Path) -> Option<Version> {
        let version = self.locate(main_pid, path)?.version;
        (version.changed_at_ns > self.started_at_ns && !self.examine(main_pid, path, version).is_in_image)
            .then_some(version)
    }

    /// Returns the container's root directory while its main process runs, and notes its layers for the time after.
    pub(super) fn find_root(&mut self, main_pid: Option<u32>) -> Option<PathBuf> {
        let process = PathBuf::from(format!("/proc/{}", main_pid?));
        let read = |name: &str| std::fs::read_to_string(process.join(name)).unwrap_or_default();
        if !read("cgroup").contains(&self.profile.runtime_id) {
            return None;
        }
        if self.layers.is_empty() {
            self.layers = mounted_layers(&read("mounts")).unwrap_or_default();
        }
        Some(process.join("root"))
    }

    /// Finds a file through the container's main process or, once that has exited, on the host's disk.
    fn locate(&mut self, main_pid: Option<u32>, path: &Path) -> Option<Found> {
        if let Some(found) = self.find_root(main_pid).and_then(|root| find(&root, path)) {
            return Some(found);
        }
        let mounts = self.profile.mounts.iter().filter(|mount| path.starts_with(&mount.container_path));
        let Some(mount) = mounts.max_by_key(|mount| mount.container_path.len()) else {
            return find(self.layers.first()?, path);
        };
        let found = find(Path::new(&mount.source), path.strip_prefix(&mount.container_path).ok()?)?;
        Some(Found { path: Path::new(&mount.container_path).join(&found.path), ..found })
    }

    fn hash(&mut self, found: &Found) -> Option<String> {
        if self.spent.0.elapsed() >= Duration::from_secs(60) {
            self.spent = (Instant::now(), 0);
        }
        self.spent.1 = self
            .spent
            .1
            .checked_add(found.version.size)
            .filter(|sum| *sum <= limits::HASHED_BYTES_PER_MINUTE)?;
        let mut file =
            File::open(format!("/proc/self/fd/{}", found.handle.as_raw_fd())).ok()?.take(found.version.size);
        let (mut digest, mut piece) = (Context::new(&SHA256), vec![0; 64 << 10]);
        while let length @ 1.. = file.read(&mut piece).ok()? {
            digest.update(&piece[..length]);
        }
        Some(hex::encode(digest.finish()))
    }
}

/// Resolves a path as if `root` were the root directory. `openat2` could do this, but systemd blocks it for the agent's
/// unit (`RestrictSUIDSGID`).
fn find(root: &Path, path: &Path) -> Option<Found> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = File::from(openat(CWD, root, flags, Mode::empty()).ok()?);
    let (mut opened, mut resolved) = (Vec::<File>::new(), PathBuf::new());
    let mut names: Vec<_> = path.iter().rev().map(OsStr::to_owned).collect();
    for _ in 0..STEPS {
        let Some(name) = names.pop() else {
            let handle = opened.pop()?;
            let version = version(&handle.metadata().ok().filter(Metadata::is_file)?);
            return Some(Found { handle, path: resolved, version });
        };
        match name.as_bytes() {
            b"." => {}
            b"/" => (opened, resolved) = (Vec::new(), PathBuf::new()),
            b".." => {
                opened.pop();
                resolved.pop();
            }
            _ => {
                let next =
                    openat(opened.last().unwrap_or(&root), &name, flags | OFlags::NOFOLLOW, Mode::empty())
                        .ok()?;
                if let Ok(target) = readlinkat(&next, "", Vec::new()) {
                    names.extend(
                        Path::new(OsStr::from_bytes(target.as_bytes())).iter().rev().map(OsStr::to_owned),
                    );
                } else {
                    opened.push(next.into());
                    resolved.push(&name);
                }
            }
        }
    }
    None
}

fn version(file: &Metadata) -> Version {
    let time =
        |seconds: i64, rest: i64| seconds.wrapping_mul(1_000_000_000).wrapping_add(rest).cast_unsigned();
    Version {
        inode: file.ino(),
        changed_at_ns: time(file.ctime(), file.ctime_nsec()),
        modified_at_ns: time(file.mtime(), file.mtime_nsec()),
        size: file.size(),
    }
}

/// Returns the layers of the root file system in a mount table. With containerd's image store, Docker does not name them.
fn mounted_layers(table: &str) -> Option<Vec<PathBuf>> {
    let options = table.lines().find_map(|line| line.strip_prefix("overlay / overlay "))?;
    let option = |name: &str| options.split([',', ' ']).find_map(|option| option.strip_prefix(name));
    let upper = Path::new(option("upperdir=")?);
    // containerd shortens a long list to paths relative to its directory of snapshots.
    let snapshots = upper.parent()?.parent()?;
    let lower = option("lowerdir=")?.split(':').map(|layer| snapshots.join(layer));
    Some(std::iter::once(upper.to_owned()).chain(lower).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_stay_inside_the_root_and_only_regular_files_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir_all(root.join("usr/bin")).unwrap();
        fs::write(root.join("usr/bin/tool"), "x").unwrap();
        fs::write(dir.path().join("outside"), "x").unwrap();
        symlink(dir.path().join("outside"), root.join("absolute")).unwrap();
        for (target, name) in [("/usr/bin", "bin"), ("../outside", "relative"), ("loop", "loop")] {
            symlink(target, root.join(name)).unwrap();
        }
        rustix::fs::mkfifoat(CWD, root.join("pipe"), Mode::RWXU).unwrap();
        assert_eq!(find(&root, Path::new("/../bin/../bin/tool")).unwrap().path, Path::new("usr/bin/tool"));
        for path in ["/absolute", "/relative", "/../outside", "/loop", "/pipe", "/usr", "/"] {
            assert!(find(&root, Path::new(path)).is_none(), "{path}");
        }
    }

    #[test]
    fn a_file_is_the_images_only_if_what_was_seen_has_the_same_content() {
        let (upper, lower) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let layers = vec![upper.path().to_owned(), lower.path().to_owned()];
        let mut files = Files::new(Arc::new(Profile { layers, ..Profile::default() }), 0);
        for (name, content, is_in_image) in [("same", "old", true), ("changed", "new", false)] {
            fs::write(lower.path().join(name), "old").unwrap();
            fs::write(upper.path().join(name), content).unwrap();
            let seen = version(&fs::metadata(upper.path().join(name)).unwrap());
            assert_eq!(files.examine(None, Path::new(name), seen).is_in_image, is_in_image);
            assert_eq!(
                files.examine(None, Path::new(name), Version { modified_at_ns: 1, ..seen }),
                Content::default()
            );
        }
    }

    #[test]
    fn layers_are_read_from_the_mount_table() {
        let table = "overlay / overlay rw,lowerdir=/s/2/fs:1/fs,upperdir=/s/3/fs,workdir=/s/3/work 0 0\n";
        assert_eq!(mounted_layers(table).unwrap(), ["/s/3/fs", "/s/2/fs", "/s/1/fs"].map(PathBuf::from));
        assert_eq!(mounted_layers("/dev/vda / btrfs rw 0 0\n"), None);
    }
}
