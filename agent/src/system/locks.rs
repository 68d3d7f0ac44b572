//! Finds what a reboot would interrupt: the package manager, or a program that has asked logind to block shutdowns.
//!
//! Before systemd 257, root's `systemctl reboot` ignores logind's locks. Its `--check-inhibitors=yes` is no remedy, because
//! that also refuses while another user is logged in.

use std::fs::{self, File};
use std::path::Path;

use rustix::process::{Flock, FlockType, fcntl_getlk};
use serde::Deserialize;

use crate::program::run;

/// The lock files of package managers, which are checked because dpkg and rpm alone take no lock of logind. apt holds
/// the first between its runs of dpkg.
const PACKAGE_LOCKS: [&str; 4] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
    "/usr/lib/sysimage/rpm/.rpm.lock",
];

const LIST_INHIBITORS: [&str; 7] = [
    "--json=short",
    "--timeout=10",
    "call",
    "org.freedesktop.login1",
    "/org/freedesktop/login1",
    "org.freedesktop.login1.Manager",
    "ListInhibitors",
];

/// What it inhibits, who, why, the mode, the user and the process. Source: org.freedesktop.login1(5).
type Inhibitor = (String, String, String, String, u32, i32);

#[derive(Deserialize)]
struct Inhibitors {
    data: [Vec<Inhibitor>; 1],
}

/// Describes the holder of a lock. A host without logind has only the package manager's.
pub(super) async fn holder() -> Option<String> {
    let has_logind = Path::new("/run/systemd/seats").exists();
    let listed = if has_logind { run("busctl", &LIST_INHIBITORS, "").await.ok() } else { None };
    // The files come last, to leave the shortest time until the reboot. Their disk may hang.
    let of_packages = tokio::task::spawn_blocking(|| PACKAGE_LOCKS.into_iter().find_map(of_file));
    of_packages.await.ok().flatten().or_else(|| of_logind(&listed?))
}

/// Describes the holder of a lock file. It only queries the lock, because taking it could make the package manager
/// fail.
fn of_file(path: &str) -> Option<String> {
    let lock = fcntl_getlk(File::open(path).ok()?, &Flock::from(FlockType::ReadLock)).ok()??;
    let pid = lock.pid.map_or(0, |pid| pid.as_raw_nonzero().get());
    Some(format!("{} holds the package manager's lock {path}", process(pid)))
}

/// Describes the first of logind's inhibitors that blocks shutdowns. Its "who" is left out, because by default that is
/// a command line, which may hold a secret.
fn of_logind(listed: &str) -> Option<String> {
    let [inhibitors] = serde_json::from_str::<Inhibitors>(listed).ok()?.data;
    let (_, _, why, _, _, pid) = inhibitors.into_iter().find(|(what, _, _, mode, ..)| {
        mode.starts_with("block") && what.split(':').any(|it| it == "shutdown")
    })?;
    Some(format!("{} blocks shutdowns: {why:.200}", process(pid)))
}

fn process(pid: i32) -> String {
    fs::read_to_string(format!("/proc/{pid}/comm"))
        .map_or_else(|_| "a program".to_owned(), |name| format!("{} (process {pid})", name.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_that_blocks_shutdowns_counts() {
        let holder = |what, mode| {
            of_logind(&format!(r#"{{"type":"a(ssssuu)","data":[[["{what}","who","a dump","{mode}",0,0]]]}}"#))
        };
        assert_eq!(holder("sleep:shutdown", "block").unwrap(), "a program blocks shutdowns: a dump");
        assert!(holder("shutdown", "block-weak").is_some());
        assert_eq!(holder("shutdown", "delay"), None, "unattended-upgrades always holds this one");
        assert_eq!(holder("sleep", "block"), None);
    }
}
