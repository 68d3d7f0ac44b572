//! The cgroups that tests leave on the machine: the parent cgroup of all containers of a test slot (one fleet's share
//! of the machine), and the cgroups that agents create for tasks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The mount point of the cgroup file system.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The directory in which systemd stores runtime settings of units until the next reboot.
const SYSTEMD_CONTROL_DIR: &str = "/run/systemd/system.control";

/// Returns the parent cgroup of all containers on the simulated hosts of the test fleet with this number.
#[must_use]
pub fn slot_parent(slot: u8) -> String {
    format!("/berth-e2e-{slot}")
}

/// Removes the parent cgroup of the fleet with this slot number, and all its descendants.
pub(super) fn sweep(slot: u8) {
    for tree in hierarchies() {
        remove(&tree.join(slot_parent(slot).trim_start_matches('/')));
    }
}

/// Removes the cgroups of a container instance's tasks.
pub(super) fn sweep_instance(instance: &str) {
    for group in of_instance(instance) {
        let name = group.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.ends_with(".slice") {
            let _ = Command::new("systemctl").args(["stop", name]).stderr(Stdio::null()).status();
            let _ = fs::remove_dir_all(Path::new(SYSTEMD_CONTROL_DIR).join(format!("{name}.d")));
        } else {
            remove(&group);
        }
    }
}

/// Returns the cgroups of a container instance's tasks, under whichever parent cgroup its Docker daemon uses.
#[must_use]
pub fn of_instance(instance: &str) -> Vec<PathBuf> {
    let start = format!("berth_{instance}_");
    let groups =
        hierarchies().into_iter().flat_map(|tree| children(&tree)).flat_map(|above| children(&above));
    groups.filter(|group| group.to_string_lossy().contains(&start)).collect()
}

/// Returns the roots of the cgroup hierarchies: the mount point itself with cgroup v2, or one directory per controller
/// with v1.
fn hierarchies() -> Vec<PathBuf> {
    let top = PathBuf::from(CGROUP_ROOT);
    if top.join("cgroup.controllers").exists() { vec![top] } else { children(&top) }
}

/// Removes a cgroup recursively. The children go first, because a cgroup with children cannot be removed.
fn remove(group: &Path) {
    children(group).iter().for_each(|child| remove(child));
    let _ = fs::remove_dir(group);
}

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}
