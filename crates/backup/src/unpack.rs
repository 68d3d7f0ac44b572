//! Creates the files of a listing in an empty staging directory. No entry can reach outside of it.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustic_core::repofile::{Node, NodeType};
use rustix::fs::{Advice, AtFlags, CWD, FileType, Mode, Timespec, Timestamps};

use crate::entry::{self, FileId, ROOT, file_id};
use crate::{FileSystem, blocks};

/// The name of the only staged entry when the volume is a single file.
pub const SINGLE_FILE: &str = ".berth-file";
/// The shortest run of zeros that becomes a hole.
const HOLE_BYTES: usize = 64 << 10;
/// A large file goes to the disk in parts of this size while the rest arrives, so that the final sync is short.
const WRITEBACK_BYTES: u64 = 8 << 20;

pub(crate) struct Unpacker {
    staging: PathBuf,
    pub(crate) file_system: FileSystem,
    /// The directories that are being filled, outermost first. They get their times and modes when they are complete.
    open: Vec<(PathBuf, Node)>,
    linked: HashMap<FileId, PathBuf>,
    has_root: bool,
}

/// Writes to a part of a file that holds no data yet, and leaves holes for zeros.
pub(crate) struct Sparse<'a> {
    pub(crate) file: &'a File,
    pub(crate) offset: u64,
}

// === impl Unpacker ===

impl Unpacker {
    pub(crate) fn new(staging: &Path) -> io::Result<Self> {
        Ok(Self {
            staging: staging.to_owned(),
            file_system: FileSystem::open(staging)?,
            open: Vec::new(),
            linked: HashMap::new(),
            has_root: false,
        })
    }

    /// Adds the next entry of a depth-first listing. `create` must create a regular file, and fail if its path exists.
    pub(crate) fn add(
        &mut self,
        path: &Path,
        node: &Node,
        create: &mut dyn FnMut(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let added = self.target(path, node).and_then(|target| self.create(target, node, create));
        added.map_err(|error| entry::at(path, &error))
    }

    /// Returns whether the listing had any entry.
    pub(crate) fn finish(self) -> io::Result<bool> {
        self.open.iter().rev().try_for_each(|(path, node)| set_metadata(path, node))?;
        self.file_system.sync()?;
        Ok(self.has_root)
    }

    fn target(&mut self, path: &Path, node: &Node) -> io::Result<PathBuf> {
        let outside = || io::Error::other("the entry is outside the volume");
        let inner = path.strip_prefix(ROOT).map_err(|_| outside())?;
        if inner.as_os_str().is_empty() {
            return match (std::mem::replace(&mut self.has_root, true), &node.node_type) {
                (false, NodeType::Dir) => Ok(self.staging.clone()),
                (false, NodeType::File) => Ok(self.staging.join(SINGLE_FILE)),
                _ => Err(outside()),
            };
        }
        let target = self.staging.join(inner);
        while let Some((done, node)) = self.open.pop_if(|(dir, _)| Some(&**dir) != target.parent()) {
            set_metadata(&done, &node)?;
        }
        // The parent must be a directory that was created here, and not a symbolic link.
        let is_plain = inner.components().all(|part| matches!(part, Component::Normal(_)));
        if self.open.is_empty() || !is_plain { Err(outside()) } else { Ok(target) }
    }

    fn create(
        &mut self,
        target: PathBuf,
        node: &Node,
        create: &mut dyn FnMut(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let special = |kind, device| rustix::fs::mknodat(CWD, &target, kind, Mode::empty(), device);
        match &node.node_type {
            NodeType::Dir => {
                if target != self.staging {
                    fs::create_dir(&target)?;
                }
                self.open.push((target, node.clone()));
                return Ok(());
            }
            NodeType::File => {
                if let Some(first) = self.linked.get(&file_id(node)) {
                    return fs::hard_link(first, &target);
                }
                create(&target)?;
                if node.meta.links > 1 {
                    self.linked.insert(file_id(node), target.clone());
                }
            }
            NodeType::Symlink { .. } => symlink(node.node_type.to_link(), &target)?,
            NodeType::Fifo => special(FileType::Fifo, 0)?,
            NodeType::Dev { device } => special(FileType::BlockDevice, *device)?,
            NodeType::Chardev { device } => special(FileType::CharacterDevice, *device)?,
            NodeType::Socket => return Ok(()),
        }
        set_metadata(&target, node)
    }
}

// === impl Sparse ===

impl Write for Sparse<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(HOLE_BYTES)];
        if !blocks::is_zero(part) {
            self.file.write_all_at(part, self.offset)?;
        }
        let unwritten_from = self.offset - self.offset % WRITEBACK_BYTES;
        self.offset += part.len() as u64;
        if self.offset - unwritten_from >= WRITEBACK_BYTES {
            // This advice makes Linux start writing, without waiting for the disk. The final sync reports any error.
            let _ = rustix::fs::fadvise(
                self.file,
                unwritten_from,
                NonZeroU64::new(WRITEBACK_BYTES),
                Advice::DontNeed,
            );
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn set_metadata(path: &Path, node: &Node) -> io::Result<()> {
    // The owner comes first, because changing it clears the setuid bit and file capabilities.
    lchown(path, node.meta.uid, node.meta.gid)?;
    for attribute in &node.meta.extended_attributes {
        match xattr::set(path, &attribute.name, attribute.value.as_deref().unwrap_or_default()) {
            // An attribute that this file system or a container cannot set must not make the data unrecoverable.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied) => {}
            set => set?,
        }
    }
    if !node.is_symlink() {
        fs::set_permissions(path, fs::Permissions::from_mode(entry::permissions(node)))?;
    }
    let Some(nanoseconds) = node.meta.mtime.map(|time| time.as_nanosecond()) else { return Ok(()) };
    let (seconds, rest) = (nanoseconds.div_euclid(1_000_000_000), nanoseconds.rem_euclid(1_000_000_000));
    let time = Timespec { tv_sec: seconds as i64, tv_nsec: rest as _ };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
