//! Lists the files of a volume, as the nodes that restic stores.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{self, Node, NodeType};
use rustix::fs::{FileType, Mode, OFlags};

/// The directory in a volume where an import is unpacked. It is not part of the volume's content.
pub const STAGING: &str = ".berth-import";
/// The name of a volume's root in a backup.
pub(crate) const ROOT: &str = "volume";

/// The setuid, setgid and sticky bits on Linux, and in Go, whose modes restic stores.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
pub(crate) const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_PIPE: u32 = 1 << 25;
const GO_CHARACTER_DEVICE: u32 = GO_DEVICE | 1 << 21;

/// A device and an inode. It identifies a file across renames and hard links.
pub(crate) type FileId = (u64, u64);

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The path in the backup, which begins with [`ROOT`].
    pub(crate) path: PathBuf,
    /// The path on the disk.
    pub(crate) source: PathBuf,
    pub(crate) node: Node,
}

/// Lists a directory or a single file, depth first and sorted by name. It leaves out sockets, and everything if the root
/// is of another kind. It goes on after an error, because files come and go while their writers run.
pub(crate) fn walk(root: &Path) -> impl Iterator<Item = io::Result<Entry>> + Send + use<> {
    let staging = root.join(STAGING);
    let is_special = fs::metadata(root).is_ok_and(|root| !root.is_dir() && !root.is_file());
    let mut pending = if is_special { Vec::new() } else { vec![(PathBuf::from(ROOT), root.to_owned())] };
    let steps = std::iter::from_fn(move || {
        let (path, source) = pending.pop()?;
        let mut step = || {
            let Some(node) = node(&path, &source)?.filter(|_| source != staging) else { return Ok(None) };
            if node.is_dir() {
                let names = fs::read_dir(&source)?.map(|entry| Ok(entry?.file_name()));
                let mut names = names.collect::<io::Result<Vec<_>>>()?;
                names.sort();
                pending.extend(names.iter().rev().map(|name| (path.join(name), source.join(name))));
            }
            Ok(Some(Entry { path: path.clone(), source: source.clone(), node }))
        };
        Some(step().map_err(|error| at(&path, &error)))
    });
    steps.filter_map(Result::transpose)
}

/// Adds a path to an error.
pub(crate) fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(crate) fn file_id(node: &Node) -> FileId {
    (node.meta.device_id, node.meta.inode)
}

/// Returns a node's permission bits as Linux has them.
pub(crate) fn permissions(node: &Node) -> u32 {
    let mode = node.meta.mode.unwrap_or(0o600);
    SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0).fold(mode & 0o777, |all, (linux, _)| all | linux)
}

// === impl Entry ===

impl Entry {
    /// Opens the file, unless something else has taken its place since it was listed.
    pub(crate) fn open(&self) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&self.source, flags, Mode::empty())?);
        let found = file.metadata()?;
        if !found.is_file() || (found.dev(), found.ino()) != file_id(&self.node) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the file was replaced"));
        }
        Ok(file)
    }
}

fn node(path: &Path, source: &Path) -> io::Result<Option<Node>> {
    let found = fs::symlink_metadata(source)?;
    let (kind, kind_bits) = match FileType::from_raw_mode(found.mode()) {
        FileType::RegularFile => (NodeType::File, 0),
        FileType::Directory => (NodeType::Dir, GO_DIRECTORY),
        FileType::Symlink => (NodeType::from_link(&fs::read_link(source)?), GO_SYMLINK),
        FileType::Fifo => (NodeType::Fifo, GO_PIPE),
        FileType::BlockDevice => (NodeType::Dev { device: found.rdev() }, GO_DEVICE),
        FileType::CharacterDevice => (NodeType::Chardev { device: found.rdev() }, GO_CHARACTER_DEVICE),
        FileType::Socket | FileType::Unknown => return Ok(None),
    };
    let mut meta = metadata(&found, kind_bits);
    let names = match xattr::list(source) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Vec::new(),
        // An SELinux label belongs to the host.
        names => names?.filter(|name| name != "security.selinux").collect(),
    };
    for (index, name) in names.iter().enumerate() {
        // rustic does not export the type of an attribute.
        let named = serde_json::json!({ "name": name.to_string_lossy(), "value": null });
        meta.extended_attributes.push(serde_json::from_value(named)?);
        meta.extended_attributes[index].value = xattr::get(source, name)?;
    }
    Ok(Some(Node::new_node(path.file_name().unwrap_or_default(), kind, meta)))
}

fn metadata(found: &Metadata, kind_bits: u32) -> repofile::Metadata {
    let special = SPECIAL_BITS.iter().filter(|(linux, _)| found.mode() & linux != 0);
    let mtime = Timestamp::new(found.mtime(), found.mtime_nsec() as i32).ok();
    repofile::Metadata {
        mode: Some(special.fold(found.mode() & 0o777 | kind_bits, |all, (_, go)| all | go)),
        mtime,
        atime: mtime,
        ctime: Timestamp::new(found.ctime(), found.ctime_nsec() as i32).ok(),
        uid: Some(found.uid()),
        gid: Some(found.gid()),
        inode: found.ino(),
        device_id: found.dev(),
        size: if found.is_file() { found.len() } else { 0 },
        links: if found.is_dir() { 0 } else { found.nlink() },
        ..repofile::Metadata::default()
    }
}
