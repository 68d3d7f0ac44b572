//! Manages cgroups directly, as directories in the kernel's cgroup file system.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use super::Version;
use super::values::{self, WeightFormula};
use crate::runtime::TaskLimits;

/// Returns the root of each cgroup v1 hierarchy.
pub(super) fn hierarchies(top: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(top).into_iter().flatten().flatten();
    // Skip symlinks: some hierarchies have a second name that links to the first.
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Returns the names of a cgroup's children.
pub(super) fn names(group: &Path) -> Vec<String> {
    children(group).into_iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
}

/// Creates a cgroup with these limits. It is not an error if the cgroup exists.
pub(super) fn create(
    top: &Path,
    (version, weights): (Version, WeightFormula),
    group: &str,
    limits: TaskLimits,
) -> Result<(), String> {
    let below = group.trim_start_matches('/');
    if version == Version::V2 {
        enable_controllers(top, below)?;
    }
    for (tree, file, content) in values::files((version, weights), limits) {
        let dir = match version {
            Version::V1 => top.join(tree).join(below),
            Version::V2 => top.join(below),
        };
        fs::create_dir_all(&dir).map_err(|error| format!("create {}: {error}", dir.display()))?;
        write(&dir.join(file), &content)?;
    }
    Ok(())
}

/// Removes a cgroup from each hierarchy, with any child cgroups that a killed runtime left behind. Fails if it still
/// contains a process.
pub(super) fn remove(groups: &[PathBuf]) -> Result<(), String> {
    for group in groups {
        for child in children(group) {
            remove(&[child])?;
        }
        match fs::remove_dir(group) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(format!("remove {}: {error}", group.display()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether a cgroup or any of its descendants contains a process.
pub(super) fn is_used(group: &Path) -> bool {
    let is_empty = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default().is_empty();
    !is_empty || children(group).iter().any(|child| is_used(child))
}

pub(super) fn kill(group: &Path) -> Result<usize, String> {
    let mut killed = children(group).iter().map(|child| kill(child)).sum::<Result<usize, String>>()?;
    let listed = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    for pid in listed.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
        match kill_process(pid, Signal::KILL) {
            Ok(()) => killed += 1,
            Err(Errno::SRCH) => {}
            Err(error) => return Err(format!("kill a process of {}: {error}", group.display())),
        }
    }
    Ok(killed)
}

/// Creates the cgroup and enables the `cpu` and `memory` controllers in all its ancestors, as cgroup v2 requires for
/// setting limits.
fn enable_controllers(top: &Path, below: &str) -> Result<(), String> {
    let mut above = top.to_owned();
    for name in Path::new(below) {
        write(&above.join("cgroup.subtree_control"), "+cpu +memory")?;
        above.push(name);
        fs::create_dir_all(&above).map_err(|error| format!("create {}: {error}", above.display()))?;
    }
    Ok(())
}

pub(super) fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Writes to a cgroup file without creating it. The kernel creates these files, so a missing file is an error.
fn write(file: &Path, content: &str) -> Result<(), String> {
    let opened = fs::OpenOptions::new().write(true).open(file);
    let written = opened.and_then(|mut opened| std::io::Write::write_all(&mut opened, content.as_bytes()));
    written.map_err(|error| format!("write {content} to {}: {error}", file.display()))
}
