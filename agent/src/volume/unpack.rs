//! Unpacks the archive of a project's file or folder, completely or not at all, and never over existing files.
//!
//! Any deployer can write an archive. So an entry is created only in a directory that the same archive created, and only
//! if its name is free. The root cannot be a link, which Docker would follow on the host.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use berth_backup::FileSystem;
use berth_process::entropy::Entropy;
use tar::{EntryType, Header};

/// The name of an archive's first entry.
const ROOT: &str = "content";
/// The permission bits and the sticky bit. Setuid and setgid are dropped.
const MODE_BITS: u32 = 0o1777;

/// Unpacks an archive as `target`. Changes nothing if a file, a link or a directory with entries is there.
/// The files are synced, because a task can start on them again after a power cut.
pub(crate) fn if_vacant(archive: impl Read, target: &Path) -> io::Result<()> {
    let staging = target.with_file_name(format!(".berth-unpack-{:016x}", Entropy::system().u64()));
    staging.parent().map(fs::create_dir_all).transpose()?;
    DirBuilder::new().mode(0o700).create(&staging)?;
    let file_system = FileSystem::open(&staging)?;
    let unpacked = extract(archive, &staging)
        .and_then(|()| file_system.sync())
        .and_then(|()| publish(&staging.join(ROOT), target))
        .and_then(|()| file_system.sync());
    let removed = fs::remove_dir_all(&staging);
    unpacked.and(removed)
}

/// Returns whether a path is missing or an empty directory.
pub(super) fn is_vacant(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        found => Ok(found?.is_dir() && fs::read_dir(path)?.next().is_none()),
    }
}

/// Moves the content into place with calls that cannot replace data, because another task may have been faster.
fn publish(content: &Path, target: &Path) -> io::Result<()> {
    let moved = if !content.is_dir() {
        // Docker creates an empty directory in the place of a missing file.
        let _ = fs::remove_dir(target);
        fs::hard_link(content, target)
    } else if is_vacant(content)? {
        // A rename would take the empty directory away from a container that has just mounted it.
        let about = fs::metadata(content)?;
        let mut header = Header::new_gnu();
        header.set_metadata(&about);
        return match fs::create_dir(target) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.and_then(|()| set_metadata(target, &header)),
        };
    } else {
        fs::rename(content, target)
    };
    if is_vacant(target)? { moved } else { Ok(()) }
}

fn extract(archive: impl Read, staging: &Path) -> io::Result<()> {
    let (mut archive, mut directories) = (tar::Archive::new(archive), BTreeMap::<PathBuf, Header>::new());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, header) = (entry.path()?.components().collect::<PathBuf>(), entry.header().clone());
        let invalid = || io::Error::other(format!("the archive's entry {name:?} is not allowed"));
        let is_inside = name.parent().is_some_and(|parent| directories.contains_key(parent))
            && name.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_inside && name != Path::new(ROOT) {
            return Err(invalid());
        }
        let path = staging.join(&name);
        match header.entry_type() {
            EntryType::Directory => {
                fs::create_dir(&path)?;
                directories.insert(name, header);
            }
            EntryType::Regular => {
                io::copy(&mut entry, &mut File::create_new(&path)?)?;
                set_metadata(&path, &header)?;
            }
            EntryType::Symlink if is_inside => {
                symlink(entry.link_name()?.ok_or_else(invalid)?, &path)?;
                set_owner(&path, &header)?;
            }
            _ => return Err(invalid()),
        }
    }
    // The library also stops at the end of the input. Only a complete archive has a second closing block.
    archive
        .into_inner()
        .read_exact(&mut [0; 512])
        .map_err(|_| io::Error::other("the archive is incomplete"))?;
    directories.iter().rev().try_for_each(|(name, header)| set_metadata(&staging.join(name), header))
}

fn set_metadata(path: &Path, header: &Header) -> io::Result<()> {
    let modified = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
    File::open(path)?.set_modified(modified.unwrap_or(UNIX_EPOCH))?;
    set_owner(path, header)?;
    fs::set_permissions(path, Permissions::from_mode(header.mode()? & MODE_BITS))
}

fn set_owner(path: &Path, header: &Header) -> io::Result<()> {
    match lchown(path, header.uid()?.try_into().ok(), header.gid()?.try_into().ok()) {
        // Without root, or in a user namespace that lacks the id, the files stay those of this process.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        changed => changed,
    }
}

#[cfg(test)]
mod tests;
