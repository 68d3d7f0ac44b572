//! Packs a file or folder of a project as a tar archive.
//!
//! The digest leaves out what differs between checkouts: times, the checkout's owner, and the group's write permission.
//! Archives with one digest have the same layout, so one apply can continue the upload of another.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, Digest, SHA256};
use tar::{Builder, EntryType, Header};

/// Source: `PutArchivePart`.
const ARCHIVE_BYTES: u64 = 128 << 20;
const ROOT: &str = "content";
/// The two empty blocks that end an archive.
const END_BYTES: u64 = 1_024;
const GROUP_WRITE: u32 = 0o020;

/// A file or folder on this machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    pub path: PathBuf,
    /// The path as every checkout writes it.
    pub shown: String,
    pub(super) project_dir: PathBuf,
    /// Whether it is data, in which `.git` folders other than the project's are kept.
    pub(super) is_data: bool,
    /// The paths in it over which volumes are mounted. They are packed empty, whether or not they exist.
    pub mount_points: BTreeSet<PathBuf>,
}

struct Packer<'a> {
    tree: &'a Tree,
    /// The owner of the checkout.
    owner: Owner,
    builder: Builder<Vec<u8>>,
    digest: Context,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Owner {
    uid: u32,
    gid: u32,
}

// === impl Tree ===

impl Tree {
    pub(super) fn pack(&self) -> io::Result<(Vec<u8>, Digest)> {
        let root = fs::metadata(&self.path)?;
        if !root.is_file() && !root.is_dir() {
            return Err(io::Error::other("it is neither a file nor a folder"));
        }

        let owner = Owner::from(&fs::metadata(&self.project_dir)?);
        let mut packer =
            Packer { tree: self, owner, builder: Builder::new(Vec::new()), digest: Context::new(&SHA256) };

        let mut pending = vec![(self.path.clone(), PathBuf::from(ROOT))];
        while let Some((path, name)) = pending.pop() {
            let children = packer.add(&path, &name).map_err(|error| match error.kind() {
                ErrorKind::FileTooLarge => error,
                _ => io::Error::other(format!("{path:?}: {error}")),
            })?;
            pending.extend(children.iter().rev().map(|child| (path.join(child), name.join(child))));
        }
        Ok((packer.builder.into_inner()?, packer.digest.finish()))
    }

    /// Returns the names in a folder that lead to mount points.
    fn towards_mount_points(&self, folder: &Path) -> BTreeSet<PathBuf> {
        self.mount_points
            .iter()
            .filter_map(|mount_point| mount_point.strip_prefix(folder).ok()?.iter().next().map(PathBuf::from))
            .collect()
    }
}

// === impl Owner ===

impl From<&Metadata> for Owner {
    fn from(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid() }
    }
}

// === impl Packer ===

impl Packer<'_> {
    /// Adds an entry, and returns the names in it. Sockets, pipes and devices are left out.
    fn add(&mut self, path: &Path, name: &Path) -> io::Result<BTreeSet<PathBuf>> {
        let tree = self.tree;
        let mut children = tree.towards_mount_points(path);
        if tree.mount_points.contains(path) {
            let kind = if path.is_file() { EntryType::Regular } else { EntryType::Directory };
            self.append(name, kind, None, &[])?;
            return Ok(BTreeSet::new());
        }
        if !children.is_empty() && !path.exists() {
            self.append(name, EntryType::Directory, None, &[])?;
            return Ok(children);
        }

        // Only the root is followed if it is a link.
        let metadata = if path == tree.path { fs::metadata(path) } else { fs::symlink_metadata(path) }?;
        if metadata.is_dir() {
            self.append(name, EntryType::Directory, Some(&metadata), &[])?;
            for entry in fs::read_dir(path)? {
                children.insert(entry?.file_name().into());
            }
            if !tree.is_data || tree.project_dir.starts_with(path) {
                children.remove(Path::new(".git"));
            }
            return Ok(children);
        }

        if metadata.is_symlink() {
            self.append(
                name,
                EntryType::Symlink,
                Some(&metadata),
                fs::read_link(path)?.as_os_str().as_bytes(),
            )?;
        } else if metadata.is_file() {
            self.check_room(metadata.len())?;
            let mut content = Vec::new();
            File::open(path)?.take(ARCHIVE_BYTES).read_to_end(&mut content)?;
            self.append(name, EntryType::Regular, Some(&metadata), &content)?;
        }
        Ok(BTreeSet::new())
    }

    /// Appends an entry. The content of a link is its target.
    fn append(
        &mut self,
        name: &Path,
        kind: EntryType,
        metadata: Option<&Metadata>,
        content: &[u8],
    ) -> io::Result<()> {
        let is_link = kind == EntryType::Symlink;
        let mode = match metadata {
            Some(metadata) if !is_link => metadata.mode() & 0o1777,
            _ => 0o755,
        };
        let owner = metadata.map_or(self.owner, Owner::from);

        // The digest has the same placeholder for the owner of every checkout.
        let access = if owner == self.owner {
            [mode & !GROUP_WRITE, u32::MAX, u32::MAX]
        } else {
            [mode, owner.uid, owner.gid]
        };
        let access = access.map(u32::to_be_bytes);
        let fields: [&[u8]; 4] =
            [name.as_os_str().as_bytes(), &[kind.as_byte()], access.as_flattened(), content];
        for field in fields {
            self.digest.update(&(field.len() as u64).to_be_bytes());
            self.digest.update(field);
        }

        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(owner.uid.into());
        header.set_gid(owner.gid.into());
        // Web servers derive ETags from the time, so it must change with the content and be the same on every host.
        header.set_mtime(metadata.and_then(|metadata| metadata.mtime().try_into().ok()).unwrap_or(0));
        header.set_size(if is_link { 0 } else { content.len() as u64 });
        if is_link {
            self.builder.append_link(&mut header, name, std::ffi::OsStr::from_bytes(content))?;
        } else {
            self.builder.append_data(&mut header, name, content)?;
        }
        self.check_room(0)
    }

    fn check_room(&self, more: u64) -> io::Result<()> {
        if more.saturating_add(self.builder.get_ref().len() as u64 + END_BYTES) <= ARCHIVE_BYTES {
            return Ok(());
        }
        let text = format!("it is larger than the limit of {} MiB", ARCHIVE_BYTES >> 20);
        Err(io::Error::new(ErrorKind::FileTooLarge, text))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn packed(change: fn(&Path) -> io::Result<()>) -> io::Result<(usize, Vec<u8>)> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().to_owned();
        fs::write(path.join("a"), "one")?;
        chmod(&path, 0o644)?;
        change(&path)?;
        let tree = Tree {
            project_dir: path.clone(),
            mount_points: [path.join("data")].into(),
            path,
            ..Tree::default()
        };
        tree.pack().map(|(bytes, digest)| (bytes.len(), digest.as_ref().to_vec()))
    }

    fn chmod(dir: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(dir.join("a"), fs::Permissions::from_mode(mode))
    }

    #[test]
    fn the_digest_follows_the_content_and_not_the_checkout() {
        let is_same =
            |change: fn(&Path) -> io::Result<()>| packed(change).unwrap() == packed(|_| Ok(())).unwrap();
        assert!(is_same(|dir| chmod(dir, 0o664)));
        assert!(is_same(|dir| File::open(dir.join("a"))?.set_modified(std::time::UNIX_EPOCH)));
        assert!(is_same(|dir| fs::create_dir(dir.join(".git"))));
        assert!(is_same(|dir| fs::create_dir_all(dir.join("data/rows"))));
        assert!(!is_same(|dir| chmod(dir, 0o755)));
        assert!(!is_same(|dir| fs::write(dir.join("a"), "two")));
        assert!(!is_same(|dir| fs::rename(dir.join("a"), dir.join("b"))));
        assert!(!is_same(|dir| symlink("x".repeat(200), dir.join("y".repeat(200)))));
    }

    #[test]
    fn a_folder_over_the_limit_is_an_error() {
        let error = packed(|dir| File::create(dir.join("b"))?.set_len(ARCHIVE_BYTES)).unwrap_err();
        assert_eq!(error.to_string(), "it is larger than the limit of 128 MiB");
    }
}
