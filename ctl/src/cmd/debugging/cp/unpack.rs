//! Unpacks a tar archive from a container. The archive is untrusted: nothing is written outside the destination or
//! through a symbolic link, links that point outside the copied tree are skipped, and setuid and setgid bits are
//! cleared.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use tar::{Archive, EntryType};
use tokio::sync::mpsc;

use crate::failure::{Failure, OrUsage as _};

/// The setuid and setgid bits. The copy belongs to the local user, so they would let others run the container's programs
/// as that user.
const SET_ID_BITS: u32 = 0o6000;

/// The chunks of the incoming archive.
type Chunks = mpsc::Receiver<io::Result<Vec<u8>>>;

/// A blocking reader over the chunks of the incoming archive.
struct Reader {
    chunks: Chunks,
    rest: io::Cursor<Vec<u8>>,
}

/// Unpacks the archive into `local` if `local` is an existing directory. Otherwise the copied file or directory is
/// created as `local`. Returns the paths of the skipped entries.
pub(super) fn unpack(chunks: Chunks, local: &Path) -> Result<Vec<PathBuf>, Failure> {
    let reader = Reader { chunks, rest: io::Cursor::default() };
    write(reader, local).or_usage(|| format!("writing {}", local.display()))
}

fn write(reader: Reader, local: &Path) -> io::Result<Vec<PathBuf>> {
    if local.is_dir() {
        return entries(reader, local).map(|(_, left_out)| left_out);
    }
    let parent =
        local.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    // Unpack into a temporary directory and then rename, so that the destination appears only when complete.
    let draft = tempfile::Builder::new().prefix(".berth-cp").tempdir_in(parent)?;
    let (top, left_out) = entries(reader, draft.path())?;
    let top = top.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is empty"))?;
    std::fs::rename(draft.path().join(top), local)?;
    Ok(left_out)
}

/// Unpacks all entries into `root`. Returns the archive's top-level name, and the paths of the skipped entries.
fn entries(reader: Reader, root: &Path) -> io::Result<(Option<PathBuf>, Vec<PathBuf>)> {
    let mut archive = Archive::new(reader);
    archive.set_preserve_permissions(true);
    archive.set_mask(SET_ID_BITS);
    archive.set_overwrite(true);
    let (mut top, mut left_out) = (None, Vec::new());
    let (mut files, mut symlinks, mut directories) = (BTreeSet::new(), Vec::new(), Vec::new());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        top = top.or_else(|| path.components().next().map(|first| PathBuf::from(first.as_os_str())));
        let Some(path) = relative(&path) else {
            left_out.push(path);
            continue;
        };
        check_parents(root, &path)?;
        // Allow hard links only to files copied from this archive. A hard link to anything else could expose a local
        // file, or place a symbolic link in another directory, where it would resolve differently.
        let source = entry.link_name()?.and_then(|source| relative(&source));
        let links_to_copied_file = source.is_some_and(|source| files.contains(&source));
        match entry.header().entry_type() {
            // A directory gets its mode last, because it may be read-only.
            EntryType::Directory => {
                std::fs::create_dir_all(root.join(&path))?;
                directories.push(entry);
            }
            // Unpack symbolic links after all other files, because where a link points depends on the directories that
            // exist.
            EntryType::Symlink => symlinks.push((path, entry)),
            EntryType::Link if !links_to_copied_file => left_out.push(path),
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse | EntryType::Link => {
                entry.unpack_in(root)?;
                files.insert(path);
            }
            _ => left_out.push(path),
        }
    }
    for (path, mut symlink) in symlinks {
        check_parents(root, &path)?;
        if link_escapes(root, &path, symlink.link_name()?.as_deref()) {
            left_out.push(path);
        } else {
            symlink.unpack_in(root)?;
        }
    }
    directories.sort_by(|one, other| other.path_bytes().cmp(&one.path_bytes()));
    for mut directory in directories {
        directory.unpack_in(root)?;
    }
    Ok((top, left_out))
}

/// Returns where an entry is unpacked, relative to the destination. Returns `None` if its path contains `..`.
fn relative(path: &Path) -> Option<PathBuf> {
    let names = path.components().filter(|component| matches!(component, Component::Normal(_)));
    path.components().all(|component| component != Component::ParentDir).then(|| names.collect())
}

/// Returns an error if writing to `path` would follow a symbolic link below `root`.
fn check_parents(root: &Path, path: &Path) -> io::Result<()> {
    if path.parent().is_some_and(|parent| has_symlink(root, parent)) {
        return Err(io::Error::other(format!("{} is inside a symbolic link", path.display())));
    }
    Ok(())
}

/// Returns whether `path`, or one of its parents below `root`, is a symbolic link.
fn has_symlink(root: &Path, path: &Path) -> bool {
    path.ancestors().any(|part| !part.as_os_str().is_empty() && root.join(part).is_symlink())
}

/// Returns whether a symbolic link at `link` could point outside the copied tree.
fn link_escapes(root: &Path, link: &Path, target: Option<&Path>) -> bool {
    let (Some(target), Some(parent)) = (target, link.parent()) else { return true };
    // `dir/..` leads back to the parent only if `dir` is a real directory. Any other name may be, or later become, a
    // symbolic link.
    let is_directory =
        |path: &Path| parent.starts_with(path) || (root.join(path).is_dir() && !has_symlink(root, path));
    let mut reached = parent.to_owned();
    for component in target.components() {
        match component {
            Component::Normal(name) => reached.push(name),
            Component::CurDir => {}
            // `..` must not climb out of the archive's top-level directory.
            Component::ParentDir if reached.components().count() > 1 && is_directory(&reached) => {
                reached.pop();
            }
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => return true,
        }
    }
    false
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.rest.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            match self.chunks.blocking_recv() {
                Some(chunk) => self.rest = io::Cursor::new(chunk?),
                None => return Ok(0),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(fill: impl FnOnce(&mut tar::Builder<Vec<u8>>)) -> Chunks {
        let mut builder = tar::Builder::new(Vec::new());
        fill(&mut builder);
        let bytes = builder.into_inner().unwrap();
        let (sender, chunks) = mpsc::channel(bytes.len() / 100 + 1);
        for piece in bytes.chunks(100) {
            sender.try_send(Ok(piece.to_vec())).unwrap();
        }
        chunks
    }

    fn file(builder: &mut tar::Builder<Vec<u8>>, path: &str, mode: u32) {
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        header.set_mode(mode);
        builder.append_data(&mut header, path, &b"text"[..]).unwrap();
    }

    fn link(builder: &mut tar::Builder<Vec<u8>>, path: &str, target: &str) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        builder.append_link(&mut header, path, target).unwrap();
    }

    fn directory(builder: &mut tar::Builder<Vec<u8>>, path: &str, mode: u32) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(EntryType::Directory);
        header.set_size(0);
        header.set_mode(mode);
        builder.append_data(&mut header, path, io::empty()).unwrap();
    }

    #[test]
    fn unpacks_modes_and_links_but_skips_escaping_links() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let chunks = archive(|builder| {
            directory(builder, "top/", 0o750);
            file(builder, "top/run", 0o751);
            link(builder, "top/inside", "run");
            link(builder, "top/outside", "../../secret");
            link(builder, "top/root", "/etc/passwd");
            link(builder, "top/beside", "../other");
        });
        let left_out = unpack(chunks, dir.path()).unwrap();
        let mode = |path: &str| dir.path().join(path).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode("top"), mode("top/run"), mode("top/inside")), (0o750, 0o751, 0o751));
        assert_eq!(left_out, ["top/outside", "top/root", "top/beside"].map(PathBuf::from));
        assert!(!dir.path().join("top/outside").is_symlink());
    }

    #[test]
    fn setuid_and_setgid_bits_are_cleared() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let chunks = archive(|builder| {
            directory(builder, "top/", 0o3777);
            file(builder, "top/run", 0o6755);
        });
        unpack(chunks, dir.path()).unwrap();
        let mode = |path: &str| dir.path().join(path).metadata().unwrap().permissions().mode() & 0o7777;
        assert_eq!((mode("top"), mode("top/run")), (0o1777, 0o755));
    }

    #[test]
    fn links_that_leave_the_copy_through_other_links_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("local"), "mine").unwrap();
        let chunks = archive(|builder| {
            link(builder, "top/early", "sub/up/../local");
            link(builder, "top/sub/up", "..");
            link(builder, "top/late", "sub/up/../local");
            link(builder, "top/inside", "empty/../run");
            directory(builder, "top/empty/", 0o755);
            file(builder, "top/run", 0o644);
            for (path, source) in
                [("top/same", "top/run"), ("top/moved", "top/sub/up"), ("top/taken", "local")]
            {
                let mut header = tar::Header::new_gnu();
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                builder.append_link(&mut header, path, source).unwrap();
            }
        });
        let left_out = unpack(chunks, dir.path()).unwrap();
        assert_eq!(left_out, ["top/moved", "top/taken", "top/early", "top/late"].map(PathBuf::from));
        for path in ["top/inside", "top/same", "top/sub/up/run"] {
            assert_eq!(std::fs::read(dir.path().join(path)).unwrap(), b"text", "{path}");
        }
    }

    #[test]
    fn nothing_is_written_through_a_symlink_of_the_archive() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("local")).unwrap();
        let with_file = archive(|builder| {
            link(builder, "one", "local");
            file(builder, "one/run", 0o644);
        });
        let with_link = archive(|builder| {
            link(builder, "two", "local");
            link(builder, "two/link", "run");
        });
        for chunks in [with_file, with_link] {
            assert!(unpack(chunks, dir.path()).is_err());
            assert_eq!(std::fs::read_dir(dir.path().join("local")).unwrap().count(), 0);
        }
    }

    #[test]
    fn nothing_is_written_through_an_existing_symlink() {
        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(elsewhere.path(), dir.path().join("top")).unwrap();
        let chunks = archive(|builder| file(builder, "top/run", 0o644));
        assert!(unpack(chunks, dir.path()).is_err());
        assert!(!elsewhere.path().join("run").exists());
    }

    #[test]
    fn unpacking_under_a_new_name_is_atomic() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("renamed");
        unpack(archive(|builder| file(builder, "top", 0o644)), &target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"text");
        let (sender, chunks) = mpsc::channel(2);
        sender.try_send(Err(io::ErrorKind::UnexpectedEof.into())).unwrap();
        assert!(unpack(chunks, &dir.path().join("half")).is_err());
        let left: Vec<_> =
            std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["renamed"]);
    }
}
